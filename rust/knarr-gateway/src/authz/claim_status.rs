//! Checks who may change which part of a ResourceClaim's status. Changing the allocation needs a permission for
//! `resourceclaims/binding`. Changing a driver's devices needs a permission for `resourceclaims/driver`. These two
//! subresources exist only in RBAC rules.
//!
//! Source: kubernetes `pkg/registry/resource/utils.go`.

use std::collections::{BTreeMap, BTreeSet};

use knarr_authz::{Attributes, Authorizer, Target};
use knarr_machinery::Request;
use knarr_schema::FieldError;
use knarr_schema::rules::NULL;
use knarr_schema::rules::immutable::semantic_eq;
use knarr_value::Value;

use crate::authz::access::require_permission;
use crate::authz::user_names::runs_on_node;

pub const GROUP: &str = "resource.k8s.io";

/// Returns an error for each permission that an update lacks.
pub fn check_update(authorizer: &Authorizer, request: &Request, new: &Value, old: &Value) -> Vec<FieldError> {
    let denial = |verb: &str, subresource: &str, namespace: &str, name: &str| {
        let (group, resource) = (GROUP, "resourceclaims");
        let target = Target::Resource { group, resource, subresource, namespace, name, node_name: None };
        require_permission(authorizer, &request.user, &Attributes { verb, target }).err().map(|status| status.message)
    };
    let changes = |field: &str| {
        let [now, before] = [new, old].map(|claim| claim.path(&["status", field]).unwrap_or(&NULL));
        // Also compare presence, because an empty allocation differs from a missing allocation.
        !semantic_eq(now, before) || now.as_map().is_some() != before.as_map().is_some()
    };
    let (verb, mut errors) = (request.verb.as_str(), Vec::new());
    if (changes("allocation") || changes("reservedFor"))
        && let Some(why) = denial(verb, "binding", "", "")
    {
        let needed = format!(r#"resource="resourceclaims/binding", verb="{verb}""#);
        let detail = format!("changing status.allocation or status.reservedFor requires {needed} permission: {why}");
        errors.push(FieldError::forbidden("status.allocation", detail));
    }
    // Removing the allocation also removes the devices of all drivers, and needs no permission for each driver.
    let Some(allocation) = new.path(&["status", "allocation"]) else { return errors };
    let mut verbs = vec![format!("arbitrary-node:{verb}")];
    if allocated_node(allocation).is_some_and(|node| runs_on_node(&request.user, node)) {
        verbs.insert(0, format!("associated-node:{verb}"));
    }
    for driver in changed_drivers(new, old) {
        let denials: Option<Vec<_>> =
            verbs.iter().map(|verb| denial(verb, "driver", &request.namespace, driver)).collect();
        if let Some([why, ..]) = denials.as_deref() {
            let needed = format!(r#"resource="resourceclaims/driver", verb="[{}]""#, verbs.join(" "));
            let detail = format!("changing status.devices requires {needed} permission: {why}");
            errors.push(FieldError::forbidden("status.devices", detail));
        }
    }
    errors
}

/// Returns the node's name if the allocation selects exactly one node by name.
fn allocated_node(allocation: &Value) -> Option<&str> {
    let [term] = allocation.list_at(&["nodeSelector", "nodeSelectorTerms"]) else { return None };
    let ([], [field]) = (term.list_at(&["matchExpressions"]), term.list_at(&["matchFields"])) else { return None };
    match (field.str_at(&["key"]), field.str_at(&["operator"]), field.list_at(&["values"])) {
        ("metadata.name", "In", [node]) => node.as_str(),
        _ => None,
    }
}

/// The drivers with a device that is added, changed or removed.
fn changed_drivers<'v>(new: &'v Value, old: &'v Value) -> BTreeSet<&'v str> {
    let key = |device: &'v Value| ["driver", "pool", "device", "shareID"].map(|field| device.str_at(&[field]));
    let mut unseen: BTreeMap<_, _> = old.list_at(&["status", "devices"]).iter().map(|one| (key(one), one)).collect();
    let devices = new.list_at(&["status", "devices"]).iter();
    let changed = devices.filter(|one| unseen.remove(&key(one)).is_none_or(|before| !semantic_eq(one, before)));
    let mut drivers: BTreeSet<_> = changed.map(|one| one.str_at(&["driver"])).collect();
    drivers.extend(unseen.into_keys().map(|[driver, ..]| driver));
    drivers
}
