//! Cold routes: paths with an external handler (in Python), which runs after authentication, authorization and flow
//! control.

use std::borrow::Cow;
use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use http::{HeaderName, HeaderValue};
use knarr_base::{BoxFuture, User};
use parking_lot::Mutex;

use crate::limits::clients::is_control_plane;
use crate::limits::shares::FairSharePool;
pub use crate::limits::shares::Reservation;
use crate::request_info::{RequestInfo, ResourcePath};
use crate::wire::body::ReplyBody;
use crate::wire::reply::{JSON, Reply, reply};
use crate::wire::stream::StreamReader;

/// A request in the form that a cold route receives.
#[derive(Clone, Debug)]
pub struct ColdRequest {
    pub user: Arc<User>,
    pub method: String,
    pub path: String,
    /// The resource for which the request was authorized; None for other paths.
    pub resource: Option<ResourcePath<'static>>,
    /// The `{name}` parts of the pattern, decoded.
    pub params: Vec<(String, String)>,
    pub query: Vec<(String, String)>,
    pub headers: Vec<(String, String)>,
    pub body: Bytes,
}

/// The response of a cold route.
#[derive(Debug)]
pub struct ColdReply {
    pub code: u16,
    pub content_type: String,
    pub body: ColdBody,
    pub headers: Vec<(String, String)>,
}

#[derive(Debug)]
pub enum ColdBody {
    Whole(Bytes),
    /// A body that is written after the handler returns. It bypasses timeouts and flow control.
    Stream(StreamReader),
}

impl<T: Into<Bytes>> From<T> for ColdBody {
    fn from(bytes: T) -> Self {
        Self::Whole(bytes.into())
    }
}

impl ColdReply {
    /// Converts this to an HTTP response, omitting invalid headers.
    pub(crate) fn into_reply(self) -> Reply {
        let body = match self.body {
            ColdBody::Whole(bytes) => ReplyBody::from_chunks(vec![bytes]),
            ColdBody::Stream(reader) => reader.into_body(),
        };
        let mut reply = reply(self.code, HeaderValue::from_str(&self.content_type).unwrap_or(JSON), body);
        for (name, value) in &self.headers {
            if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_str(value)) {
                reply.headers_mut().append(name, value);
            }
        }
        reply
    }
}

/// The handler. An `Err` is a bug in the handler: it is logged, and affects only this request (500).
pub trait ColdHandler: Send + Sync {
    fn call(&self, request: ColdRequest) -> BoxFuture<Result<ColdReply, String>>;

    /// Whether the handler authorizes requests itself, because the required permission depends on the query string. If
    /// so, every authenticated user reaches the handler. This setting is ignored for resource paths.
    fn authorizes(&self) -> bool {
        false
    }

    /// The resources that a GET of this path reads. The first match applies.
    fn reads(&self) -> &[ResourceAlias] {
        &[]
    }
}

/// Declares which core resource a GET of a path reads. Each `*_from` field is the name of a query parameter, or empty.
#[derive(Clone, Debug)]
pub struct ResourceAlias {
    pub resource: String,
    pub subresource: String,
    pub namespace_from: String,
    pub name_from: String,
    /// If set, the entry applies only when this query parameter is `true`.
    pub when: String,
}

/// The threads for blocking handlers. Half are reserved for the control plane and nodes.
pub struct ThreadShares {
    cluster: FairSharePool,
    tenants: FairSharePool,
}

impl Default for ThreadShares {
    fn default() -> Self {
        Self { cluster: FairSharePool::new(Self::THREADS / 2, 16), tenants: FairSharePool::new(Self::THREADS / 2, 4) }
    }
}

impl ThreadShares {
    pub const THREADS: u32 = 64;

    /// Waits until the user may have another thread.
    pub async fn reserve(&self, user: &User) -> Reservation {
        let is_host = |group: &String| group == "system:nodes" || group == "system:bootstrappers";
        let shares =
            if is_control_plane(user) || user.groups.iter().any(is_host) { &self.cluster } else { &self.tenants };
        shares.reserve(&user.name, 1).await
    }
}

/// Creates headers from names and values. Illegal headers are omitted.
pub fn header_map(headers: &std::collections::BTreeMap<String, String>) -> http::HeaderMap {
    let parsed = headers.iter().map(|(name, value)| (HeaderName::try_from(name), HeaderValue::from_str(value)));
    parsed.filter_map(|(name, value)| Some((name.ok()?, value.ok()?))).collect()
}

/// Returns the name and value of each header whose value is text.
pub fn header_pairs(headers: &http::HeaderMap) -> Vec<(String, String)> {
    let texts = headers.iter().map(|(name, value)| (name, value.to_str()));
    texts.filter_map(|(name, value)| Some((name.as_str().to_owned(), value.ok()?.to_owned()))).collect()
}

#[derive(Clone)]
struct Route {
    method: String,
    pattern: Vec<String>,
    handler: Arc<dyn ColdHandler>,
}

/// The named parts of a path, decoded.
pub type Params = Vec<(String, String)>;

/// The table of cold routes, in the order in which they were added. The first match wins.
#[derive(Default)]
pub struct ColdRoutes {
    routes: ArcSwap<Vec<Route>>,
    writing: Mutex<()>,
}

fn segments(pattern: &str) -> impl Iterator<Item = &str> {
    pattern.trim_matches('/').split('/')
}

impl ColdRoutes {
    /// Handles `method` at `pattern` with `handler`. In a pattern, `{name}` matches one segment, and `{name...}` at the
    /// end matches the rest. If a route with the same method and pattern exists, its handler is replaced.
    pub fn add(&self, method: &str, pattern: &str, handler: Arc<dyn ColdHandler>) {
        let _writing = self.writing.lock();
        let route =
            Route { method: method.to_owned(), pattern: segments(pattern).map(str::to_owned).collect(), handler };
        let mut routes = Vec::clone(&self.routes.load());
        match routes.iter_mut().find(|known| known.method == route.method && known.pattern == route.pattern) {
            Some(known) => *known = route,
            None => routes.push(route),
        }
        self.routes.store(routes.into());
    }

    /// Removes the handler for `method` at `pattern`. Returns whether there was one.
    pub fn remove(&self, method: &str, pattern: &str) -> bool {
        let _writing = self.writing.lock();
        let mut routes = Vec::clone(&self.routes.load());
        let before = routes.len();
        routes
            .retain(|known| known.method != method || !known.pattern.iter().map(String::as_str).eq(segments(pattern)));
        let removed = routes.len() < before;
        self.routes.store(routes.into());
        removed
    }

    /// Finds the handler for a request, and the path's parameters. Returns `Err(true)` if the path has routes only for
    /// other methods.
    pub fn find(&self, method: &str, info: &RequestInfo<'_>) -> Result<(Arc<dyn ColdHandler>, Params), bool> {
        let path = info.segments().ok_or(false)?;
        let mut other_method = false;
        for route in self.routes.load().iter() {
            if let Some(params) = match_pattern(&route.pattern, &path) {
                if route.method == method || (method == "HEAD" && route.method == "GET") {
                    return Ok((route.handler.clone(), params));
                }
                other_method = true;
            }
        }
        Err(other_method)
    }

    /// For a request to a non-resource path, returns the resource that it reads. None if the route declares no alias.
    pub(crate) fn aliased_resource(&self, method: &str, info: &RequestInfo<'_>) -> Option<Box<ResourcePath<'static>>> {
        let (handler, _) = self.find(method, info).ok().filter(|_| matches!(method, "GET" | "HEAD"))?;
        let value = |wanted: &str| {
            info.query.pairs().find(|(name, _)| !wanted.is_empty() && *name == wanted).map_or("", |(_, value)| value)
        };
        let reads = handler.reads().iter().find(|reads| reads.when.is_empty() || value(&reads.when) == "true")?;
        Some(Box::new(ResourcePath {
            version: "v1".into(),
            resource: reads.resource.clone().into(),
            subresource: reads.subresource.clone().into(),
            namespace: value(&reads.namespace_from).to_owned().into(),
            name: value(&reads.name_from).to_owned().into(),
            ..ResourcePath::default()
        }))
    }

    /// Whether the request's handler does its own authorization.
    pub fn handler_authorizes(&self, method: &str, info: &RequestInfo<'_>) -> bool {
        info.resource.is_none() && self.find(method, info).is_ok_and(|(handler, _)| handler.authorizes())
    }
}

fn match_pattern(pattern: &[String], path: &[Cow<'_, str>]) -> Option<Params> {
    let mut params = Vec::new();
    let mut parts = path.iter().map(AsRef::as_ref);
    for (at, wanted) in pattern.iter().enumerate() {
        let part: &str = parts.next()?;
        match wanted.strip_circumfix('{', '}') {
            Some(name) if name.ends_with("...") && at + 1 == pattern.len() => {
                let rest: Vec<&str> = std::iter::once(part).chain(parts).collect();
                params.push((name.trim_end_matches('.').to_owned(), rest.join("/")));
                return Some(params);
            }
            Some(name) if !part.is_empty() => params.push((name.to_owned(), part.to_owned())),
            None if wanted == part => {}
            _ => return None,
        }
    }
    parts.next().is_none().then_some(params)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Nothing;

    impl ColdHandler for Nothing {
        fn call(&self, _request: ColdRequest) -> BoxFuture<Result<ColdReply, String>> {
            Box::pin(async { Err("unused".to_owned()) })
        }
    }

    #[test]
    fn patterns_name_their_parts() {
        let routes = ColdRoutes::default();
        routes.add("POST", "/api/v1/namespaces/{namespace}/serviceaccounts/{name}/token", Arc::new(Nothing));
        routes.add("GET", "/debug/{rest...}", Arc::new(Nothing));
        let find = |method: &str, path: &str| {
            let info = RequestInfo::parse(&method.parse().expect("a method"), path, "");
            routes.find(method, &info).map(|(_, params)| params)
        };
        let named = find("POST", "/api/v1/namespaces/a/serviceaccounts/b%2Dc/token").expect("fits");
        assert_eq!(named, [("namespace".to_owned(), "a".to_owned()), ("name".to_owned(), "b-c".to_owned())]);
        assert_eq!(find("HEAD", "/debug/a/b").expect("fits"), [("rest".to_owned(), "a/b".to_owned())]);
        assert_eq!(find("GET", "/api/v1/namespaces/a/serviceaccounts/b/token"), Err(true));
        assert_eq!(find("POST", "/api/v1/namespaces/a/serviceaccounts/b/token/c"), Err(false));
        assert_eq!(find("POST", "/api/v1/namespaces//serviceaccounts/b/token"), Err(false));
        assert_eq!(find("POST", "/api/v1/namespaces/a%2Fb/serviceaccounts/c/token"), Err(false));
        assert_eq!(find("POST", "/api/v1/watch/namespaces/a/serviceaccounts/b/token"), Err(false));
        assert!(!routes.remove("POST", "/debug/{rest...}"));
        assert!(routes.remove("GET", "/debug/{rest...}"));
        assert_eq!(find("HEAD", "/debug/a/b"), Err(false));
        assert!(find("POST", "/api/v1/namespaces/a/serviceaccounts/b/token").is_ok());
    }
}
