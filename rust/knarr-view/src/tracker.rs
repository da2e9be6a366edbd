//! Finds the records that have changed since a reader's last call, so that the reader converts only those records.
//!
//! A call reads the view's journal, or compares all records of its scope if that is less work. So it costs no more than
//! the smaller of two numbers: the changes of the view, and the records of the scope.

use std::hash::{BuildHasher, Hash, Hasher};

use foldhash::quality::FixedState;
use hashbrown::HashMap;

use crate::record::Record;
use crate::selector::Selector;
use crate::uid::Uid;
use crate::view::View;
use crate::view::journal::JOURNAL_MIN;

/// The records that a tracker follows. A tracker must get the same view and scope in each call.
#[derive(Clone, Copy)]
pub enum Scope<'s> {
    /// All records. Only changes in these slots count.
    All(&'s [usize]),
    /// The records with this controller.
    ControlledBy(&'s Uid),
    /// The records of a namespace that match a selector.
    Selected(&'s Selector, &'s str),
}

impl Scope<'_> {
    fn contains(self, view: &View, record: &Record) -> bool {
        match self {
            Scope::All(_) => true,
            Scope::ControlledBy(uid) => view.controller_of(record) == Some(uid),
            Scope::Selected(selector, namespace) => {
                view.pool().text(record.namespace) == namespace.as_bytes() && selector.matches(view.labels(record))
            }
        }
    }

    fn ids(self, view: &View) -> Vec<u32> {
        let records = match self {
            Scope::All(_) => view.all().collect(),
            Scope::ControlledBy(uid) => view.controlled_by(uid).collect(),
            Scope::Selected(selector, namespace) => view.select(selector, Some(namespace)),
        };
        records.into_iter().filter_map(|record| view.id_of(record)).collect()
    }

    /// A number that changes with each change that counts.
    fn fingerprint(self, view: &View, record: &Record) -> u64 {
        let Scope::All(slots) = self else { return record.revision };
        let mut hasher = FixedState::default().build_hasher();
        slots.iter().for_each(|&slot| view.pool().text(record.slots[slot]).hash(&mut hasher));
        hasher.finish()
    }
}

struct Seen {
    uid: Uid,
    revision: u64,
    fingerprint: u64,
}

/// What one reader has seen of a set of records.
#[derive(Default)]
pub struct Tracker {
    /// By the id of the record.
    seen: HashMap<u32, Seen, FixedState>,
    /// The position in the view's journal; None before the first call.
    position: Option<u64>,
}

impl Tracker {
    /// Returns the records that are new or changed since the last call, and the uids of those that have left the scope.
    pub fn update<'v>(&mut self, view: &'v View, scope: Scope<'_>) -> (Vec<&'v Record>, Vec<Uid>) {
        let (mut changed, mut gone) = (Vec::new(), Vec::new());
        for id in self.ids_to_compare(view, scope) {
            let record = view.record(id).filter(|record| scope.contains(view, record));
            if self.seen.get(&id).is_some_and(|seen| record.is_none_or(|record| record.uid != seen.uid)) {
                gone.extend(self.seen.remove(&id).map(|seen| seen.uid));
            }
            let Some(record) = record else { continue };
            let before = self.seen.get(&id);
            if before.is_some_and(|seen| seen.revision == record.revision) {
                continue;
            }
            let fingerprint = scope.fingerprint(view, record);
            if before.is_none_or(|seen| seen.fingerprint != fingerprint) {
                changed.push(record);
            }
            self.seen.insert(id, Seen { uid: record.uid.clone(), revision: record.revision, fingerprint });
        }
        self.position = Some(view.journal_position());
        // An object that has left the view and returned may have another id. It has changed, and is not gone.
        gone.retain(|uid| view.by_uid(uid).is_none_or(|record| !scope.contains(view, record)));
        (changed, gone)
    }

    fn ids_to_compare(&self, view: &View, scope: Scope<'_>) -> Vec<u32> {
        let missed = self.position.and_then(|position| view.changed_ids(position));
        let mut ids: Vec<u32> = match missed.filter(|ids| ids.len() <= self.seen.len().max(JOURNAL_MIN)) {
            Some(ids) => ids.collect(),
            None => scope.ids(view).into_iter().chain(self.seen.keys().copied()).collect(),
        };
        ids.sort_unstable();
        ids.dedup();
        ids
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    /// Applies an event for the pod `number`. `group` is both its label and the uid of its controller.
    fn feed(view: &mut View, kind: &str, number: u32, uid: &str, group: u8) {
        let revision = view.revision() + 1;
        let namespace = if number.is_multiple_of(5) { "other" } else { "n" };
        let owner = format!(r#"{{"apiVersion":"v1","kind":"K","name":"o","uid":"{group}","controller":true}}"#);
        let identity = format!(r#""name":"p{number}","namespace":"{namespace}","uid":"{uid}""#);
        let rest = format!(r#""resourceVersion":"{revision}","labels":{{"g":"{group}"}},"ownerReferences":[{owner}]"#);
        let line = format!("{{\"type\":\"{kind}\",\"object\":{{\"metadata\":{{{identity},{rest}}}}}}}\n");
        let batch = view.projection().parse_watch(line.as_bytes()).expect("an event");
        view.apply(batch);
    }

    #[test]
    fn one_change_among_many_records_costs_one_comparison() {
        let mut view = View::new(&[], true, &[]).expect("a declaration");
        (0..1000).for_each(|number| feed(&mut view, "ADDED", number, &format!("u{number}"), 0));
        let (uid, selector) = (Uid::new("0"), Selector::from_map(br#"{"g":"0"}"#));
        for scope in [Scope::All(&[]), Scope::ControlledBy(&uid), Scope::Selected(&selector, "n")] {
            let mut tracker = Tracker::default();
            assert!(tracker.update(&view, scope).0.len() >= 800);
            feed(&mut view, "MODIFIED", 7, "u7", 0);
            assert_eq!(tracker.ids_to_compare(&view, scope), [7]);
        }
    }

    proptest! {
        /// A change is (whether it deletes, the pod, the version of its uid, its group). Long rounds outrun the journal.
        #[test]
        fn the_reported_changes_add_up_to_the_scope(
            rounds in prop::collection::vec(prop::collection::vec((any::<bool>(), 0..12u32, 0..2u8, 0..2u8), 0..90), 1..6),
        ) {
            let mut view = View::new(&[], true, &[]).expect("a declaration");
            let (uid, selector) = (Uid::new("0"), Selector::from_map(br#"{"g":"0"}"#));
            let scopes = [Scope::All(&[crate::path::LABELS]), Scope::ControlledBy(&uid), Scope::Selected(&selector, "n")];
            let mut readers = scopes.map(|scope| (scope, Tracker::default(), BTreeMap::new()));
            for round in rounds {
                for (deletes, number, version, group) in round {
                    let kind = if deletes { "DELETED" } else { "MODIFIED" };
                    feed(&mut view, kind, number, &format!("u{number}-{version}"), group);
                }
                for (scope, tracker, known) in &mut readers {
                    let entry = |record: &Record| (record.uid.clone(), scope.fingerprint(&view, record));
                    let (changed, gone) = tracker.update(&view, *scope);
                    known.extend(changed.into_iter().map(entry));
                    for uid in &gone {
                        prop_assert!(known.remove(uid).is_some());
                    }
                    let members = view.all().filter(|record| scope.contains(&view, record));
                    prop_assert_eq!(&*known, &members.map(entry).collect::<BTreeMap<_, _>>());
                    let (changed, gone) = tracker.update(&view, *scope);
                    prop_assert!(changed.is_empty() && gone.is_empty());
                }
            }
        }
    }
}
