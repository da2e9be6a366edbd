//! Maps function names to their implementations.

use crate::library::semver::Semver;
use crate::library::{authz, formats, list_extensions, lists, named_formats, net, numbers, printf, strings, url};
use crate::runtime::val::{
    EvalError, LibraryValue, List, Map, OwnedMap, Result, Text, Val, eval_error, no_overload_error,
};
use knarr_value::Quantity;

/// The implementation of a function. It receives the function's name and all arguments, the target first.
pub type Function = for<'a> fn(&str, &[Val<'a>]) -> Result<Val<'a>>;

/// Returns the implementation of a function other than an operator.
pub fn find_function(name: &str) -> Function {
    match name {
        "size" => call_size,
        "bool" | "bytes" | "double" | "duration" | "dyn" | "int" | "string" | "timestamp" | "type" | "uint" => {
            |name, args| args.first().map_or_else(no_overload_error, |value| numbers::convert(name, value))
        }
        "hasValue" | "value" | "first" | "last" | "unwrapOpt" | "optional.unwrap" | "isSorted" | "min" | "max" => {
            lists::call
        }
        "sets.contains" | "sets.equivalent" | "sets.intersects" => lists::call,
        "lists.range" | "slice" | "reverse" | "distinct" | "flatten" | "sort" | "@sortByAssociatedKeys" => {
            list_extensions::call
        }
        "indexOf" | "lastIndexOf" => |name, args| match args {
            [Val::List(_), ..] => lists::call(name, args),
            _ => strings::call(name, args),
        },
        "optional.of" | "optional.ofNonZeroValue" | "optional.none" => call_optional,
        "getFullYear" | "getMonth" | "getDayOfYear" | "getDayOfMonth" | "getDate" | "getDayOfWeek" | "getHours"
        | "getMinutes" | "getSeconds" | "getMilliseconds" => call_time,
        "ip"
        | "isIP"
        | "ip.isCanonical"
        | "cidr"
        | "isCIDR"
        | "family"
        | "isUnspecified"
        | "isLoopback"
        | "isLinkLocalMulticast"
        | "isLinkLocalUnicast"
        | "isGlobalUnicast"
        | "containsIP"
        | "containsCIDR"
        | "prefixLength"
        | "masked" => net::call,
        "url" | "isURL" | "getScheme" | "getHost" | "getHostname" | "getPort" | "getEscapedPath" | "getQuery" => {
            call_url
        }
        "quantity" | "isQuantity" | "semver" | "isSemver" => parse_quantity_or_semver,
        "sign" | "isGreaterThan" | "isLessThan" | "compareTo" | "asApproximateFloat" | "asInteger" | "isInteger"
        | "add" | "sub" | "major" | "minor" | "patch" => call_quantity_or_semver,
        "format" => |_, args| match args {
            [Val::Str(text), Val::List(list)] => printf::format(text, &list.iter().collect::<Result<Vec<_>>>()?),
            _ => no_overload_error(),
        },
        "validate" => call_validate,
        "path" | "group" | "serviceAccount" | "resource" | "subresource" | "namespace" | "name" | "fieldSelector"
        | "labelSelector" | "errored" | "error" | "allowed" | "reason" => authz::call,
        name if name.starts_with("format.") => call_named_format,
        _ => strings::call,
    }
}

fn call_size<'a>(_: &str, args: &[Val<'a>]) -> Result<Val<'a>> {
    args.first().and_then(Val::size).map_or_else(no_overload_error, |size| Ok(Val::Int(size as i64)))
}

fn call_optional<'a>(name: &str, args: &[Val<'a>]) -> Result<Val<'a>> {
    Ok(match args {
        [value] if name == "optional.of" || !lists::is_zero(value) => Val::some(value.clone()),
        _ => Val::Optional(None),
    })
}

fn call_time<'a>(name: &str, args: &[Val<'a>]) -> Result<Val<'a>> {
    match args {
        [Val::Time(time)] => formats::time_component(name, time, None).map(Val::Int),
        [Val::Time(time), Val::Str(zone)] => formats::time_component(name, time, Some(zone)).map(Val::Int),
        // For a duration, the result is its total length in the unit that the function names.
        [Val::Duration(nanos)] => {
            let unit = match name {
                "getHours" => 3_600_000_000_000,
                "getMinutes" => 60_000_000_000,
                "getSeconds" => 1_000_000_000,
                "getMilliseconds" => 1_000_000,
                _ => return no_overload_error(),
            };
            Ok(Val::Int(nanos / unit))
        }
        _ => no_overload_error(),
    }
}

fn call_url<'a>(name: &str, args: &[Val<'a>]) -> Result<Val<'a>> {
    match (name, args) {
        ("url", [Val::Str(s)]) => match url::parse(s) {
            Ok(url) => Ok(Val::library(LibraryValue::Url(url))),
            Err(why) => eval_error(format!("URL parse error during conversion from string: {why}")),
        },
        ("isURL", [Val::Str(s)]) => Ok(Val::Bool(url::parse(s).is_ok())),
        (_, [Val::Library(library)]) => {
            let LibraryValue::Url(url) = &**library else { return no_overload_error() };
            Ok(Val::text(match name {
                "getScheme" => url.scheme.as_str(),
                "getHost" => &url.host,
                "getHostname" => url.hostname(),
                "getPort" => url.port(),
                "getEscapedPath" => return Ok(Val::text(url.escaped_path())),
                _ => {
                    let mut map = OwnedMap::default();
                    for (key, values) in url.query_pairs() {
                        map.set(Val::text(key), Val::list(values.into_iter().map(Val::text).collect()));
                    }
                    return Ok(map.into());
                }
            }))
        }
        _ => no_overload_error(),
    }
}

fn parse_quantity_or_semver<'a>(name: &str, args: &[Val<'a>]) -> Result<Val<'a>> {
    let (text, loosely) = match args {
        [Val::Str(text)] => (text, false),
        [Val::Str(text), Val::Bool(loosely)] => (text, *loosely),
        _ => return no_overload_error(),
    };
    let value = if matches!(name, "quantity" | "isQuantity") {
        Quantity::parse(text)
            .map(|q| LibraryValue::Quantity(q, is_integer_quantity(text)))
            .map_err(|why| why.to_string())
    } else {
        let read = if loosely { Semver::parse_loosely } else { Semver::parse };
        read(text).map(LibraryValue::Semver)
    };
    if name.starts_with("is") {
        return Ok(Val::Bool(value.is_ok()));
    }
    value.map(Val::library).map_err(|why| EvalError::Error(why.into()))
}

/// Whether Kubernetes treats the quantity as an integer. This depends on its spelling: `1` is, but `1000m` is not.
pub fn is_integer_quantity(text: &str) -> bool {
    let end = text.find(|c: char| !c.is_ascii_digit() && !"+-.".contains(c)).unwrap_or(text.len());
    let (number, suffix) = text.split_at(end);
    let fraction = number.split_once('.').map_or(0, |(_, fraction)| fraction.len() as i32);
    let power = match suffix {
        "" => 0,
        "k" => 3,
        "M" => 6,
        "G" => 9,
        "T" => 12,
        "P" => 15,
        "E" => 18,
        "Ki" | "Mi" | "Gi" | "Ti" | "Pi" | "Ei" => return fraction == 0,
        _ => suffix.get(1..).and_then(|power| power.parse().ok()).unwrap_or(-1),
    };
    power >= fraction
}

fn call_quantity_or_semver<'a>(name: &str, args: &[Val<'a>]) -> Result<Val<'a>> {
    let Some(Val::Library(library)) = args.first() else { return no_overload_error() };
    let other = args.get(1).and_then(Val::as_library);
    let order = match (&**library, other) {
        (LibraryValue::Quantity(a, _), Some(LibraryValue::Quantity(b, _))) => Some(a.cmp(b)),
        (LibraryValue::Semver(a), Some(LibraryValue::Semver(b))) => Some(a.cmp(b)),
        _ => None,
    };
    match (name, order) {
        ("isGreaterThan", Some(order)) => return Ok(Val::Bool(order.is_gt())),
        ("isLessThan", Some(order)) => return Ok(Val::Bool(order.is_lt())),
        ("compareTo", Some(order)) => return Ok(Val::Int(order as i64)),
        _ => {}
    }
    match &**library {
        LibraryValue::Semver(version) => {
            let at = ["major", "minor", "patch"].iter().position(|n| *n == name);
            at.map_or_else(no_overload_error, |at| Ok(Val::Int(version.numbers[at] as i64)))
        }
        LibraryValue::Quantity(a, is_whole) => {
            let whole = i64::try_from(a.as_nanos() / 1_000_000_000).ok().filter(|_| *is_whole);
            let second = match (other, args.get(1)) {
                (Some(LibraryValue::Quantity(b, whole)), _) => Some((*b, *whole)),
                (_, Some(Val::Int(b))) => Some((Quantity::new(*b), true)),
                _ => None,
            };
            let stays_whole = second.is_some_and(|(b, whole)| (*is_whole || a.is_zero()) && (whole || b.is_zero()));
            Ok(match (name, second) {
                ("sign", _) => Val::Int(a.as_nanos().signum() as i64),
                ("asApproximateFloat", _) => Val::Double(a.as_nanos() as f64 / 1e9),
                ("isInteger", _) => Val::Bool(whole.is_some()),
                ("asInteger", _) => match whole {
                    Some(whole) => Val::Int(whole),
                    None => return eval_error("cannot convert value to integer"),
                },
                ("add", Some((b, _))) => Val::library(LibraryValue::Quantity(a.add(&b), stays_whole)),
                ("sub", Some((b, _))) => Val::library(LibraryValue::Quantity(a.sub(&b), stays_whole)),
                _ => return no_overload_error(),
            })
        }
        _ => no_overload_error(),
    }
}

fn call_named_format<'a>(name: &str, args: &[Val<'a>]) -> Result<Val<'a>> {
    let find = |name: &str| named_formats::FORMATS.iter().find(|(n, _)| *n == name);
    let value = |name: &'static str| Val::library(LibraryValue::Format(name));
    match args {
        [Val::Str(wanted)] => Ok(Val::Optional(find(wanted).map(|(name, _)| value(name).into()))),
        _ => find(&name["format.".len()..]).map_or_else(no_overload_error, |(name, _)| Ok(value(name))),
    }
}

fn call_validate<'a>(_: &str, args: &[Val<'a>]) -> Result<Val<'a>> {
    let [Val::Library(library), Val::Str(text)] = args else { return no_overload_error() };
    let LibraryValue::Format(name) = &**library else { return no_overload_error() };
    let messages = named_formats::validate(name, text);
    if messages.is_empty() {
        return Ok(Val::Optional(None));
    }
    Ok(Val::some(Val::list(messages.into_iter().map(Val::text).collect())))
}

/// Converts a constant list to a set, for `x in [1, 2]`.
pub fn constant_set(list: &List<'static>) -> Option<OwnedMap<'static>> {
    let mut set = OwnedMap::default();
    for item in list.iter() {
        let item = item.ok()?;
        if !matches!(item, Val::Bool(_) | Val::Int(_) | Val::Uint(_) | Val::Double(_) | Val::Str(_)) {
            return None;
        }
        set.set(item, Val::Null);
    }
    Some(set)
}

/// Evaluates `of.field`. Returns None if there is no such field.
pub fn select_field<'a>(of: &Val<'a>, field: &str) -> Result<Option<Val<'a>>> {
    match of {
        Val::Map(map) => Ok(Map::find(map, field)?.or_else(|| map.default_value())),
        Val::List(_) => eval_error("unsupported index type 'string' in list"),
        _ => Ok(None),
    }
}

/// Returns the error `no such key` for a missing field.
pub fn no_such_key<T>(field: &str) -> Result<T> {
    eval_error(format!("no such key: {field}"))
}

pub fn type_value(name: &str) -> Val<'static> {
    Val::Type(Text::Shared(name.into()))
}
