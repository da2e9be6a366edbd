//! Audit events, which record the user, the request and its result.
//!
//! ```text
//!  authenticated -> policy -> Trail: RequestReceived ... ResponseStarted (streams) ... dropped: ResponseComplete
//!                                          |                   |                                    |
//!                                          '---- one JSON line each, into the Queue of every backend '
//! ```
//! A request never waits for a backend: the owner of the server empties the queues, and a full queue drops events and
//! counts them.
//!
//! A request's [`Trail`] is stored in a task-local variable, so it need not be passed to the code that records details.
//!
//! Source: apiserver `pkg/audit`, `pkg/endpoints/filters/{audit,authn_audit,authorization}.go`.

mod bodies;
mod event;
pub(crate) mod ids;
pub mod policy;
pub mod queue;
mod recording;
mod trail;

use std::fmt::Write as _;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;

use http::request::Parts;
use knarr_authz::{Attributes, Authorizer, Target};
use knarr_base::{Clock, User, WallTime};
use knarr_machinery::{Request, Response};
use knarr_value::types::TypeTable;

use crate::audit::ids::RequestIds;
use crate::authz::access;
use crate::limits::clients::is_control_plane;
use crate::limits::shares::tenant_key;
use crate::metrics::write_header;
use crate::request_info::RequestInfo;
use crate::route;
use event::Origin;
use policy::Policy;
use queue::{Queue, TenantId};
pub use trail::Trail;
pub(crate) use trail::Verdict;

tokio::task_local! {
    static TRAIL: Option<Arc<Trail>>;
}

/// Runs `work` with `trail` as the current audit trail.
pub(crate) fn with_trail<F: Future>(trail: Option<Arc<Trail>>, work: F) -> impl Future<Output = F::Output> {
    TRAIL.scope(trail, work)
}

/// The trail of the current request, if it is audited.
pub(crate) fn current() -> Option<Arc<Trail>> {
    TRAIL.try_with(Clone::clone).ok().flatten()
}

/// Calls `record` if the current request is audited.
pub(crate) fn with_current<T>(record: impl FnOnce(&Trail) -> T) -> Option<T> {
    TRAIL.try_with(|trail| trail.as_deref().map(record)).ok().flatten()
}

/// Spawns the task of an upgraded connection. The request's audit trail stays open until the task ends.
pub(crate) fn spawn_stream(stream: impl Future<Output = ()> + Send + 'static) {
    crate::task::spawn(with_trail(current(), stream));
}

/// Runs an in-process request, and records its response in the trail.
pub async fn run_audited(trail: Option<Arc<Trail>>, work: impl Future<Output = Response>) -> Response {
    let response = with_trail(trail.clone(), work).await;
    match (trail, &response) {
        (Some(trail), Response::Whole { code, content_type, chunks, .. }) => {
            trail.record_response(*code, content_type, chunks)
        }
        (Some(trail), Response::Watch { .. }) => trail.record_response(200, "", &[]),
        (None, _) => {}
    }
    response
}

/// A policy and its backends.
pub struct Auditor {
    policy: Policy,
    queues: Vec<Arc<Queue>>,
    authorizer: Arc<Authorizer>,
    types: Arc<TypeTable>,
    clock: Arc<dyn Clock>,
    ids: RequestIds,
    hasher: RandomState,
}

impl Auditor {
    /// Returns the tenant that an event is charged to. Requests of components and nodes are charged to the target's
    /// namespace. Other requests are charged to the user. Otherwise a user could use up any namespace's share of the
    /// queue by sending forbidden requests.
    fn tenant_of(&self, user: Option<&User>, target: &Target<'_>) -> TenantId {
        let is_system = |user: &User| is_control_plane(user) || user.name.starts_with("system:node:");
        self.hasher.hash_one(match *target {
            Target::Resource { namespace, .. } if user.is_some_and(is_system) => ("namespace", namespace),
            _ => ("user", user.map_or("", |user| tenant_key(&user.name))),
        })
    }

    /// Begins the trail of an in-process request. Returns None if it is not audited.
    pub fn begin_call(self: &Arc<Self>, request: &Request, allowed: bool) -> Option<Arc<Trail>> {
        let attributes = Attributes { verb: request.verb.as_str(), target: access::target(request, None) };
        self.begin_internal(&request.user, &attributes, &request.kind.compiled.version, allowed)
    }

    /// Like `begin_call`, for a write without a [`Request`], such as the scheduler's bindings.
    pub fn begin_internal(
        self: &Arc<Self>,
        user: &User,
        attributes: &Attributes<'_>,
        version: &str,
        allowed: bool,
    ) -> Option<Arc<Trail>> {
        let settings = self.policy.settings_for(Some(user), attributes)?;
        let (id, uri) = (self.ids.next(), url_path_of(&attributes.target, version));
        let origin = Origin { id: id.as_bytes(), uri: &uri, verb: attributes.verb, headers: None, address: None };
        let trail = Trail::begin(self, settings, self.clock.wall(), &origin, Some(user), (attributes, version), false);
        trail.record_authorization(user, attributes, if allowed { Verdict::Allow } else { Verdict::Forbid });
        Some(trail)
    }

    pub(crate) fn write_metrics(&self, out: &mut String) {
        // Writing to a String cannot fail.
        let events = self.queues.first().map_or(0, |queue| queue.counts().events);
        write_header(out, "apiserver_audit_event_total", "counter", "Audit events generated.");
        let _ = writeln!(out, "apiserver_audit_event_total {events}");
        write_header(out, "apiserver_audit_error_total", "counter", "Audit events that a backend has lost.");
        for queue in &self.queues {
            let _ = writeln!(out, "apiserver_audit_error_total{{plugin=\"{}\"}} {}", queue.name, queue.counts().lost);
        }
    }
}

/// The URL path that a client would use for this target.
fn url_path_of(target: &Target<'_>, version: &str) -> String {
    let (group, resource, subresource, namespace, name) = match *target {
        Target::Path(path) => return path.to_owned(),
        Target::Resource { group, resource, subresource, namespace, name, .. } => {
            (group, resource, subresource, namespace, name)
        }
    };
    let root = if group.is_empty() { "api" } else { "apis" };
    let namespaces = if namespace.is_empty() { "" } else { "namespaces" };
    let mut path = String::with_capacity(128);
    for segment in [root, group, version, namespaces, namespace, resource, name, subresource] {
        if !segment.is_empty() {
            path.extend(["/", segment]);
        }
    }
    path
}

/// Normalizes a non-resource path, so that an unusual spelling cannot bypass a rule. Returns None if the path needs no
/// change.
fn normalized_path(info: &RequestInfo<'_>) -> Option<String> {
    let path = info.path;
    let is_odd = info.resource.is_none() && (path.contains('%') || path.starts_with("//") || path.ends_with('/'));
    is_odd.then(|| format!("/{}", info.segments().unwrap_or_default().join("/")))
}

/// An HTTP request that is not authenticated yet. If the client disconnects before authentication ends, the request is
/// audited without a user.
pub(crate) struct PendingRequest<'a> {
    /// The auditor and the arrival time. None if auditing is off or the trail has already begun.
    audit: Option<(&'a Arc<Auditor>, WallTime)>,
    id: &'a [u8],
    parts: &'a Parts,
    info: &'a RequestInfo<'a>,
    address: Option<IpAddr>,
}

impl<'a> PendingRequest<'a> {
    pub fn new(
        audit: Option<&'a Arc<Auditor>>,
        id: &'a [u8],
        parts: &'a Parts,
        info: &'a RequestInfo<'a>,
        address: Option<IpAddr>,
    ) -> Self {
        Self { audit: audit.map(|audit| (audit, audit.clock.wall())), id, parts, info, address }
    }

    /// Begins the trail. `user` is None if authentication failed. Returns None if the request is not audited.
    pub fn begin_trail(mut self, user: Option<&User>) -> Option<Arc<Trail>> {
        self.begin(user)
    }

    fn begin(&mut self, user: Option<&User>) -> Option<Arc<Trail>> {
        let (audit, received) = self.audit.take()?;
        let (parts, info) = (self.parts, self.info);
        let unusual = (info.verb.is_empty() && info.resource.is_none()).then(|| parts.method.as_str().to_lowercase());
        let routed = normalized_path(info);
        let mut attributes = info.attributes();
        let settings = if info.alias.is_some() {
            audit.policy.settings_for_alias(user, &attributes, routed.as_deref().unwrap_or(info.path))?
        } else {
            attributes.target = routed.as_deref().map_or(attributes.target, Target::Path);
            attributes.verb = unusual.as_deref().unwrap_or(info.verb);
            audit.policy.settings_for(user, &attributes)?
        };
        let origin = Origin {
            id: self.id,
            uri: parts.uri.path_and_query().map_or("", |uri| uri.as_str()),
            verb: attributes.verb,
            headers: Some(&parts.headers),
            address: self.address,
        };
        let version = info.effective_resource().map_or("", |found| &found.version);
        let streams = info.verb == "watch"
            || info.path == knarr_feed::PATH
            || info.effective_resource().is_some_and(route::is_proxied);
        Some(Trail::begin(audit, settings, received, &origin, user, (&attributes, version), streams))
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        self.begin(None);
    }
}
