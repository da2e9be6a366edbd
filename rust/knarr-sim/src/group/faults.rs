//! The faults of a group, and the operations of its administrators.

use knarr_base::{MemberId, Rng};
use knarr_raft::{Change, Member};

use super::{Event, GroupSimulation, HEALING_MS, ProcessInput};

/// The allowed number of voters.
const VOTER_COUNT_RANGE: std::ops::RangeInclusive<usize> = 1..=6;

impl GroupSimulation {
    /// Ends all faults.
    pub(super) fn heal(&mut self) {
        self.healed_at = Some(self.now);
        self.pause_ms = 100;
        self.network.heal();
        self.upgrade_remaining_hosts();
        let down: Vec<MemberId> =
            self.hosts.iter().filter(|(_, host)| host.process.is_none()).map(|(id, _)| *id).collect();
        for host in self.hosts.values() {
            if !host.disk.is_off() {
                host.disk.cancel_failure();
            }
            host.disk.set_full(false);
            host.disk.set_sync_ms(0);
        }
        for id in down {
            self.schedule_within(50, Event::Start(id));
        }
        self.schedule_at(self.now + HEALING_MS, Event::StopClients);
    }

    /// Injects one fault, and plans the next.
    pub(super) fn inject_fault(&mut self) {
        if self.healed_at.is_some() {
            return;
        }
        self.schedule_within(2 * self.fault_ms, Event::Fault);
        let Some(id) = self.random_running_host() else { return };
        match self.rng.below(16) {
            0..=2 => self.partition(id),
            3..=5 => self.schedule_crash(id),
            6 => self.stop_process(id),
            7 => {
                if let Some(host) = self.hosts.get_mut(&id) {
                    host.loses_power = true;
                }
                self.stop_process(id);
            }
            8 if self.rng.chance(0.3) => {
                // All hosts lose power.
                for id in self.hosts.keys().copied().collect::<Vec<_>>() {
                    if let Some(host) = self.hosts.get_mut(&id).filter(|host| host.process.is_some()) {
                        host.loses_power = true;
                        self.stop_process(id);
                    }
                }
            }
            8 | 9 => {
                let (full, slow) = (self.rng.chance(0.4), self.rng.below(200));
                self.hosts[&id].disk.set_full(full);
                self.hosts[&id].disk.set_sync_ms(slow);
                self.schedule_within(6_000, Event::RepairDisk(id));
            }
            10 => {
                // A connection is closed, while both of its hosts are running.
                if let Some(other) = self.random_running_host().filter(|other| *other != id) {
                    self.schedule_within(20, Event::Arrive(id, ProcessInput::Disconnected(other)));
                    self.schedule_within(20, Event::Arrive(other, ProcessInput::Unreachable(id)));
                }
            }
            11 if self.rng.chance(0.5) => self.deliver(id, ProcessInput::TransferLeadership),
            11 => {
                // Pause the process for up to five seconds.
                let until = self.now + self.rng.below(5_000);
                if let Some(process) = self.hosts.get_mut(&id).and_then(|host| host.process.as_mut()) {
                    process.busy_until = process.busy_until.max(until);
                }
            }
            12 | 13 => self.add_member(id),
            _ => self.remove_member(id),
        }
    }

    /// Partitions the network for a while, by isolating one host or splitting the group in two. Traffic is blocked in
    /// one direction or in both.
    fn partition(&mut self, id: MemberId) {
        let longest = if self.rng.chance(0.3) { 10_000 } else { 1_500 };
        let until = self.now + 1 + self.rng.below(longest);
        let way = self.rng.below(4);
        let ids: Vec<MemberId> = self.hosts.keys().copied().collect();
        let side: Vec<bool> = ids.iter().map(|other| *other == id || way == 3 && self.rng.chance(0.5)).collect();
        for (from, from_side) in ids.iter().zip(&side) {
            for (to, _) in ids.iter().zip(&side).filter(|(_, to_side)| *to_side != from_side) {
                let carries = way == 1 && *from_side || way == 2 && !*from_side;
                if !carries {
                    self.network.cut(*from, *to, until);
                    // A sender that gets no confirmation closes the connection after three seconds.
                    if until > self.now + 3_000 {
                        self.schedule_at(self.now + 3_000, Event::Arrive(*to, ProcessInput::Disconnected(*from)));
                        self.schedule_at(self.now + 3_000, Event::Arrive(*from, ProcessInput::Unreachable(*to)));
                    }
                }
            }
        }
    }

    /// Schedules a crash during one of the host's next disk operations. The crash is a power loss or a killed process.
    fn schedule_crash(&mut self, id: MemberId) {
        let (power, after) = (self.rng.chance(0.6), 1 + self.rng.below(40));
        if let Some(host) = self.hosts.get_mut(&id) {
            host.loses_power = power;
            host.disk.fail_after(after);
        }
    }

    /// Asks a member to add a new member. `sync_hosts_with_membership` creates the new member's host.
    fn add_member(&mut self, asked: MemberId) {
        if self.members.members.len() < *VOTER_COUNT_RANGE.end() {
            let id = MemberId(self.members.last.0 + 1);
            let member = Member { id, name: format!("m{id}"), address: format!("m{id}"), voter: false };
            self.deliver(asked, ProcessInput::Change(Change::Add(member)));
        }
    }

    /// Asks the member `asked` to remove a random member. The removed member may be `asked` or the leader.
    fn remove_member(&mut self, asked: MemberId) {
        let members = &self.members.members;
        let removed = members[self.rng.below(members.len() as u64) as usize].id;
        if self.members.voter_ids().len() > *VOTER_COUNT_RANGE.start() {
            self.deliver(asked, ProcessInput::Change(Change::Remove(removed)));
        }
    }
}
