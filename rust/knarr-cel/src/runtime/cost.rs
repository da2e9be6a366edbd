//! Computes the cost of a call from its arguments, by Kubernetes' rules. One unit takes about 50 ns in Kubernetes.

use crate::library::named_formats::FORMATS;
use crate::library::signatures::{CostRule, LIST_CALL_COST, Overload, READ_COST, REGEX_COST};
use crate::runtime::val::{LibraryValue, Val};

const AUTHORIZE_COST: u64 = 350_000;

/// The cost of parsing a selector, which may have one requirement per two characters.
fn selector_cost(size: u64) -> u64 {
    10 + read_cost(size, 1.0) + size.div_ceil(2) * 50
}

/// Chooses the cost rule of a call. If several overloads match and the rule depends on the overload, the call costs one
/// unit.
pub fn select_cost_rule(overloads: &[&Overload]) -> CostRule {
    match overloads {
        [one] => one.rule,
        [first, ..]
            if !matches!(
                first.rule,
                CostRule::Order | CostRule::Concat | CostRule::InList | CostRule::Matches | CostRule::Pairs { .. }
            ) =>
        {
            first.rule
        }
        _ => CostRule::Unit,
    }
}

pub fn read_cost(size: u64, times: f64) -> u64 {
    (size as f64 * times * READ_COST).ceil() as u64
}

fn regex_cost(size: u64, pattern: u64) -> u64 {
    read_cost(size + 1, 1.0).saturating_mul((pattern as f64 * REGEX_COST).ceil() as u64)
}

fn size_for_cost(value: Option<&Val<'_>>) -> u64 {
    match value {
        Some(Val::Optional(Some(inner))) => size_for_cost(Some(inner)),
        Some(Val::Library(library)) => match &**library {
            LibraryValue::Ip(ip) if ip.is_ipv4() => 4,
            LibraryValue::Ip(_) => 16,
            LibraryValue::Cidr(_, bits) => u64::from(*bits).div_ceil(8),
            _ => 1,
        },
        Some(message) if message.message_name().is_some() => 1,
        Some(value) => value.size().unwrap_or(1),
        None => 0,
    }
}

/// The cost of reading every element and character of a value.
fn traversal_cost(value: &Val<'_>) -> u64 {
    match value {
        Val::Str(s) => (s.len() as f64 * READ_COST) as u64,
        Val::Bytes(b) => (b.len() as f64 * READ_COST) as u64,
        Val::List(list) => list.iter().flatten().map(|item| traversal_cost(&item)).sum(),
        Val::Map(map) => map.iter().map(|(k, v)| traversal_cost(&k) + v.map_or(1, |v| traversal_cost(&v))).sum(),
        _ => 1,
    }
}

/// The cost of comparing each element of a list with all others.
fn pairs_cost(list: Option<&Val<'_>>) -> u64 {
    let Some(Val::List(list)) = list else { return 1 };
    let factor = if let Some(Ok(Val::Str(_) | Val::Bytes(_))) = list.get(0) { 2.0 + READ_COST } else { 2.0 };
    LIST_CALL_COST.saturating_add(((list.len() as f64).powi(2) * factor) as u64)
}

/// The part of a call's cost that earlier Kubernetes releases did not charge. This part counts against a separate
/// limit, so that it cannot push stored expressions over their budgets.
pub fn surcharge(rule: CostRule, args: &[Val<'_>], cost: u64) -> u64 {
    match rule {
        CostRule::GlobalMatches => cost.saturating_sub(1),
        CostRule::Affix => cost.saturating_sub(read_cost(size_for_cost(args.first()), 1.0)),
        _ => 0,
    }
}

pub fn call_cost(rule: CostRule, args: &[Val<'_>], result: &Val<'_>) -> u64 {
    let (a, b) = (size_for_cost(args.first()), size_for_cost(args.get(1)));
    match rule {
        CostRule::Equals if matches!(args.first(), Some(Val::Library(_))) => 1,
        CostRule::Equals | CostRule::Order => read_cost(a.min(b), 1.0),
        CostRule::Concat => read_cost(a + b, 1.0),
        CostRule::InList => b,
        CostRule::Range | CostRule::Slice | CostRule::Reverse => LIST_CALL_COST + size_for_cost(Some(result)),
        CostRule::Flatten => {
            let depth = if let Some(Val::Int(depth)) = args.get(1) { u64::try_from(*depth).unwrap_or(1) } else { 1 };
            a.saturating_mul(depth).saturating_add(LIST_CALL_COST)
        }
        CostRule::Pairs { .. } => pairs_cost(args.last()),
        CostRule::Affix => read_cost(b, 1.0),
        CostRule::BytesOfString
        | CostRule::StringOfBytes
        | CostRule::Quote
        | CostRule::Format
        | CostRule::Parse
        | CostRule::ParseTarget
        | CostRule::ParseUrl => read_cost(a, 1.0),
        CostRule::Contains => read_cost(a, 1.0) * read_cost(b, 1.0),
        CostRule::Matches | CostRule::GlobalMatches | CostRule::Find => regex_cost(a, b),
        CostRule::Traverse => args.first().map_or(0, traversal_cost),
        CostRule::Canonical | CostRule::Replace | CostRule::Split => read_cost(a, 2.0),
        CostRule::Join => read_cost(size_for_cost(Some(result)), 2.0),
        CostRule::ContainsIp => read_cost(a + a, 1.0),
        CostRule::ContainsIpString => read_cost(a + a, 1.0) + read_cost(b, 1.0),
        CostRule::ContainsCidr => read_cost(a + a, 1.0) + read_cost(a, 1.0) + 1,
        CostRule::ContainsCidrString => read_cost(a + a, 1.0) + read_cost(a, 1.0) + 1 + read_cost(b, 1.0),
        CostRule::Validate => match args.first().and_then(Val::as_library) {
            Some(LibraryValue::Format(name)) => {
                regex_cost(b, FORMATS.iter().find(|(n, _)| n == name).map_or(0, |(_, size)| *size))
            }
            _ => 1,
        },
        CostRule::Sets(times) => 1 + a * b * times,
        CostRule::Authorize => AUTHORIZE_COST,
        CostRule::Selector => selector_cost(b),
        CostRule::Unit
        | CostRule::Add
        | CostRule::IndexList
        | CostRule::IndexMap
        | CostRule::And
        | CostRule::Or
        | CostRule::If => 1,
    }
}
