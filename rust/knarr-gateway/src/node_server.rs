//! The agent's HTTPS server, with the paths and port of a kubelet. It handles TLS and client
//! certificates. The agent checks tokens and permissions, and handles the requests.
//!
//! ```text
//!  request --TLS, client certificate or token--> NodeHandler::call
//!     Response: whole, or as the handler writes it      Upgrade(URL): forwarded to a CRI streaming server
//! ```

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONNECTION, CONTENT_LENGTH, HOST, TRANSFER_ENCODING};
use http::{Request, Uri};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use knarr_base::{BoxFuture, User};
use knarr_machinery::Status;
use tokio::net::TcpStream;
use tokio::sync::watch;
use x509_parser::time::ASN1Time;

use crate::authn::revocation::Revocations;
use crate::cold::{ColdReply, ColdRequest};
use crate::conn::listen::{self, Peer, PeerCertificate};
use crate::conn::outbound;
use crate::conn::tls::ServerTls;
use crate::limits::clients::host_address;
use crate::limits::shares::FairSharePool;
use crate::query::{self, Query};
use crate::runtime_session;
use crate::wire::body::{BodyError, ReplyBody};
use crate::wire::reply::{self, Reply, reply, text};
use crate::wire::splice::splice;
use crate::wire::stream::StreamReader;
use crate::wire::upgrade;

/// Maximum size of a request body; no path needs a large one.
const BODY_BYTES_MAX: usize = 1 << 20;
/// Maximum body size of a request without a client certificate. The body is read before the token is checked.
const UNCHECKED_BODY_BYTES_MAX: usize = 4 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long streams may continue when the server stops.
const STOP_GRACE: Duration = Duration::from_secs(1);
/// The timeout for connecting to a CRI streaming server, which is on this machine.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum concurrent requests, in total and per client; masters and nodes are exempt. The limits are needed because
/// anybody can send a token, and checking it costs an API request.
const CALLS_MAX: u32 = 64;
const CLIENT_CALLS_MAX: u32 = 4;
const SPDY: &str = "SPDY/3.1";

/// Handles a node's paths. An `Err` is a bug in the handler, and only that request fails.
pub trait NodeHandler: Send + Sync {
    fn call(&self, request: ColdRequest) -> BoxFuture<Result<NodeReply, String>>;
}

pub enum NodeReply {
    Response(ColdReply),
    /// Forwards an upgrade (exec, attach, portforward) to this CRI streaming URL. The `StreamReader` carries no data.
    /// It is dropped to tell the handler that the session has ended.
    Upgrade(String, StreamReader),
}

pub struct NodeServer {
    pub handler: Arc<dyn NodeHandler>,
    pub revocations: Arc<Revocations>,
}

impl NodeServer {
    /// Serves until `stop` becomes true. Run it on a tokio runtime.
    pub fn serve(
        self: Arc<Self>,
        listener: std::net::TcpListener,
        tls: Arc<ServerTls>,
        stop: watch::Receiver<bool>,
    ) -> BoxFuture<std::io::Result<()>> {
        Box::pin(async move {
            let listener = tokio::net::TcpListener::from_std(listener)?;
            let revocations = self.revocations.clone();
            let calls = Arc::new(FairSharePool::new(CALLS_MAX, CLIENT_CALLS_MAX));
            let handler: listen::Handler = Arc::new(move |peer, request| {
                let (server, calls) = (self.clone(), calls.clone());
                Box::pin(async move { server.handle_request(&calls, peer, request).await })
            });
            listen::serve(listener, tls, revocations, handler, stop, STOP_GRACE).await;
            Ok(())
        })
    }

    async fn handle_request(&self, calls: &FairSharePool, peer: Arc<Peer>, request: Request<Incoming>) -> Reply {
        let user = match (peer.certificate.user(ASN1Time::now().timestamp()), &peer.certificate) {
            (Some(user), _) => user.clone(),
            (None, PeerCertificate::None) if request.headers().contains_key(AUTHORIZATION) => Arc::new(User {
                name: "system:anonymous".to_owned(),
                groups: vec!["system:unauthenticated".to_owned()],
                ..User::default()
            }),
            _ => return text(401, "Unauthorized"),
        };
        let (mut parts, body) = request.into_parts();
        let client = parts.extensions.remove::<OnUpgrade>();
        let certified = matches!(peer.certificate, PeerCertificate::User { .. });
        let max = if certified { BODY_BYTES_MAX } else { UNCHECKED_BODY_BYTES_MAX };
        let body = match tokio::time::timeout(BODY_TIMEOUT, Limited::new(body, max).collect()).await {
            Ok(Ok(collected)) => collected.to_bytes(),
            Ok(Err(_)) => return reply::status(&Status::body_too_large(max)),
            Err(_) => return text(408, "the body did not arrive in time"),
        };
        let path = query::decode(parts.uri.path());
        let query = Query::parse(parts.uri.query().unwrap_or_default());
        let call = ColdRequest {
            user,
            method: parts.method.as_str().to_owned(),
            path: path.to_string(),
            resource: None,
            params: Vec::new(),
            query: query.pairs().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            headers: crate::cold::header_pairs(&parts.headers),
            body,
        };
        let is_host = call.user.groups.iter().any(|group| group == knarr_authz::MASTERS || group == "system:nodes");
        let holder = if certified { call.user.name.clone() } else { host_address(peer.address.ip()).to_string() };
        let reservation = if is_host { None } else { Some(calls.reserve(&holder, 1).await) };
        let response = self.handler.call(call).await;
        drop(reservation);
        if response.as_ref().is_ok_and(|reply| !matches!(reply, NodeReply::Response(response) if response.code >= 400))
        {
            peer.connection.mark_authenticated(None);
        }
        match response {
            Ok(NodeReply::Response(response)) => response.into_reply(),
            Ok(NodeReply::Upgrade(url, session)) => match client {
                Some(client) => {
                    forward_upgrade(&url, &parts, client, session).await.unwrap_or_else(|why| text(500, why))
                }
                None => text(400, "Upgrade request required"),
            },
            Err(error) => {
                tracing::error!(%path, %error, "node handler failed");
                text(500, "Internal Server Error\n")
            }
        }
    }
}

/// How long a session's client may go without reading. Only an attach without input has a limit, because a mere viewer
/// must not block the container. The viewer can find any missed output in the container's log.
fn stall_limit(uri: &Uri) -> Duration {
    let query = Query::parse(uri.query().unwrap_or_default());
    let only_watches = uri.path().starts_with("/attach/") && !query.flag("input") && !query.flag("stdin");
    if only_watches { runtime_session::WATCHER_STALL_MAX } else { Duration::MAX }
}

/// Forwards the client's upgrade to a CRI streaming URL and connects the two streams. A response other than 101 is
/// returned to the client.
async fn forward_upgrade(
    url: &str,
    parts: &http::request::Parts,
    client: OnUpgrade,
    session: StreamReader,
) -> Result<Reply, String> {
    let uri: Uri = url.parse().map_err(|error| format!("streaming URL {url}: {error}"))?;
    let authority = uri.authority().ok_or_else(|| format!("streaming URL {url} names no host"))?;
    let address = (authority.host().trim_matches(['[', ']']), authority.port_u16().unwrap_or(80));
    let connecting = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address));
    let failed = |error: &dyn std::fmt::Display| format!("error dialing backend: {error}");
    let tcp = match connecting.await {
        Ok(connected) => connected.map_err(|error| failed(&error))?,
        Err(_) => return Err(failed(&format!("dial tcp {authority}: i/o timeout"))),
    };
    // Ignore errors: without TCP_NODELAY the connection is only slower.
    let _ = tcp.set_nodelay(true);
    let mut sender = outbound::start_http1(Box::new(tcp)).await.map_err(|error| failed(&error))?;
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let mut request = Request::builder().method(parts.method.clone()).uri(path);
    for (name, value) in &parts.headers {
        if ![HOST, CONTENT_LENGTH, TRANSFER_ENCODING, AUTHORIZATION].contains(name) {
            request = request.header(name, value);
        }
    }
    let request = request
        .header(HOST, authority.as_str())
        .body(outbound::full_body(Bytes::new()))
        .map_err(|error| failed(&error))?;
    let response = sender.send_request(request).await.map_err(|error| failed(&error))?;
    let (code, headers) = (response.status(), response.headers().clone());
    let mut answer = if code == http::StatusCode::SWITCHING_PROTOCOLS {
        let backend = hyper::upgrade::on(response).await.map_err(|error| failed(&error))?;
        let protocol = upgrade::requested_protocol(&headers).unwrap_or(SPDY);
        let is_spdy = protocol.eq_ignore_ascii_case(SPDY);
        let asked = parts.uri.clone();
        crate::task::spawn(async move {
            if is_spdy {
                runtime_session::relay(client, backend, stall_limit(&asked), asked.path()).await;
            } else {
                splice(client, backend).await;
            }
            drop(session);
        });
        upgrade::switching_protocols(protocol)
    } else {
        let body = response.into_body().map_err(|error| -> BodyError { error.into() });
        reply(code.as_u16(), reply::TEXT, ReplyBody::Stream(Box::pin(body)))
    };
    for (name, value) in &headers {
        if *name != CONNECTION && *name != CONTENT_LENGTH && *name != TRANSFER_ENCODING {
            answer.headers_mut().insert(name, value.clone());
        }
    }
    Ok(answer)
}
