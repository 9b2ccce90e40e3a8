//! The bytes that clients and nodes say: pinned in `golden` and `peer_golden`, and what holds of all of them in
//! `properties` and `resp_properties`.

mod control_golden;
mod golden;
mod page_golden;
mod peer_golden;
mod properties;
mod resp_properties;

use annulus::message::peer::{Cell, Content, OperationId};
use annulus::protocol::FrameLimits;
use annulus::protocol::frame::{Frame, Split, split_frame};
use annulus::types::{Stamp, Version, WallTime, WriterId};

const OPERATION: OperationId = OperationId::Operation { slot: 0x0201, round: 0x0403 };
const VERSION: Version = Version { stamp: Stamp(0x0198_C868_E500_0002), writer: WriterId(0x0401) };
const EXPIRES_AT: WallTime = WallTime(0x0198_C868_F000);

fn cell(content: Content<'_>) -> Cell<'_> {
    Cell { version: VERSION, content }
}

/// The inverse of [`hex`].
fn bytes(hex: &str) -> Vec<u8> {
    hex.split_whitespace().map(|byte| u8::from_str_radix(byte, 16).expect("two hexadecimal digits")).collect()
}

/// Bytes as people read them.
pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02X}")).collect::<Vec<_>>().join(" ")
}

/// The frame that `bytes` are, and nothing else.
pub(crate) fn only_frame(bytes: &[u8]) -> Frame<'_> {
    let Ok(Split::Frame(frame)) = split_frame(bytes, &FrameLimits::default()) else { panic!("not a frame") };
    assert_eq!(frame.bytes_total(), bytes.len());
    frame
}
