//! The area of a search: which positions lie in it, and which tiles cover it.
//!
//! Invariant: the tiles and their order are those of Valkey, because they decide the order of an unsorted result, and
//! what ANY finds.

use super::position::{BITS_MAX, EARTH_RADIUS_M, LATITUDE_MAX, Position, RADIANS_PER_DEGREE, Tile};

/// Half of the equator in the Mercator projection.
const HALF_EQUATOR_M: f64 = 20_037_726.37;

/// The tile of the center and those around it, by how far to the east and to the north they are.
const NEIGHBOURS: [(i32, i32); 9] =
    [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];

/// Cost of decoding a score and of its distance from the center, in steps.
const STEPS_PER_POSITION: usize = 80;

/// An outline around a center. Its lengths are in the unit of its area.
#[derive(Debug)]
pub(super) enum Outline {
    Circle {
        radius: f64,
    },
    Rectangle {
        width: f64,
        height: f64,
    },
    /// At least three vertices. The edges are straight on a map of longitudes and latitudes.
    Polygon(Vec<Position>),
}

#[derive(Debug)]
pub(super) struct Area {
    pub(super) center: Position,
    pub(super) outline: Outline,
    /// The length of the unit in which the client gives and gets distances.
    pub(super) unit_m: f64,
}

/// The direction of the sum of these positions in space.
pub(super) fn centroid(vertices: &[Position]) -> Position {
    let [x, y, z] = vertices.iter().fold([0.0_f64; 3], |[x, y, z], vertex| {
        let longitude = vertex.longitude * RADIANS_PER_DEGREE;
        let latitude = vertex.latitude * RADIANS_PER_DEGREE;
        [x + latitude.cos() * longitude.cos(), y + latitude.cos() * longitude.sin(), z + latitude.sin()]
    });
    let latitude = z.atan2((x * x + y * y).sqrt());
    Position { longitude: y.atan2(x) / RADIANS_PER_DEGREE, latitude: latitude / RADIANS_PER_DEGREE }
}

impl Area {
    /// Cost of [`distance_m`](Self::distance_m), in steps.
    pub(super) const fn steps_per_position(&self) -> usize {
        STEPS_PER_POSITION + if let Outline::Polygon(vertices) = &self.outline { vertices.len() } else { 0 }
    }

    /// The distance of a position from the center, if it lies in the area.
    pub(super) fn distance_m(&self, position: Position) -> Option<f64> {
        let Self { center, unit_m, .. } = *self;
        let is_inside = match &self.outline {
            Outline::Circle { radius } => {
                return Some(center.distance_m(position)).filter(|distance_m| *distance_m <= radius * unit_m);
            }
            Outline::Rectangle { width, height } => {
                let beside = Position { longitude: center.longitude, ..position };
                position.north_south_m(center) <= height * unit_m / 2.0
                    && position.distance_m(beside) <= width * unit_m / 2.0
            }
            Outline::Polygon(vertices) => encloses(vertices, position),
        };
        is_inside.then(|| center.distance_m(position))
    }

    /// The tiles that cover it, each once.
    pub(super) fn tiles(&self) -> impl Iterator<Item = Tile> + use<> {
        let ([low, high], reach_m) = self.extent();
        // A polygon around half the earth can have its center near a pole, where the grid has no tile.
        let (center, mut bits) = match self.center.latitude.abs() <= LATITUDE_MAX {
            true => (self.center, bits_for(reach_m, self.center.latitude)),
            false => (Position { latitude: 0.0, ..self.center }, 1),
        };
        let corners = |east, north| center.tile(bits).moved(east, north).corners();
        let falls_short = corners(0, 1)[1].latitude < high.latitude
            || corners(0, -1)[0].latitude > low.latitude
            || corners(1, 0)[1].longitude < high.longitude
            || corners(-1, 0)[0].longitude > low.longitude;
        bits -= u32::from(falls_short && bits > 1);
        let middle = center.tile(bits);
        let [from, to] = middle.corners();
        let is_needless = move |(east, north): &(i32, i32)| {
            *north < 0 && from.latitude < low.latitude
                || *north > 0 && to.latitude > high.latitude
                || *east < 0 && from.longitude < low.longitude
                || *east > 0 && to.longitude > high.longitude
        };
        let needed = NEIGHBOURS.into_iter().filter(move |side| bits == 1 || !is_needless(side));
        // In the coarsest grid, opposite neighbours are the same tile.
        let mut last = None;
        needed
            .map(move |(east, north)| middle.moved(east, north))
            .filter(move |tile| last.replace(*tile) != Some(*tile))
    }

    /// The south-western and the north-eastern corner of a box around it, and how far it reaches from its center.
    fn extent(&self) -> ([Position; 2], f64) {
        let (half_width, half_height) = match &self.outline {
            Outline::Circle { radius } => (*radius, *radius),
            Outline::Rectangle { width, height } => (width / 2.0, height / 2.0),
            Outline::Polygon(vertices) => return self.extent_of(vertices),
        };
        let reach = match self.outline {
            Outline::Circle { radius } => radius,
            _ => (half_width * half_width + half_height * half_height).sqrt(),
        };
        let Position { longitude, latitude } = self.center;
        let north = self.unit_m * half_height / EARTH_RADIUS_M / RADIANS_PER_DEGREE;
        // The same width takes the most degrees on the side of the pole.
        let widest = (if latitude < 0.0 { latitude - north } else { latitude + north }) * RADIANS_PER_DEGREE;
        let east = self.unit_m * half_width / EARTH_RADIUS_M / widest.cos() / RADIANS_PER_DEGREE;
        let low = Position { longitude: longitude - east, latitude: latitude - north };
        ([low, Position { longitude: longitude + east, latitude: latitude + north }], reach * self.unit_m)
    }

    fn extent_of(&self, vertices: &[Position]) -> ([Position; 2], f64) {
        let corner = |choose: fn(f64, f64) -> f64| {
            vertices.iter().fold(vertices[0], |corner, vertex| Position {
                longitude: choose(corner.longitude, vertex.longitude),
                latitude: choose(corner.latitude, vertex.latitude),
            })
        };
        let low = corner(f64::min);
        let high = corner(f64::max);
        let others =
            [Position { latitude: high.latitude, ..low }, Position { latitude: low.latitude, ..high }];
        let distances = [low, high].into_iter().chain(others).map(|corner| self.center.distance_m(corner));
        ([low, high], distances.fold(0.0, f64::max))
    }
}

/// The bits of a grid in which nine tiles mostly cover so far around a position at this latitude.
fn bits_for(reach_m: f64, latitude: f64) -> u32 {
    if reach_m == 0.0 {
        return BITS_MAX;
    }
    let doubled = std::iter::successors(Some(reach_m), |reach_m| Some(2.0 * reach_m));
    let doublings = doubled.take_while(|reach_m| *reach_m < HALF_EQUATOR_M).count() as u32;
    // Tiles are narrower near the poles.
    let coarser = 1 + u32::from(latitude.abs() > 66.0) + u32::from(latitude.abs() > 80.0);
    doublings.saturating_sub(coarser).clamp(1, BITS_MAX)
}

/// Whether a ray from the position to the east crosses an odd number of edges.
fn encloses(vertices: &[Position], Position { longitude, latitude }: Position) -> bool {
    let crosses = |(to, from): &(&Position, &Position)| {
        let east = from.longitude - to.longitude;
        let north = from.latitude - to.latitude;
        (to.latitude > latitude) != (from.latitude > latitude)
            && longitude < east * (latitude - to.latitude) / north + to.longitude
    };
    let edges = vertices.iter().zip(vertices.last().into_iter().chain(vertices));
    !edges.filter(crosses).count().is_multiple_of(2)
}
