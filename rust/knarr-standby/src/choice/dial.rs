//! Which master a node dials, and when. In a large cluster, each dial waits for a random time, because a handshake is
//! the most expensive thing that a node asks of a master.

use std::time::Duration;

use super::{Choice, Link, LinkId, Master, Seat, draw};
use crate::protocol::State;

/// If no master works, the next one is dialed after this time, so that a silent one causes little delay.
const DIAL_STAGGER: Duration = Duration::from_secs(1);
/// The first and the longest pause before a master is dialed again, if the node has no connection at all, or the master
/// is its own server. The pause doubles with each failure.
const URGENT_RETRY: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));
/// The same if the node has a master that works.
const CALM_RETRY: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(30));
/// The longest delay of a dial for which the Lease waits. The renewals of different nodes are spread already.
const LEASE_DELAY_MAX: Duration = Duration::from_secs(2);

/// Why a node dials, the most urgent reason first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    /// No master works, and a renewal has failed.
    Lease,
    /// No master works.
    Master,
    /// The primary is about to stop, and there is no standby.
    Successor,
    Standby,
    BetterStandby,
}

impl Choice {
    /// Returns None while the node only waits for a call.
    fn need(&self, now: Duration) -> Option<Need> {
        if self.usable_standby().is_some() {
            return (!self.has_primary_failed()).then_some(Need::BetterStandby);
        }
        Some(match self.seated(Seat::Primary).and_then(Master::state) {
            Some(State::Leaving) => Need::Successor,
            _ if self.has_primary_failed() && now < self.lease_at_risk_until => Need::Lease,
            _ if self.has_primary_failed() => Need::Master,
            _ => Need::Standby,
        })
    }

    /// Whether a master says that it is not ready. Probably none is, and they need their time for an election. That master
    /// will say when it is ready.
    fn has_unready_master(&self) -> bool {
        self.masters.iter().any(|master| master.state() == Some(State::Unready))
    }

    /// The time from which a master may be dialed. None if that would not meet the need.
    fn dialable_at(&self, master: &Master, need: Need) -> Option<Duration> {
        let is_warned_of = self.seated(Seat::Primary).is_some_and(|primary| primary.warns_of(master));
        let is_promising = (master.is_serving || master.is_own()) && !is_warned_of;
        let is_suitable = match need {
            Need::Lease | Need::Master | Need::Successor => true,
            Need::Standby => is_promising,
            Need::BetterStandby => is_promising && self.seated(Seat::Standby).is_some_and(|old| master.rank < old.rank),
        };
        let pauses = match need {
            _ if master.is_own() || self.requests_link().is_none() => URGENT_RETRY,
            Need::Lease | Need::Master if self.has_unready_master() => {
                (URGENT_RETRY.0.max(self.spread()), URGENT_RETRY.1.max(self.spread()))
            }
            Need::Lease | Need::Master | Need::Successor => URGENT_RETRY,
            Need::Standby | Need::BetterStandby => CALM_RETRY,
        };
        (is_suitable && master.is_listed && master.link.is_none()).then(|| master.retry_at(pauses))
    }

    /// The range of the random delay before a dial. The first seconds after a loss are left to the moves.
    fn dial_delay(&self, need: Need) -> (Duration, Duration) {
        let spread = self.spread();
        match need {
            Need::Lease => (Duration::ZERO, LEASE_DELAY_MAX.min(spread / 4)),
            Need::Master if self.has_unready_master() => (Duration::ZERO, spread),
            Need::Master => (Duration::ZERO, spread / 4),
            Need::Successor => (Duration::ZERO, spread * 2 / 3),
            Need::Standby => (spread / 4, spread),
            Need::BetterStandby => (spread / 2, spread * 2),
        }
    }

    /// Starts a dial if one is due. Returns the time at which another may be due.
    pub(super) fn dial(&mut self, now: Duration) -> Option<Duration> {
        let is_dialing = self.masters.iter().any(Master::is_dialing);
        let Some(need) = self.need(now) else {
            self.next_dial = None;
            return None;
        };
        if is_dialing && need >= Need::Standby {
            return None;
        }
        let times = || self.masters.iter().map(|master| self.dialable_at(master, need)).enumerate();
        let dialable = times().filter(|(_, at)| at.is_some_and(|at| at <= now)).map(|(index, _)| index);
        // Masters that have failed take turns, so that silent ones cannot starve one that is back. Among the others, the
        // first has the best rank.
        let failed_at = |master: &Master| (master.failures > 0).then_some(master.tried_at);
        let Some(best) = dialable.min_by_key(|index| failed_at(&self.masters[*index])) else {
            let retry_at = times().filter_map(|(_, at)| at).min();
            self.next_dial = self.next_dial.filter(|_| is_dialing);
            return retry_at;
        };
        let range = self.dial_delay(need);
        let due = match self.next_dial {
            // After a failed dial, the next master is tried without another delay.
            Some((known, at)) if known == need => at,
            Some((known, at)) if known > need && at <= now + range.1 => at,
            _ => now + draw(&mut self.rng, range),
        };
        self.next_dial = Some((need, due));
        if due > now {
            return Some(due);
        }
        let last_dial = self.masters.iter().filter(|master| master.is_dialing()).map(|master| master.tried_at).max();
        if let Some(staggered) = last_dial.map(|at| at + DIAL_STAGGER).filter(|at| *at > now) {
            return Some(staggered);
        }
        self.links_opened += 1;
        let master = &mut self.masters[best];
        let id = LinkId(self.links_opened);
        master.link = Some(Link { id, status: None, is_held: false, is_silent: false, is_doubted: false });
        master.tried_at = now;
        Some(now + DIAL_STAGGER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Address, Event, Status};

    const SECOND: Duration = Duration::from_secs(1);

    fn choice_among(seed: u64, count: usize) -> Choice {
        let mut choice = Choice::new(seed, None);
        choice.set_masters(&(0..count).map(|number| Address::from(number.to_string())).collect::<Vec<_>>());
        choice
    }

    fn dialing(choice: &Choice) -> Vec<LinkId> {
        choice.links().filter(|link| link.hold.is_none()).map(|link| link.id).collect()
    }

    /// A node of the largest cluster, whose first two dials have reached these members.
    fn connected_to(seed: u64, members: [u64; 2]) -> (Choice, [LinkId; 2]) {
        let mut choice = choice_among(seed, 3);
        let ready = Status { state: State::Ready, spread: 60 * SECOND, ..Status::default() };
        let links = members.map(|member| {
            choice.advance(Duration::ZERO);
            let link = dialing(&choice)[0];
            choice.handle(link, Event::Checked(Some(member), ready.clone()), Duration::ZERO);
            link
        });
        for link in links {
            choice.handle(link, Event::Told(ready.clone()), Duration::ZERO);
        }
        (choice, links)
    }

    #[test]
    fn a_failed_renewal_cuts_the_delay_of_a_dial_short() {
        for seed in 0..20 {
            let (mut choice, links) = connected_to(seed, [1, 2]);
            links.into_iter().for_each(|link| choice.handle(link, Event::Silent, SECOND));
            choice.advance(SECOND);
            choice.handle(links[0], Event::RenewalFailed, SECOND);
            choice.advance(SECOND);
            choice.advance(SECOND + LEASE_DELAY_MAX);
            assert_eq!(dialing(&choice).len(), 1, "seed {seed}");
        }
    }

    #[test]
    fn the_primary_at_another_address_is_no_standby() {
        assert!(connected_to(0, [1, 2]).0.standby_link().is_some());
        assert!(connected_to(0, [1, 1]).0.standby_link().is_none());
    }

    #[test]
    fn silent_addresses_do_not_starve_the_one_with_the_worst_rank() {
        let mut choice = choice_among(0, 16);
        let mut began = std::collections::BTreeMap::new();
        for now in (0..60).map(|second| second * SECOND) {
            choice.advance(now);
            for link in dialing(&choice) {
                if now >= *began.entry(link).or_insert(now) + 5 * SECOND {
                    choice.handle(link, Event::Closed, now);
                }
            }
        }
        assert!(choice.masters.iter().all(|master| master.failures >= 2));
    }
}
