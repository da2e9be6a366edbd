//! A node's choice of its primary and its standby.
//!
//! Each node ranks the masters in its own random order, and a master's host ranks its own server first. The node wants
//! the best master that works as its primary, and the next as its standby. So the nodes spread evenly.
//!
//! A *move* swaps the two roles. It needs a standby that works, and of which a working primary does not warn. So two
//! masters that cannot reach each other do not pass a node back and forth.
//!
//! | the primary | the node moves |
//! | --- | --- |
//! | has failed, and the standby warns of it | when the standby calls |
//! | has failed only for this node | when the standby calls, after the node has asked for that |
//! | has failed, and the cluster is small, or the host is a master | at once |
//! | works, but the standby has a better rank | when the standby has time to call; to the host's own server at once |
//!
//! Only watches wait for a move, because resuming them is what costs. Other requests go to the standby as soon as the
//! primary has failed.

mod dial;

use std::sync::Arc;
use std::time::Duration;

use knarr_base::rng::{Rng, SeededRng};

use crate::protocol::{Member, Role, State, Status};
use dial::Need;

/// A node asks for a call after a random time in this range. By then the standby has noticed a master that is lost for
/// all nodes, so they need not ask.
const ASK_AFTER: (Duration, Duration) = (Duration::from_millis(2_500), Duration::from_secs(4));
/// A node moves without a call after a random time in this range. That exceeds what the slowest pace needs.
const CALL_OVERDUE: (Duration, Duration) = (Duration::from_secs(120), Duration::from_secs(180));
/// How long renewals avoid a master at which one has failed. It exceeds the longest interval of a Lease.
const RENEWALS_AVOID: Duration = Duration::from_secs(90);

/// A master's HOST:PORT.
pub type Address = Arc<str>;

/// Identifies one connection to a master.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkId(u64);

/// What has happened on a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The master has responded to `/readyz`. The status counts only while the link has no hold.
    Checked(Option<Member>, Status),
    /// The master has sent its status on the hold.
    Told(Status),
    /// The master has called the node.
    Called,
    /// The master has refused the hold.
    Refused,
    /// The master has not responded to `/readyz` in time. It may be only slow.
    Silent,
    RenewalFailed,
    /// The connection has failed or ended, or the master belongs to another group.
    Closed,
}

/// A link that the node must open or keep.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WantedLink {
    pub id: LinkId,
    pub address: Address,
    /// The role to state in the hold, and a number that changes if the same hold must be opened again. None until the
    /// master has responded.
    pub hold: Option<(Role, u32)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Seat {
    Primary,
    Standby,
}

#[derive(Debug)]
struct Link {
    id: LinkId,
    /// None until the master has responded.
    status: Option<Status>,
    is_held: bool,
    is_silent: bool,
    /// From its first status on, this standby has reported the primary lost, which reports another master lost.
    is_doubted: bool,
}

#[derive(Debug)]
struct Master {
    address: Address,
    /// Lower is better. It does not depend on the other masters, so a change of members moves few nodes.
    rank: u64,
    member: Option<Member>,
    /// False for a primary that has been removed from the list.
    is_listed: bool,
    is_serving: bool,
    /// A primary keeps its seat when its link closes.
    seat: Option<Seat>,
    link: Option<Link>,
    failures: u32,
    /// When the last dial began, or the last link failed.
    tried_at: Duration,
}

impl Master {
    const OWN_RANK: u64 = 0;

    fn is_own(&self) -> bool {
        self.rank == Self::OWN_RANK
    }

    fn status(&self) -> Option<&Status> {
        self.link.as_ref()?.status.as_ref()
    }

    /// The link, if the master has responded on it.
    fn open_link(&self) -> Option<LinkId> {
        self.status().and(self.link.as_ref()).map(|link| link.id)
    }

    fn is_dialing(&self) -> bool {
        self.link.is_some() && self.status().is_none()
    }

    /// The state that the master has reported, unless it has fallen silent since.
    fn state(&self) -> Option<State> {
        self.link.as_ref().filter(|link| !link.is_silent)?.status.as_ref().map(|status| status.state)
    }

    fn works(&self) -> bool {
        self.is_listed && self.state() == Some(State::Ready)
    }

    /// What this master says about others counts only while it works.
    fn trusted_status(&self) -> Option<&Status> {
        self.status().filter(|_| self.works())
    }

    fn warns_of(&self, other: &Self) -> bool {
        let peer = other.member.filter(|member| Some(*member) != self.member);
        self.trusted_status().zip(peer).is_some_and(|(status, peer)| status.warns_of(peer))
    }

    fn reports_lost(&self, other: &Self) -> bool {
        self.trusted_status().zip(other.member).is_some_and(|(status, peer)| status.lost.contains(&peer))
    }

    fn fail(&mut self, now: Duration) {
        self.link = None;
        self.seat = self.seat.filter(|seat| *seat == Seat::Primary);
        self.failures = self.failures.saturating_add(1);
        self.tried_at = now;
    }

    fn retry_at(&self, (first, longest): (Duration, Duration)) -> Duration {
        let Some(doublings) = self.failures.checked_sub(1) else { return Duration::ZERO };
        self.tried_at + first.saturating_mul(1 << doublings.min(16)).min(longest)
    }
}

/// The state of a move that has not happened yet.
#[derive(Debug, Default)]
struct PendingMove {
    is_called: bool,
    /// The node could not follow a call. A master calls only once on each hold, so the node needs a new hold.
    has_declined: bool,
    has_asked: bool,
    ask_at: Option<Duration>,
    overdue_at: Option<Duration>,
}

/// A node's masters. Call [`Choice::advance`] after each change, and again at the time that it returns.
#[derive(Debug)]
pub struct Choice {
    /// Sorted by rank.
    masters: Vec<Master>,
    own: Option<Address>,
    ranks: SeededRng,
    rng: SeededRng,
    /// None means all masters.
    serving: Option<Vec<Address>>,
    spread: Duration,
    lease_interval_seconds: Option<u32>,
    next_dial: Option<(Need, Duration)>,
    links_opened: u64,
    holds_repeated: u32,
    pending: PendingMove,
    /// The link that renewals avoid, and until when.
    avoided: Option<(LinkId, Duration)>,
    /// Until this time, the node's Lease is at risk, because a renewal has failed or has found no master.
    lease_at_risk_until: Duration,
}

impl Choice {
    /// `seed` decides the ranks and all delays. `own` is the server on this host, if any.
    #[must_use]
    pub fn new(seed: u64, own: Option<Address>) -> Self {
        let ranks = SeededRng::new(seed);
        let mut choice = Self {
            masters: Vec::new(),
            own: own.clone(),
            rng: ranks.child("delays"),
            ranks,
            serving: None,
            spread: Duration::ZERO,
            lease_interval_seconds: None,
            next_dial: None,
            links_opened: 0,
            holds_repeated: 0,
            pending: PendingMove::default(),
            avoided: None,
            lease_at_risk_until: Duration::ZERO,
        };
        choice.set_masters(own.as_slice());
        choice
    }

    /// Sets the list of masters. The own server is always included. An empty list is ignored: the list comes from a
    /// master, so at least one exists.
    pub fn set_masters(&mut self, addresses: &[Address]) {
        if addresses.is_empty() {
            return;
        }
        for master in &mut self.masters {
            master.is_listed = master.is_own() || addresses.contains(&master.address);
        }
        for address in addresses {
            if self.masters.iter().all(|master| master.address != *address) {
                let is_own = self.own.as_ref() == Some(address);
                self.masters.push(Master {
                    address: address.clone(),
                    rank: if is_own { Master::OWN_RANK } else { self.ranks.child(address).next_u64().max(1) },
                    member: None,
                    is_listed: true,
                    is_serving: self.serving.as_ref().is_none_or(|serving| serving.contains(address)),
                    seat: None,
                    link: None,
                    failures: 0,
                    tried_at: Duration::ZERO,
                });
            }
        }
        self.masters.sort_by_key(|master| master.rank);
    }

    /// Sets the masters that the cluster lists as serving. Others may have left the cluster, so they are dialed only if
    /// no master works. Until the first call, all count as serving.
    pub fn set_serving(&mut self, addresses: &[Address]) {
        for master in &mut self.masters {
            let is_serving = addresses.contains(&master.address);
            if is_serving && !master.is_serving {
                master.failures = 0;
            }
            master.is_serving = is_serving;
        }
        self.serving = Some(addresses.to_vec());
    }

    /// A request waits for a master. If the node has none and need not be paced, the next dials come without long pauses.
    pub fn hurry(&mut self) {
        if self.spread().is_zero() && self.requests_link().is_none() {
            self.masters.iter_mut().for_each(|master| master.failures = master.failures.min(1));
        }
    }

    /// A renewal has failed, or waits for a master. If none works, the node then dials without its usual delay.
    pub fn record_missed_renewal(&mut self, now: Duration) {
        self.lease_at_risk_until = now + RENEWALS_AVOID;
    }

    /// Whether the master on this link has not responded in time.
    #[must_use]
    pub fn is_silent(&self, id: LinkId) -> bool {
        self.masters.iter().filter_map(|master| master.link.as_ref()).any(|link| link.id == id && link.is_silent)
    }

    /// Records an event. Events of links that the node has dropped are ignored.
    pub fn handle(&mut self, id: LinkId, event: Event, now: Duration) {
        let has_link = |master: &Master| master.link.as_ref().is_some_and(|link| link.id == id);
        let Some(index) = self.masters.iter().position(has_link) else { return };
        let master = &mut self.masters[index];
        let Some(link) = &mut master.link else { return };
        match event {
            Event::Checked(member, status) => {
                master.member = member;
                link.is_silent = false;
                if !link.is_held {
                    self.record_status(index, status);
                }
                if self.masters[index].seat.is_none() {
                    self.place(index, now);
                }
            }
            Event::Told(status) => {
                let is_first = !std::mem::replace(&mut link.is_held, true);
                link.is_silent = false;
                self.spread = status.spread;
                self.record_status(index, status);
                self.weigh_report(index, is_first, now);
            }
            Event::Called => self.pending.is_called |= master.seat == Some(Seat::Standby),
            Event::Refused => {
                link.is_held = false;
                self.weigh_report(index, false, now);
            }
            Event::Silent => link.is_silent = true,
            Event::RenewalFailed => {
                self.avoided = Some((id, now + RENEWALS_AVOID));
                self.record_missed_renewal(now);
            }
            Event::Closed if master.is_dialing() => self.reject(index, now),
            Event::Closed => master.fail(now),
        }
    }

    /// Moves and dials as far as is due. Returns the time at which to call it again.
    pub fn advance(&mut self, now: Duration) -> Option<Duration> {
        self.avoided.take_if(|(_, until)| *until <= now);
        self.release_masters(now);
        if self.should_move(now) {
            self.swap();
            self.release_masters(now);
        }
        let dial_at = self.dial(now);
        let avoided_until = self.avoided.map(|(_, until)| until);
        [dial_at, self.pending.ask_at, self.pending.overdue_at, avoided_until].into_iter().flatten().min()
    }

    /// The links that must be open. All others must be closed, after their requests have ended.
    pub fn links(&self) -> impl Iterator<Item = WantedLink> {
        self.masters.iter().filter_map(|master| {
            let id = master.link.as_ref()?.id;
            let hold = master.status().and(master.seat).map(|seat| match seat {
                Seat::Primary => (Role::Primary, 0),
                Seat::Standby => (self.standby_role(master), self.holds_repeated),
            });
            Some(WantedLink { id, address: master.address.clone(), hold })
        })
    }

    /// The link for watches. None while the node waits for a call or has no master.
    #[must_use]
    pub fn watches_link(&self) -> Option<LinkId> {
        self.seated(Seat::Primary)?.open_link()
    }

    /// The link for other requests. None if the node has no master.
    #[must_use]
    pub fn requests_link(&self) -> Option<LinkId> {
        let successor = self.usable_standby().filter(|_| self.has_primary_failed());
        let standby = || self.seated(Seat::Standby)?.open_link();
        successor.and_then(Master::open_link).or_else(|| self.watches_link()).or_else(standby)
    }

    /// The link for Lease renewals. None if the node has no master.
    #[must_use]
    pub fn lease_link(&self) -> Option<LinkId> {
        let (usual, other) = match self.usable_standby() {
            Some(standby) => (standby.open_link(), self.requests_link()),
            None if self.has_primary_failed() => {
                (self.requests_link(), self.seated(Seat::Standby).and_then(Master::open_link))
            }
            None => (self.requests_link(), None),
        };
        let is_avoided = self.avoided.is_some_and(|(avoided, _)| Some(avoided) == usual);
        other.filter(|_| is_avoided).or(usual)
    }

    /// The link whose requests should be given up, because its master is lost and the other one works.
    #[must_use]
    pub fn lost_link(&self) -> Option<LinkId> {
        let (primary, standby) = (self.seated(Seat::Primary)?, self.seated(Seat::Standby)?);
        let (used, other) =
            if self.requests_link() == primary.open_link() { (primary, standby) } else { (standby, primary) };
        let is_lost = matches!(other.state(), None | Some(State::Unready)) || used.reports_lost(other);
        other.open_link().filter(|_| is_lost && used.works())
    }

    /// The standby's link, if the node could move there.
    #[must_use]
    pub fn standby_link(&self) -> Option<LinkId> {
        self.usable_standby()?.open_link()
    }

    /// Whether the node has no master, and the last attempt to reach each one has failed.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        self.requests_link().is_none() && self.masters.iter().all(|master| master.failures > 0)
    }

    #[must_use]
    pub fn has_single_master(&self) -> bool {
        self.masters.len() == 1
    }

    /// Whether the two best masters are the primary and the standby, in that order, and both work.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let mut seats = self.masters.iter().zip([Seat::Primary, Seat::Standby]);
        seats.all(|(master, seat)| master.seat == Some(seat) && master.works())
    }

    /// The Lease interval that a ready master has announced last.
    #[must_use]
    pub fn lease_interval_seconds(&self) -> Option<u32> {
        self.lease_interval_seconds
    }

    /// A master's host is not paced, because its controllers need a fast failover, and there are few such hosts.
    fn spread(&self) -> Duration {
        if self.own.is_some() { Duration::ZERO } else { self.spread }
    }

    fn seated(&self, seat: Seat) -> Option<&Master> {
        self.masters.iter().find(|master| master.seat == Some(seat))
    }

    fn is_usable(&self, master: &Master) -> bool {
        let is_doubted = master.link.as_ref().is_some_and(|link| link.is_doubted);
        // A virtual address, or that of a load balancer, leads to a master that has an address of its own too.
        let is_twin_of = |primary: &Master| {
            primary.address != master.address
                && !master.is_own()
                && primary.member.is_some()
                && primary.member == master.member
        };
        let is_opposed =
            |primary: &Master| primary.warns_of(master) || primary.works() && (is_doubted || is_twin_of(primary));
        master.works() && !self.seated(Seat::Primary).is_some_and(is_opposed)
    }

    fn usable_standby(&self) -> Option<&Master> {
        self.seated(Seat::Standby).filter(|standby| self.is_usable(standby))
    }

    fn standby_warns_of_primary(&self) -> bool {
        let both = self.usable_standby().zip(self.seated(Seat::Primary));
        both.is_some_and(|(standby, primary)| standby.warns_of(primary))
    }

    fn has_primary_failed(&self) -> bool {
        !self.seated(Seat::Primary).is_some_and(Master::works) || self.standby_warns_of_primary()
    }

    fn standby_role(&self, standby: &Master) -> Role {
        let primary = self.seated(Seat::Primary);
        let peer = primary.and_then(|primary| primary.member).unwrap_or(0);
        if self.pending.has_asked {
            Role::Needed(peer)
        } else if primary.is_some_and(|primary| standby.rank < primary.rank) {
            Role::Preferred(peer)
        } else {
            Role::Standby(peer)
        }
    }

    fn record_status(&mut self, index: usize, status: Status) {
        // A master that is back can be dialed without the pause that its failures have earned.
        let before = self.masters[index].status().cloned().unwrap_or_default();
        for other in &mut self.masters {
            if other.member.is_some_and(|member| before.warns_of(member) && !status.warns_of(member)) {
                other.failures = other.failures.min(1);
            }
        }
        if status.state == State::Ready {
            self.lease_interval_seconds = status.lease_interval_seconds;
        }
        if let Some(link) = &mut self.masters[index].link {
            link.status = Some(status);
        }
    }

    /// Decides whether to believe a standby that reports the primary lost. If each master reports the next one, a node
    /// that believed them all would circle. Such a node finds out by itself whether its primary works.
    fn weigh_report(&mut self, index: usize, is_first: bool, now: Duration) {
        let is_suspicious = self.seated(Seat::Primary).is_some_and(|primary| {
            self.masters[index].reports_lost(primary)
                && primary.trusted_status().is_some_and(|status| !status.lost.is_empty())
        });
        let master = &mut self.masters[index];
        let Some(link) = &mut master.link else { return };
        link.is_doubted = is_suspicious && (is_first || link.is_doubted);
        if link.is_doubted && is_first {
            master.failures = master.failures.saturating_add(1);
            master.tried_at = now;
        } else if self.is_usable(&self.masters[index]) {
            self.masters[index].failures = 0;
        }
    }

    /// Gives a master that has responded a seat, or drops its link.
    fn place(&mut self, index: usize, now: Duration) {
        let new = &self.masters[index];
        let (is_usable, standby) = (self.is_usable(new), self.seated(Seat::Standby));
        let is_wanted = standby.is_none_or(|old| is_usable && (!self.is_usable(old) || new.rank < old.rank));
        if !is_wanted {
            return self.reject(index, now);
        }
        let seat = if self.watches_link().is_none() { Seat::Primary } else { Seat::Standby };
        if let Some(old) = self.masters.iter_mut().find(|master| master.seat == Some(seat)) {
            old.seat = None;
            old.link = None;
        }
        self.masters[index].seat = Some(seat);
        self.pending = PendingMove::default();
    }

    /// Ends a dial that has led to nothing. If the primary is gone, even a standby that is not ready is better than no
    /// master: it can serve reads from its cache.
    fn reject(&mut self, index: usize, now: Duration) {
        self.masters[index].fail(now);
        if self.watches_link().is_none() && self.seated(Seat::Standby).is_some() && self.usable_standby().is_none() {
            self.swap();
        }
    }

    /// Drops the masters that are no longer listed, except the primary, and a standby that is about to stop.
    fn release_masters(&mut self, now: Duration) {
        self.masters.retain(|master| master.is_listed || master.seat == Some(Seat::Primary));
        for master in &mut self.masters {
            if master.seat == Some(Seat::Standby) && master.state() == Some(State::Leaving) {
                master.fail(now);
            }
        }
    }

    fn swap(&mut self) {
        for master in &mut self.masters {
            master.seat = match master.seat {
                Some(Seat::Standby) => Some(Seat::Primary),
                Some(Seat::Primary) if master.open_link().is_some() => Some(Seat::Standby),
                _ => None,
            };
        }
        self.pending = PendingMove::default();
    }

    /// Decides whether to move now. Otherwise prepares a move, if one is needed.
    fn should_move(&mut self, now: Duration) -> bool {
        let is_called = std::mem::take(&mut self.pending.is_called);
        let has_declined = self.pending.has_declined || is_called;
        let (Some(primary), Some(standby)) = (self.seated(Seat::Primary), self.usable_standby()) else {
            self.pending = PendingMove { has_declined, ..PendingMove::default() };
            return false;
        };
        let has_failed = self.has_primary_failed();
        let is_paced = !self.spread().is_zero() && standby.link.as_ref().is_some_and(|link| link.is_held);
        let is_overdue = self.pending.overdue_at.is_some_and(|at| at <= now);
        let must_leave = has_failed && (is_called || !is_paced || is_overdue);
        if must_leave || standby.rank < primary.rank && (is_called || standby.is_own()) {
            return true;
        }
        let is_alone = has_failed && !self.standby_warns_of_primary();
        let (pending, rng) = (&mut self.pending, &mut self.rng);
        let mut timer = |at: Option<Duration>, range| at.unwrap_or_else(|| now + draw(rng, range));
        pending.has_declined = has_declined;
        pending.has_asked &= has_failed;
        pending.overdue_at = has_failed.then(|| timer(pending.overdue_at, CALL_OVERDUE));
        pending.ask_at = (has_declined || is_alone && !pending.has_asked).then(|| timer(pending.ask_at, ASK_AFTER));
        if pending.ask_at.take_if(|at| *at <= now).is_some() {
            pending.has_declined = false;
            pending.has_asked = has_failed;
            self.holds_repeated = self.holds_repeated.wrapping_add(1);
        }
        false
    }
}

/// A random duration in the range.
fn draw(rng: &mut SeededRng, (least, most): (Duration, Duration)) -> Duration {
    least + Duration::from_millis(rng.below(most.saturating_sub(least).as_millis() as u64))
}
