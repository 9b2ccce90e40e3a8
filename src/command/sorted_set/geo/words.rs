//! Positions, units and distances as the words of requests and replies.

use std::io::Write;

use super::position::Position;
use crate::collections::{Replies, refusal};
use crate::error::CommandError;
use crate::sorted_set::score;
use annulus_protocol::codec::resp::request::Arguments;

/// The units with their lengths in metres.
const UNITS: [(&[u8], f64); 4] = [(b"m", 1.0), (b"km", 1000.0), (b"ft", 0.3048), (b"mi", 1609.34)];

/// Parses the longitude at this index, and the latitude behind it.
pub(super) fn position(arguments: &Arguments<'_>, at: usize) -> Result<Position, CommandError> {
    let degrees = |at: usize| score::parse(&arguments[at]).ok_or(CommandError::NotAFloat);
    let longitude = degrees(at)?;
    let latitude = degrees(at + 1)?;
    Some(Position { longitude, latitude })
        .filter(|position| position.is_valid())
        .ok_or_else(|| refusal(format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}")))
}

pub(super) fn unit_m(word: &[u8]) -> Result<f64, CommandError> {
    let unit = UNITS.iter().find(|(name, _)| word.eq_ignore_ascii_case(name));
    unit.map(|(_, unit_m)| *unit_m)
        .ok_or_else(|| refusal("ERR unsupported unit provided. please use M, KM, FT, MI"))
}

/// Writes a distance with four decimals.
pub(super) fn write_distance(distance: f64, out: &mut Replies<'_>) {
    let mut left = (distance * 10_000.0).round_ties_even() as u64;
    let mut text = [b'.'; 24];
    let point = text.len() - 5;
    let mut start = text.len();
    while left > 0 || start >= point {
        start -= 1;
        if start != point {
            text[start] = b'0' + (left % 10) as u8;
            left /= 10;
        }
    }
    out.text(&text[start..]);
}

/// Writes the two degrees with up to 17 decimals.
pub(super) fn write_position(position: Position, out: &mut Replies<'_>) {
    out.array(2);
    for degrees in [position.longitude, position.latitude] {
        let mut text = [b'0'; 24];
        write!(&mut text[..], "{degrees:.17}").expect("degrees have three digits before the point");
        let digits = &text[..text.iter().rposition(|digit| *digit != b'0').map_or(0, |last| last + 1)];
        out.double(digits.strip_suffix(b".").unwrap_or(digits));
    }
}
