//! Pins the bytes of messages between nodes about many keys, as `peer_golden` does for single keys.

use annulus::message::peer::{
    CollectionFloor, Content, Fetch, List, RangeRequest, RangeStep, SliceDigest, SpanDigest,
};
use annulus::protocol::page::{
    PageWriter, begin_inventory, encode_digests, encode_fetch, encode_list, encode_range_request,
};
use annulus::types::{Epoch, Stamp, Token, TokenSpan, WallTime};

use crate::protocol::{EXPIRES_AT, OPERATION, cell, hex};

#[test]
fn recovery() {
    let mut out = Vec::new();
    encode_fetch(&Fetch { operation: OPERATION, epoch: Epoch(5), from: Token(0x0706) }, [], &mut out);
    assert_eq!(
        hex(&out),
        "1C 00 00 00 09 00 00 00 01 02 00 00 03 04 00 00 05 00 00 00 00 00 00 00 06 07 00 00 00 00 00 00"
    );
    let (mut out, held) = (Vec::new(), [SpanDigest { last: Token(9), digest: 0x0B0A }]);
    encode_fetch(&Fetch { operation: OPERATION, epoch: Epoch(5), from: Token(6) }, held, &mut out);
    assert_eq!(hex(&out[32..]), "09 00 00 00 00 00 00 00 0A 0B 00 00 00 00 00 00");
    let mut out = Vec::new();
    let mut page = PageWriter::begin(OPERATION, &mut out);
    page.push(b"key", &cell(Content::string(b"v", Some(EXPIRES_AT))));
    page.push(b"k", &cell(Content::Tombstone));
    page.finish(Some(Token(0x0908)), WallTime(0x198_C868_E506));
    assert_eq!(
        hex(&out),
        "53 00 00 00 18 00 00 00 01 02 00 00 03 04 00 00 08 09 00 00 00 00 00 00 06 E5 68 C8 98 01 00 00 \
        02 03 00 00 00 01 00 00 00 02 00 00 E5 68 C8 98 01 01 04 00 00 00 F0 68 C8 98 01 00 00 6B 65 79 \
        76 04 01 00 00 00 00 00 00 00 02 00 00 E5 68 C8 98 01 01 04 00 00 6B"
    );
}

#[test]
fn listings() {
    let mut out = Vec::new();
    encode_list(
        &List {
            operation: OPERATION,
            epoch: Epoch(5),
            space: annulus::space::Space::DEFAULT,
            cursor: 0x0706,
            count: 9,
        },
        &mut out,
    );
    assert_eq!(
        hex(&out),
        "20 00 00 00 0A 00 00 00 01 02 00 00 03 04 00 00 05 00 00 00 00 00 00 00 06 07 00 00 00 00 00 00 \
        09 00 00 00"
    );
    let mut out = Vec::new();
    let mut listing = PageWriter::begin_listing(OPERATION, 6, &mut out);
    listing.push_key(b"key", &cell(Content::string(b"v", Some(EXPIRES_AT))));
    listing.finish_listing(0x0908);
    assert_eq!(
        hex(&out),
        "3C 00 00 00 19 00 00 00 01 02 00 00 03 04 00 00 08 09 00 00 00 00 00 00 06 00 00 00 00 00 00 00 \
        02 03 00 00 00 00 00 00 00 02 00 00 E5 68 C8 98 01 01 04 00 00 00 F0 68 C8 98 01 00 00 6B 65 79"
    );
}

#[test]
fn anti_entropy_rounds() {
    let (span, above) = (TokenSpan { first: Token(0x0706), last: Token(0x0908) }, Stamp(0x0B0A));
    let floor = CollectionFloor { stamp: Stamp(0x0D0C), expired: WallTime(0x0F0E) };
    let begins = |bytes: u8, step: u8| {
        format!(
            "{bytes:02X} 00 00 00 0C {step:02X} 00 00 01 02 00 00 03 04 00 00 05 00 00 00 00 00 00 00 \
             0C 0D 00 00 00 00 00 00 0E 0F 00 00 00 00 00 00"
        )
    };
    let tokens = "06 07 00 00 00 00 00 00 08 09 00 00 00 00 00 00";
    for (step, golden) in [
        (RangeStep::Fence, begins(0x24, 0)),
        (
            RangeStep::Digest { span, above, bits: 12 },
            format!("{} {tokens} 0A 0B 00 00 00 00 00 00 0C", begins(0x3D, 1)),
        ),
        (RangeStep::List { span, above }, format!("{} {tokens} 0A 0B 00 00 00 00 00 00", begins(0x3C, 2))),
        (RangeStep::Raise { span }, format!("{} {tokens}", begins(0x34, 3))),
    ] {
        let mut out = Vec::new();
        let request = RangeRequest { operation: OPERATION, epoch: Epoch(5), floor, step };
        encode_range_request(&request, &mut out);
        assert_eq!(hex(&out), golden, "{step:?}");
    }
    let mut out = Vec::new();
    encode_digests(OPERATION, Stamp(0x0706), &[SliceDigest { cells: 9, sum: 0x0B0A }], &mut out);
    assert_eq!(
        hex(&out),
        "20 00 00 00 1C 00 00 00 01 02 00 00 03 04 00 00 06 07 00 00 00 00 00 00 09 00 00 00 0A 0B 00 00 \
        00 00 00 00"
    );
    let mut out = Vec::new();
    let mut inventory = begin_inventory(OPERATION, Stamp(0x0706), &mut out);
    inventory.push_key(b"k", &cell(Content::Tombstone));
    inventory.finish_listing(0x0908);
    assert_eq!(
        hex(&out),
        "32 00 00 00 1D 00 00 00 01 02 00 00 03 04 00 00 08 09 00 00 00 00 00 00 06 07 00 00 00 00 00 00 \
        04 01 00 00 00 00 00 00 00 02 00 00 E5 68 C8 98 01 01 04 00 00 6B"
    );
}
