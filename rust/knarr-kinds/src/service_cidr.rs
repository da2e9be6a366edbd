//! ServiceCIDR and IPAddress: validation, and the reservation of ranges and addresses.
//!
//! ```text
//! servicecidrs/10.97.0.0/24/more   held by more       supplies Service addresses until marked for deletion
//! clusterips/10.96.0.7             held by 10.96.0.7  an IPAddress that was not made for a Service
//! ```

use std::collections::BTreeSet;
use std::net::IpAddr;

use knarr_schema::behavior::{AllocationChanges, Behavior, Cluster, Refusal};
use knarr_schema::library::Rule;
use knarr_schema::rules::Scope;
use knarr_schema::table::Row;
use knarr_schema::{FieldError, Natives, formats};
use knarr_schema::{check_format, metadata};
use knarr_value::{Value, value};

use crate::network::{Family, Network};
use crate::text;

pub const NATIVES: Natives = Natives {
    rules: &[
        ("serviceCidrs", Rule::Plain(validate_ranges)),
        ("serviceCidrsUpdate", Rule::Plain(validate_changed_ranges)),
    ],
    cells: &[("ipaddress.parent", parent_cell)],
    behaviors: &[
        ("serviceCidr", |_| Ok(Box::new(ServiceCidrBehavior))),
        ("ipAddress", |_| Ok(Box::new(IpAddressBehavior))),
    ],
    ..Natives::NONE
};

/// The prefix of the allocation keys that reserve ServiceCIDR ranges.
pub const KEY_PREFIX: &str = "servicecidrs/";

/// The allocation key of an address. The key uses the canonical spelling, so that an address cannot be allocated twice
/// under different spellings.
pub fn ip_key(address: IpAddr) -> String {
    let family = if address.is_ipv4() { Family::Ipv4 } else { Family::Ipv6 };
    format!("{}{address}", address_prefix(family))
}

/// The prefix of the allocation keys that reserve addresses.
pub fn address_prefix(family: Family) -> &'static str {
    match family {
        Family::Ipv4 => "clusterips/",
        Family::Ipv6 => "clusterips6/",
    }
}

/// Reserves a ServiceCIDR's ranges until its deletion is requested.
struct ServiceCidrBehavior;

impl Behavior for ServiceCidrBehavior {
    fn allocate(
        &self,
        cluster: &dyn Cluster,
        new: &mut Value,
        _old: Option<&Value>,
        _subresource: &str,
    ) -> Result<AllocationChanges, Refusal> {
        let name = metadata::name(new);
        let wanted = wanted_range_keys(new);
        let reserved = reserved_range_keys(cluster, name);
        let (take, release) = (&wanted - &reserved, &reserved - &wanted);
        Ok(AllocationChanges { holder: name.to_owned(), take, release, counts: Vec::new() })
    }

    fn release(&self, cluster: &dyn Cluster, object: &Value) -> AllocationChanges {
        // Include the wanted keys, even if they are not reserved. The code that copies a cluster calls `release` to
        // learn which keys to create, and the copy has no keys yet.
        let release = &reserved_range_keys(cluster, metadata::name(object)) | &wanted_range_keys(object);
        AllocationChanges { release, ..AllocationChanges::default() }
    }
}

fn wanted_range_keys(object: &Value) -> BTreeSet<String> {
    if !object.str_at(&["metadata", "deletionTimestamp"]).is_empty() {
        return BTreeSet::new();
    }
    let cidrs = object.list_at(&["spec", "cidrs"]).iter().filter_map(Value::as_str);
    let usable = cidrs.filter(|cidr| Network::parse_usable(cidr).is_some());
    usable.map(|cidr| format!("{KEY_PREFIX}{cidr}/{}", metadata::name(object))).collect()
}

fn reserved_range_keys(cluster: &dyn Cluster, name: &str) -> BTreeSet<String> {
    let held = cluster.reserved_keys(KEY_PREFIX).into_iter();
    held.filter(|key| key.rsplit_once('/').is_some_and(|(_, by)| by == name))
        .map(|key| format!("{KEY_PREFIX}{key}"))
        .collect()
}

/// An IPAddress reserves its address, unless its `managed-by` label says that it was made for a Service. The Service
/// holds that reservation itself, because a controller may write the IPAddress after the Service has released the
/// address.
struct IpAddressBehavior;

impl Behavior for IpAddressBehavior {
    fn allocate(
        &self,
        cluster: &dyn Cluster,
        new: &mut Value,
        _old: Option<&Value>,
        _subresource: &str,
    ) -> Result<AllocationChanges, Refusal> {
        let mut claims = AllocationChanges { holder: metadata::name(new).to_owned(), ..AllocationChanges::default() };
        if new.str_at(&["metadata", "labels", "ipaddress.kubernetes.io/managed-by"]) != "ipallocator.k8s.io" {
            claims.take.extend(address_key(new).filter(|key| cluster.holder(key).is_none()));
        }
        Ok(claims)
    }

    fn release(&self, cluster: &dyn Cluster, object: &Value) -> AllocationChanges {
        let ours = |key: &String| cluster.holder(key).is_some_and(|holder| holder == metadata::name(object));
        AllocationChanges {
            release: address_key(object).filter(ours).into_iter().collect(),
            ..AllocationChanges::default()
        }
    }
}

fn address_key(object: &Value) -> Option<String> {
    metadata::name(object).parse().ok().map(ip_key)
}

const IMMUTABLE: &str = "field is immutable";

/// Checks `spec.cidrs`: one range, or one of each family.
fn validate_ranges(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let list = scope.value.items();
    match list.len() {
        0 => return errors.push(FieldError::required(scope.path.text(), "at least one CIDR required")),
        1 | 2 => {}
        _ => {
            let shown = value!({ "CIDRs": (scope.value.clone()) });
            return errors.push(FieldError::invalid(scope.path.text(), shown, "may only hold up to 2 values"));
        }
    }
    for (index, range) in list.iter().enumerate() {
        let range = range.as_str().unwrap_or("");
        check_format(formats::validate_canonical_cidr, range, &scope.path.index(index), errors);
    }
    let family = |range: &Value| {
        let address = range.as_str().and_then(|range| range.split_once('/')).map_or("", |(address, _)| address);
        formats::parse_ip_sloppy(address).map(|address| address.is_ipv4())
    };
    if let [first, second] = list
        && family(first).is_some()
        && family(first) == family(second)
    {
        let detail = "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64";
        errors.push(FieldError::invalid(scope.path.text(), scope.value.clone(), detail));
    }
}

/// Checks `spec.cidrs` on update: a second range may be added, and nothing else may change.
fn validate_changed_ranges(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let (new, old) = (scope.value.items(), scope.old.and_then(Value::as_list).unwrap_or(&[]));
    if new.len() != old.len() && (new.len(), old.len()) != (2, 1) {
        return errors.push(FieldError::invalid(scope.path.text(), Value::List(new.to_vec()), IMMUTABLE));
    }
    for (index, (new, _)) in new.iter().zip(old).enumerate().filter(|(_, (new, old))| new != old) {
        errors.push(FieldError::invalid(scope.path.index(index).text(), new.clone(), IMMUTABLE));
    }
    if new.len() > old.len() {
        validate_ranges(scope, errors);
    }
}

fn parent_cell(row: &Row<'_>) -> Value {
    let Some(parent) = row.object.path(&["spec", "parentRef"]).filter(|parent| !parent.is_null()) else {
        return "<none>".into();
    };
    let mut shown = text(parent, "resource").to_lowercase();
    if !text(parent, "group").is_empty() {
        shown = format!("{shown}.{}", text(parent, "group").to_lowercase());
    }
    for part in [text(parent, "namespace"), text(parent, "name")].into_iter().filter(|part| !part.is_empty()) {
        shown = format!("{shown}/{part}");
    }
    shown.into()
}
