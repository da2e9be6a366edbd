//! Selects the few changed objects that a garbage collector must look at.
//!
//! For most changes the owner exists, and nothing is reported. The uids of these objects are reported:
//!
//! - objects with an owner that is missing, being deleted, or of a kind that is not served;
//! - objects that are being deleted and have the finalizer `orphan` or `foregroundDeletion`. With `foregroundDeletion`,
//!   an object is reported again whenever it loses a dependent;
//! - deleted objects that have dependents.
//!
//! The views are locked one at a time, so a result may be stale. The next change then corrects it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use crate::Error;
use crate::path::OWNERS;
use crate::pool::{Atom, Owner};
use crate::record::Record;
use crate::scan::{Cursor, unquote_json};
use crate::uid::Uid;
use crate::view::View;

const FOREGROUND: &str = "foregroundDeletion";
const ORPHAN: &str = "orphan";
const DELETED_PATH: &str = "metadata.deletionTimestamp";
const FINALIZERS_PATH: &str = "metadata.finalizers";

/// One kind, whose objects may be owners and dependents.
struct TrackedKind {
    view: Arc<Mutex<View>>,
    group: Box<str>,
    kind: Box<str>,
    namespaced: bool,
    deletion_slot: usize,
    finalizers_slot: usize,
}

/// Changed objects that have the same namespace and owners. They are grouped so that the owners are checked only once.
struct Siblings {
    namespace: String,
    owners: Vec<Owner>,
    uids: Vec<Uid>,
}

/// Tracks owners and dependents across the views of all kinds.
#[derive(Default)]
pub struct Ownership {
    kinds: Vec<Option<TrackedKind>>,
}

impl TrackedKind {
    fn lock(&self) -> MutexGuard<'_, View> {
        self.view.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_deleting(&self, record: &Record) -> bool {
        !record.slots[self.deletion_slot].is_absent()
    }

    /// Whether the record has one of these finalizers.
    fn has_finalizer(&self, view: &View, record: &Record, finalizers: &[&str]) -> bool {
        let text = view.pool().text(record.slots[self.finalizers_slot]);
        let mut found = false;
        let outcome = Cursor::new(text).for_each_element(|at| {
            found |= finalizers.contains(&&*unquote_json(&text[at.skip()?]));
            Ok(())
        });
        outcome.is_ok() && found
    }
}

impl Ownership {
    /// Adds a kind and returns its id. The kind's existing objects count as changed if they have owners, finalizers or
    /// a deletion timestamp. Errors: the view does not store finalizers and deletion timestamps.
    pub fn add_kind(
        &mut self,
        view: Arc<Mutex<View>>,
        group: &str,
        kind: &str,
        namespaced: bool,
    ) -> Result<usize, Error> {
        let [deletion_slot, finalizers_slot] = {
            let mut view = view.lock().unwrap_or_else(PoisonError::into_inner);
            let slots = view.slots(&[DELETED_PATH, FINALIZERS_PATH])?;
            view.track_ownership([slots[0], slots[1], OWNERS]);
            [slots[0], slots[1]]
        };
        self.kinds.push(Some(TrackedKind {
            view,
            group: group.into(),
            kind: kind.into(),
            namespaced,
            deletion_slot,
            finalizers_slot,
        }));
        Ok(self.kinds.len() - 1)
    }

    /// Removes a kind that is no longer served.
    pub fn remove_kind(&mut self, number: usize) {
        if let Some(tracked) = self.kinds.get_mut(number).and_then(Option::take) {
            tracked.lock().stop_tracking_ownership();
        }
    }

    /// Looks at this kind's changes since the last call, and returns the uids that the garbage collector must check.
    pub fn take_uids_to_check(&self, number: usize) -> BTreeSet<Uid> {
        let Some(tracked) = self.kinds.get(number).and_then(Option::as_ref) else { return BTreeSet::new() };
        let mut to_check = BTreeSet::new();
        let mut gone = BTreeSet::new();
        let mut families: HashMap<(Atom, Atom), Siblings, FixedState> = HashMap::default();
        let left = {
            let mut view = tracked.lock();
            let changes = view.take_ownership_changes();
            for uid in changes.objects {
                let Some(record) = view.by_uid(&uid) else {
                    gone.insert(uid);
                    continue;
                };
                if tracked.is_deleting(record) {
                    if tracked.has_finalizer(&view, record, &[ORPHAN, FOREGROUND]) {
                        to_check.insert(uid);
                    }
                    continue;
                }
                let owners = view.owners(record);
                if !owners.is_empty() {
                    let key = (record.namespace, record.slots[OWNERS]);
                    let first = || Siblings {
                        namespace: view.namespace(record).into_owned(),
                        owners: owners.to_vec(),
                        uids: Vec::new(),
                    };
                    families.entry(key).or_insert_with(first).uids.push(uid);
                }
            }
            changes.former_owners
        };
        for family in families.into_values() {
            if !family.owners.iter().all(|owner| self.is_live_owner(owner, &family.namespace)) {
                to_check.extend(family.uids);
            }
        }
        if gone.is_empty() && left.is_empty() {
            return to_check;
        }
        for other in self.kinds.iter().flatten() {
            let view = other.lock();
            to_check.extend(gone.iter().filter(|uid| view.owned_by(uid).next().is_some()).cloned());
            let waits = |uid: &&Uid| {
                let found = view.by_uid(uid);
                found.is_some_and(|record| {
                    other.is_deleting(record) && other.has_finalizer(&view, record, &[FOREGROUND])
                })
            };
            to_check.extend(left.iter().filter(waits).cloned());
        }
        to_check
    }

    /// Whether an owner exists and is not being deleted. A namespaced owner must be in the dependent's `namespace`.
    fn is_live_owner(&self, owner: &Owner, namespace: &str) -> bool {
        let group = owner.api_version.rsplit_once('/').map_or("", |(group, _)| group);
        let kind = |tracked: &&TrackedKind| *tracked.kind == *owner.kind && *tracked.group == *group;
        let Some(tracked) = self.kinds.iter().flatten().find(kind) else { return false };
        if tracked.namespaced && namespace.is_empty() {
            return false; // namespaced objects cannot own cluster-scoped ones
        }
        let view = tracked.lock();
        let found = view.get(if tracked.namespaced { namespace } else { "" }, &owner.name);
        found.is_some_and(|record| record.uid == owner.uid && !tracked.is_deleting(record))
    }
}

impl Drop for Ownership {
    fn drop(&mut self) {
        for number in 0..self.kinds.len() {
            self.remove_kind(number);
        }
    }
}
