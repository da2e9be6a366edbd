//! The connection pool of a client. With HTTP/2, a few connections carry many requests each. With HTTP/1.1, each
//! concurrent request has its own connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use hyper::client::conn::{http1, http2};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::Error;
use crate::config::ServerAddress;
use crate::dial::{Body, Dialer, STREAMS_MAX, Sender};

/// Opens and reuses the connections to a client's servers.
pub struct Pool {
    pub dialer: Dialer,
    pub servers: Vec<ServerAddress>,
    /// The index of the server that responded last.
    current: AtomicUsize,
    shared: Mutex<Vec<SharedConnection>>,
    idle: Mutex<Vec<(http1::SendRequest<Body>, Origin)>>,
    /// How often `close` was called.
    close_count: AtomicU64,
    /// Held while a connection is being opened, so that concurrent requests wait for that connection and share it.
    opening: tokio::sync::Mutex<()>,
    /// The servers use HTTP/1.1, so connections cannot be shared.
    is_http1: AtomicBool,
    /// The number of connections opened so far.
    pub opened: watch::Sender<u64>,
}

/// The pool's state when a connection was opened. The connection is reused only while this state is unchanged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Origin {
    /// The index of the connection's server.
    pub server: usize,
    certificate_generation: u64,
    close_count: u64,
}

struct SharedConnection {
    sender: http2::SendRequest<Body>,
    active: Arc<AtomicUsize>,
    origin: Origin,
}

/// One stream's slot on an HTTP/2 connection. Dropping this value releases the slot.
pub struct StreamSlot(Arc<AtomicUsize>);

impl Drop for StreamSlot {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A connection that is borrowed for one request.
pub enum PooledConnection {
    Http1 { sender: http1::SendRequest<Body>, origin: Origin },
    Http2 { sender: http2::SendRequest<Body>, slot: StreamSlot, server: usize },
}

impl Pool {
    pub fn new(dialer: Dialer, servers: Vec<ServerAddress>) -> Self {
        Self {
            dialer,
            servers,
            current: AtomicUsize::new(0),
            shared: Mutex::default(),
            idle: Mutex::default(),
            close_count: AtomicU64::new(0),
            opening: tokio::sync::Mutex::default(),
            is_http1: AtomicBool::new(false),
            opened: watch::Sender::new(0),
        }
    }

    /// Reuses or opens a connection for one request. Fails if no server is reachable.
    pub async fn acquire(&self) -> Result<PooledConnection, Error> {
        if let Some(lease) = self.acquire_existing() {
            return Ok(lease);
        }
        if self.is_http1.load(Ordering::Relaxed) {
            return self.open().await;
        }
        let _guard = self.opening.lock().await;
        match self.acquire_existing() {
            Some(lease) => Ok(lease),
            None => self.open().await,
        }
    }

    /// Returns an HTTP/1.1 connection to the pool after its response was read.
    pub async fn release(self: Arc<Self>, mut sender: http1::SendRequest<Body>, origin: Origin) {
        if sender.ready().await.is_ok() {
            let mut idle = self.idle.lock();
            if origin == self.current_origin() {
                idle.push((sender, origin));
            }
        }
    }

    /// Closes the idle connections now, and the others when their requests end.
    pub fn close(&self) {
        self.close_count.fetch_add(1, Ordering::Relaxed);
        self.clear_connections();
    }

    /// Forgets all connections. Running requests continue.
    fn clear_connections(&self) {
        self.shared.lock().clear();
        self.idle.lock().clear();
    }

    /// Switches to the next server, if `server` is still the current one.
    pub fn fail_over_from(&self, server: usize) {
        let next = (server + 1) % self.servers.len();
        if self.current.compare_exchange(server, next, Ordering::Relaxed, Ordering::Relaxed).is_ok() && next != server {
            self.clear_connections();
        }
    }

    /// The index of the server in use.
    pub fn current_server(&self) -> usize {
        self.current.load(Ordering::Relaxed)
    }

    pub fn current_origin(&self) -> Origin {
        Origin {
            server: self.current_server(),
            certificate_generation: self.dialer.certificate.generation(),
            close_count: self.close_count.load(Ordering::Relaxed),
        }
    }

    fn acquire_existing(&self) -> Option<PooledConnection> {
        let mut shared = self.shared.lock();
        let current = self.current_origin();
        shared.retain(|each| each.origin == current && !each.sender.is_closed());
        let free = shared.iter().find(|each| each.active.load(Ordering::Relaxed) < STREAMS_MAX);
        if let Some(SharedConnection { sender, active, .. }) = free {
            active.fetch_add(1, Ordering::Relaxed);
            return Some(PooledConnection::Http2 {
                sender: sender.clone(),
                slot: StreamSlot(active.clone()),
                server: current.server,
            });
        }
        drop(shared);
        let mut idle = self.idle.lock();
        while let Some((sender, origin)) = idle.pop() {
            if origin == current && sender.is_ready() {
                return Some(PooledConnection::Http1 { sender, origin });
            }
        }
        None
    }

    async fn open(&self) -> Result<PooledConnection, Error> {
        let mut failure = Error::Config("no server is named".to_owned());
        for _ in 0..self.servers.len() {
            let origin = self.current_origin();
            let server = origin.server;
            let sender = self.dialer.connect_http(&self.servers[server]).await;
            if sender.is_ok() {
                self.opened.send_modify(|count| *count += 1);
            }
            match sender {
                Ok(Sender::Http1(sender)) => {
                    self.is_http1.store(true, Ordering::Relaxed);
                    return Ok(PooledConnection::Http1 { sender, origin });
                }
                Ok(Sender::Http2(sender)) => {
                    let active = Arc::new(AtomicUsize::new(1));
                    let mut shared = self.shared.lock();
                    if origin == self.current_origin() {
                        let (sender, active) = (sender.clone(), active.clone());
                        shared.push(SharedConnection { sender, active, origin });
                    }
                    return Ok(PooledConnection::Http2 { sender, slot: StreamSlot(active), server });
                }
                Err(error) => {
                    failure = error;
                    self.fail_over_from(server);
                }
            }
        }
        Err(failure)
    }
}
