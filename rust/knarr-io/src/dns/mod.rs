//! The UDP and TCP sockets of cluster DNS. [`knarr_dns`] answers queries for the cluster's names. All other queries are
//! forwarded to upstream servers.

mod shares;

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use knarr_base::{BorrowedFuture, BoxFuture};
use knarr_dns::{
    Index, Outcomes, QueryAction, Transport, Upstreams, answer_client, append_upstream_answers,
    build_servfail_response, fit_upstream_response,
};
use parking_lot::{Mutex, RwLock};
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::time::timeout;

use self::shares::{Client, Clients, SlotPool};

/// Maximum number of queued UDP queries. Queries beyond a client's share are dropped.
const QUEUED_MAX: usize = 4096;
/// How many queries may wait for an upstream server.
const FORWARDED_MAX: usize = 1536;
/// How many TCP connections may be open at the same time.
const TCP_CONNECTIONS_MAX: usize = 768;
/// A task yields after it has spent longer than this on one answer, so that the socket is read and other tenants are
/// served.
const SLOW_ANSWER_THRESHOLD: Duration = Duration::from_micros(200);
/// The size of the UDP receive buffer. The kernel grants at most `net.core.rmem_max`.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;
/// How long to wait for an upstream server before trying the next one.
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a client may take to send a query or to read a response (RFC 7766, 6.2.3: on the order of seconds).
const STREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const MESSAGE_BYTES_MAX: usize = 65_535;

/// The state that all sockets share.
struct Shared {
    index: RwLock<Index>,
    zone: String,
    upstreams: RwLock<Upstreams<SocketAddr>>,
    /// The outcomes of forwarded queries, by stub domain; "" for the default servers.
    outcomes: Mutex<HashMap<String, Outcomes>>,
    rotation: AtomicU32,
    answered: AtomicU64,
    forwarded: AtomicU64,
    clients: RwLock<Clients>,
    queued: SlotPool,
    forwarding: SlotPool,
    streams: SlotPool,
}

/// A DNS server that runs until it is dropped.
pub struct DnsServer {
    shared: Arc<Shared>,
    /// Dropping this sender ends the listeners.
    stop: watch::Sender<()>,
}

impl DnsServer {
    /// Creates a server for the names below `zone`, such as "cluster.local". The server does not listen yet.
    pub fn new(zone: &str) -> Self {
        let shared = Shared {
            index: RwLock::new(Index::default()),
            zone: zone.to_ascii_lowercase(),
            upstreams: RwLock::new(Upstreams::new(Vec::new())),
            outcomes: Mutex::default(),
            rotation: AtomicU32::new(0),
            answered: AtomicU64::new(0),
            forwarded: AtomicU64::new(0),
            clients: RwLock::default(),
            queued: SlotPool::new(QUEUED_MAX),
            forwarding: SlotPool::new(FORWARDED_MAX),
            streams: SlotPool::new(TCP_CONNECTIONS_MAX),
        };
        DnsServer { shared: Arc::new(shared), stop: watch::Sender::new(()) }
    }

    /// Listen on an address, for UDP and TCP. Must be called within a tokio runtime.
    pub fn listen(&self, address: SocketAddr) -> BorrowedFuture<'_, io::Result<()>> {
        Box::pin(async move {
            let datagrams = UdpSocket::bind(address).await?;
            socket2::SockRef::from(&datagrams).set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
            let streams = TcpListener::bind(datagrams.local_addr()?).await?;
            self.spawn(Box::pin(serve_udp(self.shared.clone(), Arc::new(datagrams))));
            self.spawn(Box::pin(serve_tcp(self.shared.clone(), streams)));
            Ok(())
        })
    }

    /// Runs `work` until the server is dropped.
    fn spawn(&self, work: BoxFuture<()>) {
        let mut stop = self.stop.subscribe();
        tokio::spawn(async move {
            tokio::select! {
                () = work => {}
                _ = stop.changed() => {}
            }
        });
    }

    /// Sets the upstream servers for names outside the zone.
    pub fn set_upstreams(&self, upstreams: Upstreams<SocketAddr>) {
        *self.shared.upstreams.write() = upstreams;
    }

    /// Set the namespaces of this node's pods, by address.
    pub fn set_clients(&self, namespaces: HashMap<IpAddr, String>) {
        self.shared.clients.write().set(namespaces);
    }

    /// Change the index atomically: responses see all of the change or none of it.
    pub fn update(&self, change: impl FnOnce(&mut Index)) {
        change(&mut self.shared.index.write());
    }

    /// How many queries were answered, and how many were forwarded, since the start.
    pub fn query_counts(&self) -> (u64, u64) {
        (self.shared.answered.load(Ordering::Relaxed), self.shared.forwarded.load(Ordering::Relaxed))
    }

    /// What became of the forwarded queries since the last call, by stub domain; "" for the default servers.
    pub fn take_outcomes(&self) -> HashMap<String, Outcomes> {
        std::mem::take(&mut self.shared.outcomes.lock())
    }
}

async fn serve_udp(shared: Arc<Shared>, socket: Arc<UdpSocket>) {
    let mut buffer = vec![0u8; 4096];
    loop {
        // Ignore receive errors: they only report that an earlier client has gone.
        let Ok((length, from)) = socket.recv_from(&mut buffer).await else { continue };
        let client = shared.clients.read().get(from.ip());
        let Some(slot) = shared.queued.try_acquire(&client) else { continue };
        let (shared, socket, query) = (shared.clone(), socket.clone(), buffer[..length].to_vec());
        tokio::spawn(async move {
            let answer = shared.answer_from_index(&client, &query, Transport::Udp).await;
            drop(slot);
            if let Some(reply) = shared.build_response(&client, answer, &query, Transport::Udp).await {
                // Send without waiting, so that replies are dropped instead of piling up if the shared buffer is full.
                drop(socket2::SockRef::from(&*socket).send_to(&reply, &from.into()));
            }
        });
    }
}

async fn serve_tcp(shared: Arc<Shared>, listener: TcpListener) {
    loop {
        let Ok((stream, from)) = listener.accept().await else {
            tokio::time::sleep(Duration::from_millis(50)).await; // too many open files; some will be closed soon
            continue;
        };
        let client = shared.clients.read().get(from.ip());
        let Some(slot) = shared.streams.try_acquire(&client) else { continue };
        let shared = shared.clone();
        tokio::spawn(async move {
            serve_tcp_connection(&shared, &client, stream).await.ok();
            drop(slot);
        });
    }
}

async fn serve_tcp_connection(shared: &Shared, client: &Client, mut stream: TcpStream) -> io::Result<()> {
    // Limit the send buffer, or the kernel would keep megabytes for each client that does not read.
    socket2::SockRef::from(&stream).set_send_buffer_size(MESSAGE_BYTES_MAX)?;
    loop {
        let query = timeout(STREAM_IDLE_TIMEOUT, read_message(&mut stream)).await??;
        let answer = shared.answer_from_index(client, &query, Transport::Tcp).await;
        let Some(reply) = shared.build_response(client, answer, &query, Transport::Tcp).await else { return Ok(()) };
        timeout(STREAM_IDLE_TIMEOUT, write_message(&mut stream, &reply)).await??;
    }
}

impl Shared {
    /// Answers from the index, one query per tenant at a time, so that slow queries mostly delay their own tenant.
    async fn answer_from_index(&self, client: &Client, query: &[u8], transport: Transport) -> QueryAction {
        let _turn = client.tenant.turn.lock().await;
        let (rotation, began) = (self.rotation.fetch_add(1, Ordering::Relaxed), Instant::now());
        self.answered.fetch_add(1, Ordering::Relaxed);
        let (address, namespace) = (Some(client.address), &client.tenant.namespace);
        let answer = answer_client(&self.index.read(), &self.zone, query, transport, rotation, address, namespace);
        if began.elapsed() > SLOW_ANSWER_THRESHOLD {
            tokio::task::yield_now().await;
        }
        answer
    }

    /// Turns a local answer into the response, and asks the upstream servers if necessary.
    async fn build_response(
        &self,
        client: &Client,
        answer: QueryAction,
        query: &[u8],
        transport: Transport,
    ) -> Option<Vec<u8>> {
        match answer {
            QueryAction::Reply(reply) => Some(reply),
            QueryAction::Drop => None,
            incomplete => Box::pin(self.forward(client, incomplete, query, transport)).await,
        }
    }

    /// Forwards a query that the index cannot fully answer, and builds the response from the upstream's reply.
    async fn forward(
        &self,
        client: &Client,
        incomplete: QueryAction,
        query: &[u8],
        transport: Transport,
    ) -> Option<Vec<u8>> {
        self.forwarded.fetch_add(1, Ordering::Relaxed);
        let _slot = self.forwarding.try_acquire(client)?;
        match incomplete {
            QueryAction::Chase { reply, question, bytes_max } => match self.ask_upstream(&question, transport).await {
                Some(more) => Some(append_upstream_answers(&reply, &more, bytes_max)),
                None => Some(reply),
            },
            _ => match self.ask_upstream(query, transport).await {
                Some(reply) => Some(fit_upstream_response(query, reply, transport)),
                None => build_servfail_response(query, transport),
            },
        }
    }

    async fn ask_upstream(&self, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let (domain, servers) = {
            let upstreams = self.upstreams.read();
            let (domain, servers) = upstreams.select(query);
            (domain.to_owned(), servers.to_vec())
        };
        let response = first_response(&servers, query, transport).await;
        self.outcomes.lock().entry(domain).or_default().record(query, response.as_deref());
        response
    }
}

async fn first_response(servers: &[SocketAddr], query: &[u8], transport: Transport) -> Option<Vec<u8>> {
    for &server in servers {
        if let Ok(Ok(response)) = timeout(UPSTREAM_TIMEOUT, query_server(server, query, transport)).await {
            return Some(response);
        }
    }
    None
}

/// Ask one server, with the same transport as the client, so that truncation means the same on both sides.
async fn query_server(upstream: SocketAddr, query: &[u8], transport: Transport) -> io::Result<Vec<u8>> {
    if transport == Transport::Tcp {
        let mut stream = TcpStream::connect(upstream).await?;
        write_message(&mut stream, query).await?;
        return read_message(&mut stream).await;
    }
    let any = if upstream.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let socket = UdpSocket::bind(any).await?; // use a new port for each query, so that responses are hard to forge
    socket.connect(upstream).await?;
    socket.send(query).await?;
    // Wait before allocating, so that a query that is still waiting holds no buffer.
    socket.ready(Interest::READABLE | Interest::ERROR).await?;
    let mut buffer = Vec::with_capacity(MESSAGE_BYTES_MAX);
    loop {
        buffer.clear();
        let length = socket.recv_buf(&mut buffer).await?;
        // Accept only a response that has the query's id.
        if length >= 12 && buffer[..2] == query[..2] && buffer[2] & 0x80 != 0 {
            return Ok(buffer);
        }
    }
}

async fn read_message(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let length = usize::from(stream.read_u16().await?);
    let mut message = vec![0u8; length];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    if message.len() > MESSAGE_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "a DNS message has at most 65,535 bytes"));
    }
    stream.write_all(&[&(message.len() as u16).to_be_bytes(), message].concat()).await
}
