//! The routes of a served kind: which paths and methods exist, and who handles them.

use http::Method;
use knarr_schema::CompiledKind;

use crate::request_info::ResourcePath;

/// Where a request for a resource goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// To the machinery.
    Object,
    /// To a kubelet or a pod.
    Node,
    /// To a document or a cold route, if there is one.
    Cold,
    WrongMethod,
    NotFound,
}

/// Chooses the route of a request for a served kind. `verb` is the authorized verb.
pub fn find(kind: &CompiledKind, found: &ResourcePath<'_>, method: &Method, verb: &str) -> Route {
    let named = !found.name.is_empty();
    let all_namespaces = kind.namespaced && found.namespace.is_empty();
    // Reject a path whose scope differs from the kind's, because authorization chose the RoleBindings by the path's
    // namespace. A Namespace object counts as being in its own namespace.
    let is_namespace = found.group.is_empty() && found.resource == "namespaces" && !found.in_namespace;
    let wrong_scope = if kind.namespaced {
        named && (all_namespaces || !found.in_namespace)
    } else {
        !is_namespace && (found.in_namespace || !found.namespace.is_empty())
    };
    if wrong_scope || found.malformed || (found.watch_prefix && !found.subresource.is_empty()) {
        return Route::NotFound;
    }
    if !found.subresource.is_empty() {
        return subresource_route(kind, found, method);
    }
    match method.as_str() {
        // Do not send `?watch=true` to the cold route. That route would return a list, but only `watch` was authorized.
        _ if kind.virtual_kind && (verb != "watch" || found.watch_prefix) => Route::Cold,
        _ if kind.custom.is_some() && all_namespaces && !matches!(verb, "list" | "watch") => Route::NotFound,
        _ if kind.virtual_kind || !kind.verbs.iter().any(|served| served == verb) => Route::WrongMethod,
        "GET" | "HEAD" => Route::Object,
        _ if all_namespaces || found.watch_prefix => Route::WrongMethod,
        "DELETE" => Route::Object,
        "POST" if !named => Route::Object,
        "PUT" | "PATCH" if named => Route::Object,
        _ => Route::WrongMethod,
    }
}

fn subresource_route(kind: &CompiledKind, found: &ResourcePath<'_>, method: &Method) -> Route {
    if !is_proxied(found) {
        return match kind.subresource(&found.subresource) {
            Some(known) if !known.cold && found.rest.is_empty() => Route::Object,
            _ => Route::Cold,
        };
    }
    let methods: &[&str] = match found.subresource.as_ref() {
        "proxy" => &["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"],
        _ if !found.rest.is_empty() => return Route::NotFound,
        "log" => &["GET", "HEAD"],
        _ => &["GET", "POST"],
    };
    if methods.contains(&method.as_str()) { Route::Node } else { Route::WrongMethod }
}

/// Whether the request is proxied to a kubelet or a pod. Such requests have no time limit and bypass flow control.
pub fn is_proxied(found: &ResourcePath<'_>) -> bool {
    let proxied = match found.resource.as_ref() {
        "pods" => matches!(found.subresource.as_ref(), "log" | "exec" | "attach" | "portforward" | "proxy"),
        "nodes" | "services" => found.subresource == "proxy",
        _ => false,
    };
    proxied && found.group.is_empty()
}
