//! Checks the invariants of a group, after each step of a process and at the end.

use knarr_base::{MemberId, Revision, Rng};
use knarr_replica::LEVEL;
use knarr_store::{Change, KeySpace};

use super::{GroupSimulation, HEALING_MS, clients};
use crate::invariants::{Verdict, history, reads, recovery, watches};

impl GroupSimulation {
    /// Checks the invariants on a member's visible state after each of its steps.
    pub(super) fn check_member(&mut self, id: MemberId) -> Verdict {
        let Some(host) = self.hosts.get_mut(&id) else { return Ok(()) };
        let Some(process) = &mut host.process else { return Ok(()) };
        let reported = process.change_log.since(process.checked_revisions);
        process.checked_revisions += reported.len();
        let (group, machine) = (process.replica.group(), process.replica.machine());
        let (applied, digest) = (group.applied(), machine.digest());
        let level = machine.level();
        let (leads, term) = (group.is_leader(), group.term());
        if machine.applied() != applied {
            return Err(format!("member {id} has applied {}, its group says {applied}", machine.applied()));
        }
        if applied > self.members_at {
            self.members_at = applied;
            if self.members != *group.membership() {
                self.members.clone_from(group.membership());
                self.report.changes += 1;
            }
        }
        if self.verbose {
            let line = format!("term {term}, led by {:?}, {:?}", group.leader(), group.membership().voter_ids());
            if self.shown.get(&id) != Some(&line) {
                println!("{} ms: member {id}: {line}, applied {applied} of {}", self.now, group.last_index());
                self.shown.insert(id, line);
            }
        }
        for (revision, changes) in reported {
            self.record_revision(revision, &changes)?;
        }
        if leads {
            self.leaders.check(term, id)?;
        }
        self.agreement.check(id, applied, digest)?;
        self.check_level(level)?;
        self.add_to_trace(digest ^ term.0);
        self.sync_hosts_with_membership();
        Ok(())
    }

    /// Checks a revision that a member reports, and adds it to the model if it is new.
    pub(super) fn record_revision(&mut self, revision: Revision, changes: &[Change]) -> Verdict {
        if revision <= self.model.revision() {
            return watches::check_same_changes(&self.model, revision, changes);
        }
        if revision != self.model.revision().next() {
            return Err(format!("revision {revision} comes after {}", self.model.revision()));
        }
        let value = |change: &Change| change.record.as_ref().map(|record| record.value.clone());
        self.model.propose(changes.iter().map(|change| (change.key.clone(), value(change))).collect());
        let written = changes.iter().filter(|change| change.key.starts_with(b"by/")).filter_map(value);
        for write in written.filter_map(|value| clients::write_id_of(&value)) {
            self.outcomes.record_applied(write, revision)?;
        }
        Ok(())
    }

    /// Checks that all members are back and that nothing was lost.
    pub(super) fn check_final_state(&mut self) -> Verdict {
        let well = self.healed_at.unwrap_or(0) + HEALING_MS / 2;
        let mut seen = Vec::new();
        for host in self.hosts.values() {
            let (Some(process), Some(member)) = (&host.process, self.members.get(host.id)) else { continue };
            let machine = process.replica.machine();
            seen.push(recovery::FinalState {
                member: host.id,
                votes: member.voter,
                leads: process.replica.standing().leads,
                served: host.wrote_at >= well && host.read_at >= well,
                applied: machine.applied(),
                digest: machine.digest(),
            });
            if machine.digest() != machine.recompute_digest() {
                return Err(format!("member {}: the digest does not match the index", host.id));
            }
        }
        recovery::check(self.members.members.len(), &seen)?;
        if let Some(call) = self.calls.values().next() {
            return Err(format!("nobody answers {call:?}"));
        }
        self.outcomes.check()?;
        for process in self.hosts.values().filter_map(|host| host.process.as_ref()) {
            let machine = process.replica.machine();
            if machine.level() != LEVEL {
                return Err(format!("all know feature level {LEVEL}, and use {}", machine.level()));
            }
            let from = machine.compacted(KeySpace::Cluster).next();
            reads::check(&self.model, machine, machine.revision(KeySpace::Cluster))?;
            let changes = machine.history(KeySpace::Cluster, from).map_err(|error| error.to_string())?;
            history::check(&self.model, from, &changes)?;
        }
        self.report.terms = self.leaders.count();
        self.report.writes = self.outcomes.acknowledged_count();
        self.report.next_random = self.rng.next_u64();
        Ok(())
    }
}
