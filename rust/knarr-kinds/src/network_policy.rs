//! Validates the port ranges and IP blocks of a NetworkPolicy.

use std::net::IpAddr;

use knarr_schema::error::quote;
use knarr_schema::library::Rule;
use knarr_schema::rules::Scope;
use knarr_schema::{FieldError, Natives, check_format, formats};
use knarr_value::Value;

use crate::{list, text};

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
        errors.push(FieldError::invalid(place.clone(), *last, "must be greater than or equal to `port`"));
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
    let cidr = scope.text("cidr");
    if cidr.is_empty() {
        return errors.push(FieldError::required(scope.path.child("cidr"), ""));
    }
    check_format(formats::validate_unambiguous_cidr, cidr, &scope.path.field("cidr"), errors);
    let Some(whole) = Network::parse(cidr) else { return };
    let list = scope.path.field("except");
    for (index, except) in scope.get("except").items().iter().enumerate() {
        let (except, place) = (except.as_str().unwrap_or(""), list.index(index).text());
        check_format(formats::validate_unambiguous_cidr, except, &list.index(index), errors);
        if formats::validate_cidr(except).is_empty()
            && Network::parse(except).is_some_and(|except| !whole.contains(except) || whole.bits >= except.bits)
        {
            errors.push(FieldError::invalid(place, except, "must be a strict subset of `cidr`"));
        }
    }
}

/// Warns about CIDRs in a non-standard form.
fn warn_about_cidrs(scope: &Scope<'_>, warnings: &mut Vec<FieldError>) {
    let spec = scope.get("spec");
    for (direction, peers) in [("ingress", "from"), ("egress", "to")] {
        for (i, rule) in list(spec, direction).iter().enumerate() {
            for (j, peer) in list(rule, peers).iter().enumerate() {
                let Some(block) = peer.get("ipBlock") else { continue };
                let place = format!("spec.{direction}[{i}].{peers}[{j}].ipBlock");
                warn_about_cidr(&format!("{place}.cidr"), text(block, "cidr"), warnings);
                for (k, except) in list(block, "except").iter().enumerate() {
                    warn_about_cidr(&format!("{place}.except[{k}]"), except.as_str().unwrap_or(""), warnings);
                }
            }
        }
    }
}

fn warn_about_cidr(place: &str, given: &str, warnings: &mut Vec<FieldError>) {
    let Some(network) = Network::parse(given) else { return };
    let size = if network.address.is_ipv4() { 32 } else { 128 };
    let canonical = format!("{}/{}", formats::canonical_ip(network.network_address()), network.bits);
    let mut warn = |words: String| warnings.push(FieldError::invalid(place, Value::Null, words));
    let (shown, ambiguous) = (quote(given), network.network_address() != network.address);
    if ambiguous {
        let single = format!("{}/{size}", formats::canonical_ip(network.address));
        let (canonical, single) = (quote(&canonical), quote(&single));
        warn(format!("CIDR value {shown} is ambiguous in this context (should be {canonical} or {single}?)"));
    }
    let (address, bits) = given.split_once('/').unwrap_or_default();
    let standard = crate::addresses::is_unambiguous_ip(address) && (bits == "0" || !bits.starts_with('0'));
    if !standard {
        let canonical = quote(&canonical);
        warn(format!("non-standard CIDR value {shown} is invalid: use {canonical}"));
    } else if !ambiguous && given != canonical {
        warn(format!("IPv6 CIDR value {shown} should be in RFC 5952 canonical format ({})", quote(&canonical)));
    }
}
