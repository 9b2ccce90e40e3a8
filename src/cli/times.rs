//! Times as people type them, and as the commands print them.
//!
//! Invariant: a text that may mean several times is refused, unless only one of them lies in the range that the caller
//! knows. Every word counts: one that is unknown, or that contradicts another, is refused. A time without a zone is one
//! of this machine's zone.

use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use jiff::civil::{Date, Time, Weekday};
use jiff::fmt::strtime;
use jiff::tz::{Offset, TimeZone};
use jiff::{Timestamp, ToSpan};

use annulus_core::types::WallTime;
use annulus_protocol::node::parse_duration;

const EXAMPLES: &str = "expected a time such as `2026-03-01 14:05:30`, `2026-03-01T14:05:30.250Z`, `14:05`, \
                        `Mar 1 3pm`, `yesterday 23:00`, `10m ago`, or Unix seconds";

const WEEKDAYS: &str = "monday tuesday wednesday thursday friday saturday sunday";
const MONTHS: &str = "january february march april may june july august september october november december";

/// Every day of the year recurs within so many days, also February 29.
const RECURRENCE_DAYS_MAX: usize = 8 * 366;

fn timestamp(time: WallTime) -> Timestamp {
    Timestamp::from_millisecond(time.0.try_into().unwrap_or(i64::MAX)).unwrap_or(Timestamp::MAX)
}

/// A time in the format of RFC 3339, with milliseconds.
pub(crate) fn in_utc(time: WallTime) -> String {
    format!("{:.3}", timestamp(time))
}

#[derive(Clone, Copy, Debug)]
enum Day {
    Given(Date),
    /// A month and its day, without a year.
    Yearly(i8, i8),
    DaysAgo(i32),
    Any,
}

/// A time on the command line.
#[derive(Clone, Debug)]
pub(crate) struct TypedTime(Typed);

#[derive(Clone, Debug)]
enum Typed {
    Exact(WallTime),
    Ago(Duration),
    OnClock(ClockTime),
}

/// A time of day, with all that was said of its day and zone.
#[derive(Clone, Debug)]
struct ClockTime {
    day: Day,
    weekday: Option<Weekday>,
    time: Time,
    offset: Option<Offset>,
    /// An abbreviation, such as `cet`.
    zone_name: Option<String>,
}

/// A number of seconds or of milliseconds since 1970.
fn unix_time(text: &str) -> Option<WallTime> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let ms = match whole.len() {
        _ if !whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) => return None,
        10 => format!("{whole}{fraction:0<3.3}"),
        13 => whole.into(),
        _ => return None,
    };
    ms.parse().ok().map(WallTime)
}

/// A number of one or two digits.
fn small_number(text: &str) -> Option<i8> {
    text.parse().ok().filter(|_| text.len() <= 2 && text.bytes().all(|byte| byte.is_ascii_digit()))
}

fn offset(text: &str) -> Option<Offset> {
    let signed = text.strip_prefix("utc").or_else(|| text.strip_prefix("gmt")).unwrap_or(text);
    if signed.is_empty() || text == "z" {
        return Some(Offset::UTC);
    }
    let sign = if signed.starts_with('-') { -1 } else { 1 };
    let digits = signed.strip_prefix(['+', '-'])?;
    let (hours, minutes) = match digits.split_once(':') {
        Some(parts) => parts,
        None if digits.len() > 2 => digits.split_at_checked(digits.len() - 2)?,
        None => (digits, "00"),
    };
    let minutes = small_number(minutes).filter(|it| minutes.len() == 2 && *it < 60)?;
    let minutes = sign * (i32::from(small_number(hours)?) * 60 + i32::from(minutes));
    // No zone lies beyond these, and `14:00-15:00` is no single time.
    Offset::from_seconds(minutes * 60).ok().filter(|_| (-12 * 60..=14 * 60).contains(&minutes))
}

/// The number, from 1 on, of the name that a word spells or abbreviates.
fn number_among(names: &str, word: &str) -> Option<i8> {
    let word = Some(word.strip_suffix('.').unwrap_or(word)).filter(|word| word.len() >= 3)?;
    names.split(' ').zip(1..).find_map(|(name, number)| name.starts_with(word).then_some(number))
}

impl Day {
    /// Reads a date as ISO 8601, `date`, `journalctl`, mail and the log of Redis have it, without the day of the week.
    fn of(words: &[&str]) -> Option<Self> {
        let in_order = |month: &str, day: &str| {
            let digits = ["st", "nd", "rd", "th"].iter().find_map(|ending| day.strip_suffix(ending));
            number_among(MONTHS, month).zip(small_number(digits.unwrap_or(day)))
        };
        let in_year = |year, one, other| {
            let (month, day) = in_order(one, other).or_else(|| in_order(other, one))?;
            Date::new(year, month, day).ok()
        };
        let date = match *words {
            [] => return Some(Self::Any),
            ["today"] => return Some(Self::DaysAgo(0)),
            ["yesterday"] => return Some(Self::DaysAgo(1)),
            [date] => ["%Y-%m-%d", "%Y/%m/%d", "%d%b%Y"]
                .iter()
                .find_map(|format| strtime::parse(format, date).ok()?.to_date().ok()),
            // A leap year has all days.
            [one, other] => return in_year(2000, one, other).map(|it| Self::Yearly(it.month(), it.day())),
            [one, other, year] if !year.starts_with('+') => in_year(year.parse().ok()?, one, other),
            _ => None,
        };
        date.filter(|date| date.year() >= 1970).map(Self::Given)
    }
}

/// Finds the time of day, and returns it between the text before and after it.
fn split_at_time(text: &str) -> Option<(&str, Time, &str)> {
    let is_digit = |letter: char| letter.is_ascii_digit();
    let half_of_day = |from: usize| {
        let halves = [("am", 0), ("a.m.", 0), ("pm", 12), ("p.m.", 12)].into_iter();
        halves
            .filter_map(|(name, hours)| Some((hours, text[from..].trim_start().strip_prefix(name)?)))
            .find(|(_, rest)| !rest.starts_with(char::is_alphanumeric))
    };
    let mut ends = text.match_indices(is_digit).map(|(at, _)| at + 1);
    let hour_end = ends.find(|end| text[*end..].starts_with(':') || half_of_day(*end).is_some())?;
    let before = text[..hour_end].trim_end_matches(is_digit);
    let after = text[hour_end..].trim_start_matches(|letter| is_digit(letter) || ":.,".contains(letter));
    let hour = small_number(&text[before.len()..hour_end])?;
    let end = text.len() - after.len();
    let (hour, after) = match half_of_day(end) {
        Some((hours, rest)) if (1..=12).contains(&hour) => (hour % 12 + hours, rest),
        Some((hours, rest)) if (hours..hours + 12).contains(&hour) => (hour, rest),
        Some(_) => return None,
        None => (hour, after),
    };
    let time = format!("{hour:02}{}", text[hour_end..end].trim_end_matches(',').replace(',', "."));
    Some((
        before.strip_suffix('t').filter(|it| it.ends_with(is_digit)).unwrap_or(before),
        time.parse().ok()?,
        after,
    ))
}

/// Fills a place; `None` if it has another value already.
fn agree<T: PartialEq>(place: &mut Option<T>, value: T) -> Option<()> {
    place.as_ref().is_none_or(|known| *known == value).then(|| *place = Some(value))
}

impl ClockTime {
    /// Reads a date, a time of day and a zone in small letters.
    fn of(text: &str) -> Option<Self> {
        let (before, time, after) = split_at_time(text)?;
        let is_space = |letter: char| letter.is_whitespace() || ",_".contains(letter);
        let mut date = Vec::new();
        let mut weekday = None;
        let mut given = None;
        let mut zone_name = None;
        for (part, may_have_zone) in [(before, false), (after, true)] {
            for word in part.split(is_space).filter(|word| !["", "at", "on"].contains(word)) {
                let is_of_date =
                    ["today", "yesterday"].contains(&word) || number_among(MONTHS, word).is_some();
                match (number_among(WEEKDAYS, word), offset(word)) {
                    (Some(number), _) => agree(&mut weekday, Weekday::from_monday_one_offset(number).ok()?)?,
                    _ if is_of_date || !may_have_zone => date.push(word),
                    (_, Some(offset)) => agree(&mut given, offset)?,
                    _ if word.chars().all(char::is_alphabetic) => agree(&mut zone_name, word.to_owned())?,
                    _ => date.push(word),
                }
            }
        }
        Some(Self { day: Day::of(&date)?, weekday, time, offset: given, zone_name })
    }

    /// The dates that it may mean. Of a day that recurs, these are all from `first` on, or else the last one before.
    fn dates(&self, first: Date, today: Date) -> Result<Vec<Date>, String> {
        let recurring = |fits: &dyn Fn(&Date) -> bool| {
            let fitting = today.series(-1.day()).take(RECURRENCE_DAYS_MAX).filter(fits).enumerate();
            fitting.take_while(|(place, date)| *place == 0 || *date >= first).map(|(_, date)| date).collect()
        };
        let has_weekday = |date: &Date| self.weekday.is_none_or(|weekday| date.weekday() == weekday);
        let dates = match self.day {
            Day::Given(date) => vec![date],
            Day::DaysAgo(days) => vec![today.saturating_sub(days.days())],
            Day::Yearly(month, day) => recurring(&|date| (date.month(), date.day()) == (month, day)),
            Day::Any => recurring(&has_weekday),
        };
        match dates.first().zip(self.weekday) {
            Some((date, weekday)) if !dates.iter().any(has_weekday) => {
                Err(format!("{date} is a {:?}, not a {weekday:?}: correct one of them", date.weekday()))
            }
            _ => Ok(dates.into_iter().rev().filter(has_weekday).collect()),
        }
    }

    /// Whether this machine's zone has this name at a time; or with an offset, any zone that has that offset.
    fn is_in_zone(&self, name: &str, time: Timestamp, local: &TimeZone) -> bool {
        let fits = |zone: &TimeZone| {
            let found = zone.to_offset_info(time);
            found.abbreviation().eq_ignore_ascii_case(name)
                && self.offset.is_none_or(|it| it == found.offset())
        };
        let all = || jiff::tz::db().available().filter_map(|zone| TimeZone::get(zone.as_str()).ok());
        fits(local) || self.offset.is_some() && all().any(|zone| fits(&zone))
    }

    fn candidates(&self, kept: &RangeInclusive<WallTime>, local: &TimeZone) -> Result<Vec<WallTime>, String> {
        let zone = self.offset.map_or_else(|| local.clone(), TimeZone::fixed);
        let [first, today] = [kept.start(), kept.end()].map(|time| zone.to_datetime(timestamp(*time)).date());
        let both = |date: &Date| {
            let civil = date.to_datetime(self.time);
            let ambiguous = zone.to_ambiguous_timestamp(civil);
            // A time that is skipped when clocks go forward means nothing.
            let exists = |found: &Timestamp| zone.to_datetime(*found) == civil;
            [ambiguous.earlier(), ambiguous.later()].into_iter().flatten().filter(exists).collect::<Vec<_>>()
        };
        let mut found: Vec<Timestamp> = self.dates(first, today)?.iter().flat_map(both).collect();
        found.dedup();
        if let Some(name) = &self.zone_name {
            found.retain(|time| self.is_in_zone(name, *time, local));
            if found.is_empty() {
                let why = match self.offset {
                    Some(_) => "is not known as a zone with that offset: leave it out",
                    None => "is not this machine's zone at that time: give an offset, such as +01:00",
                };
                return Err(format!("{} {why}", name.to_uppercase()));
            }
        }
        Ok(found.into_iter().map(|time| WallTime(time.as_millisecond().max(0) as u64)).collect())
    }
}

/// Reads `now`, `10m ago` or `-10m`. Capitals count, because `1M` is a month to `journalctl`.
fn ago(text: &str) -> Option<Duration> {
    if text.eq_ignore_ascii_case("now") {
        return Some(Duration::ZERO);
    }
    let ending = text.split_at_checked(text.len().saturating_sub("ago".len()));
    let span = ending.and_then(|(span, ending)| ending.eq_ignore_ascii_case("ago").then_some(span));
    let span =
        span.or_else(|| text.strip_prefix('-')).filter(|it| it.trim().ends_with(char::is_alphabetic))?;
    parse_duration(span, Duration::from_millis(1)).map(Duration::from_millis)
}

impl FromStr for TypedTime {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        let exact = || unix_time(text.strip_prefix('@').unwrap_or(text)).map(Typed::Exact);
        let on_clock = || ClockTime::of(&text.to_lowercase()).map(Typed::OnClock);
        ago(text).map(Typed::Ago).or_else(exact).or_else(on_clock).map(Self).ok_or(EXAMPLES)
    }
}

impl TypedTime {
    /// The times that it may mean, if `kept` ends now.
    fn candidates(&self, kept: &RangeInclusive<WallTime>, local: &TimeZone) -> Result<Vec<WallTime>, String> {
        match &self.0 {
            Typed::Exact(time) => Ok(vec![*time]),
            Typed::Ago(span) => Ok(vec![WallTime(kept.end().0.saturating_sub(span.as_millis() as u64))]),
            Typed::OnClock(time) => time.candidates(kept, local),
        }
    }

    /// The one time in `kept` that it means, or why there is none.
    pub(crate) fn within(
        &self,
        kept: &RangeInclusive<WallTime>,
        local: &TimeZone,
    ) -> Result<WallTime, String> {
        let candidates = self.candidates(kept, local)?;
        let (within, outside): (Vec<_>, Vec<_>) =
            candidates.into_iter().partition(|time| kept.contains(time));
        match (&within[..], outside.last()) {
            ([time], _) => Ok(*time),
            ([first, .., last], _) => Err(format!(
                "that time is ambiguous, because it may be {} or {}: give its date and its offset from UTC",
                in_utc(*first),
                in_utc(*last)
            )),
            ([], Some(time)) if time > kept.end() => Err(format!("{} lies in the future", in_utc(*time))),
            ([], Some(time)) => Err(format!("{} is not kept any more", in_utc(*time))),
            ([], None) => Err("the clocks of this machine's zone have skipped that time".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a text in Central Europe, where the log reaches from the first time to the second.
    fn read(text: &str, kept: [&str; 2]) -> Result<String, String> {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").expect("it is a rule");
        let [first, now] =
            kept.map(|text| WallTime(text.parse::<Timestamp>().unwrap().as_millisecond() as u64));
        text.parse::<TypedTime>()?.within(&(first..=now), &zone).map(in_utc)
    }

    #[test]
    fn a_time_is_understood_as_people_and_programs_write_it() {
        let kept = ["2026-03-01T09:00:00Z", "2026-03-02T08:00:00Z"];
        for text in [
            "2026-03-01T13:05:00Z",
            " 2026-03-01t13:05:00.000z\n",
            "2026-03-01 14:05",
            "2026/03/01 14:05:00,0",
            "2026-03-01T08:05:00-05:00",
            "2026-03-01 18:35:00 +0530",
            "2026-03-01 15:05 UTC+2",
            "Sun Mar  1 14:05:00 CET 2026",
            "Sun, 01 Mar 2026 13:05:00 GMT",
            "01 Mar 2026 14:05:00.000",
            "Mar 1, 2026 at 2:05 PM",
            "Mar 01 14:05:00",
            "Mar 01 14:05:00.000123",
            "Sun 2026-03-01 14:05:00 CET",
            "2026-03-01T14:05:00+0100",
            "2026-03-01 14:05:00 +0100 CET",
            "2026-03-01 13:05:00 +0000 UTC",
            "Sun 01 Mar 2026 02:05:00 PM CET",
            "Sunday, March 1st, 2026 at 2:05\u{202f}p.m.",
            "14:05 on 1 March",
            "Sun 14:05",
            "13:05 UTC Sunday",
            "14:05",
            "2:05pm",
            "13:05 UTC",
            "yesterday 14:05",
            "1772370300",
            "@1772370300.0",
            "1772370300000",
            "18h 55m ago",
            "1135 minutes ago",
            "-1135m",
        ] {
            assert_eq!(read(text, kept).as_deref(), Ok("2026-03-01T13:05:00.000Z"), "{text}");
        }
        for text in
            ["", "noon", "10", "10 ago", "2026-03-01", "01/03/2026 14:05", "1/3/26 14:05", "25:00", "é:5"]
        {
            assert_eq!(read(text, kept), Err(EXAMPLES.into()), "{text}");
        }
    }

    #[test]
    fn every_word_of_a_time_counts_or_is_refused() {
        // From a Wednesday to a Saturday.
        let kept = ["2026-12-30T00:00:00Z", "2027-01-02T20:00:00Z"];
        for (text, meant) in [
            ("Thu 04:43", "2026-12-31T03:43"),
            ("Dec 31 23:59:00", "2026-12-31T22:59"),
            ("yesterday 3pm", "2027-01-01T14:00"),
            ("January 1 12 AM", "2026-12-31T23:00"),
            ("12pm +02:00 thurs", "2026-12-31T10:00"),
            ("now", "2027-01-02T20:00"),
        ] {
            assert_eq!(read(text, kept), Ok(format!("{meant}:00.000Z")), "{text}");
        }
        for (text, why) in [
            ("Mon 04:43", "2026-12-28T03:43:00.000Z is not kept"),
            ("Sept. 3 04:43", "2026-09-03T02:43:00.000Z is not kept"),
            ("Thu 2027-01-02 04:43", "is a Saturday, not a Thursday"),
            ("Thu yesterday 04:43", "is a Friday, not a Thursday"),
            ("04:43 UTC tomorrow", "TOMORROW is not known"),
            ("today 04:43 +05:00 CET", "CET is not known"),
            ("today 3:00 pm am", "AM is not"),
            ("04:43 UTC December", EXAMPLES),
            ("Thu Fri 04:43", EXAMPLES),
            ("last Sat 04:43", EXAMPLES),
            ("15:00 am UTC", EXAMPLES),
            ("Jan 1.10pm", EXAMPLES),
            ("Feb 30 3pm", EXAMPLES),
            ("14:00-15:00", EXAMPLES),
            ("14:00 +1:2", EXAMPLES),
            ("1M ago", EXAMPLES),
        ] {
            assert!(read(text, kept).is_err_and(|said| said.contains(why)), "{text}: {:?}", read(text, kept));
        }
    }

    #[test]
    fn a_time_that_is_ambiguous_or_outside_the_range_is_refused() {
        let autumn = ["2026-10-23T00:00:00Z", "2026-10-26T00:00:00Z"];
        let spring = ["2026-03-28T00:00:00Z", "2026-03-30T00:00:00Z"];
        for (text, kept, why) in [
            ("14:05", autumn, "ambiguous"),
            ("2026-10-25 02:30", autumn, "may be 2026-10-25T00:30:00.000Z or 2026-10-25T01:30:00.000Z"),
            ("2026-03-29 02:30", spring, "skipped"),
            ("2026-03-28 12:00 EST", spring, "EST is not this machine's zone"),
            ("3 days ago", spring, "2026-03-27T00:00:00.000Z is not kept"),
            ("today 12:00", spring, "future"),
        ] {
            assert!(read(text, kept).is_err_and(|said| said.contains(why)), "{text}: {:?}", read(text, kept));
        }
        assert_eq!(read("2026-10-25 02:30 CET", autumn).as_deref(), Ok("2026-10-25T01:30:00.000Z"));
    }
}
