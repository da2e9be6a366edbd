//! What a master knows of the running masters, their leader, and the read lease (see `read_lease.rs`).

use std::collections::BTreeMap;

use knarr_base::rng::mix;
use knarr_base::{Instant, MemberId, Revision, Term};
use knarr_store::Standing;

/// A running master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Master {
    pub id: MemberId,
    pub name: String,
    pub address: String,
    pub leads: bool,
    /// The highest feature level that it supports.
    pub level: u32,
}

/// This master's view of the running masters and of its own state.
#[derive(Debug, Default)]
pub struct Group {
    /// The leader's name and term.
    pub leader: Option<(String, Term)>,
    /// Address and feature level of the running masters, by name.
    pub masters: BTreeMap<String, (String, u32)>,
    /// The names of all masters, running or not. None until the store's owner has set them.
    pub expected: Option<Vec<String>>,
    /// The feature level that all masters have agreed on.
    pub level: u32,
    /// This master's lease, 0 if it has none.
    pub lease: i64,
    /// Whether this master is shutting down, so that it must not register again.
    pub is_stopping: bool,
    /// Whether this master is about to stop, and leaves the leadership to the others.
    pub has_stepped_down: bool,
    pub read_lease: ReadLease,
    /// Whether etcd responds.
    pub serves: bool,
}

/// The state of the key `sole`, whose owner may read from memory.
#[derive(Debug, Default)]
pub struct ReadLease {
    /// The owner's lease id, and the key's creation revision.
    pub owner: Option<(i64, Revision)>,
    /// The creation revision of the key `sole`, recorded when this master begins to delete that key.
    released: Revision,
    /// The time until which this master's lease is guaranteed to exist.
    pub until: Instant,
}

/// The next write to the read lease's key, `sole`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadLeaseStep {
    Create,
    /// Deletes the key that was created in this revision.
    Delete(Revision),
}

/// Hashes a master's name to its id, so that the id survives a restart.
fn member_id_of(name: &str) -> MemberId {
    MemberId(name.bytes().fold(0, |hash, byte| mix(hash ^ u64::from(byte))) >> 16)
}

impl Group {
    pub fn list_masters(&self) -> Vec<Master> {
        let leads = |name: &String| self.leader.as_ref().is_some_and(|(leader, _)| leader == name);
        let master = |(name, (address, level)): (&String, &(String, u32))| Master {
            id: member_id_of(name),
            name: name.clone(),
            address: address.clone(),
            leads: leads(name),
            level: *level,
        };
        self.masters.iter().map(master).collect()
    }

    pub fn standing(&self, name: &str) -> Standing {
        let leader = self.leader.as_ref();
        Standing {
            member: member_id_of(name),
            term: leader.map_or(Term(0), |(_, term)| *term),
            leader: leader.map(|(leader, _)| member_id_of(leader)),
            // A leader is always up to date: its key arrives through the watch, after all earlier revisions are
            // applied.
            leads: self.serves && self.lease != 0 && leader.is_some_and(|(leader, _)| leader == name),
            serves: self.serves,
            alone: false,
            level: self.level,
        }
    }

    /// The feature level that all masters support. None while a master is missing, because that master might still be
    /// running an old release, merely cut off from etcd. It would then write again after reconnecting.
    pub fn supported_level(&self) -> Option<u32> {
        let is_complete = self.expected.as_ref()?.iter().all(|name| self.masters.contains_key(name));
        self.masters.values().map(|(_, level)| *level).min().filter(|_| is_complete)
    }

    fn is_alone(&self, name: &str) -> bool {
        self.masters.len() == 1 && self.masters.contains_key(name)
    }

    /// Returns the time until which this master may read from memory. `name` is this master's name.
    pub fn read_lease_deadline(&self, name: &str) -> Instant {
        let owns = |(lease, created)| lease == self.lease && created != self.read_lease.released;
        if self.read_lease.owner.is_some_and(owns) && self.is_alone(name) { self.read_lease.until } else { Instant(0) }
    }

    /// Whether another master, or this master's previous process, may read from memory.
    pub fn has_foreign_read_lease(&self) -> bool {
        self.read_lease.owner.is_some_and(|(lease, _)| lease != self.lease)
    }

    /// Decides whether to create or delete the key `sole`. After a decision to delete the key, this master immediately
    /// stops reading from memory.
    pub fn next_read_lease_step(&mut self, name: &str) -> Option<ReadLeaseStep> {
        let alone = self.is_alone(name);
        match self.read_lease.owner {
            None if alone && self.lease != 0 => Some(ReadLeaseStep::Create),
            Some((lease, created)) if lease == self.lease && (!alone || created == self.read_lease.released) => {
                self.read_lease.released = created;
                Some(ReadLeaseStep::Delete(created))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_master_holds_back_the_feature_level() {
        let mut group = Group::default();
        group.masters.insert("new".into(), (String::new(), 6));
        assert_eq!(group.supported_level(), None);
        group.expected = Some(vec!["new".into(), "other".into()]);
        assert_eq!(group.supported_level(), None);
        for level in [5, 6] {
            group.masters.insert("other".into(), (String::new(), level));
            assert_eq!(group.supported_level(), Some(level));
        }
    }
}
