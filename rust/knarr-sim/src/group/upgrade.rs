//! Simulates an upgrade while faults occur. Each restart installs either the previous or the current release, so hosts
//! switch back and forth. The feature level must not rise until an administrator finishes the upgrade. The
//! administrator does so after the last fault.

use knarr_base::{MemberId, Rng};
use knarr_replica::LEVEL;

use super::{Event, GroupBug, GroupReport, GroupSimulation, HEALING_MS, ProcessInput, simulate};
use crate::invariants::Verdict;

const PREVIOUS_LEVEL: u32 = LEVEL - 1;
const FINISH_RETRY_MS: u64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Upgrade {
    /// The store is new, and the previous release has not set its feature level yet.
    Founding,
    Held,
    Finishing,
}

/// Like [`super::run_group`], for a group that begins with the previous release.
pub fn run_upgrade(seed: u64, members: u64) -> Result<GroupReport, String> {
    let world = GroupSimulation::new(seed, members, GroupBug::None);
    simulate(GroupSimulation { upgrade: Some(Upgrade::Founding), ..world }, seed, members)
}

impl GroupSimulation {
    /// Chooses the release of a host that is about to start.
    pub(super) fn install_release(&mut self, id: MemberId) {
        let Some(upgrade) = self.upgrade else { return };
        let Some(host) = self.hosts.get_mut(&id).filter(|host| host.process.is_none()) else { return };
        let is_previous = self.healed_at.is_none() && (upgrade == Upgrade::Founding || self.rng.chance(0.3));
        let level = if is_previous { PREVIOUS_LEVEL } else { LEVEL };
        self.report.downgrades += u64::from(host.incarnation > 0 && level < host.options.level);
        host.options.level = level;
    }

    pub(super) fn check_level(&mut self, level: u32) -> Verdict {
        match self.upgrade {
            Some(Upgrade::Founding) if level == PREVIOUS_LEVEL => self.upgrade = Some(Upgrade::Held),
            Some(Upgrade::Held) if level > PREVIOUS_LEVEL => return Err("the feature level rose by itself".into()),
            _ => {}
        }
        Ok(())
    }

    /// Restarts the hosts that still run the previous release, and plans the end of the upgrade.
    pub(super) fn upgrade_remaining_hosts(&mut self) {
        if self.upgrade.is_none() {
            return;
        }
        let previous = self.hosts.values().filter(|host| host.process.is_some() && host.options.level < LEVEL);
        for id in previous.map(|host| host.id).collect::<Vec<_>>() {
            self.stop_process(id);
        }
        self.schedule_at(self.now + HEALING_MS / 2, Event::FinishUpgrade);
    }

    /// Asks a random member to raise the feature level. This is repeated, because the command may be lost.
    pub(super) fn finish_upgrade(&mut self) {
        self.upgrade = Some(Upgrade::Finishing);
        if let Some(id) = self.random_running_host().filter(|_| !self.clients_stopped) {
            self.repeat_handshakes();
            self.deliver(id, ProcessInput::FinishUpgrade);
            self.schedule_at(self.now + FINISH_RETRY_MS, Event::FinishUpgrade);
        }
    }

    pub(super) fn handshake_of(&self, id: MemberId) -> ProcessInput {
        ProcessInput::Level(id, self.hosts[&id].options.level)
    }

    /// Repeats the handshakes between all running members. Real members do so after each broken connection, but the
    /// simulated network has no connections that could break.
    pub(super) fn repeat_handshakes(&mut self) {
        let running: Vec<MemberId> =
            self.hosts.values().filter(|host| host.process.is_some()).map(|host| host.id).collect();
        for from in &running {
            for to in running.iter().filter(|to| *to != from) {
                self.deliver(*to, self.handshake_of(*from));
            }
        }
    }
}
