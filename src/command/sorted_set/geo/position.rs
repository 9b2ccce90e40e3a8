//! Positions, the tiles that they lie in, and the distances between them.
//!
//! A grid with so many *bits* divides the longitudes and the latitudes into 2^bits parts each. A score is the tile of
//! the finest grid, with the bits of its column and its row interleaved. These scores are stored.
//!
//! Invariant: the tiles of a finer grid within one tile have a range of scores.

use std::f64::consts::PI;
use std::ops::Range;

/// The bits of the finest grid.
pub(super) const BITS_MAX: u32 = 26;

/// The limits of the Mercator projection, in degrees.
const LONGITUDE_MAX: f64 = 180.0;
pub(super) const LATITUDE_MAX: f64 = 85.051_128_78;

pub(super) const EARTH_RADIUS_M: f64 = 6_372_797.560_856;
pub(super) const RADIANS_PER_DEGREE: f64 = PI / 180.0;

/// A place, in degrees.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

impl Position {
    /// The center of the tile with this score.
    pub(super) fn of_score(score: f64) -> Self {
        // A score that is no tile is converted as Valkey does on x86-64.
        let interleaved = match score {
            ..0.0 => (score as i64).cast_unsigned(),
            _ if score < u64::MAX as f64 => score as u64,
            _ => 0,
        };
        let tile = Tile { column: gather(interleaved >> 1), row: gather(interleaved), bits: BITS_MAX };
        let [low, high] = tile.corners();
        let longitude = (low.longitude + high.longitude) / 2.0;
        let latitude = (low.latitude + high.latitude) / 2.0;
        Self { longitude, latitude }.clamped()
    }

    pub(super) fn score(self) -> f64 {
        self.tile(BITS_MAX).scores().start
    }

    /// Whether it lies within the projection.
    pub(super) fn is_valid(self) -> bool {
        self.longitude.abs() <= LONGITUDE_MAX && self.latitude.abs() <= LATITUDE_MAX
    }

    fn clamped(self) -> Self {
        Self {
            longitude: self.longitude.clamp(-LONGITUDE_MAX, LONGITUDE_MAX),
            latitude: self.latitude.clamp(-LATITUDE_MAX, LATITUDE_MAX),
        }
    }

    /// Its tile. One on the eastern or northern limit lies just outside the grid.
    pub(super) fn tile(self, bits: u32) -> Tile {
        self.clamped().tile_within(LATITUDE_MAX, bits)
    }

    fn tile_within(self, latitude_max: f64, bits: u32) -> Tile {
        let part = |degrees: f64, max: f64| ((degrees + max) / (2.0 * max) * f64::from(1_u32 << bits)) as u32;
        Tile { column: part(self.longitude, LONGITUDE_MAX), row: part(self.latitude, latitude_max), bits }
    }

    /// Its standard geohash, whose grid reaches to the poles. The last letter stands for no bits.
    pub(super) fn geohash(self) -> [u8; 11] {
        const LETTERS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let interleaved = self.tile_within(90.0, BITS_MAX).interleaved();
        std::array::from_fn(|place| {
            let shift = (2 * BITS_MAX).checked_sub(5 * (place as u32 + 1));
            LETTERS[shift.map_or(0, |shift| (interleaved >> shift) as usize % LETTERS.len())]
        })
    }

    /// The distance along a meridian.
    pub(super) fn north_south_m(self, other: Self) -> f64 {
        EARTH_RADIUS_M * (other.latitude * RADIANS_PER_DEGREE - self.latitude * RADIANS_PER_DEGREE).abs()
    }

    /// The distance on a sphere, by the haversine formula.
    pub(super) fn distance_m(self, other: Self) -> f64 {
        let across =
            ((other.longitude * RADIANS_PER_DEGREE - self.longitude * RADIANS_PER_DEGREE) / 2.0).sin();
        if across.abs() <= 1e-15 {
            return self.north_south_m(other);
        }
        let from = self.latitude * RADIANS_PER_DEGREE;
        let to = other.latitude * RADIANS_PER_DEGREE;
        let along = ((to - from) / 2.0).sin();
        let haversine = along * along + from.cos() * to.cos() * across * across;
        // Rounding can take it above 1 between antipodes.
        2.0 * EARTH_RADIUS_M * haversine.sqrt().min(1.0).asin()
    }
}

/// A tile of a grid, counted from the south-west.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Tile {
    column: u32,
    row: u32,
    bits: u32,
}

impl Tile {
    /// Its south-western and its north-eastern corner.
    pub(super) fn corners(self) -> [Position; 2] {
        let degrees =
            |part: u32, max: f64| f64::from(part) / f64::from(1_u32 << self.bits) * (2.0 * max) - max;
        [0, 1].map(|further| Position {
            longitude: degrees(self.column.wrapping_add(further), LONGITUDE_MAX),
            latitude: degrees(self.row.wrapping_add(further), LATITUDE_MAX),
        })
    }

    /// The tile that is so many to the east and to the north. The grid wraps around in both directions.
    pub(super) fn moved(self, east: i32, north: i32) -> Self {
        let moved =
            |part: u32, by| if by == 0 { part } else { part.wrapping_add_signed(by) % (1 << self.bits) };
        Self { column: moved(self.column, east), row: moved(self.row, north), ..self }
    }

    /// The scores of the positions in it.
    pub(super) fn scores(self) -> Range<f64> {
        let number = self.interleaved();
        let shift = 2 * (BITS_MAX - self.bits);
        (number << shift) as f64..((number + 1) << shift) as f64
    }

    fn interleaved(self) -> u64 {
        spread(self.column) << 1 | spread(self.row)
    }
}

/// Each mask has alternating groups of 2^index ones and zeros.
const MASKS: [u64; 6] = [
    0x5555_5555_5555_5555,
    0x3333_3333_3333_3333,
    0x0F0F_0F0F_0F0F_0F0F,
    0x00FF_00FF_00FF_00FF,
    0x0000_FFFF_0000_FFFF,
    0x0000_0000_FFFF_FFFF,
];

/// Moves each bit to twice its position.
fn spread(number: u32) -> u64 {
    (0..5).rev().fold(number.into(), |bits: u64, level| (bits | bits << (1 << level)) & MASKS[level])
}

/// Moves each bit at an even position to half of that.
fn gather(number: u64) -> u32 {
    (0..5).fold(number & MASKS[0], |bits, level| (bits | bits >> (1 << level)) & MASKS[level + 1]) as u32
}
