//! Accepts connections: TLS, then HTTP/1.1 or HTTP/2 as negotiated by ALPN. The API server and the node's server both
//! use it.

use std::future::poll_fn;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use http::Request;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use knarr_base::{BoxFuture, User};
use rustls::pki_types::CertificateDer;
use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use crate::authn::revocation::{Credential, Revocations};
use crate::authn::x509;
use crate::conn::batching::batch_writes;
use crate::conn::coalescing::{CoalescingStream, PendingWrites};
use crate::conn::connections::{Connection, ConnectionGuard, Connections, StreamGuard};
use crate::conn::revocable::{self, ConnectionCredentials, RevocableStream};
use crate::conn::tls::ServerTls;
use crate::limits::open_files::connection_capacity;
use crate::wire::reply::Reply;

/// Maximum number of concurrent streams on one HTTP/2 connection. client-go expects this many. The limit bounds the
/// number of requests that one client can keep open.
const STREAMS_MAX: u32 = 250;
/// How many bytes a peer may send ahead of the reader, per stream and per connection. These windows are small, because
/// uploads are small and there are many connections.
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
const CONNECTION_WINDOW_BYTES: u32 = 1 << 20;
/// For HTTP/2, the size of each stream's send buffer. For HTTP/1.1, the size of a connection's buffers.
const SEND_BUFFER_BYTES: usize = 128 << 10;
/// Maximum size of a request's headers, with ample room for a token and cookies.
const HEADER_BYTES_MAX: u32 = 64 << 10;
/// The time limit of a TLS handshake. Only an attacker or a dead peer takes longer.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// An HTTP/1.1 connection is closed after this time without a complete request.
const HEADER_TIMEOUT: Duration = Duration::from_secs(90);

/// The listen backlog, enough for about a second of handshakes; Rust's default is 128. When the backlog is full,
/// clients are delayed by a second or more.
const BACKLOG: i32 = 1024;

static CONNECTION_COUNTER: AtomicU32 = AtomicU32::new(0);

/// The identity in the client's certificate.
#[derive(Clone, Debug)]
pub enum PeerCertificate {
    None,
    /// There is a certificate, but our CA did not sign it, or it has expired, or it names no user.
    Invalid,
    User {
        user: Arc<User>,
        not_after: i64,
        credential: Credential,
    },
}

impl PeerCertificate {
    pub(crate) fn is_node(&self) -> bool {
        matches!(self, Self::User { user, .. } if knarr_authz::node_of(user).is_some())
    }

    fn from_chain(chain: &[CertificateDer<'_>], tls: &ServerTls, revocations: &Revocations) -> Option<Self> {
        let issuer = tls.issuer_of(chain)?;
        let x509::Subject { mut user, not_after, host } = x509::parse_subject(chain.first()?)?;
        user.groups.push("system:authenticated".to_owned());
        let holder = host.map(|(name, since)| revocations.holder(&name, since));
        Some(Self::User { user: Arc::new(user), not_after, credential: Credential { issuer, holder } })
    }

    /// Returns the user, unless the certificate has expired or was revoked. `now` is in seconds since the epoch.
    pub fn user(&self, now: i64) -> Option<&Arc<User>> {
        match self {
            Self::User { user, not_after, credential } if now <= *not_after && !credential.is_revoked() => Some(user),
            _ => None,
        }
    }
}

/// The other end of a connection.
#[derive(Clone, Debug)]
pub struct Peer {
    pub address: SocketAddr,
    pub certificate: PeerCertificate,
    /// The connection's number, which sets the timing of bookmarks. All watches on a connection get their bookmarks in
    /// the same second.
    pub turn: u32,
    pub pending_writes: PendingWrites,
    pub(crate) connection: Arc<Connection>,
    /// Set once a node has polled /readyz on this connection.
    pub(crate) counted_as_node: OnceLock<Arc<()>>,
}

/// Answers one request.
pub type Handler = Arc<dyn Fn(Arc<Peer>, Request<Incoming>) -> BoxFuture<Reply> + Send + Sync>;

/// Opens a listening socket. Accepted connections have TCP keep-alive and TCP_NODELAY. The address `::` means both IP
/// families, or only IPv4 if the kernel has no IPv6. Errors: as for bind(2), for example if the address is in use.
pub fn bind(address: SocketAddr) -> std::io::Result<std::net::TcpListener> {
    let is_dual_stack = address.ip() == Ipv6Addr::UNSPECIFIED;
    let socket = match Socket::new(Domain::for_address(address), Type::STREAM, None) {
        Err(error) if is_dual_stack && error.raw_os_error() == Some(libc::EAFNOSUPPORT) => {
            return bind((Ipv4Addr::UNSPECIFIED, address.port()).into());
        }
        socket => socket?,
    };
    if is_dual_stack {
        socket.set_only_v6(false)?; // the default depends on net.ipv6.bindv6only
    }
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

/// Serves until `stop` becomes true. Then it accepts no more connections, lets current requests finish, and returns
/// after `grace` at the latest.
pub async fn serve(
    listener: TcpListener,
    tls: Arc<ServerTls>,
    revocations: Arc<Revocations>,
    handler: Handler,
    mut stop: watch::Receiver<bool>,
    grace: Duration,
) {
    let all = Connections::default();
    let swept = all.clone();
    let list_credentials =
        move || swept.list().iter().map(|connection| connection.credentials.clone()).collect::<Vec<_>>();
    let sweeping = crate::task::spawn(revocable::close_revoked_connections(
        list_credentials,
        [tls.changes(), revocations.changes()],
    ));
    let (drained, mut all_gone) = tokio::sync::mpsc::channel::<()>(1);
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            _ = stop.wait_for(|stop| *stop) => break,
        };
        let (tcp, address) = match accepted {
            // A dual-stack socket reports an IPv4 client as ::ffff:a.b.c.d.
            Ok((tcp, address)) => (tcp, SocketAddr::new(address.ip().to_canonical(), address.port())),
            Err(error) => {
                // Probably out of descriptors: wait until some are closed instead of spinning.
                tracing::error!(%error, "accept failed");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let Some(open) = all.admit(address.ip(), connection_capacity()).await else { continue };
        let (tls, revocations, handler, stop) = (tls.clone(), revocations.clone(), handler.clone(), stop.clone());
        let (counted, drained) = (open.0.clone(), drained.clone());
        let task = crate::task::spawn(async move {
            let _drained = drained;
            serve_connection((tcp, open), address, tls, revocations, handler, stop, grace).await;
        });
        counted.set_task(task.abort_handle());
    }
    sweeping.abort();
    drop(drained);
    drop(listener);
    // The channel closes when the last connection has dropped its sender.
    let _ = tokio::time::timeout(grace, all_gone.recv()).await;
}

/// Enables TCP keep-alive. Unlike HTTP/2 pings, it needs no timer for an idle connection.
pub(crate) fn enable_keepalive(tcp: &TcpStream) {
    let probes = socket2::TcpKeepalive::new().with_time(Duration::from_secs(60)).with_interval(Duration::from_secs(15));
    // Ignore errors: the connection also works without probes.
    let _ = socket2::SockRef::from(tcp).set_tcp_keepalive(&probes.with_retries(4));
}

async fn serve_connection(
    (tcp, open): (TcpStream, ConnectionGuard),
    address: SocketAddr,
    tls: Arc<ServerTls>,
    revocations: Arc<Revocations>,
    handler: Handler,
    stop: watch::Receiver<bool>,
    grace: Duration,
) {
    // Ignore errors: without TCP_NODELAY the connection is only slower.
    let _ = tcp.set_nodelay(true);
    enable_keepalive(&tcp);
    let acceptor = TlsAcceptor::from(tls.config());
    let Ok(Ok(stream)) = tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(tcp)).await else { return };
    let session = stream.get_ref().1;
    let certificate = match session.peer_certificates() {
        None | Some([]) => PeerCertificate::None,
        Some(chain) => PeerCertificate::from_chain(chain, &tls, &revocations).unwrap_or(PeerCertificate::Invalid),
    };
    let credentials = open.0.credentials.clone();
    if let PeerCertificate::User { credential, .. } = &certificate {
        credentials.add(credential);
    }
    let h2 = session.alpn_protocol() == Some(b"h2");
    let (turn, pending_writes) = (CONNECTION_COUNTER.fetch_add(1, Ordering::Relaxed), PendingWrites::default());
    let peer = Arc::new(Peer {
        address,
        certificate,
        turn,
        pending_writes: pending_writes.clone(),
        connection: open.0.clone(),
        counted_as_node: OnceLock::new(),
    });
    let service = service_fn(move |request| {
        let (answer, peer) = (handler(peer.clone(), request), peer.clone());
        async move {
            let busy = peer.connection.begin_request();
            let mut answer = answer.await;
            if answer.status() == http::StatusCode::SWITCHING_PROTOCOLS {
                peer.connection.mark_upgraded();
            }
            answer.body_mut().attach_guard(StreamGuard { busy: Some(busy), ..StreamGuard::default() });
            peer.pending_writes.add_urgent();
            Ok::<_, !>(answer)
        }
    });
    let io = CoalescingStream::new(RevocableStream { stream, credentials: credentials.clone() }, pending_writes, open);
    if h2 {
        let mut builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        builder
            .max_concurrent_streams(STREAMS_MAX)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_send_buf_size(SEND_BUFFER_BYTES)
            .max_header_list_size(HEADER_BYTES_MAX);
        let (io, mut flusher) = batch_writes(io);
        let connection = pin!(builder.serve_connection(TokioIo::new(io), service));
        drive_until_stopped(
            connection,
            |connection, cx| flusher.poll_connection(connection, cx),
            |connection| connection.graceful_shutdown(),
            stop,
            &credentials,
            grace,
        )
        .await;
    } else {
        let mut builder = hyper::server::conn::http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT).max_buf_size(SEND_BUFFER_BYTES);
        let connection = pin!(builder.serve_connection(TokioIo::new(io), service).with_upgrades());
        drive_until_stopped(
            connection,
            |connection, cx| connection.poll(cx).map(drop),
            |connection| connection.graceful_shutdown(),
            stop,
            &credentials,
            grace,
        )
        .await;
    }
}

/// Drives a connection, and ignores its errors. When the server stops or a credential is revoked, the connection gets
/// `grace` to end.
async fn drive_until_stopped<C>(
    mut connection: Pin<&mut C>,
    mut poll: impl FnMut(Pin<&mut C>, &mut Context<'_>) -> Poll<()>,
    shut_down: impl FnOnce(Pin<&mut C>),
    mut stop: watch::Receiver<bool>,
    credentials: &ConnectionCredentials,
    grace: Duration,
) {
    let stopped = tokio::select! {
        () = poll_fn(|cx| poll(connection.as_mut(), cx)) => false,
        _ = stop.wait_for(|stop| *stop) => true,
        () = credentials.wait_for_revocation() => true,
    };
    if stopped {
        shut_down(connection.as_mut());
        let _ = tokio::time::timeout(grace, poll_fn(|cx| poll(connection.as_mut(), cx))).await;
    }
}
