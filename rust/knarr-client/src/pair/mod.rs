//! A node's connections to its primary and its standby master. knarr-standby explains the protocol, and decides.
//!
//! ```text
//!   link.rs    one connection: /readyz, then the hold  --- events --->  knarr_standby::Choice
//!   route.rs   requests, watches, renewals  <--- where each goes ---------'
//!   relay.rs   the TCP connections of the host's other programs
//! ```
//!
//! A recovery or restore creates a new [`Group`] of masters. A master of an earlier or unrelated group counts as gone,
//! even if no other master responds.

mod link;
mod relay;
mod route;

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use knarr_standby::{Address, Choice, Event, Group, LinkId, Readiness, Role, State, Status};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::{Client, Error};
use link::Link;
pub(crate) use route::{Moved, Route};

/// How many lost links are remembered after they were dropped, so that their requests can still notice the loss.
const DROPPED_LINKS_MAX: usize = 4;
/// After this time without a response to `/readyz`, a master counts as silent.
const SILENCE: Duration = Duration::from_secs(5);

/// What a connection to a master is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    Requests,
    /// The second connection to a cluster's only master, so that a renewal does not wait behind large responses.
    Lease,
}

/// Returns a client with the master at this HOST:PORT as its only server. It is called for each dial.
pub type Connect = Arc<dyn Fn(&str, Lane) -> Result<Client, Error> + Send + Sync>;

/// The settings of a [`MasterPair`].
#[derive(Clone, Default)]
pub struct PairOptions {
    /// The HOST:PORT of the server on this host, which is the primary whenever it is ready.
    pub own: Option<String>,
    /// Decides the order of the masters, and all delays. By default it is random.
    pub seed: Option<u64>,
    /// Lets several pairs share connections. By default, each dial opens a connection.
    pub connect: Option<Connect>,
    /// Replaces the time after which a master counts as silent.
    pub silence: Option<Duration>,
    /// Whether to log each change of masters. Tens of thousands of hollow nodes do not.
    pub is_logged: bool,
}

/// Where one kind of request goes.
#[derive(Clone)]
struct Target {
    link: LinkId,
    address: Address,
    client: Client,
}

/// What requests need to know of the choice.
#[derive(Clone, Default)]
struct Routes {
    watches: Option<Target>,
    requests: Option<Target>,
    lease: Option<Target>,
    open: Vec<LinkId>,
    /// The links whose requests are given up.
    lost: Vec<LinkId>,
    /// Counts the dials that have failed while no master was reachable.
    failures: u64,
    last_failure: Option<Error>,
}

/// The handle of a running [`Link`], which ends when this value is dropped.
struct LinkHandle {
    target: Target,
    second_connection: Option<Client>,
    /// The group of the master, once it has responded.
    group: Option<Option<Group>>,
    hold: watch::Sender<Option<(Role, u32)>>,
    suspected: Arc<Notify>,
}

struct PairState {
    choice: Choice,
    links: Vec<LinkHandle>,
    /// The links that the pair's task has yet to start.
    starting: Vec<Link>,
    /// The newest group that had a ready master.
    group: Option<Group>,
    lost_and_dropped: Vec<LinkId>,
    /// The error of a link that has just closed.
    failure: Option<Error>,
    has_new_connection: bool,
    is_running: bool,
    due: Option<Duration>,
}

struct Shared {
    connect: Connect,
    silence: Duration,
    is_logged: bool,
    created: Instant,
    state: Mutex<PairState>,
    routes: watch::Sender<Routes>,
    /// Counts how often the watches have got a new master.
    moves: watch::Sender<u64>,
    /// Wakes the pair's task, which starts links and keeps the time.
    changed: Notify,
}

/// Keeps connections to two masters, from [`MasterPair::start`] until it is dropped.
pub struct MasterPair {
    shared: Arc<Shared>,
    base: Client,
    tasks: Mutex<Vec<AbortHandle>>,
}

impl MasterPair {
    /// Creates a pair. Its connections have the credentials and settings of `base`, but not its servers.
    pub fn new(base: &Client, options: PairOptions) -> Self {
        let template = base.clone();
        let seed = options.seed.unwrap_or_else(|| RandomState::new().hash_one(0));
        let state = PairState {
            choice: Choice::new(seed, options.own.map(Address::from)),
            links: Vec::new(),
            starting: Vec::new(),
            group: None,
            lost_and_dropped: Vec::new(),
            failure: None,
            has_new_connection: false,
            is_running: false,
            due: None,
        };
        let shared = Shared {
            connect: options.connect.unwrap_or_else(|| Arc::new(move |address, _| template.for_master(address))),
            silence: options.silence.unwrap_or(SILENCE),
            is_logged: options.is_logged,
            created: Instant::now(),
            state: Mutex::new(state),
            routes: watch::Sender::default(),
            moves: watch::Sender::new(0),
            changed: Notify::new(),
        };
        Self { shared: Arc::new(shared), base: base.clone(), tasks: Mutex::default() }
    }

    /// Begins to connect. Must be called within a tokio runtime. Calls after the first have no effect.
    pub fn start(&self) {
        if !self.shared.update(|state, _| std::mem::replace(&mut state.is_running, true)) {
            self.tasks.lock().push(tokio::spawn(run(self.shared.clone())).abort_handle());
        }
    }

    /// Relays the connections of `listener` to the master that gets the requests. Must be called within a tokio runtime.
    pub fn relay(&self, listener: std::net::TcpListener) -> std::io::Result<()> {
        let listener = tokio::net::TcpListener::from_std(listener)?;
        self.tasks.lock().push(tokio::spawn(relay::accept(self.shared.clone(), listener)).abort_handle());
        Ok(())
    }

    /// Sets the masters, HOST:PORT each. An empty list is ignored.
    pub fn set_masters(&self, masters: &[impl AsRef<str>]) {
        self.shared.update(|state, _| state.choice.set_masters(&to_addresses(masters)));
    }

    /// Sets the masters that the cluster lists as serving. While the primary works, only these become the standby.
    /// Until the first call, all count as serving.
    pub fn set_serving(&self, masters: &[impl AsRef<str>]) {
        self.shared.update(|state, _| state.choice.set_serving(&to_addresses(masters)));
    }

    /// Sets the group that this host knew before. Call it before [`MasterPair::start`].
    pub fn set_group(&self, group: Group) {
        self.shared.state.lock().group = Some(group);
    }

    /// The newest group that had a ready master.
    pub fn group(&self) -> Option<Group> {
        self.shared.state.lock().group.clone()
    }

    /// A client for requests and watches. A watch fails when the node moves, and can be resumed at once. While the node
    /// waits for its call, a new watch waits too.
    pub fn requests(&self) -> Client {
        self.base.routed(Route::new(self.shared.clone(), Lane::Requests))
    }

    /// A client for the Lease. After a request has failed, the next one goes to the other master.
    pub fn lease(&self) -> Client {
        self.base.routed(Route::new(self.shared.clone(), Lane::Lease))
    }

    /// The master that has the watches. None while the node waits for its call, or no master responds.
    pub fn primary(&self) -> Option<Address> {
        self.shared.routes.borrow().watches.as_ref().map(|target| target.address.clone())
    }

    /// The master to which the node could move now.
    pub fn standby(&self) -> Option<Address> {
        let state = self.shared.state.lock();
        state.choice.standby_link().and_then(|id| state.link(id)).map(|link| link.target.address.clone())
    }

    /// Whether the node uses its two best masters, in their order. Once all nodes do, the masters are balanced.
    pub fn is_settled(&self) -> bool {
        self.shared.state.lock().choice.is_settled()
    }

    /// Subscribes to the number of times that the node has got a primary.
    pub fn watch_moves(&self) -> watch::Receiver<u64> {
        self.shared.moves.subscribe()
    }

    /// How often the masters want the Lease renewed; None if they do not say.
    pub fn lease_interval_seconds(&self) -> Option<u32> {
        self.shared.state.lock().choice.lease_interval_seconds()
    }
}

impl Drop for MasterPair {
    fn drop(&mut self) {
        self.tasks.lock().iter().for_each(AbortHandle::abort);
        let mut state = self.shared.state.lock();
        state.is_running = false;
        let lost = state.links.drain(..).map(|link| link.target.link).collect();
        self.shared.routes.send_replace(Routes { lost, ..Routes::default() });
    }
}

fn to_addresses(masters: &[impl AsRef<str>]) -> Vec<Address> {
    masters.iter().map(|master| master.as_ref().into()).collect()
}

/// Runs the links, and advances the choice when that is due.
async fn run(shared: Arc<Shared>) {
    let mut links = FuturesUnordered::new();
    loop {
        let (starting, due) = {
            let mut state = shared.state.lock();
            (std::mem::take(&mut state.starting), state.due)
        };
        links.extend(starting.into_iter().map(|link| link.run(&shared)));
        tokio::select! {
            () = shared.changed.notified() => {}
            Some(()) = links.next() => {}
            () = tokio::time::sleep_until(shared.created + due.unwrap_or_default()), if due.is_some() => {
                shared.update(|_, _| ());
            }
        }
    }
}

impl PairState {
    fn link(&self, id: LinkId) -> Option<&LinkHandle> {
        self.links.iter().find(|link| link.target.link == id)
    }

    fn link_mut(&mut self, id: LinkId) -> Option<&mut LinkHandle> {
        self.links.iter_mut().find(|link| link.target.link == id)
    }

    fn close(&mut self, id: LinkId, error: Error, now: Duration) {
        if self.link(id).is_some() {
            self.choice.handle(id, Event::Closed, now);
            self.failure = Some(error);
        }
    }

    /// Adopts the group of a ready master if it is newer, and closes the links to masters of other groups.
    fn check_groups(&mut self, reporter: LinkId, is_ready: bool, now: Duration) {
        if let Some(theirs) = self.link(reporter).filter(|_| is_ready).and_then(|link| link.group.clone()?)
            && self.group.as_ref().is_none_or(|known| theirs.founded > known.founded)
        {
            self.group = Some(theirs);
        }
        let Some(known) = &self.group else { return };
        let is_foreign = |link: &&LinkHandle| link.group.as_ref().is_some_and(|theirs| !known.admits(theirs.as_ref()));
        let foreign: Vec<Target> = self.links.iter().filter(is_foreign).map(|link| link.target.clone()).collect();
        for Target { link, address, .. } in foreign {
            let why = format!("https://{address}: this master belongs to an earlier or unrelated group of masters");
            self.remember_lost(link);
            self.close(link, Error::Unreachable(why), now);
        }
    }

    fn remember_lost(&mut self, id: LinkId) {
        self.lost_and_dropped.insert(0, id);
        self.lost_and_dropped.truncate(DROPPED_LINKS_MAX);
    }
}

impl Shared {
    /// Changes the state, and then carries out what the choice wants.
    fn update<T>(&self, change: impl FnOnce(&mut PairState, Duration) -> T) -> T {
        let mut state = self.state.lock();
        let now = self.created.elapsed();
        let result = change(&mut state, now);
        if state.is_running {
            state.due = state.choice.advance(now);
            self.open_and_close_links(&mut state, now);
            self.publish_routes(&mut state);
            self.changed.notify_one();
        }
        result
    }

    fn report(&self, id: LinkId, event: Event) {
        self.update(|state, now| {
            if let Event::Told(status) = &event {
                state.check_groups(id, status.state == State::Ready, now);
            }
            let is_silent = state.choice.is_silent(id);
            // The renewal's connection may be dead and still look open, so the next one gets another.
            if let (Event::RenewalFailed, Some(link)) = (&event, state.link_mut(id))
                && link.second_connection.take().is_none()
                && is_silent
            {
                link.target.client.close();
            }
            state.choice.handle(id, event, now);
        });
    }

    fn report_readiness(&self, id: LinkId, readiness: Readiness) {
        self.update(|state, now| {
            let (group, member) = readiness.member.clone().unzip();
            let Some(link) = state.link_mut(id) else { return };
            link.group = Some(group);
            state.check_groups(id, readiness.ready, now);
            let status = Status {
                state: readiness.state(),
                lease_interval_seconds: readiness.lease_interval_seconds,
                ..Status::default()
            };
            state.choice.handle(id, Event::Checked(member, status), now);
        });
    }

    fn report_closed(&self, id: LinkId, error: &Error) {
        self.update(|state, now| {
            if self.is_logged && state.link(id).is_some_and(|link| link.group.is_some()) {
                tracing::info!(%error, "lost the connection to a master");
            }
            state.close(id, Error::Unreachable(error.to_string()), now);
        });
    }

    /// The host's group, if earlier groups exist whose masters may have the same addresses.
    fn group_with_predecessors(&self) -> Option<Group> {
        self.state.lock().group.clone().filter(|group| group.founded > 0)
    }

    /// Has a master checked, because a request has failed there or takes long.
    fn suspect(&self, id: LinkId) {
        if let Some(link) = self.state.lock().link(id) {
            link.suspected.notify_one();
        }
    }

    fn open_and_close_links(&self, state: &mut PairState, now: Duration) {
        let wanted: Vec<_> = state.choice.links().collect();
        let is_dropped = |link: &mut LinkHandle| wanted.iter().all(|wanted| wanted.id != link.target.link);
        for link in state.links.extract_if(.., is_dropped).collect::<Vec<_>>() {
            if self.routes.borrow().lost.contains(&link.target.link) {
                state.remember_lost(link.target.link);
            }
        }
        for wanted in wanted {
            if let Some(link) = state.link(wanted.id) {
                link.hold.send_if_modified(|hold| std::mem::replace(hold, wanted.hold) != wanted.hold);
                continue;
            }
            match (self.connect)(&wanted.address, Lane::Requests) {
                Ok(client) => {
                    let target = Target { link: wanted.id, address: wanted.address, client };
                    let (hold, suspected) = (watch::Sender::new(None), Arc::new(Notify::new()));
                    state.starting.push(Link::new(target.clone(), hold.subscribe(), suspected.clone()));
                    state.links.push(LinkHandle { target, second_connection: None, group: None, hold, suspected });
                }
                Err(error) => {
                    state.choice.handle(wanted.id, Event::Closed, now);
                    state.failure = Some(error);
                    state.due = Some(now);
                }
            }
        }
    }

    fn lease_target(&self, state: &mut PairState) -> Option<Target> {
        let is_single = state.choice.has_single_master();
        let link = state.link_mut(state.choice.lease_link()?)?;
        let had_one = link.second_connection.is_some();
        if had_one != is_single {
            link.second_connection =
                is_single.then(|| (self.connect)(&link.target.address, Lane::Lease).ok()).flatten();
        }
        let client = link.second_connection.as_ref().unwrap_or(&link.target.client).clone();
        let target = Target { client, ..link.target.clone() };
        state.has_new_connection |= had_one != is_single;
        Some(target)
    }

    fn publish_routes(&self, state: &mut PairState) {
        let lease = self.lease_target(state);
        let has_new_connection = std::mem::take(&mut state.has_new_connection);
        let failure = state.failure.take().filter(|_| state.choice.is_cut_off());
        let target = |id: Option<LinkId>| Some(state.link(id?)?.target.clone());
        let (watches, requests) = (target(state.choice.watches_link()), target(state.choice.requests_link()));
        let open: Vec<_> = state.links.iter().map(|link| link.target.link).collect();
        let lost: Vec<_> = state.lost_and_dropped.iter().copied().chain(state.choice.lost_link()).collect();
        let link_of = |target: &Option<Target>| target.as_ref().map(|target| target.link);
        let has_moved = watches.is_some() && link_of(&watches) != link_of(&self.routes.borrow().watches);
        if let Some(Target { address, .. }) = watches.as_ref().filter(|_| has_moved && self.is_logged) {
            tracing::info!(master = %address, "switching to another master");
        }
        self.routes.send_if_modified(|routes| {
            let has_changed = has_new_connection
                || failure.is_some()
                || [&watches, &requests, &lease].map(link_of)
                    != [&routes.watches, &routes.requests, &routes.lease].map(link_of)
                || (&open, &lost) != (&routes.open, &routes.lost);
            let failures = routes.failures + u64::from(failure.is_some());
            let last_failure = failure.or(routes.last_failure.take()).filter(|_| requests.is_none());
            *routes = Routes { watches, requests, lease, open, lost, failures, last_failure };
            has_changed
        });
        if has_moved {
            self.moves.send_modify(|count| *count += 1);
        }
    }
}
