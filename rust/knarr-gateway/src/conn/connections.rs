//! Tracks the open connections of a listener, and chooses one to close when there are too many.
//!
//! A connection is anonymous until a request on it is authenticated. Anybody can open anonymous connections, so they
//! must not lock users out: on a full server, a new connection replaces the oldest anonymous one. Idle connections of
//! users are closed only when no anonymous one is left.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::task::AbortHandle;

use crate::conn::revocable::ConnectionCredentials;
use crate::limits::clients::{UsageGuard, host_address};

/// The number of anonymous connections that each address may have. A node may keep one open for its health checks.
const ANONYMOUS_PER_ADDRESS: u32 = 4;
/// The maximum number of surplus connections over all addresses. A surplus connection is an anonymous connection beyond
/// the per-address limit. Each connection can buffer 128 KiB of headers.
const SURPLUS_MAX: usize = 4_096;
/// When [`SURPLUS_MAX`] is exceeded, only surplus connections of at least this age are evicted. Otherwise nodes that
/// connect at the same time would abort each other's handshakes.
const SURPLUS_GRACE: Duration = Duration::from_secs(10);
/// On a full server, a connection gets a grace period to authenticate: this duration times the server's connection
/// capacity, up to [`GRACE_MAX`]. New connections wait in the kernel meanwhile.
const GRACE_PER_CONNECTION: Duration = Duration::from_micros(250);
const GRACE_MAX: Duration = Duration::from_secs(2);
/// Maximum number of authenticated connections to scan for an idle one when a new connection arrives.
const IDLE_SEARCH_MAX: usize = 256;

/// A guard that is held until a stream ends. Meanwhile the stream counts against the client's limits, the connection
/// counts as busy, and the audit trail stays open.
#[derive(Default)]
pub struct StreamGuard {
    pub usage: Option<UsageGuard>,
    pub busy: Option<RequestGuard>,
    pub trail: Option<Arc<crate::audit::Trail>>,
}

/// The order in which connections are closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum EvictionRank {
    /// An anonymous connection beyond the per-address limit.
    Surplus,
    Anonymous,
    Authenticated,
}

#[derive(Default)]
struct State {
    /// Indexed by [`EvictionRank`], then by connection number.
    open: [BTreeMap<u64, Arc<Connection>>; 3],
    anonymous: HashMap<IpAddr, u32>,
    count: u64,
    /// Where the search for an idle connection continues.
    searched: u64,
}

impl State {
    fn len(&self) -> usize {
        self.open.iter().map(BTreeMap::len).sum()
    }

    fn oldest(&self, rank: EvictionRank) -> Option<&Arc<Connection>> {
        self.open[rank as usize].values().next()
    }

    fn has_stale_surplus(&self) -> bool {
        self.open[EvictionRank::Surplus as usize].len() >= SURPLUS_MAX
            && self.oldest(EvictionRank::Surplus).is_some_and(|oldest| oldest.opened.elapsed() >= SURPLUS_GRACE)
    }

    fn find_idle(&mut self) -> Option<Arc<Connection>> {
        let open = &self.open[EvictionRank::Authenticated as usize];
        for (number, connection) in open.range(self.searched..).chain(open.range(..self.searched)).take(IDLE_SEARCH_MAX)
        {
            self.searched = number + 1;
            if connection.requests.load(Ordering::Relaxed) == 0 {
                return Some(connection.clone());
            }
        }
        None
    }

    /// Returns whether the connection was open.
    fn remove(&mut self, connection: &Connection) -> bool {
        let Some(rank) = self.open.iter_mut().position(|open| open.remove(&connection.number).is_some()) else {
            return false;
        };
        if rank == EvictionRank::Anonymous as usize
            && let Some(count) = self.anonymous.get_mut(&connection.host)
        {
            *count -= 1;
            if *count == 0 {
                self.anonymous.remove(&connection.host);
            }
        }
        true
    }
}

#[derive(Clone, Default)]
pub struct Connections(Arc<Mutex<State>>);

impl Connections {
    /// Admits a new connection, evicting another if the server is full. Returns None if all others are busy.
    pub async fn admit(&self, address: IpAddr, capacity: usize) -> Option<ConnectionGuard> {
        let grace = GRACE_MAX.min(GRACE_PER_CONNECTION * capacity as u32);
        loop {
            let victim = {
                let mut state = self.0.lock();
                if state.len() < capacity && !state.has_stale_surplus() {
                    return Some(self.insert(&mut state, host_address(address), Instant::now()));
                }
                let anonymous = state.oldest(EvictionRank::Surplus).or(state.oldest(EvictionRank::Anonymous)).cloned();
                anonymous.or_else(|| state.find_idle())?
            };
            let left = grace.saturating_sub(victim.opened.elapsed());
            if left.is_zero() {
                self.0.lock().remove(&victim);
                victim.task.get().inspect(|task| task.abort());
                // Yield, so that the aborted task closes its socket.
                tokio::task::yield_now().await;
            } else {
                // Check again soon: other connections may authenticate or close meanwhile.
                tokio::time::sleep(left.min(Duration::from_millis(5))).await;
            }
        }
    }

    pub(crate) fn list(&self) -> Vec<Arc<Connection>> {
        self.0.lock().open.iter().flat_map(BTreeMap::values).cloned().collect()
    }

    fn insert(&self, state: &mut State, host: IpAddr, opened: Instant) -> ConnectionGuard {
        state.count += 1;
        let connection = Arc::new(Connection {
            all: self.clone(),
            number: state.count,
            host,
            opened,
            requests: AtomicU32::new(0),
            task: OnceLock::new(),
            owner: OnceLock::new(),
            upgraded_usage: Mutex::default(),
            credentials: Arc::default(),
        });
        let of_host = state.anonymous.entry(host).or_default();
        let rank = if *of_host < ANONYMOUS_PER_ADDRESS { EvictionRank::Anonymous } else { EvictionRank::Surplus };
        *of_host += u32::from(rank == EvictionRank::Anonymous);
        state.open[rank as usize].insert(connection.number, connection.clone());
        ConnectionGuard(connection)
    }
}

pub struct Connection {
    all: Connections,
    number: u64,
    host: IpAddr,
    pub(crate) opened: Instant,
    /// Requests and streams in progress.
    requests: AtomicU32,
    task: OnceLock<AbortHandle>,
    /// Set by the first authenticated request. Holds the guard that counts this connection against the client's limits,
    /// or None if the client is exempt.
    owner: OnceLock<Option<UsageGuard>>,
    pub(crate) upgraded_usage: Mutex<Vec<UsageGuard>>,
    pub(crate) credentials: Arc<ConnectionCredentials>,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Connection({})", self.number)
    }
}

impl Connection {
    /// Sets the task that is aborted to close the connection.
    pub(crate) fn set_task(&self, task: AbortHandle) {
        self.task.get_or_init(|| task);
    }

    pub(crate) fn is_authenticated(&self) -> bool {
        self.owner.get().is_some()
    }

    pub(crate) fn mark_authenticated(self: &Arc<Self>, owner: Option<UsageGuard>) {
        if self.owner.set(owner).is_ok() {
            let mut state = self.all.0.lock();
            if state.remove(self) {
                state.open[EvictionRank::Authenticated as usize].insert(self.number, self.clone());
            }
        }
    }

    pub(crate) fn begin_request(self: &Arc<Self>) -> RequestGuard {
        self.requests.fetch_add(1, Ordering::Relaxed);
        RequestGuard(self.clone())
    }

    /// Marks the connection as permanently busy, after a protocol upgrade.
    pub(crate) fn mark_upgraded(&self) {
        self.requests.fetch_add(1, Ordering::Relaxed);
    }
}

/// Keeps a connection counted until dropped. The socket owns the guard, because after an upgrade the socket outlives
/// the connection's task.
pub struct ConnectionGuard(pub Arc<Connection>);

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.0.all.0.lock().remove(&self.0);
    }
}

/// A request or stream in progress on a connection.
pub struct RequestGuard(Arc<Connection>);

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.0.requests.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_open(open: &ConnectionGuard) -> bool {
        open.0.all.0.lock().open.iter().any(|all| all.contains_key(&open.0.number))
    }

    async fn admit(all: &Connections, host: u8, capacity: usize) -> ConnectionGuard {
        all.admit([10, 0, 0, host].into(), capacity).await.expect("room")
    }

    #[tokio::test]
    async fn anonymous_connections_of_one_address_replace_only_each_other() {
        let all = Connections::default();
        let (health_check, user) = (admit(&all, 1, 20).await, admit(&all, 2, 20).await);
        user.0.mark_authenticated(None);
        let mut crowd = Vec::new();
        for _ in 0..50 {
            crowd.push(admit(&all, 2, 20).await);
        }
        assert!(is_open(&health_check) && is_open(&user) && is_open(&crowd[49]));
        assert_eq!(crowd.iter().filter(|open| is_open(open)).count(), 20 - 2);
        drop((crowd, health_check, user));
        let state = all.0.lock();
        assert_eq!((state.len(), state.anonymous.len()), (0, 0));
    }

    #[tokio::test]
    async fn only_old_connections_are_closed_while_the_server_has_room() {
        let all = Connections::default();
        let long_ago = Instant::now().checked_sub(SURPLUS_GRACE).expect("the machine has run for ten seconds");
        let insert = |opened| all.insert(&mut all.0.lock(), [10, 0, 0, 1].into(), opened);
        let old: Vec<_> = (0..6).map(|_| insert(long_ago)).collect();
        let young: Vec<_> = (0..SURPLUS_MAX + 10).map(|_| insert(Instant::now() + 100 * SURPLUS_GRACE)).collect();
        admit(&all, 1, 100_000).await;
        assert_eq!(old.iter().map(is_open).collect::<Vec<_>>(), [true, true, true, true, false, false]);
        assert!(young.iter().all(is_open));
    }

    #[tokio::test]
    async fn a_full_server_closes_anonymous_then_idle_connections_and_never_busy_ones() {
        let all = Connections::default();
        let (busy, idle, anonymous) = (admit(&all, 1, 3).await, admit(&all, 2, 3).await, admit(&all, 3, 3).await);
        busy.0.mark_authenticated(None);
        idle.0.mark_authenticated(None);
        let _watch = busy.0.begin_request();
        let mut later = Vec::new();
        for open in [[true, true, false], [true, false, false]] {
            let new = admit(&all, 4, 3).await;
            new.0.mark_authenticated(None);
            later.push((new.0.begin_request(), new));
            assert_eq!([&busy, &idle, &anonymous].map(is_open), open);
        }
        assert!(all.admit([10, 0, 0, 5].into(), 3).await.is_none());
    }

    #[test]
    fn a_host_is_an_ipv4_address_or_an_ipv6_network() {
        let of = |text: &str| host_address(text.parse().expect("an address")).to_string();
        assert_eq!([of("::ffff:10.0.0.1"), of("fd00:1:2:3:4::5")], ["10.0.0.1", "fd00:1:2:3::"]);
    }
}
