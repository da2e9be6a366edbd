//! Durations in Go's format: `1h2m3.5s`, `300ms`, `-5m`.

/// The duration units and their lengths in nanoseconds.
const UNITS: [(&str, f64); 8] =
    [("ns", 1.0), ("us", 1e3), ("µs", 1e3), ("μs", 1e3), ("ms", 1e6), ("s", 1e9), ("m", 6e10), ("h", 3.6e12)];

/// Parses a duration to nanoseconds. Errors have the text of Go's `time.ParseDuration`.
pub fn parse(text: &str) -> Result<i64, String> {
    let (negative, mut rest) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.trim_prefix('+')),
    };
    let invalid = || format!("time: invalid duration \"{text}\"");
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut nanoseconds = 0.0;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
        let (number, after) = rest.split_at(digits);
        let number: f64 = number.parse().map_err(|_| invalid())?;
        let letters = after.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(after.len());
        let (unit, after) = after.split_at(letters);
        if unit.is_empty() {
            return Err(format!("time: missing unit in duration \"{text}\""));
        }
        let known = UNITS.iter().find(|(name, _)| *name == unit);
        let (_, scale) = known.ok_or_else(|| format!("time: unknown unit \"{unit}\" in duration \"{text}\""))?;
        nanoseconds += number * scale;
        rest = after;
    }
    // Go stores durations as int64, so reject larger values.
    if nanoseconds > i64::MAX as f64 {
        return Err(invalid());
    }
    Ok(if negative { -(nanoseconds as i64) } else { nanoseconds as i64 })
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn durations_are_read_as_go_reads_them() {
        for (text, milliseconds) in
            [("5s", 5000), ("1h2m3.5s", 3_723_500), ("300ms", 300), ("0", 0), ("-1s", -1000), ("+.5s", 500)]
        {
            assert_eq!(parse(text), Ok(milliseconds * 1_000_000), "{text}");
        }
        for (text, words) in [
            ("invalid", "time: invalid duration \"invalid\""),
            ("5", "time: missing unit in duration \"5\""),
            ("5x", "time: unknown unit \"x\" in duration \"5x\""),
            (".s", "time: invalid duration \".s\""),
            ("999999999h", "time: invalid duration \"999999999h\""),
        ] {
            assert_eq!(parse(text), Err(words.to_owned()));
        }
    }
}
