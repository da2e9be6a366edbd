//! Parses a request's method and URL into a [`RequestInfo`]. Authorization, flow control, admission, audit, metrics and
//! the handlers all use that value, so that the server executes exactly the request that it authorized.
//!
//! ```text
//! /api/v1/... and /apis/GROUP/VERSION/...  then  [watch/] [namespaces/NS/] RESOURCE [/NAME [/SUBRESOURCE [/REST]]]
//! ```
//! Source: apiserver `pkg/endpoints/request/requestinfo.go`.

use std::borrow::Cow;

use http::Method;
use knarr_authz::{Attributes, Target};
use knarr_value::FieldSelector;
use knarr_value::formats::validate_path_segment;

use crate::query::{Query, decode};

/// What a request asks for, decoded. Borrowed if the URL needed no decoding.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestInfo<'a> {
    /// `get`, `list`, `watch`, `create` ...; for a non-resource path the lower-case method.
    pub verb: &'static str,
    pub path: &'a str,
    /// None for a non-resource path.
    pub resource: Option<ResourcePath<'a>>,
    pub query: Query<'a>,
    /// Set if a non-resource path is an alias for reading a resource. Authorization, flow control and audit then see
    /// that resource instead of the path.
    pub alias: Option<Box<ResourcePath<'static>>>,
    /// The field selector of a list or other collection request. An invalid selector is stored as empty, and the
    /// handler rejects the request.
    fields: FieldSelector,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResourcePath<'a> {
    pub group: Cow<'a, str>,
    pub version: Cow<'a, str>,
    /// The namespace. For `namespaces/x` it is `x`, as authorization expects.
    pub namespace: Cow<'a, str>,
    pub resource: Cow<'a, str>,
    pub name: Cow<'a, str>,
    pub subresource: Cow<'a, str>,
    /// The path after the subresource (`nodes/x/proxy/REST`), without its leading slash, unchanged.
    pub rest: &'a str,
    /// The path named a namespace.
    pub in_namespace: bool,
    /// The path has the deprecated segment `watch/`.
    pub watch_prefix: bool,
    /// A segment is empty or contains an escaped slash. No route has such a path.
    pub malformed: bool,
}

impl ResourcePath<'_> {
    /// A copy for a handler that outlives the URL. It lacks `rest`, which only proxies use.
    pub fn to_static(&self) -> ResourcePath<'static> {
        let own = |text: &str| Cow::Owned(text.to_owned());
        ResourcePath {
            group: own(&self.group),
            version: own(&self.version),
            namespace: own(&self.namespace),
            resource: own(&self.resource),
            name: own(&self.name),
            subresource: own(&self.subresource),
            rest: "",
            in_namespace: self.in_namespace,
            watch_prefix: self.watch_prefix,
            malformed: self.malformed,
        }
    }
}

const NAMESPACE_SUBRESOURCES: [&str; 2] = ["status", "finalize"];

fn method_verb(method: &Method) -> &'static str {
    match method.as_str() {
        "GET" => "get",
        "HEAD" => "head",
        "POST" => "post",
        "PUT" => "put",
        "PATCH" => "patch",
        "DELETE" => "delete",
        "OPTIONS" => "options",
        _ => "",
    }
}

impl<'a> RequestInfo<'a> {
    /// Parses a request. This never fails: a path that does not name a resource counts as a non-resource path.
    pub fn parse(method: &Method, path: &'a str, query: &'a str) -> Self {
        let query = Query::parse(query);
        let Some(found) = parse_resource_path(path) else {
            return Self { verb: method_verb(method), path, query, ..Self::default() };
        };
        let named = !found.name.is_empty();
        let verb = match method.as_str() {
            _ if found.watch_prefix => "watch",
            "GET" | "HEAD" if named => "get",
            "GET" | "HEAD" if query.flag("watch") => "watch",
            "GET" | "HEAD" => "list",
            "POST" => "create",
            "PUT" => "update",
            "PATCH" => "patch",
            "DELETE" if named => "delete",
            "DELETE" => "deletecollection",
            _ => "",
        };
        let selects = !found.watch_prefix && matches!(verb, "list" | "watch" | "deletecollection");
        let fields = query.get("fieldSelector").filter(|_| selects).and_then(|text| FieldSelector::parse(text).ok());
        Self { verb, path, resource: Some(found), query, alias: None, fields: fields.unwrap_or_default() }
    }

    /// The resource that the path names. If the path is an alias, this is the aliased resource.
    pub fn effective_resource(&self) -> Option<&ResourcePath<'a>> {
        self.resource.as_ref().or(self.alias.as_deref())
    }

    /// The request as authorization and flow control see it.
    pub fn attributes(&self) -> Attributes<'_> {
        let target = match self.effective_resource() {
            None => Target::Path(self.path),
            Some(found) => Target::Resource {
                group: &found.group,
                resource: &found.resource,
                subresource: &found.subresource,
                namespace: &found.namespace,
                name: self.selected_name().unwrap_or(&found.name),
                node_name: self.selected_node(),
            },
        };
        Attributes { verb: if self.alias.is_some() { "get" } else { self.verb }, target }
    }

    /// The decoded path segments, for matching a route. For a resource they are rebuilt from the authorized fields.
    /// Returns None if the path is malformed.
    pub fn segments(&self) -> Option<Vec<Cow<'_, str>>> {
        let Some(found) = &self.resource else {
            return Some(self.path.trim_matches('/').split('/').map(decode).collect());
        };
        let mut segments = if found.group.is_empty() { vec!["api"] } else { vec!["apis", &found.group] };
        segments.push(&found.version);
        segments.extend(found.watch_prefix.then_some("watch"));
        if found.in_namespace {
            segments.extend(["namespaces", &found.namespace]);
        }
        let object = [&found.resource, &found.name, &found.subresource].map(|segment| segment.as_ref());
        segments.extend(object.into_iter().filter(|segment| !segment.is_empty()));
        let rest = found.rest.split('/').filter(|_| !found.rest.is_empty()).map(decode);
        (!found.malformed).then(|| segments.into_iter().map(Cow::Borrowed).chain(rest).collect())
    }

    /// Returns the name if a list or watch selects a single object by `metadata.name`.
    pub fn selected_name(&self) -> Option<&str> {
        let name = self.fields.required_value("metadata.name")?;
        (self.verb != "deletecollection" && validate_path_segment(name).is_empty()).then_some(name)
    }

    /// Returns the node if the request selects by `spec.nodeName`.
    pub fn selected_node(&self) -> Option<&str> {
        self.fields.required_value("spec.nodeName").filter(|node| !node.is_empty())
    }
}

/// The segments of a path that have not been read yet.
#[derive(Clone)]
struct Segments<'a> {
    rest: &'a str,
    malformed: bool,
}

impl<'a> Segments<'a> {
    fn next(&mut self) -> Option<Cow<'a, str>> {
        if self.rest.is_empty() {
            return None;
        }
        let (head, rest) = self.rest.split_once('/').unwrap_or((self.rest, ""));
        let segment = decode(head);
        self.rest = rest;
        self.malformed |= segment.is_empty() || matches!(&segment, Cow::Owned(decoded) if decoded.contains('/'));
        Some(segment)
    }
}

fn parse_resource_path(path: &str) -> Option<ResourcePath<'_>> {
    let mut segments = Segments { rest: path.trim_matches('/'), malformed: path.starts_with("//") };
    let group = match segments.next()?.as_ref() {
        "api" => Cow::Borrowed(""),
        "apis" => segments.next()?,
        _ => return None,
    };
    let mut found =
        ResourcePath { group, version: segments.next()?, resource: segments.next()?, ..ResourcePath::default() };
    if found.resource == "watch"
        && let Some(resource) = segments.next()
    {
        (found.watch_prefix, found.resource) = (true, resource);
    }
    if found.resource == "namespaces" {
        let mut below = segments.clone();
        found.namespace = below.next().unwrap_or_default();
        if found.namespace.is_empty() {
            // Allow the empty segment, because some clients use `namespaces//pods` to list across all namespaces.
            below.malformed = segments.malformed;
        }
        if let Some(resource) = below.next().filter(|next| !NAMESPACE_SUBRESOURCES.contains(&next.as_ref())) {
            (found.in_namespace, found.resource, segments) = (true, resource, below);
        }
    }
    found.name = segments.next().unwrap_or_default();
    found.subresource = segments.next().unwrap_or_default();
    Some(ResourcePath { rest: segments.rest, malformed: segments.malformed, ..found })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the parsed request. `expected` is `verb group/version namespace resource/name/subresource`, or only the
    /// verb and the path for a non-resource path.
    fn check(method: &str, url: &str, expected: &str) {
        let method: Method = method.parse().expect("a method");
        let (path, query) = url.split_once('?').unwrap_or((url, ""));
        let info = RequestInfo::parse(&method, path, query);
        let got = match &info.resource {
            None => format!("{} {}", info.verb, info.path),
            Some(r) => format!(
                "{} [{}/{}] ns={} {}/{}/{} +{}",
                info.verb, r.group, r.version, r.namespace, r.resource, r.name, r.subresource, r.rest
            ),
        };
        assert_eq!(got, expected, "{method} {url}");
    }

    #[test]
    fn urls_are_read_as_kubernetes_reads_them() {
        check("GET", "/", "get /");
        check("GET", "/api", "get /api");
        check("GET", "/api/v1", "get /api/v1");
        check("GET", "/apis/apps/v1", "get /apis/apps/v1");
        check("GET", "/api/v1/pods", "list [/v1] ns= pods// +");
        check("GET", "/api/v1/pods?watch=1", "watch [/v1] ns= pods// +");
        check("GET", "/api/v1/pods?watch=false", "list [/v1] ns= pods// +");
        check("GET", "/api/v1/pods?watch=", "watch [/v1] ns= pods// +");
        check("GET", "/api/v1/namespaces", "list [/v1] ns= namespaces// +");
        check("GET", "/api/v1/namespaces/a", "get [/v1] ns=a namespaces/a/ +");
        check("PUT", "/api/v1/namespaces/a/finalize", "update [/v1] ns=a namespaces/a/finalize +");
        check("PATCH", "/api/v1/namespaces/a/status", "patch [/v1] ns=a namespaces/a/status +");
        check("POST", "/api/v1/namespaces/a/pods", "create [/v1] ns=a pods// +");
        check("GET", "/api/v1/namespaces/a/pods/p/log", "get [/v1] ns=a pods/p/log +");
        check("DELETE", "/api/v1/namespaces/a/pods", "deletecollection [/v1] ns=a pods// +");
        check("DELETE", "/api/v1/namespaces/a/pods/p", "delete [/v1] ns=a pods/p/ +");
        check("GET", "/apis/apps/v1/namespaces/a/deployments/d/scale", "get [apps/v1] ns=a deployments/d/scale +");
        check("GET", "/api/v1/nodes/n/proxy/logs/x", "get [/v1] ns= nodes/n/proxy +logs/x");
        check("GET", "/api/v1/watch/namespaces/a/pods", "watch [/v1] ns=a pods// +");
        check(
            "GET",
            "/apis/rbac.authorization.k8s.io/v1/clusterroles/system%3Anode",
            "get [rbac.authorization.k8s.io/v1] ns= clusterroles/system:node/ +",
        );
        check("GET", "/healthz/etcd", "get /healthz/etcd");
    }

    #[test]
    fn a_selector_names_an_object_only_if_the_handler_selects_by_it() {
        let selected =
            |method, query| RequestInfo::parse(&method, "/api/v1/secrets", query).selected_name().map(str::to_owned);
        assert_eq!(selected(Method::GET, "field%53elector=metadata.name%3Da&fieldSelector=").as_deref(), Some("a"));
        assert_eq!(selected(Method::GET, "fieldSelector=&fieldSelector=metadata.name%3Da"), None);
        assert_eq!(selected(Method::GET, "fieldSelector=type!%3Dx%5C,metadata.name%3Da"), None);
        assert_eq!(selected(Method::GET, "fieldSelector=metadata.name!%3Da"), None);
        assert_eq!(selected(Method::DELETE, "fieldSelector=metadata.name%3Da"), None);
    }
}
