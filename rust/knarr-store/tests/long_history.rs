//! Goal: a snapshot can be read, however much history one key has. Method: 70 versions of a megabyte each.

#![allow(clippy::unwrap_used)]

use bytes::Bytes;
use knarr_store::{KeySpace, Machine, MemoryStore, Store, put};

#[test]
fn a_snapshot_restores_a_key_with_70_megabytes_of_history() {
    let store = MemoryStore::new();
    for version in 0..70 {
        store.txn_now(put(KeySpace::Cluster, "key", vec![version; 1_000_000])).unwrap();
    }
    let machine = store.machine();
    let (pin, mut pages) = (machine.pin(), Vec::new());
    let keep = |page| {
        pages.push(Bytes::from(page));
        Ok::<_, ()>(())
    };
    machine.write_pages(&pin, keep).unwrap();
    machine.unpin(pin);
    assert_eq!(Machine::restore(&pages, knarr_store::run_sequentially).unwrap().digest(), machine.digest());
}
