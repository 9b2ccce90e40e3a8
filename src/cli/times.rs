//! Times as people type them, and as the commands print them.
//!
//! Invariant: a text that may mean several times is refused, unless only one of them lies in the range that the caller
//! knows. A time without a zone is one of this machine's zone.

use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use jiff::civil::{Date, Time};
use jiff::fmt::strtime;
use jiff::tz::{Offset, TimeZone};
use jiff::{Timestamp, ToSpan};

use crate::config::parse_duration;
use crate::types::WallTime;

const EXAMPLES: &str = "expected a time such as `2026-03-01 14:05:30`, `2026-03-01T14:05:30.250Z`, `14:05`, \
                        `yesterday 23:00`, `10m ago`, or Unix seconds";

/// Dates as ISO 8601, `date`, mail and the log of Redis have them, without the day of the week.
const DATES: [&str; 4] = ["%Y-%m-%d", "%Y/%m/%d", "%d %b %Y", "%b %d %Y"];
const WEEKDAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];

fn timestamp(time: WallTime) -> Timestamp {
    Timestamp::from_millisecond(time.0.try_into().unwrap_or(i64::MAX)).unwrap_or(Timestamp::MAX)
}

/// A time in the format of RFC 3339, with milliseconds.
pub(super) fn in_utc(time: WallTime) -> String {
    format!("{:.3}", timestamp(time))
}

#[derive(Clone, Copy, Debug)]
enum Day {
    Given(Date),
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
    /// Without an offset, there may be the name of a zone, such as `cet`.
    OnClock {
        day: Day,
        time: Time,
        offset: Option<Offset>,
        zone_name: Option<String>,
    },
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

fn offset(text: &str) -> Option<Offset> {
    let digits = text.strip_prefix("utc").or_else(|| text.strip_prefix("gmt")).unwrap_or(text);
    if digits.is_empty() || digits == "z" {
        return Some(Offset::UTC);
    }
    let sign = if digits.starts_with('-') { -1 } else { 1 };
    let digits = digits.strip_prefix(['+', '-'])?.replace(':', "");
    let (hours, minutes) =
        digits.split_at_checked(if digits.len() > 2 { digits.len() - 2 } else { digits.len() })?;
    let minutes: u8 = if minutes.is_empty() { 0 } else { minutes.parse().ok().filter(|it| *it < 60)? };
    Offset::from_seconds(sign * (i32::from(hours.parse::<u8>().ok()?) * 60 + i32::from(minutes)) * 60).ok()
}

/// Reads a date, a time of day and a zone in small letters.
fn on_clock(text: &str) -> Option<Typed> {
    let digits = |letter: char| letter.is_ascii_digit();
    let colon = text.find(':')?;
    let start = text[..colon].trim_end_matches(digits).len();
    let after = text[start..].trim_start_matches(|letter| digits(letter) || ":.,".contains(letter));
    let clock = text[start..text.len() - after.len()].trim_end_matches(',').replace(',', ".");
    let mut time: Time = format!("{}{clock}", if colon - start == 1 { "0" } else { "" }).parse().ok()?;
    let before = text[..start].strip_suffix('t').filter(|it| it.ends_with(digits)).unwrap_or(&text[..start]);
    let is_space = |letter: char| letter.is_whitespace() || ",_".contains(letter);
    let is_filler = |word: &&str| word.is_empty() || *word == "at" || WEEKDAYS.contains(word);
    let mut date: Vec<&str> = before.split(is_space).filter(|word| !is_filler(word)).collect();
    let (mut given, mut zone_name) = (None, None);
    for word in after.split(is_space).filter(|word| !word.is_empty()) {
        match (word, offset(word)) {
            ("am" | "pm", _) if (1..=12).contains(&time.hour()) => {
                time = time.with().hour(time.hour() % 12 + if word == "pm" { 12 } else { 0 }).build().ok()?;
            }
            (_, Some(offset)) if given.is_none() => given = Some(offset),
            ("today" | "yesterday", _) => date.push(word),
            _ if word.chars().all(char::is_alphabetic) && zone_name.is_none() => {
                zone_name = Some(word.into());
            }
            _ => date.push(word),
        }
    }
    let day = match &date.join(" ")[..] {
        "" => Day::Any,
        "today" => Day::DaysAgo(0),
        "yesterday" => Day::DaysAgo(1),
        date => {
            let read = |format: &&str| strtime::parse(format, date).ok()?.to_date().ok();
            Day::Given(DATES.iter().filter_map(read).find(|date| date.year() >= 1970)?)
        }
    };
    Some(Typed::OnClock { day, time, offset: given, zone_name })
}

impl FromStr for TypedTime {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim().to_lowercase();
        let span = text.strip_suffix("ago").or_else(|| text.strip_prefix('-')).map(str::trim);
        let ago = span.filter(|span| span.ends_with(char::is_alphabetic));
        let ago =
            ago.and_then(|span| parse_duration(span, Duration::from_millis(1))).map(Duration::from_millis);
        let exact = || unix_time(text.strip_prefix('@').unwrap_or(&text)).map(Typed::Exact);
        ago.map(Typed::Ago).or_else(exact).or_else(|| on_clock(&text)).map(Self).ok_or(EXAMPLES)
    }
}

impl TypedTime {
    /// The times that it may mean, if `kept` ends now.
    fn candidates(&self, kept: &RangeInclusive<WallTime>, local: &TimeZone) -> Result<Vec<WallTime>, String> {
        let (day, time, offset, zone_name) = match &self.0 {
            Typed::Exact(time) => return Ok(vec![*time]),
            Typed::Ago(span) => {
                return Ok(vec![WallTime(kept.end().0.saturating_sub(span.as_millis() as u64))]);
            }
            Typed::OnClock { day, time, offset, zone_name } => (*day, *time, *offset, zone_name),
        };
        let zone = offset.map_or_else(|| local.clone(), TimeZone::fixed);
        let [first, today] = [kept.start(), kept.end()].map(|time| zone.to_datetime(timestamp(*time)).date());
        let dates: Vec<Date> = match day {
            Day::Given(date) => vec![date],
            Day::DaysAgo(days) => vec![today.saturating_sub(days.days())],
            Day::Any => first.series(1.day()).take_while(|date| *date <= today).collect(),
        };
        let both = |date: &Date| {
            let (civil, ambiguous) =
                (date.to_datetime(time), zone.to_ambiguous_timestamp(date.to_datetime(time)));
            // A time that is skipped when clocks go forward means nothing.
            let exists = |found: &Timestamp| zone.to_datetime(*found) == civil;
            [ambiguous.earlier(), ambiguous.later()].into_iter().flatten().filter(exists).collect::<Vec<_>>()
        };
        let mut found: Vec<Timestamp> = dates.iter().flat_map(both).collect();
        found.dedup();
        if let Some(name) = zone_name.as_ref().filter(|_| offset.is_none()) {
            found.retain(|time| zone.to_offset_info(*time).abbreviation().eq_ignore_ascii_case(name));
            if found.is_empty() {
                let name = name.to_uppercase();
                return Err(format!(
                    "{name} is not this machine's zone at that time: give an offset, such as +01:00"
                ));
            }
        }
        Ok(found.into_iter().map(|time| WallTime(time.as_millisecond().max(0) as u64)).collect())
    }

    /// The one time in `kept` that it means, or why there is none.
    pub(super) fn within(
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
    fn a_time_that_is_ambiguous_or_outside_the_range_is_refused() {
        let (autumn, spring) = (
            ["2026-10-23T00:00:00Z", "2026-10-26T00:00:00Z"],
            ["2026-03-28T00:00:00Z", "2026-03-30T00:00:00Z"],
        );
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
