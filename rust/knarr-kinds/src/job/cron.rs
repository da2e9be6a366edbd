//! The schedules of CronJobs: five fields with numbers, names, ranges and steps, or `@hourly` and similar.
//!
//! Knows: which minutes and days match a schedule, and the names of the time zones. Does not know: the rules of a time
//! zone, or the current time; the controller has both. Errors have the text of github.com/robfig/cron v3, the parser
//! that Kubernetes uses.

use knarr_value::duration;

/// Every name in Go's copy of the IANA time zone database.
const TIME_ZONES: &str = include_str!("time_zones.txt");

/// A parsed cron schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Schedule {
    At(CronFields),
    /// The interval in seconds.
    Every(u64),
}

/// The five fields of a cron schedule, as bit sets. Bit 5 of `hours` is 05:00; bit 0 of `weekdays` is Sunday.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CronFields {
    pub minutes: u64,
    pub hours: u64,
    pub days: u64,
    pub months: u64,
    pub weekdays: u64,
    /// Whether both day of month and day of week must match. False if the schedule restricts both fields: in cron, a
    /// match of either field is then enough.
    pub both_days: bool,
}

struct FieldBounds {
    min: u64,
    max: u64,
    /// Names for the values from `min` upward, such as `jan` or `sun`.
    names: &'static [&'static str],
}

const MINUTES: FieldBounds = FieldBounds { min: 0, max: 59, names: &[] };
const HOURS: FieldBounds = FieldBounds { min: 0, max: 23, names: &[] };
const DAYS: FieldBounds = FieldBounds { min: 1, max: 31, names: &[] };
const MONTHS: FieldBounds = FieldBounds {
    min: 1,
    max: 12,
    names: &["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"],
};
const WEEKDAYS: FieldBounds = FieldBounds { min: 0, max: 6, names: &["sun", "mon", "tue", "wed", "thu", "fri", "sat"] };

/// The expansions of shorthands such as `@hourly`.
const SHORTHANDS: &[(&str, &str)] = &[
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
    ("@monthly", "0 0 1 * *"),
    ("@weekly", "0 0 * * 0"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@hourly", "0 * * * *"),
];

pub fn is_time_zone(name: &str) -> bool {
    TIME_ZONES.split_ascii_whitespace().any(|known| known == name)
}

impl Schedule {
    /// Parses a schedule. A leading time zone (`TZ=UTC 0 5 * * *`) is parsed and ignored, because a CronJob has the
    /// field `timeZone`. Other rules reject a schedule that includes a time zone.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut text = text;
        if text.is_empty() {
            return Err("empty spec string".into());
        }
        if let Some(rest) = text.strip_prefix("TZ=").or_else(|| text.strip_prefix("CRON_TZ=")) {
            let (zone, rest) = rest.split_once(' ').unwrap_or((rest, ""));
            if !zone.is_empty() && zone != "Local" && !is_time_zone(zone) {
                return Err(format!("provided bad location {zone}: unknown time zone {zone}"));
            }
            text = rest.trim();
        }
        if let Some((_, long)) = SHORTHANDS.iter().find(|(short, _)| *short == text) {
            return CronFields::parse(long).map(Schedule::At);
        }
        if let Some(period) = text.strip_prefix("@every ") {
            let nanoseconds =
                duration::parse(period).map_err(|message| format!("failed to parse duration {text}: {message}"))?;
            return Ok(Schedule::Every(u64::try_from(nanoseconds / 1_000_000_000).unwrap_or(0).max(1)));
        }
        if text.starts_with('@') {
            return Err(format!("unrecognized descriptor: {text}"));
        }
        CronFields::parse(text).map(Schedule::At)
    }
}

impl CronFields {
    fn parse(text: &str) -> Result<Self, String> {
        let fields: Vec<&str> = text.split_whitespace().collect();
        let [minute, hour, day, month, weekday] = fields[..] else {
            return Err(format!("expected exactly 5 fields, found {}: [{}]", fields.len(), fields.join(" ")));
        };
        let (minutes, _) = MINUTES.parse_bit_set(minute)?;
        let (hours, _) = HOURS.parse_bit_set(hour)?;
        let (days, any_day) = DAYS.parse_bit_set(day)?;
        let (months, _) = MONTHS.parse_bit_set(month)?;
        let (weekdays, any_weekday) = WEEKDAYS.parse_bit_set(weekday)?;
        Ok(CronFields { minutes, hours, days, months, weekdays, both_days: any_day || any_weekday })
    }
}

impl FieldBounds {
    /// Parses a cron field into a bit set. Also returns whether the field contains a wildcard.
    fn parse_bit_set(&self, field: &str) -> Result<(u64, bool), String> {
        let (mut bits, mut star) = (0, false);
        for range in field.split(',').filter(|range| !range.is_empty()) {
            let (some, any) = self.parse_range(range)?;
            bits |= some;
            star |= any;
        }
        Ok((bits, star))
    }

    /// Parses `*`, `5` or `1-5`, optionally with a step: `*/2`, `1-9/2`, `5/15` (starting at 5).
    fn parse_range(&self, text: &str) -> Result<(u64, bool), String> {
        let parts: Vec<&str> = text.split('/').collect();
        let limits: Vec<&str> = parts[0].split('-').collect();
        let star = matches!(limits[0], "*" | "?");
        let (start, mut end) = if star {
            (self.min, self.max)
        } else {
            let start = self.parse_value(limits[0])?;
            match limits[..] {
                [_] => (start, start),
                [_, end] => (start, self.parse_value(end)?),
                _ => return Err(format!("too many hyphens: {text}")),
            }
        };
        let step = match parts[..] {
            [_] => 1,
            [_, step] => {
                let step = parse_number(step)?;
                if limits.len() == 1 {
                    end = self.max;
                }
                step
            }
            _ => return Err(format!("too many slashes: {text}")),
        };
        if start < self.min {
            return Err(format!("beginning of range ({start}) below minimum ({}): {text}", self.min));
        }
        if end > self.max {
            return Err(format!("end of range ({end}) above maximum ({}): {text}", self.max));
        }
        if start > end {
            return Err(format!("beginning of range ({start}) beyond end of range ({end}): {text}"));
        }
        if step == 0 {
            return Err(format!("step of range should be a positive number: {text}"));
        }
        let step = usize::try_from(step).unwrap_or(usize::MAX);
        Ok(((start..=end).step_by(step).fold(0, |bits, value| bits | 1 << value), star && step == 1))
    }

    fn parse_value(&self, text: &str) -> Result<u64, String> {
        match self.names.iter().position(|name| name.eq_ignore_ascii_case(text)) {
            Some(place) => Ok(self.min + place as u64),
            None => parse_number(text),
        }
    }
}

/// Parses a non-negative number, with the error messages of Go's `strconv.Atoi`.
fn parse_number(text: &str) -> Result<u64, String> {
    use std::num::IntErrorKind::{NegOverflow, PosOverflow};
    match text.parse::<i64>() {
        Ok(number) => u64::try_from(number).map_err(|_| format!("negative number ({number}) not allowed: {text}")),
        Err(error) => {
            let why = match error.kind() {
                PosOverflow | NegOverflow => "value out of range",
                _ => "invalid syntax",
            };
            let shown = knarr_schema::error::quote(text);
            Err(format!("failed to parse int from {text}: strconv.Atoi: parsing {shown}: {why}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_field(values: impl IntoIterator<Item = u64>) -> u64 {
        values.into_iter().fold(0, |bits, value| bits | 1 << value)
    }

    #[test]
    fn schedules_name_their_times() {
        let all = CronFields {
            minutes: parse_field(0..60),
            hours: parse_field(0..24),
            days: parse_field(1..32),
            months: parse_field(1..13),
            weekdays: parse_field(0..7),
            both_days: true,
        };
        let cases = [
            ("* * * * *", all),
            ("* * ? * ?", all),
            ("0 3 * * *", CronFields { minutes: 1, hours: 1 << 3, ..all }),
            (
                "5/20,1 */6 * * *",
                CronFields { minutes: parse_field([1, 5, 25, 45]), hours: parse_field([0, 6, 12, 18]), ..all },
            ),
            ("* * * JAN-mar/2 mon-Fri", CronFields { months: parse_field([1, 3]), weekdays: parse_field(1..6), ..all }),
            ("* * 1 * 0", CronFields { days: 1 << 1, weekdays: 1, both_days: false, ..all }),
            ("* * */1 * 0", CronFields { weekdays: 1, ..all }),
            ("* * */2 * 0", CronFields { days: parse_field((1..32).step_by(2)), weekdays: 1, both_days: false, ..all }),
            ("@hourly", CronFields { minutes: 1, ..all }),
            ("@yearly", CronFields { minutes: 1, hours: 1, days: 1 << 1, months: 1 << 1, ..all }),
            ("@weekly", CronFields { minutes: 1, hours: 1, weekdays: 1, ..all }),
            ("TZ=Europe/Berlin 0 * * * *", CronFields { minutes: 1, ..all }),
        ];
        for (text, expected) in cases {
            assert_eq!(Schedule::parse(text), Ok(Schedule::At(expected)), "{text}");
        }
        for (text, seconds) in [("@every 1h30m", 5400), ("@every 1ms", 1), ("@every 2.9s", 2), ("@every -5s", 1)] {
            assert_eq!(Schedule::parse(text), Ok(Schedule::Every(seconds)), "{text}");
        }
    }

    #[test]
    fn errors_read_as_in_kubernetes() {
        for (text, message) in [
            ("", "empty spec string"),
            ("* * * *", "expected exactly 5 fields, found 4: [* * * *]"),
            ("60 * * * *", "end of range (60) above maximum (59): 60"),
            ("* * 0 * *", "beginning of range (0) below minimum (1): 0"),
            ("5-1 * * * *", "beginning of range (5) beyond end of range (1): 5-1"),
            ("1-2-3 * * * *", "too many hyphens: 1-2-3"),
            ("*/2/3 * * * *", "too many slashes: */2/3"),
            ("*/0 * * * *", "step of range should be a positive number: */0"),
            ("x * * * *", "failed to parse int from x: strconv.Atoi: parsing \"x\": invalid syntax"),
            ("* * * * */-1", "negative number (-1) not allowed: -1"),
            (
                "99999999999999999999 * * * *",
                "failed to parse int from 99999999999999999999: strconv.Atoi: parsing \"99999999999999999999\": value out of range",
            ),
            ("@often", "unrecognized descriptor: @often"),
            ("@every x", "failed to parse duration @every x: time: invalid duration \"x\""),
            ("TZ=Mars/Base * * * * *", "provided bad location Mars/Base: unknown time zone Mars/Base"),
        ] {
            assert_eq!(Schedule::parse(text), Err(message.to_owned()), "{text}");
        }
    }
}
