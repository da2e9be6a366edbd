//! Keeps two namespaces from routing the same host name, if either of them is a tenant's. A tenant's namespace has a
//! grant: the annotation `knarr.dev/hosts`, which lists its host names.
//!
//! Grants alone do not prevent conflicts. A namespace without a grant may route any name, and a wildcard grant also
//! covers names that other namespaces began to route later. An administrator can let a second namespace share a name,
//! either by creating that namespace's first route for the name, or by granting that namespace the exact name.

use std::collections::BTreeSet;

use knarr_schema::admission::{AdmissionRequest, ObjectQuery, Reads, find_object, find_objects};
use knarr_value::Value;

use super::granted_hosts::{GrantedHosts, matches_host};
use super::{GATEWAY_API, INGRESSES, NETWORKING, writes_object};
use crate::{list, text};

const NAMESPACES: &str = "namespaces";
const ROUTES: [(&str, &str); 4] =
    [(NETWORKING, INGRESSES), (GATEWAY_API, "httproutes"), (GATEWAY_API, "grpcroutes"), (GATEWAY_API, "tlsroutes")];
const ACME_CHALLENGES: &str = "/.well-known/acme-challenge/";

/// Adds the reads that `conflict` needs. They depend on the objects already read, which are in `found`.
///
/// The transaction does not check that the listed objects are unchanged, because that check would make parallel writes
/// of routes fail. `knarr status` reports a conflict that slips through.
pub fn add_reads(request: &AdmissionRequest<'_>, route: &Value, found: Reads<'_>, reads: &mut Vec<ObjectQuery>) {
    let grant = grant_of(found, request.namespace);
    let added = added_hosts(request, route, grant.as_ref());
    if added.is_empty() {
        return;
    }
    let routes_in = |namespace: &str| ROUTES.map(|(group, plural)| ObjectQuery::new(group, plural, namespace, ""));
    if grant.is_some() {
        reads.extend(routes_in("").map(ObjectQuery::unguarded));
        return;
    }
    reads.push(ObjectQuery::new("", NAMESPACES, "", "").unguarded());
    let tenants = tenants_with(&added, found);
    if !tenants.is_empty() {
        let namespaces = tenants.into_iter().chain([request.namespace]);
        reads.extend(namespaces.flat_map(routes_in).map(ObjectQuery::unguarded));
    }
}

/// Describes a host name that this write would take from another namespace. The text does not name that namespace,
/// because a tenant is not allowed to list other namespaces.
pub fn conflict(request: &AdmissionRequest<'_>, route: &Value, reads: Reads<'_>) -> Option<String> {
    let grant = grant_of(reads, request.namespace);
    let mut added = added_hosts(request, route, grant.as_ref());
    if added.is_empty() {
        return None;
    }
    let tenants = tenants_with(&added, reads);
    let mut taken = BTreeSet::new();
    for (_, resource) in ROUTES {
        for other in find_objects(reads, resource) {
            let namespace = other.str_at(&["metadata", "namespace"]);
            let hosts = routed_hosts(resource, other);
            if namespace == request.namespace {
                added.retain(|host| !hosts.contains(host));
            } else if grant.is_some() || tenants.contains(namespace) {
                taken.extend(hosts);
            }
        }
    }
    added.into_iter().find_map(|host| {
        if taken.contains(host) {
            return Some(format!("another namespace already routes {host}"));
        }
        // A tenant's wildcard must not cover a taken name, because the wildcard could win through a higher priority. A
        // non-tenant may use such a wildcard: it serves as a catch-all that ranks below the tenants' routes.
        let is_covering = grant.is_some() && host.starts_with('*') && taken.iter().any(|name| matches_host(host, name));
        is_covering.then(|| format!("another namespace already routes a name in {host}"))
    })
}

fn grant_of(reads: Reads<'_>, namespace: &str) -> Option<GrantedHosts> {
    GrantedHosts::of(find_object(reads, NAMESPACES, namespace)?)
}

/// The namespaces that were granted one of these names.
fn tenants_with<'r>(hosts: &BTreeSet<&str>, reads: Reads<'r>) -> BTreeSet<&'r str> {
    let has_one = |grant: GrantedHosts| hosts.iter().any(|host| grant.covers(host));
    let tenants = find_objects(reads, NAMESPACES).filter(|namespace| GrantedHosts::of(namespace).is_some_and(has_one));
    tenants.map(|namespace| namespace.str_at(&["metadata", "name"])).collect()
}

/// The host names that a write adds, except those that the namespace's grant lists exactly.
fn added_hosts<'v>(
    request: &AdmissionRequest<'_>,
    route: &'v Value,
    grant: Option<&GrantedHosts>,
) -> BTreeSet<&'v str> {
    if !writes_object(request) || !ROUTES.contains(&(request.group, request.resource)) {
        return BTreeSet::new();
    }
    let before = request.old.map_or_default(|old| routed_hosts(request.resource, old));
    let mut added = routed_hosts(request.resource, route);
    added.retain(|host| !before.contains(host) && !grant.is_some_and(|grant| grant.has_exact_name(host)));
    added
}

/// The host names in a route. Rules that only answer ACME challenges do not count. cert-manager creates these rules in
/// the certificate's namespace, which may belong to a shared Gateway and not to the owner of the host name.
fn routed_hosts<'v>(resource: &str, route: &'v Value) -> BTreeSet<&'v str> {
    let rules = route.list_at(&["spec", "rules"]);
    if resource == INGRESSES {
        let serving = rules.iter().filter(|rule| !are_challenges(rule.list_at(&["http", "paths"]), &["path"]));
        return serving.map(|rule| text(rule, "host")).filter(|host| !host.is_empty()).collect();
    }
    if !rules.is_empty() && rules.iter().all(|rule| are_challenges(list(rule, "matches"), &["path", "value"])) {
        return BTreeSet::new();
    }
    route.list_at(&["spec", "hostnames"]).iter().filter_map(Value::as_str).collect()
}

fn are_challenges(matches: &[Value], path_field: &[&str]) -> bool {
    !matches.is_empty() && matches.iter().all(|each| each.str_at(path_field).starts_with(ACME_CHALLENGES))
}
