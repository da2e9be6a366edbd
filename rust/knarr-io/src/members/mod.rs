//! The connections between the members of a store. Each member opens one connection to every other member. Messages
//! flow in one direction only, from the member that opened the connection.
//!
//! ```text
//! Raft thread --send--> route of a member --> dial, TLS, Hello, frames --> accept, check Hello, frames --> Raft thread
//! ```
//!
//! The Raft thread runs these connections itself, in its [`EventLoop`], so a message is never handed to another thread.
//! The loop does not run during a disk sync. So the connections' tasks are exempt from tokio's cooperative scheduling
//! (`unconstrained`), and transfer all pending data each time they run.
//!
//! Delivery is not guaranteed: a route drops messages while it is full or disconnected, and Raft sends them again.
//! Snapshots use separate connections, so that heartbeats do not wait behind them. A separate thread sends the
//! snapshots, so they do not wait for the leader's syncs. proto/members.proto defines the frames.

mod addresses;
mod dial;
mod frame;
mod listen;
mod tls;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use knarr_base::{File, MemberId, Net};
use knarr_raft::{Change, Identity, Member, Membership, ReceivedSnapshot};
use parking_lot::{Mutex, RwLock};
use tokio::runtime::Builder;
use tokio::sync::{mpsc, oneshot};
use tokio::task::unconstrained;

use crate::system::event_loop::{EventLoop, OwnedRuntime};

pub(crate) use addresses::AddressOverrides;
pub use tls::{TlsError, TlsFiles};

/// How many messages to one member may wait for its connection; further ones are dropped.
const ROUTE_MESSAGES_MAX: usize = 1_024;
/// A connection fails if its data is unacknowledged for this long. The timeout is short, so that a member reconnects
/// quickly when an unreachable host comes back.
#[cfg(target_os = "linux")]
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval of keep-alive probes on a silent connection.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// Disables Nagle's algorithm, and makes the connection fail when the other host is gone, even while it is idle.
fn configure_socket(stream: &tokio::net::TcpStream) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = socket2::SockRef::from(stream);
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(TCP_USER_TIMEOUT))?;
    socket.set_tcp_keepalive(
        &socket2::TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_INTERVAL),
    )
}

/// The settings for a member of a group with several members.
#[derive(Clone, Debug)]
pub struct Options {
    /// The name of the member's node.
    pub name: String,
    /// The address at which this member listens, and at which the other members reach it.
    pub address: SocketAddr,
    /// The certificates of the cluster's members; None: no encryption, for a trusted network.
    pub tls: Option<TlsFiles>,
    /// The identity that an existing group has assigned to this joining member. None creates a new group.
    pub invitation: Option<Identity>,
    /// The current addresses of other members, by name. Needed only if most members change their addresses at once.
    pub addresses: BTreeMap<String, String>,
}

/// Events from the connections for the Raft thread.
pub(crate) enum TransportEvent {
    Message(Bytes),
    /// A snapshot arrived, together with its Raft message. The channel is signalled after the snapshot is processed.
    Snapshot(Bytes, ReceivedSnapshot, oneshot::Sender<()>),
    /// A member connected, with its highest feature level and its address.
    Connected {
        by: MemberId,
        level: u32,
        address: String,
    },
    /// The last connection of a member was closed.
    Disconnected(MemberId),
    Unreachable(MemberId),
    /// Whether a snapshot reached a member.
    SnapshotSent(MemberId, bool),
    /// The group reports that this member was removed from it.
    Removed,
}

/// The callback that passes an event to the Raft thread.
pub(crate) type TransportEventHandler = Arc<dyn Fn(TransportEvent) + Send + Sync>;

/// The state that all connections of this member share.
pub(crate) struct TransportContext {
    pub member: MemberId,
    /// The address at which this member listens.
    pub address: String,
    pub level: u32,
    pub membership: RwLock<Membership>,
    pub tls: Option<TlsFiles>,
    /// The members that were refused because of their release.
    pub old_members: Mutex<BTreeSet<MemberId>>,
    pub disk: Arc<dyn knarr_base::Disk>,
    pub inbox: TransportEventHandler,
}

struct Route {
    address: String,
    queue: mpsc::Sender<Vec<u8>>,
    /// Whether the last snapshot could not be sent. Repeated failures are not logged.
    snapshot_failed: Arc<AtomicBool>,
}

/// The connections to all other members. They are closed when this value and its event loop are dropped.
pub(crate) struct Transport {
    context: Arc<TransportContext>,
    routes: BTreeMap<MemberId, Route>,
    addresses: AddressOverrides,
    unflushed: Vec<(MemberId, Vec<u8>)>,
    events: Arc<EventLoop>,
    snapshot_sender: OwnedRuntime,
}

impl Transport {
    /// Listens at `address`. Errors: listening at the address is not possible, or no thread can be started.
    pub fn start(
        context: TransportContext,
        address: SocketAddr,
        addresses: AddressOverrides,
        events: Arc<EventLoop>,
    ) -> std::io::Result<Self> {
        let listener = std::net::TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        let snapshot_sender =
            OwnedRuntime::new(Builder::new_multi_thread().worker_threads(1).thread_name("knarr-members"))?;
        let context = Arc::new(context);
        let listening = context.clone();
        events.spawn(async move {
            match tokio::net::TcpListener::from_std(listener) {
                Ok(listener) => listen::accept(listening, listener).await,
                Err(error) => tracing::error!(%error, "cannot listen for other members"),
            }
        });
        Ok(Self { context, routes: BTreeMap::new(), addresses, unflushed: Vec::new(), events, snapshot_sender })
    }

    /// Applies a new membership: connects to new members, and disconnects from removed members.
    pub fn update_membership(&mut self, membership: &Membership) {
        if *self.context.membership.read() == *membership && !self.routes.is_empty() {
            return;
        }
        self.context.membership.write().clone_from(membership);
        self.update_routes(membership);
    }

    fn update_routes(&mut self, membership: &Membership) {
        // Record this member's own address as an override again. Replaying an old membership may have dropped the
        // override.
        self.addresses.announce(self.context.member, &self.context.address);
        self.addresses.prune(membership);
        self.routes.retain(|id, route| match membership.get(*id) {
            Some(member) => self.addresses.resolve(member) == route.address,
            // Keep the route to an unknown member, which may have joined in a later membership.
            None => !membership.was_removed(*id),
        });
        for member in &membership.members {
            self.ensure_route(member.id, &self.address_of(member));
        }
    }

    /// The address at which a member is reached.
    pub fn address_of(&self, member: &Member) -> String {
        self.addresses.resolve(member).to_owned()
    }

    /// The change that records a member's new address, if one is due.
    pub fn pending_address_change(&self) -> Option<Change> {
        self.addresses.next_change(&self.context.membership.read())
    }

    /// Records a caller's address and opens a route to it. A new member knows only the founders, but must also be able
    /// to respond to a leader that joined later.
    pub fn record_caller(&mut self, by: MemberId, address: &str) {
        if address.is_empty() {
            return;
        }
        self.addresses.announce(by, address);
        self.routes.retain(|id, route| *id != by || route.address == address);
        self.ensure_route(by, address);
        let membership = self.context.membership.read().clone();
        self.update_routes(&membership);
    }

    /// Opens a route to a member if there is none.
    fn ensure_route(&mut self, id: MemberId, address: &str) {
        if id == self.context.member {
            return;
        }
        self.routes.entry(id).or_insert_with(|| {
            let (queue, messages) = mpsc::channel(ROUTE_MESSAGES_MAX);
            let route = dial::run_route(self.context.clone(), id, address.to_owned(), messages);
            self.events.spawn(unconstrained(route));
            Route { address: address.to_owned(), queue, snapshot_failed: Arc::default() }
        });
    }
}

impl Net for Transport {
    fn send(&mut self, to: MemberId, message: Vec<u8>) {
        self.unflushed.push((to, message));
    }

    fn send_file(&mut self, to: MemberId, message: Vec<u8>, file: Box<dyn File>) {
        if let Some(route) = self.routes.get(&to) {
            let failed = route.snapshot_failed.clone();
            let sending = dial::send_snapshot(self.context.clone(), to, route.address.clone(), message, file, failed);
            self.snapshot_sender.spawn(sending);
        } else {
            (self.context.inbox)(TransportEvent::SnapshotSent(to, false)); // otherwise Raft would wait forever
        }
    }

    fn flush(&mut self) {
        self.events.wake_and_run(|| {
            for (to, message) in self.unflushed.drain(..) {
                if self.routes.get(&to).is_some_and(|route| route.queue.try_send(message).is_err()) {
                    (self.context.inbox)(TransportEvent::Unreachable(to));
                }
            }
        });
    }
}
