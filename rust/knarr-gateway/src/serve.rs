//! Handles one request: authentication, audit, authorization, flow control, routing.
//!
//! ```text
//!  path and verb -> user (401) -> the client's limits (429) -> impersonated user (403) -> allowed (403)
//!     -> timeout (504) -> the user's limits and flow control (429)
//!     -> aggregated API: its server
//!     -> object of a served kind: machinery      -> pods/log, exec ...: the node
//!     -> static document                         -> cold route (Python)          -> health, metrics      -> 404
//!     -> a feed, whose subscriptions each start at the top again
//! ```

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, DATE, HeaderMap, HeaderValue, USER_AGENT};
use http::request::Parts;
use http::{Method, Request, Uri};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use knarr_base::{BorrowedFuture, User};
use knarr_machinery::{self as machinery, Api, Caller, KindEntry, Options, Response, Status, Verb};
use knarr_store::KeySpace;

use crate::aggregator::proxy::ProxyRequest;
use crate::audit::{self, PendingRequest, Trail, Verdict};
use crate::authn::impersonate::{impersonate, requested_user};
use crate::cold::ColdRequest;
use crate::conn::listen::{Peer, PeerCertificate};
use crate::feed;
use crate::gateway::Gateway;
use crate::leadership;
use crate::limits::account::{UserLimiter, run_fairly};
use crate::limits::clients::{self, Client};
use crate::limits::offload;
use crate::limits::stream_usage;
use crate::proxy;
use crate::request_info::{RequestInfo, ResourcePath};
use crate::route::{self, Route};
use crate::wire::background::Background;
use crate::wire::body::{ReplyBody, WatchBody};
use crate::wire::negotiate;
use crate::wire::reply::{self, AUDIT_ID, Reply, reply};
use crate::wire::timeout;
use crate::wire::upgrade;
use crate::wire::upload::Upload;
use crate::wire::websocket_body;

/// How long a request waits for a leader.
const LEADERLESS_WAIT: Duration = Duration::from_secs(4);
const TIMEOUT_MESSAGE: &str = "request did not complete within the allotted timeout";

fn header<'a>(headers: &'a HeaderMap, name: &http::HeaderName) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// One request in progress, with everything known about it.
struct RequestContext<'a> {
    parts: &'a Parts,
    info: &'a RequestInfo<'a>,
    user: Arc<User>,
    /// None for a request from this process.
    peer: Option<&'a Arc<Peer>>,
    /// None if the user is exempt from limits.
    client: Option<Arc<Client>>,
}

impl RequestContext<'_> {
    fn mutates(&self) -> bool {
        !matches!(self.parts.method, Method::GET | Method::HEAD | Method::OPTIONS)
    }
}

fn account_of(client: &Option<Arc<Client>>) -> Option<&UserLimiter> {
    client.as_ref().map(|client| &*client.account)
}

impl Gateway {
    /// Handles one request. It never fails, because every failure is a response.
    pub(crate) async fn serve_request(self: Arc<Self>, peer: Arc<Peer>, request: Request<Incoming>) -> Reply {
        let (parts, body) = request.into_parts();
        let body = Upload::from_incoming(body, parts.version);
        self.serve_parts(&peer, parts, body).await
    }

    /// Handles a request, or a subscription of a feed.
    pub(crate) async fn serve_parts(self: &Arc<Self>, peer: &Arc<Peer>, mut parts: Parts, body: Upload) -> Reply {
        let started = Instant::now();
        let upgrade = parts.extensions.remove::<OnUpgrade>();
        let uri = parts.uri.clone();
        let info = self.request_info(&parts.method, &uri);
        let audit_id = match parts.headers.get(&AUDIT_ID) {
            Some(given) if given.len() <= 64 => given.clone(),
            _ => HeaderValue::from_str(&self.request_ids.next()).unwrap_or(HeaderValue::from_static("unknown")),
        };
        let pending =
            PendingRequest::new(self.audit.get(), audit_id.as_bytes(), &parts, &info, Some(peer.address.ip()));
        let identified = self.identify(peer, &parts.headers, &info).await;
        let sender = identified.as_ref().ok().map(|(user, _)| user.clone());
        let trail = pending.begin_trail(sender.as_deref());
        upgrade::remove_bearer(&mut parts.headers);
        if trail.is_some() && info.path.starts_with("/apis/") {
            // An aggregated server records the request under the same id.
            parts.headers.insert(&AUDIT_ID, audit_id.clone());
        }
        let mut answer = match self.check_access(peer, &parts, &info, identified, trail.as_deref()).await {
            Err(refused) => reply::rejection(&refused),
            Ok((user, client)) => {
                let call = RequestContext { parts: &parts, info: &info, user, peer: Some(peer), client };
                audit::with_trail(trail.clone(), pin!(self.serve_with_timeout(&call, body, upgrade))).await
            }
        };
        if let Some(trail) = trail {
            self.audit_response(trail, sender.as_ref().map_or("", |user| &user.name), &mut answer).await;
        }
        answer.headers_mut().insert(&AUDIT_ID, reply::never_indexed(audit_id));
        answer.headers_mut().insert(DATE, reply::date_header(self.clock.wall()));
        if parts.method == Method::HEAD {
            *answer.body_mut() = ReplyBody::Empty;
        }
        let took = started.elapsed();
        self.record_metrics(&parts.method, &info, &answer, took);
        answer
    }

    fn request_info<'a>(&self, method: &Method, uri: &'a Uri) -> RequestInfo<'a> {
        let mut info = RequestInfo::parse(method, uri.path(), uri.query().unwrap_or_default());
        if info.resource.is_none() {
            info.alias = self.cold.aliased_resource(method.as_str(), &info);
        }
        info
    }

    /// Runs `decide`, and retries after a refusal if this member's state was stale: another member may have just
    /// granted the role or created the token's account.
    pub(crate) async fn recheck_if_stale<T>(&self, decide: impl Fn() -> Result<T, Status>) -> Result<T, Status> {
        let seen = self.machinery.revision();
        let decided = decide();
        if decided.is_ok() {
            return decided;
        }
        match Box::pin(self.run_with_timeout(self.request_timeout, self.machinery.is_stale_since(seen))).await {
            Some(Ok(false)) => decided,
            Some(Ok(true)) => decide(),
            Some(Err(unknown)) => Err(unknown),
            None => Err(Status::timeout(TIMEOUT_MESSAGE)),
        }
    }

    /// Applies the client's limits, impersonation and authorization. Returns the effective user and client.
    async fn check_access(
        &self,
        peer: &Peer,
        parts: &Parts,
        info: &RequestInfo<'_>,
        identified: Result<(Arc<User>, bool), Status>,
        trail: Option<&Trail>,
    ) -> Result<(Arc<User>, Option<Arc<Client>>), Status> {
        if let PeerCertificate::User { not_after, .. } = peer.certificate {
            self.metrics.record_client_certificate(not_after - self.now());
        }
        let (sender, open) = identified?;
        if open {
            return Ok((
                self.recheck_if_stale(|| self.authorize_sender(&sender, parts, info, open, trail)).await?,
                None,
            ));
        }
        let client = self.clients.find_or_create(&sender, peer.address.ip());
        if !peer.connection.is_authenticated() {
            let usage = client.as_ref().map(|client| self.clients.acquire_usage(client, &sender, 1, 0)).transpose()?;
            peer.connection.mark_authenticated(usage);
        }
        if let Some(client) = &client {
            self.clients.check_rate(client, &sender)?;
        }
        let permitted = pin!(self.recheck_if_stale(|| self.authorize_sender(&sender, parts, info, open, trail)));
        let user = run_fairly(account_of(&client), permitted).await?;
        // All service proxies are one user, and may share an address. So each counts as the node that impersonates it.
        let is_sender = Arc::ptr_eq(&user, &sender) || user.name == clients::SERVICE_PROXY;
        let client = if is_sender { client } else { self.clients.find_or_create(&user, peer.address.ip()) };
        Ok((user, client))
    }

    /// Applies impersonation, then authorizes the request unless the path is `open` to anybody.
    pub(crate) fn authorize_sender(
        &self,
        sender: &Arc<User>,
        parts: &Parts,
        info: &RequestInfo<'_>,
        open: bool,
        trail: Option<&Trail>,
    ) -> Result<Arc<User>, Status> {
        if let Some(list) = feed::implied_list(parts, info) {
            self.authorize_sender(sender, parts, &list, open, trail)?;
        }
        // Every user may open a feed, which shows nothing by itself.
        let open = open || info.path == knarr_feed::PATH;
        let attributes = info.attributes();
        let user = match requested_user(&parts.headers)? {
            None => sender.clone(),
            Some(mut wanted) => {
                let started = Instant::now();
                let permitted = impersonate(&self.authorizer, sender, &mut wanted, &attributes);
                self.metrics.record_impersonation(permitted.as_ref().ok().map(|mode| mode.name()), started.elapsed());
                let mode = permitted?;
                if let Some(trail) = trail {
                    trail.record_impersonation(&wanted, mode.constraint().as_deref());
                }
                Arc::new(wanted)
            }
        };
        let (verdict, decided) = match if open { Ok(()) } else { self.authorize(&user, &attributes) } {
            Ok(()) => (Verdict::Allow, Ok(())),
            Err(_) if info.path == knarr_standby::PATH && knarr_authz::node_of(&user).is_some() => {
                (Verdict::Allow, Ok(()))
            }
            Err(_) if self.cold.handler_authorizes(parts.method.as_str(), info) => (Verdict::LeftToHandler, Ok(())),
            Err(denied) => (Verdict::Forbid, Err(denied)),
        };
        if let Some(trail) = trail {
            trail.record_authorization(&user, &attributes, verdict);
        }
        decided.map(|()| user)
    }

    /// Serves a request from this process as `user`, without TLS, HTTP and authentication. `uri` is the path and query.
    /// Errors: 400 for an invalid URI or a watch.
    pub fn call_in_process<'a>(
        self: Arc<Self>,
        user: Arc<User>,
        method: &'a str,
        uri: &'a str,
        headers: HeaderMap,
        body: Bytes,
    ) -> BorrowedFuture<'a, Result<http::Response<Bytes>, Status>> {
        Box::pin(async move {
            let bad = |error: &dyn std::fmt::Display| Status::bad_request(format!("{method} {uri}: {error}"));
            let request = Request::builder().method(method).uri(uri).body(()).map_err(|error| bad(&error))?;
            let (mut parts, ()) = request.into_parts();
            parts.headers = headers;
            let uri = parts.uri.clone();
            let info = self.request_info(&parts.method, &uri);
            if info.verb == "watch" {
                return Err(bad(&"a watch does not end"));
            }
            let started = Instant::now();
            let id = self.request_ids.next();
            let trail =
                PendingRequest::new(self.audit.get(), id.as_bytes(), &parts, &info, None).begin_trail(Some(&user));
            let mut answer = match self
                .recheck_if_stale(|| self.authorize_sender(&user, &parts, &info, false, trail.as_deref()))
                .await
            {
                Err(status) => reply::status(&status),
                Ok(user) => {
                    let call = RequestContext { parts: &parts, info: &info, user, peer: None, client: None };
                    audit::with_trail(trail.clone(), self.serve_with_timeout(&call, Upload::from_bytes(body), None))
                        .await
                }
            };
            if let Some(trail) = trail {
                self.audit_response(trail, &user.name, &mut answer).await;
            }
            self.record_metrics(&parts.method, &info, &answer, started.elapsed());
            let (head, body) = answer.into_parts();
            let body = body.collect().await.map_err(|error| bad(&error))?.to_bytes();
            Ok(http::Response::from_parts(head, body))
        })
    }

    /// Applies the time limit, which includes the time in queues.
    async fn serve_with_timeout(
        self: &Arc<Self>,
        call: &RequestContext<'_>,
        body: Upload,
        upgrade: Option<OnUpgrade>,
    ) -> Reply {
        let info = call.info;
        let long_running = info.verb == "watch"
            || [leadership::PATH, knarr_feed::PATH, knarr_standby::PATH].contains(&info.path)
            || info.resource.as_ref().is_some_and(route::is_proxied);
        let limit = match timeout::parse_timeout(&call.info.query) {
            // Streams have no time limit. This call only starts a stream, and waits only for the store and the node.
            _ if long_running => Duration::MAX,
            // Zero, and values above the limit, mean the default.
            Ok(Some(asked)) if !asked.is_zero() => asked.min(self.request_timeout),
            Ok(_) => self.request_timeout,
            Err(status) => return reply::status(&status),
        };
        // Box this large future. Otherwise it would be copied whenever the enclosing future moves.
        let mut work = Box::pin(self.serve_with_limits(call, body, upgrade, long_running));
        let answered = self.run_with_timeout(limit, run_fairly(account_of(&call.client), work.as_mut())).await;
        answered
            .unwrap_or_else(|| Err(Status::timeout(TIMEOUT_MESSAGE)))
            .unwrap_or_else(|status| reply::rejection(&status))
    }

    /// Applies the user's limits and flow control, and routes the request.
    async fn serve_with_limits(
        self: &Arc<Self>,
        call: &RequestContext<'_>,
        body: Upload,
        upgrade: Option<OnUpgrade>,
        long_running: bool,
    ) -> Result<Reply, Status> {
        let (mut usage, mut _in_progress) = (None, None);
        match &call.client {
            Some(client) if long_running => {
                let watching =
                    call.info.verb == "watch" || [knarr_feed::PATH, knarr_standby::PATH].contains(&call.info.path);
                let weight = if watching { clients::watch_weight(&call.info.query) } else { 1 };
                usage = Some(self.clients.acquire_usage(client, &call.user, u32::from(!watching), weight)?);
            }
            Some(client) => {
                let bytes = body.size().unwrap_or(usize::MAX).min(self.body_bytes_max);
                _in_progress = Some(client.account.begin_request(bytes, self.flow.limits.wait).await?);
            }
            None => {}
        }
        let permit =
            self.flow.request_seat(&call.user, &call.info.attributes(), call.mutates(), long_running).acquire().await?;
        let mut answer = self.route(call, body, upgrade).await;
        permit.add_headers(answer.headers_mut());
        stream_usage::hold_until_closed(usage, &mut answer, call.peer.map(Arc::as_ref));
        Ok(answer)
    }

    /// Runs `work`, and returns None after `limit`. If the cluster has no leader, it gives up earlier, after
    /// [`LEADERLESS_WAIT`].
    async fn run_with_timeout<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        let mut work = std::pin::pin!(work);
        let mut left = limit;
        loop {
            let step = left.min(LEADERLESS_WAIT);
            if let Ok(done) = tokio::time::timeout(step, &mut work).await {
                return Some(done);
            }
            left -= step;
            if left.is_zero() || !self.machinery.store().standing().serves {
                return None;
            }
        }
    }

    async fn route(self: &Arc<Self>, call: &RequestContext<'_>, body: Upload, upgrade: Option<OnUpgrade>) -> Reply {
        if call.info.resource.is_none() && call.parts.uri.path().starts_with("/apis") {
            // Wait until new CRDs are served. A client that has just created a CRD expects the kind in discovery.
            self.definitions.wait_until_served().await;
        }
        let mut registry = self.machinery.registry();
        let mut backend = self.aggregator.backend(call.info);
        // Only a group with a dot in its name can have custom kinds.
        let unknown = |found: &ResourcePath<'_>| {
            found.group.contains('.') && registry.find(&found.group, &found.version, &found.resource).is_none()
        };
        if backend.as_ref().map_or_else(|| call.info.resource.as_ref().is_some_and(unknown), |known| !known.available) {
            // Catch up, since another master may already serve this API. Without a leader, use the local state.
            let _ = self.machinery.barrier().await;
            self.definitions.wait_until_served().await;
            (registry, backend) = (self.machinery.registry(), self.aggregator.backend(call.info));
        }
        if let Some(backend) = backend {
            let (peer, client) = (call.peer.map(Arc::as_ref), call.client.as_ref());
            let proxied = ProxyRequest { parts: call.parts, info: call.info, user: &call.user, peer, client };
            let proxying = Box::pin(self.proxy_aggregated(&backend, proxied, body, upgrade));
            return proxying.await.unwrap_or_else(|status| reply::status(&status));
        }
        if let Some(found) = &call.info.resource
            && let Some(kind) = registry.find(&found.group, &found.version, &found.resource)
        {
            audit::with_current(|trail| trail.record_deprecation(&kind.compiled));
            match route::find(&kind.compiled, found, &call.parts.method, call.info.verb) {
                Route::Object if feed::wants_differences(call.parts) => return feed::accept_differences(),
                Route::Object => {
                    let reply = self.serve_object(call, kind.clone(), found, body).await;
                    if call.info.verb != "watch" {
                        return reply;
                    }
                    return websocket_body::upgrade_watch(&call.parts.headers, upgrade, reply);
                }
                Route::Node => {
                    if let Err(denied) = Box::pin(self.authorize_session(&call.user, call.info)).await {
                        return reply::status(&denied);
                    }
                    let target = proxy::Target {
                        info: found,
                        path: call.info.path,
                        query: &call.info.query,
                        parts: call.parts,
                        user: &call.user,
                    };
                    return Box::pin(proxy::serve_proxied(self, target, body, upgrade)).await;
                }
                Route::WrongMethod => return reply::status(&Status::no_such_method()),
                Route::NotFound => return reply::not_found(kind.compiled.custom.is_none()),
                Route::Cold => {}
            }
        }
        let path = call.info.path;
        if let Some(peer) = call.peer.filter(|_| path == knarr_feed::PATH) {
            let opened = Box::pin(self.open_feed(peer, call.parts, call.info, body)).await;
            return opened.unwrap_or_else(|status| reply::status(&status));
        }
        if matches!(call.info.verb, "get" | "head" | "list") {
            if let Some(reply) = self.statics.respond(path, &call.info.query, &call.parts.headers) {
                return reply;
            }
            if let Some(reply) = self.health.respond(path, &call.info.query, |live| self.store_is_healthy(live)) {
                self.health.record_poll(call.peer.map(Arc::as_ref), call.info);
                return reply;
            }
            if path == knarr_standby::PATH {
                let held = self.serve_hold(&call.info.query, &call.user, call.peer.map(Arc::as_ref));
                return held.unwrap_or_else(|status| reply::status(&status));
            }
            if path == leadership::PATH {
                return Box::pin(self.serve_leadership(&call.info.query, &call.user)).await;
            }
            // A cold route for /metrics takes precedence, because it adds further metrics.
            if path == "/metrics" && self.cold.find("GET", call.info).is_err() {
                return reply::metrics(self.metrics_text());
            }
        }
        match self.cold.find(call.parts.method.as_str(), call.info) {
            Ok((handler, params)) => {
                let reply = Box::pin(self.serve_cold_route(call, handler, params, body)).await;
                let reply = reply.unwrap_or_else(|status| reply::status(&status));
                self.unread.charge_response(&call.user.name, call.mutates(), reply).await
            }
            Err(true) => reply::status(&Status::no_such_method()),
            Err(false) => {
                let served = |found: &ResourcePath<'_>| {
                    let registry = self.machinery.registry();
                    registry.iter().any(|kind| {
                        let kind = &kind.compiled;
                        kind.custom.is_none()
                            && kind.group == found.group.as_ref()
                            && kind.version == found.version.as_ref()
                    })
                };
                reply::not_found(call.info.resource.as_ref().is_some_and(served))
            }
        }
    }

    /// Liveness requires that the local copy of the store is readable. Readiness requires that the store serves.
    fn store_is_healthy(&self, live: bool) -> bool {
        let store = self.machinery.store();
        if live { store.get(KeySpace::Cluster, b"/health", None).is_ok() } else { store.standing().serves }
    }

    async fn serve_object(
        &self,
        call: &RequestContext<'_>,
        kind: Arc<KindEntry>,
        found: &ResourcePath<'_>,
        body: Upload,
    ) -> Reply {
        let request = match self.object_request(call, kind, found, body).await {
            Ok(request) => request,
            Err(status) => return reply::status(&status),
        };
        if matches!(request.verb, Verb::List | Verb::Watch) || (request.verb == Verb::Get && call.client.is_some()) {
            match Background::parse(&call.info.query, self.machinery.store()) {
                Ok(Some(background)) => Box::pin(background.wait_for_page(&call.info.query)).await,
                Ok(None) => {}
                Err(status) => return reply::status(&status),
            }
            return Box::pin(
                self.unread.build_within_budget(&call.user.name, || self.call_machinery(call, request.clone())),
            )
            .await;
        }
        let mutating = request.verb.mutates();
        let reply = self.call_machinery(call, request).await;
        self.unread.charge_response(&call.user.name, mutating, reply).await
    }

    async fn call_machinery(&self, call: &RequestContext<'_>, request: machinery::Request) -> Reply {
        let bytes = offload::object_bytes(&self.machinery, &request);
        let _writing = match account_of(&call.client) {
            Some(account) if request.verb.mutates() => account.begin_write(bytes).await,
            _ => None,
        };
        // Offload a slow user's requests. A request that decodes nothing is exempt, because it cannot be slow.
        let is_slow = bytes > 0 && account_of(&call.client).is_some_and(UserLimiter::is_slow);
        let response = if is_slow || offload::is_expensive(&self.machinery, call.info, &request, bytes) {
            Box::pin(self.offload.run(&call.user.name, self.machinery.call(request))).await
        } else {
            Box::pin(self.machinery.handle(request)).await
        };
        self.to_reply(response, call)
    }

    async fn object_request(
        &self,
        call: &RequestContext<'_>,
        kind: Arc<KindEntry>,
        found: &ResourcePath<'_>,
        body: Upload,
    ) -> Result<machinery::Request, Status> {
        let headers = &call.parts.headers;
        let verb =
            Verb::parse(call.info.verb).ok_or_else(|| Status::method_not_supported(kind.name(), call.info.verb))?;
        let accept = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
        let accept = negotiate::accept(accept, verb, kind.compiled.protobuf)?;
        let agent = header(headers, &USER_AGENT);
        let mut options = Options { user_agent: agent.into(), ..Options::default() };
        // As in kube-apiserver, browsers, curl and Wget get indented JSON. The parameter `pretty` overrides this.
        options.pretty = ["curl", "Wget", "Mozilla/5.0"].iter().any(|prefix| agent.starts_with(prefix));
        for (name, value) in call.info.query.pairs() {
            options.set(name, value)?;
        }
        if verb.mutates() {
            let text = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
            options.caller = Caller::from_headers(text);
        }
        options.term = self.required_term(headers, &call.user)?;
        options.turn = if verb == Verb::Watch { call.peer.map_or(0, |peer| peer.turn) } else { 0 };
        Ok(machinery::Request {
            verb,
            namespace: if kind.compiled.namespaced { found.namespace.as_ref().into() } else { "".into() },
            name: found.name.as_ref().into(),
            subresource: found.subresource.as_ref().into(),
            user: call.user.clone(),
            // Ignore the body of a GET. Otherwise anybody could hold a flow control seat, by requesting cluster-info
            // and sending the body slowly.
            body: if verb == Verb::Get { Bytes::new() } else { body.read(self.body_bytes_max).await? },
            content_type: header(headers, &CONTENT_TYPE).into(),
            accept,
            options,
            kind,
        })
    }

    /// Converts the machinery's response to HTTP.
    fn to_reply(&self, response: Response, call: &RequestContext<'_>) -> Reply {
        match response {
            Response::Whole { code, content_type, chunks, warnings, retry_after } => {
                let mut reply = reply(code, HeaderValue::from_static(content_type), ReplyBody::from_chunks(chunks));
                reply::add_warnings(&mut reply, &warnings);
                reply::set_retry_after(&mut reply, retry_after);
                reply
            }
            Response::Watch { content_type, mut watcher, warnings, .. } => {
                watcher.set_worker(self.offload.worker(call.user.clone()));
                let pending_writes = call.peer.map_or_default(|peer| peer.pending_writes.clone());
                let mut body = Box::new(WatchBody::new(watcher, self.watches.clone(), pending_writes));
                body.background = Background::parse(&call.info.query, self.machinery.store()).unwrap_or_default();
                let mut reply = reply(200, HeaderValue::from_static(content_type), ReplyBody::Watch(body));
                reply::add_warnings(&mut reply, &warnings);
                reply
            }
        }
    }

    async fn serve_cold_route(
        &self,
        call: &RequestContext<'_>,
        handler: Arc<dyn crate::cold::ColdHandler>,
        params: Vec<(String, String)>,
        body: Upload,
    ) -> Result<Reply, Status> {
        // Catch up with the leader before a resource's handler runs, because the handler may read any object.
        // Non-resource paths concern only this server, and must work without a leader.
        if call.info.resource.is_some() {
            self.machinery.barrier().await?;
        }
        let body = body.read(self.body_bytes_max).await?;
        // Strip the credentials. The handler gets the authenticated user instead.
        let mut headers = crate::cold::header_pairs(&call.parts.headers);
        headers.retain(|(name, _)| name != AUTHORIZATION.as_str());
        let request = ColdRequest {
            user: call.user.clone(),
            method: call.parts.method.as_str().to_owned(),
            path: call.info.path.to_owned(),
            resource: call.info.resource.as_ref().map(ResourcePath::to_static),
            params,
            query: call.info.query.pairs().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            headers,
            body,
        };
        let evaluates = |at: &ResourcePath<'_>| self.machinery.may_evaluate_expressions(&at.group, &at.resource, None);
        let expensive = offload::is_expensive_body(header(&call.parts.headers, &CONTENT_TYPE), &request.body)
            || call.info.resource.as_ref().is_some_and(evaluates)
            || account_of(&call.client).is_some_and(UserLimiter::is_slow);
        let response = if expensive {
            self.offload.run(&call.user.name, handler.call(request)).await
        } else {
            handler.call(request).await
        };
        response.map(crate::cold::ColdReply::into_reply).map_err(|error| {
            tracing::error!(path = %call.info.path, %error, "cold route failed");
            Status::internal("the handler of this path failed; check the server's log")
        })
    }
}
