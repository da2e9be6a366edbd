//! Parses and prints times, dates, durations and base64.

use crate::runtime::error::{EvalError, Result, eval_error};
use knarr_value::time::Timestamp;

/// A timestamp and its original UTC offset in seconds.
#[derive(Clone, Copy, Debug)]
pub struct TimeWithOffset {
    pub utc: Timestamp,
    pub offset: i32,
}

/// Parses an RFC 3339 time and keeps its UTC offset.
pub fn parse_time(text: &str) -> Option<TimeWithOffset> {
    let utc = Timestamp::parse(text).ok()?;
    let offset = match text.len().checked_sub(6).map(|at| text.split_at(at).1.as_bytes()) {
        Some([sign @ (b'+' | b'-'), h, hh, b':', m, mm]) => {
            let digits = |a: &u8, b: &u8| i32::from(a - b'0') * 10 + i32::from(b - b'0');
            (digits(h, hh) * 60 + digits(m, mm)) * if *sign == b'-' { -60 } else { 60 }
        }
        _ => 0,
    };
    Some(TimeWithOffset { utc, offset })
}

/// Formats a time with its original UTC offset, without trailing zeros in the fraction.
pub fn format_rfc3339(time: &TimeWithOffset) -> String {
    let local = Timestamp { seconds: time.utc.seconds + i64::from(time.offset), nanos: 0 }.rfc3339();
    let mut text = local.trim_end_matches('Z').to_owned();
    if time.utc.nanos > 0 {
        let fraction = format!(".{:09}", time.utc.nanos);
        text.push_str(fraction.trim_end_matches('0'));
    }
    if time.offset == 0 {
        return text + "Z";
    }
    let minutes = time.offset.abs() / 60;
    format!("{text}{}{:02}:{:02}", if time.offset < 0 { '-' } else { '+' }, minutes / 60, minutes % 60)
}

/// Parses a duration in Go's format or in OpenAPI's, such as `3 days` or `1 week 2 hours`.
pub fn parse_duration(text: &str) -> Option<i64> {
    const UNITS: [(&str, &str, i64); 8] = [
        ("ns", "nano", 1),
        ("us", "micro", 1_000),
        ("ms", "milli", 1_000_000),
        ("s", "sec", 1_000_000_000),
        ("m", "min", 60_000_000_000),
        ("h", "hour", 3_600_000_000_000),
        ("d", "day", 86_400_000_000_000),
        ("w", "week", 604_800_000_000_000),
    ];
    if let Ok(duration) = knarr_value::duration::parse(text) {
        return Some(duration);
    }
    let mut rest = text;
    let mut total = None;
    while let Some(at) = rest.find(|c: char| c.is_ascii_digit()) {
        let digits = &rest[at..];
        let end = digits.find(|c: char| !c.is_ascii_digit()).unwrap_or(digits.len());
        let number: i64 = digits[..end].parse().ok()?;
        let after = digits[end..].trim_start();
        let end = after.find(|c: char| !c.is_ascii_alphabetic() && c != 'µ').unwrap_or(after.len());
        let word = after[..end].to_lowercase();
        let unit = UNITS.iter().find(|(short, long, _)| {
            word == *short
                || word.starts_with(long)
                || matches!((*short, &*word), ("us", "µs") | ("h", "hr") | ("w", "wk"))
        });
        if let Some((_, _, nanos)) = unit {
            total = Some(number.wrapping_mul(*nanos).wrapping_add(total.unwrap_or(0)));
        }
        rest = &after[end..];
    }
    total
}

pub fn decode_base64(text: &str) -> Option<Vec<u8>> {
    use ::base64::Engine;
    ::base64::engine::general_purpose::STANDARD.decode(text.replace(['\r', '\n'], "")).ok()
}

/// Returns one component of a time in a time zone, as in `getHours('Europe/Berlin')`.
pub fn time_component(function: &str, time: &TimeWithOffset, zone: Option<&str>) -> Result<i64> {
    let offset = match zone {
        None => 0,
        Some(zone) => zone_offset(zone, time.utc.seconds)?,
    };
    let local = time.utc.seconds + offset;
    // Read the calendar date from the formatted time, such as 2024-02-29T12:34:56Z.
    let text = Timestamp { seconds: local, nanos: 0 }.rfc3339();
    let number = |range: std::ops::Range<usize>| text.get(range).and_then(|s| s.parse::<i64>().ok()).unwrap_or(0);
    let days = local.div_euclid(86_400);
    Ok(match function {
        "getFullYear" => number(0..4),
        "getMonth" => number(5..7) - 1,
        "getDayOfMonth" => number(8..10) - 1,
        "getDate" => number(8..10),
        "getDayOfYear" => {
            let new_year = Timestamp::parse(&format!("{}-01-01T00:00:00Z", &text[..4]));
            days - new_year.map_or(days, |t| t.seconds.div_euclid(86_400))
        }
        // 1970 began on a Thursday.
        "getDayOfWeek" => (days + 4).rem_euclid(7),
        "getHours" => number(11..13),
        "getMinutes" => number(14..16),
        "getSeconds" => number(17..19),
        _ => i64::from(time.utc.nanos / 1_000_000),
    })
}

/// Returns the offset from UTC in seconds, for `-08:00` or for a named zone at the given time.
fn zone_offset(zone: &str, at: i64) -> Result<i64> {
    if let Some((hours, minutes)) = zone.split_once(':') {
        let number = |text: &str| {
            text.parse::<i64>().ok().filter(|n| n.abs() < 10_000).ok_or_else(|| {
                let text = knarr_value::quote(text);
                EvalError::Error(format!("strconv.Atoi: parsing {text}: invalid syntax").into())
            })
        };
        let (hours, minutes) = (number(hours)?, number(minutes)?);
        return Ok((hours * 60 + if zone.starts_with('-') { -minutes } else { minutes }) * 60);
    }
    let name = if zone.is_empty() { "UTC" } else { zone };
    let found = jiff::tz::db().get(name).ok().zip(jiff::Timestamp::from_second(at).ok());
    match found {
        Some((zone, at)) => Ok(zone.to_offset(at).seconds().into()),
        None => eval_error(format!("unknown time zone {zone}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_may_have_long_units() {
        for (text, seconds) in
            [("3 days", 259_200), ("1 week 2 hours", 612_000), ("90s", 90), ("5 min", 300), ("2hr", 7_200)]
        {
            assert_eq!(parse_duration(text), Some(seconds * 1_000_000_000), "{text}");
        }
        assert_eq!(parse_duration("soon"), None);
    }

    #[test]
    fn times_keep_their_offset() {
        for text in ["2024-02-29T12:34:56.05+02:00", "2024-02-29T12:34:56-07:30", "2024-02-29T12:34:56Z"] {
            assert_eq!(parse_time(text).map(|t| format_rfc3339(&t)).as_deref(), Some(text));
        }
    }

    #[test]
    fn parts_depend_on_the_zone() {
        let time = parse_time("2023-01-01T05:30:00Z").unwrap();
        assert_eq!(time_component("getFullYear", &time, Some("-08:00")), Ok(2022));
        assert_eq!(time_component("getMonth", &time, Some("America/Los_Angeles")), Ok(11));
        assert_eq!(time_component("getDayOfYear", &time, None), Ok(0));
        assert_eq!(time_component("getDayOfWeek", &time, None), Ok(0));
        assert!(time_component("getHours", &time, Some("Mars/Base")).is_err());
    }
}
