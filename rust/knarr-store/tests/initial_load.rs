//! Goal: a subscriber that loads the existing records ends with the store's state, whatever is written meanwhile.
//! Method: a map follows the store, and a write arrives after its record was read, but before that is applied.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use knarr_base::Revision;
use knarr_store::{Change, KeySpace, MemoryStore, Op, Record, Sink, Store, Txn, load_records, put};

const SPACE: KeySpace = KeySpace::Cluster;

#[derive(Default)]
struct Subscriber(Mutex<BTreeMap<Bytes, Bytes>>);

impl Subscriber {
    fn apply(&self, key: &Bytes, record: Option<&Arc<Record>>) {
        let mut values = self.0.lock().unwrap();
        match record {
            Some(record) => values.insert(key.clone(), record.value.clone()),
            None => values.remove(key),
        };
    }
}

impl Sink for Subscriber {
    fn changes(&self, _: KeySpace, _: Revision, changes: &[Change]) {
        changes.iter().for_each(|change| self.apply(&change.key, change.record.as_ref()));
    }
}

/// Loads the keys that begin with `a/`. One of `writes` is executed before each record is applied.
fn load_during(store: &MemoryStore, writes: Vec<Txn>) -> BTreeMap<Bytes, Bytes> {
    let subscriber = Arc::new(Subscriber::default());
    store.subscribe(subscriber.clone());
    let mut writes = writes.into_iter();
    load_records(store, (b"a/", b"a0"), |key, record| {
        if let Some(write) = writes.next() {
            store.txn_now(write).unwrap();
        }
        subscriber.apply(key, record);
    })
    .unwrap();
    subscriber.0.lock().unwrap().clone()
}

#[test]
fn a_record_that_is_deleted_during_the_load_does_not_come_back() {
    let store = MemoryStore::new();
    store.txn_now(put(SPACE, "a/1", "old")).unwrap();
    store.txn_now(put(SPACE, "a/2", "old")).unwrap();
    let delete = Op::Delete { from: "a/2".into(), to: Some("a0".into()) };
    let deletion = Txn { space: SPACE, compare: Vec::new(), then: vec![delete], otherwise: Vec::new() };
    assert_eq!(load_during(&store, vec![deletion]), BTreeMap::from([("a/1".into(), "old".into())]));
}

#[test]
fn a_record_that_changes_twice_during_the_load_gets_its_last_value() {
    let store = MemoryStore::new();
    store.txn_now(put(SPACE, "a/1", "old")).unwrap();
    let writes = vec![put(SPACE, "a/1", "newer"), put(SPACE, "a/1", "newest")];
    assert_eq!(load_during(&store, writes), BTreeMap::from([("a/1".into(), "newest".into())]));
}

#[test]
fn all_pages_of_the_range_are_loaded_and_no_other_keys() {
    let store = MemoryStore::new();
    for number in 0..2_500 {
        store.txn_now(put(SPACE, format!("a/{number}"), "value")).unwrap();
    }
    store.txn_now(put(SPACE, "b/1", "value")).unwrap();
    assert_eq!(load_during(&store, Vec::new()).len(), 2_500);
}
