//! Goal: every implementation of the trait `Store` behaves the same. Method: each case uses its own keys, so that all
//! cases can run on one store. No case expects particular revisions, because an external store may have other users.
//!
//! A test of an implementation includes this module by its path and calls [`check`].

#![allow(clippy::unwrap_used, reason = "a test")]

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use knarr_base::{Revision, Term};
use knarr_store::{Change, Cmp, Compare, KeySpace, Op, OpResult, Record, Sink, Store, StoreError, Txn, put};

const SPACE: KeySpace = KeySpace::Cluster;

type Shared = Arc<dyn Store>;

/// Runs all cases. The store must be open, and must be the leader.
pub async fn check(store: Shared) {
    comparisons(&store).await;
    results(&store).await;
    refusals(&store).await;
    unchanged_ranges(&store).await;
    counters(&store).await;
    nothing_is_overwritten(&store).await;
    reads_at_a_revision(&store).await;
    sinks_and_history(&store).await;
    terms(&store).await;
    leases(&store).await;
    compaction(&store).await;
}

fn key(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn write(name: &str, value: &str) -> Op {
    Op::Put { key: key(name), value: key(value), lease: 0 }
}

fn delete(name: &str) -> Op {
    Op::Delete { from: key(name), to: None }
}

fn read(name: &str) -> Op {
    Op::Range { from: key(name), to: None, limit: 0 }
}

fn txn(compare: Vec<Compare>, then: Vec<Op>, otherwise: Vec<Op>) -> Txn {
    Txn { space: SPACE, compare, then, otherwise }
}

async fn run(store: &Shared, compare: Vec<Compare>, then: Vec<Op>) -> (bool, Revision) {
    let outcome = store.txn(txn(compare, then, Vec::new())).await.unwrap();
    (outcome.succeeded, outcome.revision)
}

fn current(store: &Shared, name: &str) -> Option<Arc<Record>> {
    store.get(SPACE, name.as_bytes(), None).unwrap()
}

async fn comparisons(store: &Shared) {
    let (_, created) = run(store, vec![], vec![write("compare/a", "1")]).await;
    let (_, changed) = run(store, vec![], vec![write("compare/a", "2")]).await;
    let record = current(store, "compare/a").unwrap();
    assert_eq!((record.create_revision, record.mod_revision, record.version), (created, changed, 2));
    let (a, missing) = (|| key("compare/a"), || key("compare/missing"));
    let cases = [
        (Compare::ModRevision { key: a(), op: Cmp::Equal, revision: changed }, true),
        (Compare::ModRevision { key: a(), op: Cmp::Equal, revision: created }, false),
        (Compare::ModRevision { key: a(), op: Cmp::Greater, revision: created }, true),
        (Compare::ModRevision { key: missing(), op: Cmp::Equal, revision: Revision(0) }, true),
        (Compare::CreateRevision { key: a(), op: Cmp::Equal, revision: created }, true),
        (Compare::CreateRevision { key: a(), op: Cmp::Less, revision: created }, false),
        (Compare::Version { key: a(), op: Cmp::Equal, version: 2 }, true),
        (Compare::Version { key: missing(), op: Cmp::NotEqual, version: 0 }, false),
        (Compare::Value { key: a(), op: Cmp::Equal, value: key("2") }, true),
        (Compare::Value { key: a(), op: Cmp::Less, value: key("2") }, false),
        // As in etcd, comparing the value of a missing key always fails.
        (Compare::Value { key: missing(), op: Cmp::NotEqual, value: key("2") }, false),
        (Compare::Lease { key: a(), op: Cmp::Equal, lease: 0 }, true),
    ];
    for (compare, holds) in cases {
        let outcome = store.txn(txn(vec![compare.clone()], vec![read("compare/a")], vec![])).await.unwrap();
        assert_eq!(outcome.succeeded, holds, "{compare:?}");
    }
}

async fn results(store: &Shared) {
    let (_, first) = run(store, vec![], vec![write("results/a", "1"), write("results/b", "1")]).await;
    let then = vec![write("results/a", "2"), read("results/a"), delete("results/b"), delete("results/c")];
    let outcome = store.txn(txn(vec![], then, vec![])).await.unwrap();
    assert!(outcome.revision > first);
    let [OpResult::Put { record, previous }, OpResult::Range(page), OpResult::Delete { deleted: b }, last] =
        &outcome.results[..]
    else {
        panic!("{:?}", outcome.results);
    };
    assert_eq!((&record.value[..], record.mod_revision), (&b"2"[..], outcome.revision));
    assert_eq!(previous.as_ref().unwrap().mod_revision, first);
    assert_eq!((&page.records[0].1.value[..], page.count), (&b"2"[..], 1), "it sees the write before it");
    assert_eq!((&b[0].0[..], b[0].1.mod_revision), (&b"results/b"[..], first));
    assert_eq!(last, &OpResult::Delete { deleted: vec![] });

    // The `otherwise` branch reads the current state, and can write too.
    let never = || vec![Compare::Version { key: key("results/a"), op: Cmp::Equal, version: 99 }];
    let outcome = store.txn(txn(never(), vec![delete("results/a")], vec![read("results/a")])).await.unwrap();
    assert!(!outcome.succeeded);
    let [OpResult::Range(page)] = &outcome.results[..] else { panic!("{:?}", outcome.results) };
    assert_eq!(page.records[0].1, current(store, "results/a").unwrap());
    let outcome = store.txn(txn(never(), vec![], vec![write("results/a", "3")])).await.unwrap();
    assert!(!outcome.succeeded);
    assert_eq!(&current(store, "results/a").unwrap().value[..], b"3");

    // A range is deleted in one revision.
    run(store, vec![], vec![write("results/d/1", ""), write("results/d/2", ""), write("results/e", "")]).await;
    let whole = Op::Delete { from: key("results/d/"), to: Some(key("results/d0")) };
    let outcome = store.txn(txn(vec![], vec![whole], vec![])).await.unwrap();
    let [OpResult::Delete { deleted }] = &outcome.results[..] else { panic!("{:?}", outcome.results) };
    assert_eq!(deleted.len(), 2);
    assert!(current(store, "results/d/1").is_none() && current(store, "results/e").is_some());

    // A transaction that changes nothing creates no revision.
    let before = store.barrier().await.unwrap();
    assert!(run(store, vec![], vec![delete("results/missing")]).await.0);
    assert_eq!(run(store, vec![], vec![read("results/a")]).await, (true, store.revision(SPACE)));
    assert!(store.revision(SPACE) >= before);
}

async fn refusals(store: &Shared) {
    let refused = async |then: Vec<Op>| store.txn(txn(vec![], then, vec![])).await.unwrap_err();
    let twice = vec![write("refused", "1"), write("refused", "2")];
    assert_eq!(refused(twice).await, StoreError::DuplicateKey { key: key("refused") });
    let both = vec![write("refused", "1"), delete("refused")];
    assert_eq!(refused(both).await, StoreError::DuplicateKey { key: key("refused") });
    assert_eq!(refused(vec![write("", "1")]).await, StoreError::EmptyKey);
    let large = Bytes::from(vec![b'x'; 2 << 20]);
    let large = vec![Op::Put { key: key("refused"), value: large, lease: 0 }];
    assert!(matches!(refused(large).await, StoreError::TooLarge { .. }));
    let many = (0..2_000).map(|number| write(&format!("refused/{number}"), "")).collect();
    assert!(matches!(refused(many).await, StoreError::TooManyOps { ops: 2_000, .. }));
    let leased = vec![Op::Put { key: key("refused"), value: key(""), lease: 4_711 }];
    assert_eq!(refused(leased).await, StoreError::LeaseNotFound { lease: 4_711 });
    assert!(current(store, "refused").is_none());
}

async fn unchanged_ranges(store: &Shared) {
    let (_, since) = run(store, vec![], vec![write("folders/a/1", ""), write("folders/b/1", "")]).await;
    let unchanged = async |folder: &str, since: Revision| {
        let (from, to) = (key(&format!("folders/{folder}/")), key(&format!("folders/{folder}0")));
        run(store, vec![Compare::Unchanged { from, to, since }], vec![read("folders")]).await.0
    };
    assert!(unchanged("a", since).await && unchanged("b", since).await);
    assert!(!unchanged("a", Revision(since.0 - 1)).await);
    let (_, deleted) = run(store, vec![], vec![delete("folders/a/1")]).await;
    assert!(!unchanged("a", since).await, "a key was deleted");
    assert!(unchanged("b", since).await && unchanged("a", deleted).await);
    run(store, vec![], vec![write("folders/b/2", "")]).await;
    assert!(!unchanged("b", since).await, "a key was created");
}

async fn counters(store: &Shared) {
    const MAX: i64 = 20;
    let add = |number: usize| {
        let room = Compare::CounterFits { key: key("counter"), add: 1, max: MAX };
        let then = vec![Op::Add { key: key("counter"), add: 1 }, write(&format!("counted/{number:02}"), "")];
        store.txn(txn(vec![room], then, vec![]))
    };
    let running: Vec<_> = (0..50).map(add).collect();
    let mut succeeded = 0;
    for outcome in running {
        succeeded += i64::from(outcome.await.unwrap().succeeded);
    }
    assert_eq!(succeeded, MAX);
    assert_eq!(&current(store, "counter").unwrap().value[..], b"20");
    assert_eq!(store.count(SPACE, b"counted/", b"counted0", None).unwrap(), 20);
    run(store, vec![], vec![Op::Add { key: key("counter"), add: -5 }]).await;
    assert_eq!(&current(store, "counter").unwrap().value[..], b"15");
}

async fn nothing_is_overwritten(store: &Shared) {
    const WRITERS: u64 = 20;
    run(store, vec![], vec![write("shared", "0")]).await;
    let mut writers = Vec::new();
    for _ in 0..WRITERS {
        let store = store.clone();
        writers.push(tokio::spawn(async move {
            loop {
                let record = current(&store, "shared").unwrap();
                let next = std::str::from_utf8(&record.value).unwrap().parse::<u64>().unwrap() + 1;
                let same = Compare::ModRevision { key: key("shared"), op: Cmp::Equal, revision: record.mod_revision };
                if run(&store, vec![same], vec![write("shared", &next.to_string())]).await.0 {
                    return;
                }
            }
        }));
    }
    for writer in writers {
        writer.await.unwrap();
    }
    assert_eq!(&current(store, "shared").unwrap().value[..], WRITERS.to_string().as_bytes());
}

async fn reads_at_a_revision(store: &Shared) {
    let (_, one) = run(store, vec![], vec![write("reads/a", "1"), write("reads/b", "1")]).await;
    let (_, two) = run(store, vec![], vec![write("reads/a", "2"), delete("reads/b"), write("reads/c", "2")]).await;
    let keys = |at: Option<Revision>, limit: usize| {
        let (page, revision) = store.range(SPACE, b"reads/", b"reads0", at, limit).unwrap();
        let keys: Vec<_> =
            page.records.iter().map(|(key, _)| String::from_utf8_lossy(&key[6..]).into_owned()).collect();
        (keys.concat(), page.more, revision)
    };
    assert_eq!(keys(Some(one), 0), ("ab".into(), false, one));
    assert_eq!(keys(Some(two), 0), ("ac".into(), false, two));
    assert_eq!(keys(None, 1).0, "a");
    assert!(keys(None, 1).1);
    let old = store.get(SPACE, b"reads/a", Some(one)).unwrap().unwrap();
    assert_eq!(&old.value[..], b"1");
    let future = Revision(store.revision(SPACE).0 + 1_000_000);
    assert!(matches!(store.get(SPACE, b"reads/a", Some(future)), Err(StoreError::FutureRevision { .. })));
    assert!(store.barrier().await.unwrap() >= two);
}

#[derive(Default)]
struct Seen(std::sync::Mutex<(Revision, Vec<Change>)>);

impl Sink for Seen {
    fn changes(&self, space: KeySpace, revision: Revision, changes: &[Change]) {
        if space == SPACE {
            let mut seen = self.0.lock().unwrap();
            assert!(revision > seen.0, "revisions arrive in order");
            assert!(changes.iter().all(|change| change.revision == revision));
            seen.0 = revision;
            seen.1.extend(changes.iter().filter(|change| change.key.starts_with(b"sinks/")).cloned());
        }
    }
}

async fn sinks_and_history(store: &Shared) {
    let begin = store.barrier().await.unwrap();
    let seen = Arc::new(Seen::default());
    store.subscribe(seen.clone());
    let writers: Vec<_> = (0..100).map(|number| store.txn(put(SPACE, format!("sinks/{}", number % 7), "v"))).collect();
    for writer in writers {
        let revision = writer.await.unwrap().revision;
        assert!(seen.0.lock().unwrap().0 >= revision, "a sink is told before the writer");
    }
    run(store, vec![], vec![delete("sinks/1"), delete("sinks/2")]).await;
    let seen = std::mem::take(&mut seen.0.lock().unwrap().1);
    assert_eq!(seen.len(), 102);
    let history = store.history_of(SPACE, (begin.next(), Revision(u64::MAX)), b"sinks/").unwrap();
    assert_eq!(seen, history);
    for (earlier, change) in seen.iter().enumerate() {
        let before = seen[..earlier].iter().rev().find(|before| before.key == change.key);
        assert_eq!(change.previous, before.and_then(|before| before.record.clone()));
    }
}

async fn terms(store: &Shared) {
    let standing = store.standing();
    assert!(standing.leads && standing.serves, "{standing:?}");
    let of = |term: Term| vec![Compare::Term { term }];
    assert!(run(store, of(standing.term), vec![write("terms", "1")]).await.0);
    let earlier = Term(standing.term.0.wrapping_sub(1));
    let outcome = store.txn(txn(of(earlier), vec![write("terms", "2")], vec![])).await;
    assert_eq!(outcome, Err(StoreError::Superseded { term: standing.term }));
    assert_eq!(&current(store, "terms").unwrap().value[..], b"1");
}

async fn leases(store: &Shared) {
    let attach = async |name: &str, lease: u64| {
        let then = vec![Op::Put { key: key(name), value: key(""), lease }];
        store.txn(txn(vec![], then, vec![])).await.unwrap()
    };
    store.lease_grant(71, 60).await.unwrap();
    assert_eq!(store.lease_grant(71, 60).await, Err(StoreError::LeaseExists { lease: 71 }));
    attach("leased/a", 71).await;
    attach("leased/b", 71).await;
    let (lease, left) = store.lease(71).await.unwrap();
    assert_eq!((lease.seconds, lease.keys.len()), (60, 2));
    assert!((50..=60).contains(&left));
    assert_eq!(store.lease_keep_alive(71).await, Ok(60));
    store.lease_revoke(71).await.unwrap();
    assert!(current(store, "leased/a").is_none() && current(store, "leased/b").is_none());
    let missing = StoreError::LeaseNotFound { lease: 71 };
    assert_eq!(store.lease_revoke(71).await, Err(missing.clone()));
    assert_eq!(store.lease_keep_alive(71).await, Err(missing.clone()));
    assert_eq!(store.lease(71).await, Err(missing));
    assert_eq!(store.lease_grant(72, 0).await, Err(StoreError::LeaseTooLong { seconds: 0 }));
}

async fn compaction(store: &Shared) {
    let (_, one) = run(store, vec![], vec![write("compacted", "1")]).await;
    let (_, two) = run(store, vec![], vec![write("compacted", "2")]).await;
    store.compact(SPACE, two).await.unwrap();
    assert_eq!(store.compacted(SPACE), two);
    assert!(matches!(store.get(SPACE, b"compacted", Some(one)), Err(StoreError::Compacted { .. })));
    assert!(matches!(store.history(SPACE, two), Err(StoreError::Compacted { .. })));
    assert_eq!(&store.get(SPACE, b"compacted", Some(two)).unwrap().unwrap().value[..], b"2");
    run(store, vec![], vec![write("compacted", "3")]).await;
    assert!(!store.history_of(SPACE, (two.next(), Revision(u64::MAX)), b"compacted").unwrap().is_empty());
}

/// A lease that nobody renews ends, and its keys are deleted. Only for stores with a clock.
#[allow(dead_code, reason = "not every store has one")]
pub async fn check_expiry(store: Shared) {
    store.lease_grant(73, 2).await.unwrap();
    let then = vec![Op::Put { key: key("expires"), value: key(""), lease: 73 }];
    store.txn(txn(vec![], then, vec![])).await.unwrap();
    for _ in 0..1_200 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        if current(&store, "expires").is_none() {
            return;
        }
    }
    panic!("the lease does not end");
}
