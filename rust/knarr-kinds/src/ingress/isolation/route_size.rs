//! Limits the memory and time that Traefik spends on each route of a tenant, because all namespaces share Traefik. The
//! tenant's quota limits the number of routes.

use knarr_value::{Value, json};

use crate::{list, text};

/// The limit on a route's targets. Traefik builds a handler for each path and backend, and rebuilds all handlers after
/// any change.
const TARGETS_MAX: usize = 32;
const SPEC_BYTES_MAX: usize = 32 << 10;

pub fn check_ingress(ingress: &Value) -> Result<(), String> {
    let paths = ingress.list_at(&["spec", "rules"]).iter().map(|rule| rule.list_at(&["http", "paths"]).len());
    check_size(ingress, paths.sum(), "paths")
}

pub fn check_route(route: &Value) -> Result<(), String> {
    let rules = route.list_at(&["spec", "rules"]);
    // Reject regular expressions, because a kilobyte of repetitions compiles to megabytes.
    if rules.iter().flat_map(|rule| list(rule, "matches")).any(has_regular_expression) {
        return Err("matches of the type RegularExpression are not allowed in this namespace".to_owned());
    }
    if rules.iter().flat_map(all_filters).any(has_origin_pattern) {
        return Err("cors.allowOrigins may not have wildcards in this namespace, except a single *".to_owned());
    }
    let parents = route.list_at(&["spec", "parentRefs"]).len().max(1);
    let targets: usize = rules.iter().map(|rule| list(rule, "matches").len().max(1) * count_backends(rule)).sum();
    check_size(route, parents * targets, "combinations of parent, match and backend")?;
    // Each match gets its own copy of the host names and of its rule's filters.
    let hostnames = route.path(&["spec", "hostnames"]).map_or(0, json_bytes);
    let copied =
        |rule| list(rule, "matches").len().max(1) * (hostnames + all_filters(rule).map(json_bytes).sum::<usize>());
    if parents * rules.iter().map(copied).sum::<usize>() > SPEC_BYTES_MAX {
        let limit = SPEC_BYTES_MAX >> 10;
        return Err(format!("its host names and filters, counted once for each match, exceed {limit} KiB; split it"));
    }
    Ok(())
}

fn json_bytes(value: &Value) -> usize {
    json::to_vec(value).len()
}

/// The filters of a rule and of its backends.
pub fn all_filters(rule: &Value) -> impl Iterator<Item = &Value> {
    std::iter::once(rule).chain(list(rule, "backendRefs")).flat_map(|owner| list(owner, "filters"))
}

/// Whether a filter has an origin with a wildcard, which Traefik compiles to a regular expression.
fn has_origin_pattern(filter: &Value) -> bool {
    let mut origins = filter.list_at(&["cors", "allowOrigins"]).iter().filter_map(Value::as_str);
    origins.any(|origin| origin != "*" && origin.contains('*'))
}

fn has_regular_expression(conditions: &Value) -> bool {
    let single = ["path", "method"].into_iter().filter_map(|field| conditions.get(field));
    let mut all = single.chain(list(conditions, "headers")).chain(list(conditions, "queryParams"));
    all.any(|condition| text(condition, "type") == "RegularExpression")
}

/// Counts the backends, including mirrors.
fn count_backends(rule: &Value) -> usize {
    let mirrors = all_filters(rule).filter(|filter| filter.get("requestMirror").is_some()).count();
    list(rule, "backendRefs").len().max(1) + mirrors
}

fn check_size(object: &Value, targets: usize, unit: &str) -> Result<(), String> {
    if targets > TARGETS_MAX {
        return Err(format!("it has {targets} {unit}, and this namespace allows {TARGETS_MAX}; split it"));
    }
    if object.get("spec").is_some_and(|spec| json_bytes(spec) > SPEC_BYTES_MAX) {
        return Err(format!("its spec is larger than {} KiB, the limit in this namespace", SPEC_BYTES_MAX >> 10));
    }
    Ok(())
}
