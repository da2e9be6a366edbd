//! Arithmetic, and conversions between types: `a + b`, `int(x)`, `string(x)`.

use crate::library::formats;
use crate::runtime::equal;
use crate::runtime::val::{EvalError, LibraryValue, Result, Text, TimeWithOffset, Val, eval_error, no_overload_error};
use knarr_value::time::Timestamp;
use std::sync::Arc;

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// The valid Unix times: years 1 to 9999.
const UNIX_TIME_RANGE: std::ops::RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;

fn checked_int(value: Option<i64>) -> Result<Val<'static>> {
    value.map_or_else(|| eval_error("integer overflow"), |i| Ok(Val::Int(i)))
}

fn checked_uint(value: Option<u64>) -> Result<Val<'static>> {
    value.map_or_else(|| eval_error("unsigned integer overflow"), |u| Ok(Val::Uint(u)))
}

fn checked_duration(value: Option<i64>) -> Result<Val<'static>> {
    value.map_or_else(|| eval_error("duration overflow"), |d| Ok(Val::Duration(d)))
}

fn add_nanos(time: &TimeWithOffset, by: i128) -> Result<Val<'static>> {
    let nanos = i128::from(time.utc.seconds) * i128::from(NANOS_PER_SECOND) + i128::from(time.utc.nanos) + by;
    let seconds = i64::try_from(nanos.div_euclid(NANOS_PER_SECOND.into())).ok().filter(|s| UNIX_TIME_RANGE.contains(s));
    let Some(seconds) = seconds else { return eval_error("timestamp overflow") };
    let utc = Timestamp { seconds, nanos: nanos.rem_euclid(NANOS_PER_SECOND.into()) as u32 };
    Ok(Val::Time(TimeWithOffset { utc, offset: time.offset }))
}

pub fn add<'a>(a: &Val<'a>, b: &Val<'a>) -> Result<Val<'a>> {
    match (a, b) {
        (Val::Int(a), Val::Int(b)) => checked_int(a.checked_add(*b)),
        (Val::Uint(a), Val::Uint(b)) => checked_uint(a.checked_add(*b)),
        (Val::Double(a), Val::Double(b)) => Ok(Val::Double(a + b)),
        (Val::Str(a), Val::Str(b)) => Ok(Val::text([&**a, &**b].concat())),
        (Val::Bytes(a), Val::Bytes(b)) => Ok(Val::Bytes([&**a, &**b].concat().into())),
        (Val::List(a), Val::List(b)) => equal::concat_lists(a, b).map(Val::List),
        (Val::Duration(a), Val::Duration(b)) => checked_duration(a.checked_add(*b)),
        (Val::Time(t), Val::Duration(d)) | (Val::Duration(d), Val::Time(t)) => add_nanos(t, (*d).into()),
        _ => no_overload_error(),
    }
}

pub fn subtract<'a>(a: &Val<'a>, b: &Val<'a>) -> Result<Val<'a>> {
    match (a, b) {
        (Val::Int(a), Val::Int(b)) => checked_int(a.checked_sub(*b)),
        (Val::Uint(a), Val::Uint(b)) => checked_uint(a.checked_sub(*b)),
        (Val::Double(a), Val::Double(b)) => Ok(Val::Double(a - b)),
        (Val::Duration(a), Val::Duration(b)) => checked_duration(a.checked_sub(*b)),
        (Val::Time(t), Val::Duration(d)) => add_nanos(t, -i128::from(*d)),
        (Val::Time(a), Val::Time(b)) => {
            let seconds = i128::from(a.utc.seconds) - i128::from(b.utc.seconds);
            let nanos = seconds * i128::from(NANOS_PER_SECOND) + i128::from(a.utc.nanos) - i128::from(b.utc.nanos);
            checked_duration(i64::try_from(nanos).ok())
        }
        _ => no_overload_error(),
    }
}

pub fn multiply<'a>(a: &Val<'a>, b: &Val<'a>) -> Result<Val<'a>> {
    match (a, b) {
        (Val::Int(a), Val::Int(b)) => checked_int(a.checked_mul(*b)),
        (Val::Uint(a), Val::Uint(b)) => checked_uint(a.checked_mul(*b)),
        (Val::Double(a), Val::Double(b)) => Ok(Val::Double(a * b)),
        _ => no_overload_error(),
    }
}

pub fn divide<'a>(a: &Val<'a>, b: &Val<'a>) -> Result<Val<'a>> {
    match (a, b) {
        (Val::Int(_), Val::Int(0)) | (Val::Uint(_), Val::Uint(0)) => eval_error("division by zero"),
        (Val::Int(a), Val::Int(b)) => checked_int(a.checked_div(*b)),
        (Val::Uint(a), Val::Uint(b)) => checked_uint(a.checked_div(*b)),
        (Val::Double(a), Val::Double(b)) => Ok(Val::Double(a / b)),
        _ => no_overload_error(),
    }
}

pub fn modulo<'a>(a: &Val<'a>, b: &Val<'a>) -> Result<Val<'a>> {
    match (a, b) {
        (Val::Int(_), Val::Int(0)) | (Val::Uint(_), Val::Uint(0)) => eval_error("modulus by zero"),
        (Val::Int(a), Val::Int(b)) => checked_int(a.checked_rem(*b)),
        (Val::Uint(a), Val::Uint(b)) => checked_uint(a.checked_rem(*b)),
        _ => no_overload_error(),
    }
}

pub fn negate<'a>(a: &Val<'a>) -> Result<Val<'a>> {
    match a {
        Val::Int(a) => checked_int(a.checked_neg()),
        Val::Double(a) => Ok(Val::Double(-a)),
        Val::Duration(a) => checked_duration(a.checked_neg()),
        _ => no_overload_error(),
    }
}

/// Evaluates a conversion such as `int(x)` or `string(x)`. `to` is the name of the target type.
pub fn convert<'a>(to: &str, value: &Val<'a>) -> Result<Val<'a>> {
    let converted = match (to, value) {
        ("dyn", _)
        | ("bool", Val::Bool(_))
        | ("bytes", Val::Bytes(_))
        | ("double", Val::Double(_))
        | ("duration", Val::Duration(_))
        | ("int", Val::Int(_))
        | ("string", Val::Str(_))
        | ("timestamp", Val::Time(_))
        | ("uint", Val::Uint(_)) => Some(value.clone()),
        ("type", _) => Some(Val::Type(Text::Shared(value.type_name().into()))),
        ("bool", Val::Str(s)) => match &**s {
            "1" | "t" | "T" | "TRUE" | "true" | "True" => Some(Val::Bool(true)),
            "0" | "f" | "F" | "FALSE" | "false" | "False" => Some(Val::Bool(false)),
            _ => None,
        },
        ("bytes", Val::Str(s)) => Some(Val::Bytes(s.as_bytes().into())),
        ("double", Val::Int(i)) => Some(Val::Double(*i as f64)),
        ("double", Val::Uint(u)) => Some(Val::Double(*u as f64)),
        ("double", Val::Str(s)) => s.parse().ok().map(Val::Double),
        ("int", Val::Uint(u)) => return checked_int(i64::try_from(*u).ok()),
        // The bounds themselves are rejected, because an out-of-range value may have been rounded to a bound.
        ("int", Val::Double(d)) => {
            let fits = *d > i64::MIN as f64 && *d < i64::MAX as f64;
            return checked_int(fits.then_some(*d as i64));
        }
        ("int", Val::Duration(d)) => Some(Val::Int(*d)),
        ("int", Val::Time(t)) => Some(Val::Int(t.utc.seconds)),
        ("int", Val::Str(s)) => s.parse().ok().map(Val::Int),
        ("uint", Val::Int(i)) => return checked_uint(u64::try_from(*i).ok()),
        ("uint", Val::Double(d)) => {
            let fits = *d >= 0.0 && *d < u64::MAX as f64;
            return checked_uint(fits.then_some(*d as u64));
        }
        ("uint", Val::Str(s)) => s.parse().ok().map(Val::Uint),
        ("duration", Val::Str(s)) => knarr_value::duration::parse(s).ok().map(Val::Duration),
        ("timestamp", Val::Int(i)) if UNIX_TIME_RANGE.contains(i) => {
            Some(Val::Time(TimeWithOffset { utc: Timestamp { seconds: *i, nanos: 0 }, offset: 0 }))
        }
        ("timestamp", Val::Int(_)) => return eval_error("timestamp overflow"),
        ("timestamp", Val::Str(s)) => formats::parse_time(s).map(Val::Time),
        ("string", _) => to_string(value)?.map(Val::text),
        _ => None,
    };
    converted.ok_or_else(|| {
        let name = match to {
            "duration" => "google.protobuf.Duration",
            "timestamp" => "google.protobuf.Timestamp",
            other => other,
        };
        EvalError::Error(format!("type conversion error from '{}' to '{name}'", value.type_name()).into())
    })
}

/// Evaluates `string(x)`. Returns None if the value's type cannot be converted.
pub fn to_string(value: &Val<'_>) -> Result<Option<Arc<str>>> {
    Ok(Some(match value {
        Val::Str(s) | Val::Type(s) => Arc::from(&**s),
        Val::Null => "null".into(),
        Val::Bytes(b) => match std::str::from_utf8(b) {
            Ok(s) => s.into(),
            Err(_) => return eval_error("invalid UTF-8 in bytes, cannot convert to string"),
        },
        Val::Duration(d) => format!("{}s", to_seconds(*d)).into(),
        Val::Time(t) => formats::format_rfc3339(t).into(),
        Val::Bool(_) | Val::Int(_) | Val::Uint(_) | Val::Double(_) => value.to_string().into(),
        Val::Library(library) => match &**library {
            LibraryValue::Ip(ip) => ip.to_string().into(),
            LibraryValue::Cidr(ip, bits) => format!("{ip}/{bits}").into(),
            _ => return Ok(None),
        },
        _ => return Ok(None),
    }))
}

/// Converts nanoseconds to seconds.
pub fn to_seconds(duration: i64) -> f64 {
    (duration / NANOS_PER_SECOND) as f64 + (duration % NANOS_PER_SECOND) as f64 / 1e9
}
