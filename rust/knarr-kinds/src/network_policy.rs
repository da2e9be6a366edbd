//! NetworkPolicy: ranges of ports, and networks with exceptions.

use std::net::IpAddr;

use knarr_schema::library::Rule;
use knarr_schema::rules::Scope;
use knarr_schema::{FieldError, Natives, formats};
use knarr_value::Value;

use crate::text;

pub const NATIVES: Natives = Natives {
    rules: &[
        ("endPortNeedsNumber", Rule::Plain(validate_numeric_port)),
        ("endPort", Rule::Plain(validate_end_port)),
        ("ipBlock", Rule::Plain(validate_ip_block)),
        ("networkWarnings", Rule::Plain(warn_about_cidrs)),
    ],
    ..Natives::NONE
};

/// Checks that `endPort` is used only with a numeric `port`.
fn validate_numeric_port(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let missing = match scope.get("port") {
        Value::Int(_) => return,
        Value::Null => "may not be specified when `port` is not specified",
        _ => "may not be specified when `port` is non-numeric",
    };
    if let Value::Int(last) = scope.get("endPort") {
        errors.push(FieldError::invalid(scope.path.child("endPort"), *last, missing));
    }
}

fn validate_end_port(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let (Value::Int(first), Value::Int(last)) = (scope.get("port"), scope.get("endPort")) else { return };
    let place = scope.path.child("endPort");
    if last < first {
        errors.push(FieldError::invalid(place.clone(), *first, "must be greater than or equal to `port`"));
    }
    if !(1..=65535).contains(last) {
        errors.push(FieldError::invalid(place, *last, "must be between 1 and 65535, inclusive"));
    }
}

/// An IP address with a prefix length.
#[derive(Clone, Copy, PartialEq)]
struct Network {
    address: IpAddr,
    bits: u32,
}

impl Network {
    fn parse(text: &str) -> Option<Self> {
        let (address, bits) = text.split_once('/')?;
        Some(Self { address: formats::parse_ip_sloppy(address)?, bits: bits.parse().ok()? })
    }

    /// The address with its host bits cleared.
    fn network_address(self) -> IpAddr {
        let kept = |size: u32| u128::MAX.checked_shl(size - self.bits.min(size)).unwrap_or(0);
        match self.address {
            IpAddr::V4(v4) => IpAddr::from((u32::from(v4) & kept(32) as u32).to_be_bytes()),
            IpAddr::V6(v6) => IpAddr::from((u128::from(v6) & kept(128)).to_be_bytes()),
        }
    }

    fn contains(self, other: Self) -> bool {
        let within = Self { address: other.address, bits: self.bits };
        self.address.is_ipv4() == other.address.is_ipv4() && within.network_address() == self.network_address()
    }
}

fn validate_ip_block(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let invalid = |text: &str| formats::by_name("cidr").map(|format| format(text)).unwrap_or_default();
    let cidr = scope.text("cidr");
    if cidr.is_empty() {
        return errors.push(FieldError::required(scope.path.child("cidr"), ""));
    }
    for message in invalid(cidr) {
        errors.push(FieldError::invalid(scope.path.child("cidr"), cidr, message));
    }
    let Some(whole) = Network::parse(cidr) else { return };
    let list = scope.path.field("except");
    for (index, except) in scope.get("except").as_list().unwrap_or_default().iter().enumerate() {
        let (except, place) = (except.as_str().unwrap_or(""), list.index(index).text());
        let messages = invalid(except);
        if messages.is_empty()
            && Network::parse(except).is_some_and(|except| !whole.contains(except) || whole.bits >= except.bits)
        {
            errors.push(FieldError::invalid(place, except, "must be a strict subset of `cidr`"));
            continue;
        }
        errors.extend(messages.into_iter().map(|message| FieldError::invalid(place.clone(), except, message)));
    }
}

/// Warns about CIDRs in a non-standard form.
fn warn_about_cidrs(scope: &Scope<'_>, lines: &mut Vec<FieldError>) {
    let spec = scope.get("spec");
    for (direction, peers) in [("ingress", "from"), ("egress", "to")] {
        for (i, rule) in list(spec, direction).iter().enumerate() {
            for (j, peer) in list(rule, peers).iter().enumerate() {
                let Some(block) = peer.get("ipBlock") else { continue };
                let place = format!("spec.{direction}[{i}].{peers}[{j}].ipBlock");
                warn_about_cidr(&format!("{place}.cidr"), text(block, "cidr"), lines);
                for (k, except) in list(block, "except").iter().enumerate() {
                    warn_about_cidr(&format!("{place}.except[{k}]"), except.as_str().unwrap_or(""), lines);
                }
            }
        }
    }
}

fn list<'v>(value: &'v Value, field: &str) -> &'v [Value] {
    value.get(field).and_then(Value::as_list).unwrap_or_default()
}

fn warn_about_cidr(place: &str, given: &str, lines: &mut Vec<FieldError>) {
    let Some(network) = Network::parse(given) else { return };
    let size = if network.address.is_ipv4() { 32 } else { 128 };
    let usual = format!("{}/{}", formats::canonical_ip(network.network_address()), network.bits);
    let mut say = |words: String| lines.push(FieldError::invalid(place, Value::Null, words));
    let quoted = |text: &str| knarr_schema::error::quote(text);
    let (shown, ambiguous) = (quoted(given), network.network_address() != network.address);
    if ambiguous {
        let single = format!("{}/{size}", formats::canonical_ip(network.address));
        let (usual, single) = (quoted(&usual), quoted(&single));
        say(format!("CIDR value {shown} is ambiguous in this context (should be {usual} or {single}?)"));
    }
    let (address, bits) = given.split_once('/').unwrap_or_default();
    let standard =
        address.parse::<IpAddr>().is_ok_and(|ip| !matches!(ip, IpAddr::V6(v6) if v6.to_ipv4_mapped().is_some()))
            && (bits == "0" || !bits.starts_with('0'));
    if !standard {
        let usual = quoted(&usual);
        say(format!(
            "non-standard CIDR value {shown} will be considered invalid in a future Kubernetes release: use {usual}"
        ));
    } else if !ambiguous && given != usual {
        say(format!("IPv6 CIDR value {shown} should be in RFC 5952 canonical format ({})", quoted(&usual)));
    }
}
