//! Turns a subscription into an ordinary watch request of the feed's user, so that it takes the same path as any other.

use std::sync::Arc;

use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, USER_AGENT};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request};
use http_body_util::{BodyExt, Empty};
use knarr_base::{BoxFuture, User};
use knarr_feed::{Kind, PIECE_BYTES_MAX, Target};
use knarr_machinery::Status;

use crate::authz::epochs::Dependencies;
use crate::conn::listen::Peer;
use crate::feed::tables::TableReader;
use crate::gateway::Gateway;
use crate::limits::clients::watch_weight;
use crate::request_info::RequestInfo;
use crate::task::detach_if_pending;
use crate::wire::body::{ReplyBody, WatchBody};
use crate::wire::reply::{JSON, Reply, reply};
use crate::wire::upload::Upload;

/// The most headers of a subscription: `Accept`, and a user with some groups.
const HEADERS_MAX: usize = 32;
/// A subscription keeps its path and headers, so they must not be much longer than the selectors, which count against
/// the user's limit of watches. One unit of that weight is 256 bytes, and three times that when percent-encoded.
const TARGET_BYTES_FREE: usize = 3 << 10;
const TARGET_BYTES_PER_WEIGHT: usize = 768;
const IMPERSONATE_USER: &str = "impersonate-user";

/// Marks a watch request that asks for the differences of a table. No client can set it.
#[derive(Clone, Copy)]
struct Differences;

pub fn wants_differences(parts: &Parts) -> bool {
    parts.extensions.get::<Differences>().is_some()
}

/// The list that must be allowed too, if the request is a watch whose snapshot replaces a list.
pub fn implied_list<'a>(parts: &Parts, info: &RequestInfo<'a>) -> Option<RequestInfo<'a>> {
    (info.verb == "watch" && wants_differences(parts)).then(|| {
        let mut list = info.clone();
        list.verb = "list";
        list
    })
}

/// The response to an allowed request for differences. Its body only holds the request's guards.
pub fn accept_differences() -> Reply {
    reply(200, JSON, ReplyBody::Stream(Box::pin(Empty::new().map_err(|never| match never {}))))
}

/// Where the messages of an open subscription come from.
pub enum Source {
    Watch(Box<WatchBody>),
    /// The body counts the subscription against its user's limits, and keeps its audit trail open.
    Table(Box<(TableReader, ReplyBody)>),
}

/// Why a subscription was refused or has ended: an HTTP code and its body.
pub struct Refusal {
    pub code: u16,
    pub status: Bytes,
}

impl From<Status> for Refusal {
    fn from(status: Status) -> Self {
        Self::new(status.code, status.to_json())
    }
}

impl Refusal {
    fn new(code: u16, status: Vec<u8>) -> Self {
        if status.len() > PIECE_BYTES_MAX {
            return Status::other(code, "", "the subscription was refused, with a reason that is too long").into();
        }
        Self { code, status: status.into() }
    }
}

fn is_impersonation(name: &str) -> bool {
    name.get(..12).is_some_and(|start| start.eq_ignore_ascii_case("impersonate-"))
}

/// Who has opened a feed.
pub struct Caller {
    pub gateway: Arc<Gateway>,
    pub peer: Arc<Peer>,
    /// The feed's headers that its subscriptions inherit.
    headers: Box<[(HeaderName, HeaderValue)]>,
    /// The authenticated user, before impersonation.
    sender: Arc<User>,
}

impl Caller {
    pub fn new(gateway: Arc<Gateway>, peer: Arc<Peer>, headers: &HeaderMap, sender: Arc<User>) -> Self {
        let is_inherited =
            |name: &HeaderName| name == AUTHORIZATION || name == USER_AGENT || is_impersonation(name.as_str());
        let inherited = headers.iter().filter(|(name, _)| is_inherited(name));
        let headers = inherited.map(|(name, value)| (name.clone(), value.clone())).collect();
        Self { gateway, peer, headers, sender }
    }

    pub fn store_serves(&self) -> bool {
        self.gateway.machinery.store().standing().serves
    }

    /// Waits until this master has a revision that the client has seen, if that revision exists. Errors: no leader.
    pub async fn catch_up(&self, revision: u64) -> Result<(), Status> {
        if !self.store_serves() {
            return Err(Status::unavailable("this master has no leader"));
        }
        if revision > self.gateway.machinery.revision().0 {
            self.gateway.machinery.barrier().await?;
        }
        Ok(())
    }

    /// Whether the feed's certificate or token is still valid.
    pub fn is_authenticated(self: Arc<Self>) -> BoxFuture<bool> {
        detach_if_pending(async move {
            let headers = self.headers.iter().cloned().collect();
            let info = RequestInfo::parse(&Method::POST, knarr_feed::PATH, "");
            self.gateway.identify(&self.peer, &headers, &info).await.is_ok()
        })
    }

    /// The counters that tell when the subscription's rights may have changed.
    pub fn dependencies(&self, target: &Target<'_>) -> Dependencies {
        let own = target.headers.iter().find(|(name, _)| name.eq_ignore_ascii_case(IMPERSONATE_USER));
        let inherited = self.headers.iter().find(|(name, _)| name == IMPERSONATE_USER);
        let inherited = inherited.filter(|_| !target.headers.iter().any(|(name, _)| is_impersonation(name)));
        let inherited = inherited.and_then(|(_, user)| std::str::from_utf8(user.as_bytes()).ok());
        let impersonated = own.map(|(_, user)| *user).or(inherited).filter(|user| !user.is_empty());
        let path = target.path.split_once('?').map_or(target.path, |(path, _)| path);
        let found = RequestInfo::parse(&Method::GET, path, "").resource.unwrap_or_default();
        Dependencies::of(impersonated.unwrap_or(&self.sender.name), &found.resource, &found.namespace)
    }

    /// The watch request for a subscription. Errors: 400.
    fn build_request(&self, target: &Target<'_>, revision: u64) -> Result<Parts, Status> {
        let bad = |why: &dyn std::fmt::Display| Status::bad_request(format!("invalid subscription: {why}"));
        let (path, query) = target.path.split_once('?').unwrap_or((target.path, ""));
        if !path.starts_with('/') || path.contains('#') {
            return Err(bad(&"it needs the path of a collection"));
        }
        if target.headers.len() > HEADERS_MAX {
            return Err(bad(&format_args!("it has more than {HEADERS_MAX} headers")));
        }
        // Of a repeated parameter, the first value counts.
        let and = if query.is_empty() { "" } else { "&" };
        let uri = format!("{path}?watch=true&resourceVersion={revision}{and}{query}");
        let (mut parts, ()) = Request::get(uri).body(()).map_err(|error| bad(&error))?.into_parts();
        let impersonates = target.headers.iter().any(|(name, _)| is_impersonation(name));
        for (name, value) in self.headers.iter().filter(|(name, _)| !(impersonates && is_impersonation(name.as_str())))
        {
            parts.headers.append(name, value.clone());
        }
        for (name, value) in &target.headers {
            let name = HeaderName::try_from(*name).map_err(|error| bad(&error))?;
            if name != ACCEPT && !is_impersonation(name.as_str()) {
                return Err(bad(&format_args!("it cannot have the header {name}")));
            }
            parts.headers.append(name, HeaderValue::try_from(*value).map_err(|error| bad(&error))?);
        }
        if target.wants_differences {
            parts.extensions.insert(Differences);
        }
        Ok(parts)
    }

    /// Whether the user still has the rights for a subscription that was opened.
    pub fn is_allowed(&self, target: &[u8]) -> bool {
        let request = Target::decode(target).ok().and_then(|target| self.build_request(&target, 0).ok());
        request.is_some_and(|parts| {
            self.gateway.authorize_sender(&self.sender, &parts, &request_info(&parts), false, None).is_ok()
        })
    }

    /// Opens a subscription to the changes after `revision`.
    pub fn open(self: Arc<Self>, target: Bytes, revision: u64) -> BoxFuture<Result<Source, Refusal>> {
        detach_if_pending(async move {
            let target_bytes = target.len();
            let target = Target::decode(&target).map_err(|error| Status::bad_request(error.to_string()))?;
            let parts = self.build_request(&target, revision)?;
            let table = check_request(&target, target_bytes, &request_info(&parts), revision)?;
            let response = self.gateway.serve_parts(&self.peer, parts, Upload::from_bytes(Bytes::new())).await;
            match (response.status().as_u16(), response.into_body(), table) {
                (200, ReplyBody::Watch(watch), None) => Ok(Source::Watch(watch)),
                (200, guards, Some(kind)) => {
                    self.catch_up(revision).await?;
                    // A revision that does not exist is from before a restore, so the subscriber needs a snapshot.
                    let revision = if revision > self.gateway.machinery.revision().0 { 0 } else { revision };
                    Ok(Source::Table(Box::new((self.gateway.tables.read(kind, revision)?, guards))))
                }
                (..400, ..) => Err(Status::bad_request("a feed carries only the kinds that this server stores").into()),
                (code, body, _) => Err(Refusal::new(code, body.with_chunks(<[Bytes]>::concat))),
            }
        })
    }
}

fn request_info(parts: &Parts) -> RequestInfo<'_> {
    RequestInfo::parse(&parts.method, parts.uri.path(), parts.uri.query().unwrap_or_default())
}

/// Checks what only a feed requires of a watch. Returns the kind if the subscription asks for differences.
fn check_request(
    target: &Target<'_>,
    target_bytes: usize,
    info: &RequestInfo<'_>,
    revision: u64,
) -> Result<Option<Kind>, Status> {
    if target_bytes > TARGET_BYTES_FREE + TARGET_BYTES_PER_WEIGHT * watch_weight(&info.query) as usize {
        return Err(Status::bad_request("apart from its selectors, the subscription is too long"));
    }
    if target.wants_differences {
        let unknown = || Status::bad_request("only all Services, EndpointSlices or Nodes come as differences");
        return Kind::from_path(target.path).map(Some).ok_or_else(unknown);
    }
    if info.verb != "watch" {
        return Err(Status::bad_request("a subscription needs the path of a collection"));
    }
    // Initial events all have one revision, so a feed that broke among them could not be resumed.
    if revision == 0 || info.query.get("sendInitialEvents").is_some() {
        return Err(Status::bad_request(
            "a subscription has no initial events: list first, and give the list's revision",
        ));
    }
    Ok(None)
}
