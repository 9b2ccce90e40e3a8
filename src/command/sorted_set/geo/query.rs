//! Parses the arguments of GEOSEARCH, GEORADIUS and their kin.
//!
//! Invariant: the errors, and the order in which they are found, are those of Valkey. A member is looked up where it
//! stands among the arguments, and not at all in an absent key.

use super::area::{Area, Outline, centroid};
use super::members::position_of;
use super::position::Position;
use super::words::{position, unit_m};
use crate::argument::integer;
use crate::collections::refusal;
use crate::error::{CommandError, WrongWord};
use crate::sorted_set::layout::{Direction, SortedSet};
use crate::sorted_set::score;
use crate::string::parse_integer;
use annulus_protocol::codec::resp::request::Arguments;

/// Maximum number of vertices of a polygon. Each member near it is compared with all its edges.
const VERTICES_MAX: usize = 1 << 16;

/// How a command orders its arguments.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// `key longitude latitude radius unit [option ...]`
    Radius { may_store: bool },
    /// `key member radius unit [option ...]`
    RadiusByMember { may_store: bool },
    /// `key option ...`
    Search,
    /// `destination key option ...`
    SearchStore,
}

impl Form {
    /// The index of the key that is searched.
    pub(super) const fn source_at(self) -> usize {
        if matches!(self, Self::SearchStore) { 2 } else { 1 }
    }

    const fn is_search(self) -> bool {
        matches!(self, Self::Search | Self::SearchStore)
    }

    const fn may_store(self) -> bool {
        matches!(self, Self::Radius { may_store: true } | Self::RadiusByMember { may_store: true })
    }
}

/// The index of the last key behind STORE or STOREDIST, among the options of GEORADIUS from `at` on.
pub(crate) fn destination_at(arguments: &Arguments<'_>, mut at: usize) -> Option<usize> {
    let mut destination = None;
    while at + 1 < arguments.len() {
        let is = |name: &[u8]| arguments[at].eq_ignore_ascii_case(name);
        let stores = is(b"store") || is(b"storedist");
        destination = stores.then_some(at + 1).or(destination);
        at += if stores { 2 } else { 1 };
    }
    destination
}

/// What a command does with the members in its area.
#[derive(Clone, Copy, Default)]
pub(super) struct Options {
    pub(super) order: Option<Direction>,
    pub(super) count: Option<usize>,
    /// Whether the search ends when it has found `count` members.
    pub(super) takes_any: bool,
    pub(super) with_distance: bool,
    pub(super) with_score: bool,
    pub(super) with_position: bool,
    /// The index of the key that gets the result, and whether the distances are its scores.
    pub(super) destination_at: Option<usize>,
    pub(super) stores_distances: bool,
}

impl Options {
    /// Number of things that a reply tells of each member beside its name.
    pub(super) fn details(self) -> usize {
        usize::from(self.with_distance) + usize::from(self.with_score) + usize::from(self.with_position)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Member,
    Position,
    Centroid,
}

struct Parser<'a> {
    arguments: &'a Arguments<'a>,
    set: SortedSet<'a>,
    form: Form,
    origin: Option<Origin>,
    center: Option<Position>,
    /// With the length of its unit in metres.
    outline: Option<(Outline, f64)>,
    options: Options,
}

/// Parses a command that searches `set`. The area may be missing if the set is empty.
pub(super) fn parse(
    arguments: &Arguments<'_>,
    form: Form,
    set: SortedSet<'_>,
) -> Result<(Option<Area>, Options), CommandError> {
    let options = Options { destination_at: (form == Form::SearchStore).then_some(1), ..Options::default() };
    let mut parser = Parser { arguments, set, form, origin: None, center: None, outline: None, options };
    let mut at = match form {
        Form::Radius { .. } => parser.center_at_position(2).and_then(|at| parser.circle(at))?,
        Form::RadiusByMember { .. } if set.0.is_empty() => 5,
        Form::RadiusByMember { .. } => parser.center_at_member(2).and_then(|at| parser.circle(at))?,
        Form::Search | Form::SearchStore => form.source_at() + 1,
    };
    while at < arguments.len() {
        at = parser.option(at)?;
    }
    parser.check()?;
    let Parser { center, outline, options, .. } = parser;
    Ok((center.zip(outline).map(|(center, (outline, unit_m))| Area { center, outline, unit_m }), options))
}

/// Each method that gets the index of its first word returns the index behind its last one.
impl Parser<'_> {
    fn option(&mut self, at: usize) -> Result<usize, CommandError> {
        let word = &self.arguments[at];
        let left = self.arguments.len() - at - 1;
        let options = &mut self.options;
        let is = |name: &[u8]| word.eq_ignore_ascii_case(name);
        match word {
            _ if is(b"withdist") => options.with_distance = true,
            _ if is(b"withhash") => options.with_score = true,
            _ if is(b"withcoord") => options.with_position = true,
            _ if is(b"any") => options.takes_any = true,
            _ if is(b"asc") => options.order = Some(Direction::Ascending),
            _ if is(b"desc") => options.order = Some(Direction::Descending),
            _ if is(b"count") && left > 0 => {
                let count =
                    usize::try_from(integer(&self.arguments[at + 1])?).ok().filter(|count| *count > 0);
                options.count = Some(count.ok_or_else(|| refusal("ERR COUNT must be > 0"))?);
                return Ok(at + 2);
            }
            _ if (is(b"store") || is(b"storedist")) && left > 0 && self.form.may_store() => {
                options.destination_at = Some(at + 1);
                options.stores_distances = is(b"storedist");
                return Ok(at + 2);
            }
            _ if is(b"storedist") && self.form == Form::SearchStore => options.stores_distances = true,
            _ if self.form.is_search() => return self.part_of_area(at, left),
            _ => return Err(CommandError::Syntax),
        }
        Ok(at + 1)
    }

    /// Parses an option that has so many words `left` behind it. It may be repeated, but no other of its kind given.
    fn part_of_area(&mut self, at: usize, left: usize) -> Result<usize, CommandError> {
        let word = &self.arguments[at];
        let origin = self.origin;
        let is = |name: &[u8], words: usize| left >= words && word.eq_ignore_ascii_case(name);
        let may_be = |wanted| origin.is_none_or(|origin| origin == wanted);
        match self.outline {
            _ if is(b"frommember", 1) && may_be(Origin::Member) => self.center_at_member(at + 1),
            _ if is(b"fromlonlat", 2) && may_be(Origin::Position) => self.center_at_position(at + 1),
            None | Some((Outline::Circle { .. }, _)) if is(b"byradius", 2) => self.circle(at + 1),
            None | Some((Outline::Rectangle { .. }, _)) if is(b"bybox", 3) => self.rectangle(at + 1),
            None | Some((Outline::Polygon(_), _)) if is(b"bypolygon", 2) && may_be(Origin::Centroid) => {
                self.polygon(at + 1)
            }
            _ => Err(CommandError::Syntax),
        }
    }

    fn center_at_position(&mut self, at: usize) -> Result<usize, CommandError> {
        (self.origin, self.center) = (Some(Origin::Position), Some(position(self.arguments, at)?));
        Ok(at + 2)
    }

    fn center_at_member(&mut self, at: usize) -> Result<usize, CommandError> {
        (self.origin, self.center) = (Some(Origin::Member), position_of(self.set, &self.arguments[at])?);
        if self.center.is_none() && !self.set.0.is_empty() {
            return Err(CommandError::word(WrongWord::Member, &self.arguments[at]));
        }
        Ok(at + 1)
    }

    fn length(&self, at: usize, name: &str) -> Result<f64, CommandError> {
        score::parse(&self.arguments[at]).ok_or_else(|| refusal(format!("ERR need numeric {name}")))
    }

    fn circle(&mut self, at: usize) -> Result<usize, CommandError> {
        let radius = self.length(at, "radius")?;
        if radius < 0.0 {
            return Err(refusal("ERR radius cannot be negative"));
        }
        self.outline = Some((Outline::Circle { radius }, unit_m(&self.arguments[at + 1])?));
        Ok(at + 2)
    }

    fn rectangle(&mut self, at: usize) -> Result<usize, CommandError> {
        let width = self.length(at, "width")?;
        let height = self.length(at + 1, "height")?;
        if width < 0.0 || height < 0.0 {
            return Err(refusal("ERR height or width cannot be negative"));
        }
        self.outline = Some((Outline::Rectangle { width, height }, unit_m(&self.arguments[at + 2])?));
        Ok(at + 3)
    }

    fn polygon(&mut self, at: usize) -> Result<usize, CommandError> {
        let count = parse_integer(&self.arguments[at]).and_then(|count| i32::try_from(count).ok());
        let count =
            usize::try_from(count.ok_or_else(|| refusal("ERR invalid number of vertices"))?).unwrap_or(0);
        let end = at + 1 + 2 * count;
        if count < 3 || end > self.arguments.len() {
            return Err(refusal("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices"));
        }
        if count > VERTICES_MAX {
            return Err(refusal(format!("ERR a polygon has at most {VERTICES_MAX} vertices, not {count}")));
        }
        let vertices = (at + 1..end).step_by(2).map(|at| position(self.arguments, at));
        let vertices = vertices.collect::<Result<Vec<_>, _>>()?;
        self.origin = Some(Origin::Centroid);
        self.center = Some(centroid(&vertices));
        self.outline = Some((Outline::Polygon(vertices), 1.0));
        Ok(end)
    }

    /// Refuses options that are missing, or that do not go together.
    fn check(&self) -> Result<(), CommandError> {
        let Self { form, options, .. } = *self;
        let lacks = |options: &str| {
            let name = String::from_utf8_lossy(&self.arguments[0]);
            Err(refusal(format!("ERR exactly one of {options} can be specified for {name}")))
        };
        if options.destination_at.is_some() && options.details() > 0 {
            let storing = if form.is_search() { "GEOSEARCHSTORE" } else { "STORE option in GEORADIUS" };
            Err(refusal(format!(
                "ERR {storing} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            )))
        } else if form.is_search() && self.origin.is_none() {
            lacks("FROMMEMBER or FROMLONLAT")
        } else if form.is_search() && self.outline.is_none() {
            lacks("BYRADIUS, BYBOX and BYPOLYGON")
        } else if options.takes_any && options.count.is_none() {
            Err(refusal("ERR the ANY argument requires COUNT argument"))
        } else {
            Ok(())
        }
    }
}
