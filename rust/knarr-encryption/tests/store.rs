//! Goal: users of an encrypted store read back what they wrote, but the inner store never sees the plaintext.
//! Method: read from both stores.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use knarr_base::Revision;
use knarr_encryption::{EncryptedStore, KEYRING, Key, SECRETS, key_id};
use knarr_store::{Change, KeySpace, MemoryMember, MemoryStore, Op, OpResult, Sink, Store, Txn};
use parking_lot::Mutex;

const SPACE: KeySpace = KeySpace::Cluster;
const FIRST: Key = [1; 32];
const SECOND: Key = [2; 32];
const A: &[u8] = b"core/secrets/default/a";
const B: &[u8] = b"core/secrets/default/b";

fn put(key: &[u8], value: &[u8]) -> Txn {
    let then = vec![Op::Put { key: Bytes::copy_from_slice(key), value: Bytes::copy_from_slice(value), lease: 0 }];
    Txn { space: SPACE, compare: Vec::new(), then, otherwise: Vec::new() }
}

fn value(store: &dyn Store, key: &[u8]) -> Bytes {
    store.get(SPACE, key, None).unwrap().unwrap().value.clone()
}

fn activate(raw: &MemoryStore, key: &Key, others: &[Key]) {
    raw.txn_now(put(KEYRING, &EncryptedStore::encode_keyring(key, others).unwrap())).unwrap();
}

fn over(inner: Arc<dyn Store>, key: Key) -> EncryptedStore {
    let store = EncryptedStore::new(inner);
    store.add_key(key);
    store
}

fn encrypted() -> (Arc<MemoryStore>, EncryptedStore) {
    let raw = MemoryStore::new();
    activate(&raw, &FIRST, &[]);
    (raw.clone(), over(raw, FIRST))
}

#[derive(Default)]
struct Seen(Mutex<Vec<Change>>);

impl Sink for Seen {
    fn changes(&self, _space: KeySpace, _revision: Revision, changes: &[Change]) {
        self.0.lock().extend_from_slice(changes);
    }
}

#[tokio::test]
async fn every_way_of_reading_decrypts() {
    let (raw, store) = encrypted();
    let seen = Arc::new(Seen::default());
    store.subscribe(seen.clone());
    let from = store.revision(SPACE).next();
    store.txn(put(A, b"old password")).await.unwrap();
    let outcome = store.txn(put(A, b"new password")).await.unwrap();

    let stored = value(&*raw, A);
    assert!(stored.starts_with(format!("k8s:enc:aesgcm:v1:{}:", key_id(&FIRST)).as_bytes()));
    assert!(!stored.windows(8).any(|part| part == b"password"));
    let OpResult::Put { record, previous: Some(previous) } = &outcome.results[0] else { panic!("{outcome:?}") };
    assert_eq!((&record.value[..], &previous.value[..]), (&b"new password"[..], &b"old password"[..]));
    assert_eq!(store.get(SPACE, A, None).unwrap().as_ref(), Some(record));
    assert_eq!(&store.range(SPACE, b"", b"", None, 1).unwrap().0.records[0].1, record);
    let history = store.history_of(SPACE, (from, outcome.revision), SECRETS).unwrap();
    assert_eq!((history[1].record.as_ref(), history[1].previous.as_ref()), (Some(record), Some(previous)));
    assert_eq!(*seen.0.lock(), history);
}

#[tokio::test]
async fn a_walk_covers_more_than_one_page() {
    let (_, store) = encrypted();
    let paths: Vec<String> = (0..600).map(|number| format!("core/secrets/default/{number:03}")).collect();
    for path in &paths {
        store.txn(put(path.as_bytes(), path.as_bytes())).await.unwrap();
    }
    let mut values = Vec::new();
    let walk = store.visit(SPACE, SECRETS, b"core/secrets0", None, &mut |_, record| {
        values.push(String::from_utf8(record.value.to_vec()).unwrap());
        true
    });
    assert_eq!((walk, values), (Ok(store.revision(SPACE)), paths));
}

#[tokio::test]
async fn other_kinds_are_stored_as_they_are() {
    let (raw, store) = encrypted();
    store.txn(put(b"core/configmaps/default/a", b"plain")).await.unwrap();
    assert_eq!(value(&*raw, b"core/configmaps/default/a"), "plain");
}

#[tokio::test]
async fn a_moved_changed_or_shortened_value_is_an_error() {
    let (raw, store) = encrypted();
    store.txn(put(A, b"password")).await.unwrap();
    let stored = value(&*raw, A);
    raw.txn_now(put(B, &stored)).unwrap();
    assert!(store.get(SPACE, B, None).unwrap_err().to_string().contains("belongs to another record"));
    for at in "k8s:enc:aesgcm:v1:".len()..stored.len() {
        let mut changed = stored.to_vec();
        changed[at] ^= 1;
        for damaged in [&changed[..], &stored[..at]] {
            raw.txn_now(put(A, damaged)).unwrap();
            assert!(store.get(SPACE, A, None).is_err(), "byte {at}");
        }
    }
}

#[tokio::test]
async fn a_master_without_the_key_neither_reads_nor_writes() {
    let (raw, store) = encrypted();
    store.txn(put(A, b"password")).await.unwrap();
    let stranger = over(raw, SECOND);
    let expected = format!("core/secrets/default/a: this master lacks the encryption key {}", key_id(&FIRST));
    assert_eq!(stranger.get(SPACE, A, None).unwrap_err().to_string(), expected);
    assert_eq!(stranger.txn(put(A, b"other")).await.unwrap_err().to_string(), expected);
}

#[tokio::test]
async fn a_master_that_lags_behind_writes_with_the_new_key() {
    let group = MemoryStore::new();
    let store = over(MemoryMember::join(&group), FIRST);
    activate(&group, &SECOND, &[FIRST]);
    assert!(store.txn(put(A, b"password")).await.unwrap().succeeded);
    assert_eq!(store.count_by_key().unwrap(), BTreeMap::from([(key_id(&SECOND), 1)]));
    assert_eq!(value(&over(group, SECOND), A), "password");
}

#[tokio::test]
async fn a_rewrite_never_undoes_a_concurrent_update() {
    let (raw, store) = encrypted();
    for path in [A, B] {
        store.txn(put(path, b"old")).await.unwrap();
    }
    activate(&raw, &SECOND, &[FIRST]);
    let rewrites = store.plan_rewrites(&key_id(&SECOND), 10).unwrap();
    store.txn(put(B, b"new")).await.unwrap();
    for rewrite in rewrites {
        store.txn(rewrite).await.unwrap();
    }
    let later = over(raw, SECOND);
    assert_eq!((value(&later, A), value(&later, B)), ("old".into(), "new".into()));
}
