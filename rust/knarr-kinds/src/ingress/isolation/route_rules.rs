//! What a tenant's Ingresses, Services and objects of the Gateway API may contain. Each check returns the first reason
//! for a refusal.

use std::collections::BTreeSet;

use knarr_value::Value;

use super::granted_hosts::GrantedHosts;
use super::{INGRESSES, route_size};
use crate::{list, text};

pub const GATEWAYS: &str = "gateways";
pub const LISTENER_SETS: &str = "listenersets";
pub const REFERENCE_GRANTS: &str = "referencegrants";
const TRAEFIK_PREFIX: &str = "traefik.ingress.kubernetes.io/";
const ANNOTATION_BYTES_MAX: usize = 256;

type Verdict = Result<(), String>;

pub fn check(resource: &str, namespace: &str, object: &Value, hosts: &GrantedHosts) -> Verdict {
    traefik_annotations(object).try_for_each(|(key, value)| check_annotation(key, value))?;
    match resource {
        INGRESSES => check_ingress(object, hosts),
        "services" => check_service(object),
        GATEWAYS | LISTENER_SETS => check_gateway(object, hosts),
        "httproutes" | "grpcroutes" | "tlsroutes" => check_route(namespace, object, hosts),
        REFERENCE_GRANTS => check_reference_grant(object),
        _ => Err(format!("{resource} take requests for every host name, and {}", hosts.describe())),
    }
}

pub fn traefik_annotations(object: &Value) -> impl Iterator<Item = (&str, &str)> {
    let annotations = object.path(&["metadata", "annotations"]).into_iter().flat_map(Value::entries);
    annotations.filter_map(|(key, value)| Some((key.strip_prefix(TRAEFIK_PREFIX)?, value.as_str()?)))
}

/// The names of the certificate Secrets that the object refers to in its own namespace.
pub fn served_secrets<'v>(resource: &str, namespace: &str, object: &'v Value) -> BTreeSet<&'v str> {
    let mut names: BTreeSet<&str> = match resource {
        INGRESSES => object.list_at(&["spec", "tls"]).iter().map(|tls| text(tls, "secretName")).collect(),
        REFERENCE_GRANTS => granted_secrets(object).collect(),
        _ => {
            let listeners = object.list_at(&["spec", "listeners"]).iter();
            let references = listeners.flat_map(|listener| listener.list_at(&["tls", "certificateRefs"]));
            references.filter(|to| is_local(to, namespace)).map(|to| text(to, "name")).collect()
        }
    };
    names.remove("");
    names
}

fn is_local(reference: &Value, namespace: &str) -> bool {
    ["", namespace].contains(&text(reference, "namespace"))
}

/// Allows an annotation only if it affects just its own route and refers to nothing that belongs to the administrator.
fn check_annotation(key: &str, value: &str) -> Verdict {
    if value.len() > ANNOTATION_BYTES_MAX {
        return Err(format!("the annotation {TRAEFIK_PREFIX}{key} is longer than {ANNOTATION_BYTES_MAX} bytes"));
    }
    let allowed_values: &[&str] = match key {
        "router.middlewares" => &["redirect-to-https@file"],
        "router.entrypoints" => &["web", "websecure"],
        "router.pathmatcher" => &["Path", "PathPrefix"],
        "router.priority" | "router.tls" => return Ok(()),
        "service.serversscheme" | "service.passhostheader" | "service.nativelb" => return Ok(()),
        _ if key.starts_with("service.sticky.") || key.starts_with("router.respondingtimeouts.") => return Ok(()),
        _ => return Err(format!("the annotation {TRAEFIK_PREFIX}{key} is not allowed in this namespace")),
    };
    // Reject duplicates, because Traefik would build a middleware once for each time that it is listed.
    let mut seen = BTreeSet::new();
    if value.split(',').map(str::trim).all(|item| allowed_values.contains(&item) && seen.insert(item)) {
        return Ok(());
    }
    let allowed = allowed_values.join(" and ");
    Err(format!("the annotation {TRAEFIK_PREFIX}{key} may name only {allowed} in this namespace, and nothing twice"))
}

fn check_ingress(ingress: &Value, hosts: &GrantedHosts) -> Verdict {
    if ingress.path(&["spec", "defaultBackend"]).is_some() {
        return Err(format!("spec.defaultBackend takes requests for every host name, and {}", hosts.describe()));
    }
    for (index, rule) in ingress.list_at(&["spec", "rules"]).iter().enumerate() {
        hosts.check(&format!("spec.rules[{index}].host"), text(rule, "host"))?;
    }
    for (index, tls) in ingress.list_at(&["spec", "tls"]).iter().enumerate() {
        let field = format!("spec.tls[{index}].hosts");
        list(tls, "hosts").iter().try_for_each(|host| hosts.check(&field, host.as_str().unwrap_or_default()))?;
    }
    route_size::check_ingress(ingress)
}

fn check_service(service: &Value) -> Verdict {
    match service.list_at(&["spec", "externalIPs"]) {
        [] => Ok(()),
        _ => Err("spec.externalIPs is not allowed in this namespace, because it takes others' traffic".to_owned()),
    }
}

fn check_gateway(gateway: &Value, hosts: &GrantedHosts) -> Verdict {
    if gateway.path(&["spec", "tls"]).is_some() {
        return Err("spec.tls is not allowed in this namespace, because it applies to a whole port".to_owned());
    }
    for (index, listener) in gateway.list_at(&["spec", "listeners"]).iter().enumerate() {
        let port = listener.get("port").and_then(Value::as_i64);
        if !matches!((text(listener, "protocol"), port), ("HTTP", Some(80)) | ("HTTPS" | "TLS", Some(443))) {
            return Err(format!("spec.listeners[{index}] must be HTTP on port 80, or HTTPS or TLS on port 443"));
        }
        if listener.path(&["tls", "options"]).is_some() {
            let why = "they apply to every listener whose name overlaps";
            return Err(format!(
                "spec.listeners[{index}].tls.options are not allowed in this namespace, because {why}"
            ));
        }
        hosts.check(&format!("spec.listeners[{index}].hostname"), text(listener, "hostname"))?;
    }
    Ok(())
}

fn check_route(namespace: &str, route: &Value, hosts: &GrantedHosts) -> Verdict {
    const FIELD: &str = "spec.hostnames";
    let names = route.list_at(&["spec", "hostnames"]);
    // A route without host names inherits those of its listeners. That is safe only for listeners in this namespace,
    // because only those listeners were checked against this namespace's granted host names.
    let parents = route.list_at(&["spec", "parentRefs"]);
    let has_only_own_parents = !parents.is_empty() && parents.iter().all(|parent| is_local(parent, namespace));
    if names.is_empty() && (!has_only_own_parents || route.path(&["spec", "useDefaultGateways"]).is_some()) {
        hosts.check(FIELD, "")?;
    }
    names.iter().try_for_each(|name| hosts.check(FIELD, name.as_str().unwrap_or_default()))?;
    for rule in route.list_at(&["spec", "rules"]) {
        list(rule, "backendRefs").iter().try_for_each(check_backend)?;
        route_size::all_filters(rule).try_for_each(check_filter)?;
    }
    route_size::check_route(route)
}

fn check_filter(filter: &Value) -> Verdict {
    if text(filter, "type") == "ExtensionRef" {
        return Err("filters of the type ExtensionRef are not allowed in this namespace".to_owned());
    }
    let fields = ["requestMirror", "externalAuth"].into_iter();
    fields.filter_map(|field| filter.path(&[field, "backendRef"])).try_for_each(check_backend)
}

/// Checks that a backend is a Service. Other kinds can reach Traefik's own services, such as its API.
fn check_backend(backend: &Value) -> Verdict {
    match (text(backend, "group"), text(backend, "kind")) {
        ("" | "core", "" | "Service") => Ok(()),
        (_, kind) => Err(format!("a backend must be a Service in this namespace, not a {kind}")),
    }
}

fn granted_secrets(grant: &Value) -> impl Iterator<Item = &str> {
    grant.list_at(&["spec", "to"]).iter().filter(|to| text(to, "kind") == "Secret").map(|to| text(to, "name"))
}

fn check_reference_grant(grant: &Value) -> Verdict {
    if granted_secrets(grant).any(str::is_empty) {
        return Err(
            "spec.to must name each Secret in this namespace, so that its certificate can be checked".to_owned()
        );
    }
    Ok(())
}
