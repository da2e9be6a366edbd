//! Computes the cost of a call from its arguments, by Kubernetes' rules. One unit takes about 50 ns in Kubernetes.

use crate::library::named_formats::FORMATS;
use crate::library::signatures::{Overload, Price};
use crate::runtime::val::{Library, Val};

/// The cost of reading one character.
const READ: f64 = 0.1;
/// The cost per character of a regular expression.
const MATCH: f64 = 0.25;

const AUTHORIZE: u64 = 350_000;

/// The cost of parsing a selector, which may have one requirement per two characters.
fn selector(size: u64) -> u64 {
    10 + read(size, 1.0) + size.div_ceil(2) * 50
}

/// Chooses the cost rule of a call. If the rule depends on the overload and several match, the call costs one unit.
pub fn of(overloads: &[&Overload]) -> Price {
    match overloads {
        [one] => one.price,
        [first, ..] if !matches!(first.price, Price::Order | Price::Concat | Price::InList | Price::Matches) => {
            first.price
        }
        _ => Price::Unit,
    }
}

pub fn read(size: u64, times: f64) -> u64 {
    (size as f64 * times * READ).ceil() as u64
}

fn matched(size: u64, pattern: u64) -> u64 {
    read(size + 1, 1.0).saturating_mul((pattern as f64 * MATCH).ceil() as u64)
}

fn size(value: Option<&Val<'_>>) -> u64 {
    match value {
        Some(Val::Optional(Some(inner))) => size(Some(inner)),
        Some(Val::Library(library)) => match &**library {
            Library::Ip(ip) => {
                if ip.is_ipv4() {
                    4
                } else {
                    16
                }
            }
            Library::Cidr(_, bits) => u64::from(*bits).div_ceil(8),
            _ => 1,
        },
        Some(value) => value.size().unwrap_or(1),
        None => 0,
    }
}

/// The cost of reading every element and character of a value.
fn traverse(value: &Val<'_>) -> u64 {
    match value {
        Val::Str(s) => (s.len() as f64 * READ) as u64,
        Val::Bytes(b) => (b.len() as f64 * READ) as u64,
        Val::List(list) => list.iter().flatten().map(|item| traverse(&item)).sum(),
        Val::Map(map) => map.iter().map(|(k, v)| traverse(&k) + v.map_or(1, |v| traverse(&v))).sum(),
        _ => 1,
    }
}

pub fn price(price: Price, args: &[Val<'_>], result: &Val<'_>) -> u64 {
    let (a, b) = (size(args.first()), size(args.get(1)));
    match price {
        Price::Equals if matches!(args.first(), Some(Val::Library(_))) => 1,
        Price::Equals | Price::Order => read(a.min(b), 1.0),
        Price::Concat => read(a + b, 1.0),
        Price::InList => b,
        Price::Affix
        | Price::BytesOfString
        | Price::StringOfBytes
        | Price::Quote
        | Price::Format
        | Price::Parse
        | Price::ParseTarget
        | Price::ParseUrl => read(a, 1.0),
        Price::Contains => read(a, 1.0) * read(b, 1.0),
        Price::Matches | Price::Find => matched(a, b),
        Price::Traverse => args.first().map_or(0, traverse),
        Price::Canonical | Price::Replace | Price::Split => read(a, 2.0),
        Price::Join => read(size(Some(result)), 2.0),
        Price::ContainsIp => read(a + a, 1.0),
        Price::ContainsIpString => read(a + a, 1.0) + read(b, 1.0),
        Price::ContainsCidr => read(a + a, 1.0) + read(a, 1.0) + 1,
        Price::ContainsCidrString => read(a + a, 1.0) + read(a, 1.0) + 1 + read(b, 1.0),
        Price::Validate => match args.first() {
            Some(Val::Library(library)) => match &**library {
                Library::Format(name) => {
                    matched(b, FORMATS.iter().find(|(n, _)| n == name).map_or(0, |(_, size)| *size))
                }
                _ => 1,
            },
            _ => 1,
        },
        Price::Sets(times) => 1 + a * b * times,
        Price::Authorize => AUTHORIZE,
        Price::Selector => selector(b),
        Price::Unit | Price::Add | Price::IndexList | Price::IndexMap | Price::And | Price::Or | Price::If => 1,
    }
}
