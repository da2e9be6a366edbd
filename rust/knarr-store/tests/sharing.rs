//! Goal: similar values, such as a Deployment's replicas, stay stored as edits to a shared base. This must hold when
//! `visit_held` or `get_held` returns them, and after a restore.
//! Method: a record counts as shared if reading it makes a copy. A record that is stored whole is read without a copy.

use std::borrow::Cow;

use bytes::Bytes;
use knarr_base::rng::mix;
use knarr_store::{HeldRecord, KeySpace, Machine, MemoryStore, Store, put, run_sequentially};

const SPACE: KeySpace = KeySpace::Cluster;
const REPLICAS: usize = 20;

fn is_shared(record: &HeldRecord) -> bool {
    matches!(record.read(), Cow::Owned(_))
}

fn count_shared(machine: &Machine) -> usize {
    let mut count = 0;
    let visited = machine.visit_held(SPACE, b"", b"", None, &mut |_, record| {
        count += usize::from(is_shared(record));
        true
    });
    visited.expect("the current revision");
    count
}

#[test]
fn all_replicas_but_one_are_shared() {
    let store = MemoryStore::new();
    let spec: String = (0..100).map(|field| format!("{:016x}", mix(field))).collect();
    for number in 0..REPLICAS {
        store.txn_now(put(SPACE, format!("web-{number:02}"), format!("{number:02}{spec}"))).expect("written");
    }
    assert_eq!(count_shared(store.machine()), REPLICAS - 1);
    assert!(store.get_held(SPACE, b"web-07", None).expect("read").is_some_and(|record| is_shared(&record)));
    assert!(store.get_held(SPACE, b"web-0", None).expect("read").is_none());

    let (pin, mut pages) = (store.machine().pin(), Vec::new());
    let keep = |page| {
        pages.push(Bytes::from(page));
        Ok::<(), ()>(())
    };
    store.machine().write_pages(&pin, keep).expect("pages");
    let restored = Machine::restore(&pages, run_sequentially).expect("a snapshot");
    assert_eq!(count_shared(&restored), REPLICAS - 1);
    assert_eq!(restored.usage(SPACE).live_bytes, store.usage(SPACE).live_bytes);
}
