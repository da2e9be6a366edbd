//! Groups each controller's objects by their values in some fields, and counts each group. The counts are updated at
//! each change, so that nobody has to read 10,000 objects to count them.
//!
//! ```text
//!   pods of ReplicaSet a, by (labels, phase, ready):   {app=web} Running True    9,998
//!                                                      {app=web} Running False       1
//!                                                      {app=web} Pending -           1
//! ```
//!
//! A group holds no references of its own to its interned texts. Only its records keep those texts alive, so the group
//! must be removed together with its last record.

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use crate::path::{LABELS, OWNERS};
use crate::pool::{Atom, TextPool};
use crate::record::Record;
use crate::uid::Uid;

type Map<K, V> = HashMap<K, V, FixedState>;

/// The counts for one choice of grouping fields.
#[derive(Debug)]
pub(crate) struct GroupCounts {
    /// The slots to group by, besides the namespace: the labels, then the requested fields.
    slots: Box<[usize]>,
    by_controller: Map<Uid, Map<Box<[Atom]>, u32>>,
}

/// The objects of one controller that have equal values in the requested fields.
#[derive(Debug, Clone, Copy)]
pub struct Group<'v> {
    pub count: u32,
    /// Groups are per namespace, because an object in any namespace can name the controller's uid.
    pub namespace: Atom,
    pub labels: Atom,
    pub fields: &'v [Atom],
}

/// The uid of a record's controller.
pub(crate) fn controller_uid<'p>(pool: &'p TextPool, record: &Record) -> Option<&'p Uid> {
    pool.owners(record.slots[OWNERS]).iter().find(|owner| owner.controller).map(|owner| &owner.uid)
}

impl GroupCounts {
    pub fn new(fields: &[usize]) -> Self {
        Self { slots: std::iter::once(LABELS).chain(fields.iter().copied()).collect(), by_controller: Map::default() }
    }

    pub fn fields(&self) -> &[usize] {
        &self.slots[1..]
    }

    /// Whether these counts stay the same after a change. `same` lists the unchanged slots.
    pub fn is_unaffected(&self, same: &[usize]) -> bool {
        same.contains(&OWNERS) && self.slots.iter().all(|slot| same.contains(slot))
    }

    fn group_of(&self, record: &Record) -> Box<[Atom]> {
        std::iter::once(record.namespace).chain(self.slots.iter().map(|&slot| record.slots[slot])).collect()
    }

    pub fn add(&mut self, pool: &TextPool, record: &Record) {
        let Some(controller) = controller_uid(pool, record) else { return };
        let group = self.group_of(record);
        *self.by_controller.entry(controller.clone()).or_default().entry(group).or_default() += 1;
    }

    pub fn remove(&mut self, pool: &TextPool, record: &Record) {
        let Some(controller) = controller_uid(pool, record) else { return };
        let group = self.group_of(record);
        let Some(groups) = self.by_controller.get_mut(controller) else { return };
        if let Some(count) = groups.get_mut(&group) {
            *count -= 1;
            if *count == 0 {
                groups.remove(&group);
            }
        }
        if groups.is_empty() {
            self.by_controller.remove(controller);
        }
    }

    pub fn groups(&self, controller: &Uid) -> impl Iterator<Item = Group<'_>> {
        let groups = self.by_controller.get(controller).into_iter().flatten();
        groups.map(|(atoms, &count)| Group { count, namespace: atoms[0], labels: atoms[1], fields: &atoms[2..] })
    }
}
