//! Goal: a store on a real etcd behaves like any other store, even with several masters, and survives etcd's failures.
//! Method: run etcd on loopback, then kill its members, compact its history and replace its data.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response};
use http_body_util::{BodyExt, Full};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use knarr_base::Revision;
use knarr_etcd::{ConnectError, CopyError, EtcdStore, Options};
use knarr_io::SystemClock;
use knarr_store::{Compare, KeySpace, MemoryStore, Op, Store, StoreError, Txn, put};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::peer::{self, Etcd, wait};
use crate::suite;

const SPACE: KeySpace = KeySpace::Cluster;

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-r").args([from, to]).status().unwrap().success());
}

fn leading(store: &EtcdStore) {
    wait("leading", || store.standing().leads);
}

#[test]
fn a_store_on_etcd_behaves_like_every_store() {
    let etcd = Etcd::start(1);
    let store = etcd.open("a");
    leading(&store);
    runtime().block_on(async {
        suite::check(store.clone()).await;
        suite::check_expiry(store.clone()).await;
    });
    let members = runtime().block_on(store.members());
    assert!(members.len() == 1 && members[0].healthy && members[0].leads && !members[0].version.is_empty());
    // A reopened store still has all the data.
    let (revision, shared) = (store.revision(SPACE), store.get(SPACE, b"shared", None).unwrap());
    store.close();
    assert_eq!(runtime().block_on(store.txn(put(SPACE, "a", "b"))), Err(StoreError::Closed));
    let store = etcd.open("a");
    leading(&store);
    assert!(store.revision(SPACE) >= revision);
    assert_eq!(store.get(SPACE, b"shared", None).unwrap(), shared);
    // The history since the last compaction is there as well.
    let history = store.history_of(SPACE, (Revision(store.compacted(SPACE).0 + 1), revision), b"").unwrap();
    assert!(history.iter().any(|change| &change.key[..] == b"compacted"));
}

#[test]
fn masters_share_one_etcd_and_one_of_them_leads() {
    let etcd = Etcd::start(1);
    let (a, b) = (etcd.open("a"), etcd.open("b"));
    leading(&a);
    assert!(!b.standing().leads && b.standing().leader == Some(a.standing().member));
    let runtime = runtime();
    // After a barrier, a master sees every write that the other master has acknowledged.
    for number in 0..100 {
        let value = number.to_string();
        let written = runtime.block_on(a.txn(put(SPACE, "key", value.clone()))).unwrap().revision;
        assert!(runtime.block_on(b.barrier()).unwrap() >= written);
        assert_eq!(&b.get(SPACE, b"key", None).unwrap().unwrap().value[..], value.as_bytes());
    }
    // A write outside the prefix advances the revision, but adds no history.
    let before = b.revision(SPACE);
    etcd.ctl(&["put", "/another/key", "x"]);
    assert!(runtime.block_on(b.barrier()).unwrap() > before);
    assert!(b.history(SPACE, before.next()).unwrap().is_empty());

    // When the leader stops, another master takes over at once.
    let leases = || etcd.ctl(&["lease", "list"]).lines().count();
    let (term, held) = (a.standing().term, leases());
    a.close();
    assert!(leases() < held, "its lease is revoked, so nobody waits for it to expire");
    leading(&b);
    let mut late = put(SPACE, "late", "");
    late.compare = vec![Compare::Term { term }];
    let refused = runtime.block_on(b.txn(late));
    assert_eq!(refused, Err(StoreError::Superseded { term: b.standing().term }));
    assert_eq!(b.masters().len(), 1);
}

#[test]
fn a_master_that_steps_down_still_writes_and_leads_again_if_no_other_does() {
    let etcd = Etcd::start(1);
    let (a, b) = (etcd.open("a"), etcd.open("b"));
    wait("both masters", || a.masters().len() == 2);
    a.step_down();
    leading(&b);
    let runtime = runtime();
    let writes = ["x", "y"].map(|key| a.txn_deferrable(put(SPACE, key, "")));
    let [x, y] = writes.map(|write| runtime.block_on(write).unwrap().revision);
    assert!(x != y && runtime.block_on(b.barrier()).unwrap() >= x.max(y));
    let term = b.standing().term;
    b.step_down();
    wait("a leader among masters that have all stepped down", || a.standing().term > term);
    b.close();
    leading(&a);
}

#[test]
fn the_loss_of_a_member_is_survived_and_the_loss_of_most_is_told() {
    let etcd = Etcd::start(3);
    let lost = Arc::default();
    let store = etcd.open_with(&etcd.options("a", &lost));
    leading(&store);
    let runtime = runtime();
    let mut acknowledged = Vec::new();
    for round in 0..3 {
        let key = format!("{round}/before");
        wait("a write", || runtime.block_on(store.txn(put(SPACE, key.clone(), "x"))).is_ok());
        acknowledged.push((key.clone(), store.get(SPACE, key.as_bytes(), None).unwrap().unwrap().mod_revision));
        etcd.kill(round);
        let begin = Instant::now();
        for number in 0.. {
            let key = format!("{round}/{number}");
            match runtime.block_on(store.txn(put(SPACE, key.clone(), "x"))) {
                Ok(outcome) => acknowledged.push((key, outcome.revision)),
                Err(StoreError::OutcomeUnknown | StoreError::NoLeader) => {}
                Err(error) => panic!("{error}"),
            }
            if begin.elapsed() > Duration::from_secs(4) {
                break;
            }
        }
        assert!(runtime.block_on(store.barrier()).is_ok(), "two members are enough");
        etcd.run(round, &[]);
        wait("a healthy member", || runtime.block_on(store.members()).iter().all(|member| member.healthy));
    }
    for (key, revision) in &acknowledged {
        assert_eq!(store.get(SPACE, key.as_bytes(), None).unwrap().unwrap().mod_revision, *revision);
    }
    etcd.kill(0);
    etcd.kill(1);
    wait("the loss", || !store.standing().serves);
    assert!(matches!(runtime.block_on(store.barrier()), Err(StoreError::NoLeader)));
    assert!(runtime.block_on(store.txn(put(SPACE, "a", "b"))).is_err());
    assert!(store.get(SPACE, acknowledged[0].0.as_bytes(), None).unwrap().is_some(), "old state can still be read");
    etcd.run(0, &[]);
    wait("the return", || store.standing().serves);
    assert_eq!(*lost.lock(), "");
}

#[test]
fn a_full_database_refuses_writes_and_says_why() {
    let etcd = Etcd::start(1);
    etcd.kill(0);
    etcd.run(0, &["--quota-backend-bytes", "4194304"]);
    let store = etcd.open("a");
    let runtime = runtime();
    let full = (0..100).find_map(|number| {
        runtime.block_on(store.txn(put(SPACE, format!("large/{number}"), vec![b'x'; 500_000]))).err()
    });
    assert_eq!(full, Some(StoreError::External { message: "etcdserver: mvcc: database space exceeded".into() }));
    assert!(runtime.block_on(store.barrier()).is_ok());
    let members = runtime.block_on(store.members());
    assert!(!members[0].healthy && members[0].problem.contains("NOSPACE"), "{members:?}");
}

#[test]
fn a_slow_disk_delays_writes_and_nothing_else() {
    let etcd = Etcd::start(1);
    let store = etcd.open("a");
    let runtime = runtime();
    etcd.kill(0);
    etcd.run_slowly(0, Duration::from_millis(300));
    wait("an answer", || runtime.block_on(store.txn(put(SPACE, "key", "x"))).is_ok());
    leading(&store);
    let (standing, begin) = (store.standing(), Instant::now());
    for number in 0..10 {
        let written = runtime.block_on(store.txn(put(SPACE, "key", number.to_string()))).unwrap().revision;
        assert!(runtime.block_on(store.barrier()).unwrap() >= written);
    }
    assert!(begin.elapsed() > Duration::from_secs(3), "the disk was not slow");
    assert_eq!(store.standing(), standing, "it still leads");
}

#[test]
fn a_compaction_by_somebody_else_does_not_affect_a_running_master() {
    let etcd = Etcd::start(1);
    let store = etcd.open("a");
    let runtime = runtime();
    let write = |number: u64| runtime.block_on(store.txn(put(SPACE, "key", number.to_string()))).unwrap().revision;
    let first = write(1);
    let last = write(2);
    etcd.ctl(&["compact", &last.0.to_string()]);
    assert!(write(3) > last, "the watch is not affected");
    assert!(store.get(SPACE, b"key", Some(first)).unwrap().is_some(), "the history in memory neither");
}

/// Restores etcd to an older state while a master is running. etcd is down for at least `outage`.
fn check_that_a_restore_is_noticed(outage: Duration) {
    let (etcd, runtime) = (Etcd::start(1), runtime());
    let lost: Arc<Mutex<String>> = Arc::default();
    let store = etcd.open_with(&etcd.options("a", &lost));
    let saved = etcd.dir.join("saved");
    etcd.kill(0);
    copy(&etcd.data(0), &saved);
    etcd.run(0, &[]);
    wait("an answer", || runtime.block_on(store.txn(put(SPACE, "key", "x"))).is_ok());
    for number in 0..30 {
        runtime.block_on(store.txn(put(SPACE, "key", number.to_string()))).unwrap();
    }
    etcd.kill(0);
    let ready_at = Instant::now() + outage;
    std::fs::remove_dir_all(etcd.data(0)).unwrap();
    std::fs::rename(saved, etcd.data(0)).unwrap();
    etcd.run_ready_at(0, ready_at);
    wait("the end of the store", || !lost.lock().is_empty());
    assert!(runtime.block_on(store.barrier()).is_err());
}

#[test]
fn a_restored_backup_is_noticed_whenever_etcd_returns() {
    // The master's calls time out during the outage. Outages of different lengths therefore end at different steps of
    // its reconnect loop.
    std::thread::scope(|scope| {
        for seconds in [0, 3, 4, 7, 8, 9] {
            scope.spawn(move || check_that_a_restore_is_noticed(Duration::from_secs(seconds)));
        }
    });
}

#[test]
fn a_deleted_prefix_closes_the_store_and_can_be_used_by_a_new_cluster() {
    let (etcd, runtime) = (Etcd::start(1), runtime());
    let lost: Arc<Mutex<String>> = Arc::default();
    let options = etcd.options("a", &lost);
    let store = etcd.open_with(&options);
    runtime.block_on(store.txn(put(SPACE, "pod", "running"))).unwrap();

    etcd.ctl(&["del", "--prefix", "/knarr/"]);
    wait("the end of the store", || !lost.lock().is_empty());
    assert!(runtime.block_on(store.barrier()).is_err());
    assert_eq!(*lost.lock(), "/knarr was deleted in etcd");
    assert!(store.get(SPACE, b"pod", None).unwrap().is_some(), "no watcher may see the deletion");
    store.close();

    // A write that was under way can arrive after the deletion.
    etcd.ctl(&["put", "/knarr/objects/late", "x"]);
    let restarted = EtcdStore::open(Options { must_exist: true, ..options.clone() });
    assert_eq!(restarted.err(), Some(ConnectError::Missing { prefix: "/knarr".into() }));

    // A new cluster on the same prefix must work, although the history that it replays contains the deletion.
    etcd.ctl(&["del", "--prefix", "/knarr/"]);
    let new = etcd.open_with(&Options { cluster: "new".into(), ..options });
    runtime.block_on(new.txn(put(SPACE, "pod", "new"))).unwrap();
}

#[test]
fn a_start_does_not_make_etcd_read_its_old_history() {
    let (etcd, runtime, port) = (Etcd::start(1), runtime(), peer::free_port());
    etcd.kill(0);
    etcd.run(0, &["--listen-metrics-urls", &format!("http://127.0.0.1:{port}")]);
    let other = etcd.open_with(&Options { prefix: "/other".into(), ..etcd.options("other", &Arc::default()) });
    runtime.block_on(async {
        for _ in 0..60 {
            other.txn(put(SPACE, "old", vec![7; 1_000_000])).await.unwrap();
        }
        // A master loads the last 10,000 revisions at startup. Write that many small ones after the large ones.
        for _ in 0..100 {
            let writes: Vec<_> = (0..100).map(|key| tokio::spawn(other.txn(put(SPACE, key.to_string(), "")))).collect();
            for write in writes {
                write.await.unwrap().unwrap();
            }
        }
    });
    other.close();
    let allocated = || peer::read_metric(port, "go_memstats_alloc_bytes_total");
    let before = allocated();
    leading(&etcd.open("a"));
    let bytes = allocated() - before;
    assert!(bytes < 60e6, "etcd allocated {bytes} bytes");
}

#[test]
fn an_etcd_that_cannot_be_used_is_refused_before_anything_is_written() {
    let etcd = Etcd::start(1);
    let good = etcd.options("a", &Arc::default());
    wait("an answer", || EtcdStore::check(&good).is_ok());
    let refused = |options: Options| EtcdStore::open(options).map(|_| ()).unwrap_err();

    let nobody = refused(Options { members: vec!["127.0.0.1:1".into()], ..good.clone() });
    assert!(matches!(&nobody, ConnectError::Unreachable { address, .. } if address == "127.0.0.1:1"), "{nobody}");

    peer::certificates(&etcd.dir, "other");
    let mut wrong = good.clone();
    wrong.tls.as_mut().unwrap().ca = etcd.dir.join("other-ca.crt");
    let wrong = refused(wrong);
    assert!(matches!(wrong, ConnectError::Untrusted { .. }), "{wrong}");
    let mut stranger = good.clone();
    stranger.tls.as_mut().unwrap().client = Some((etcd.dir.join("other.crt"), etcd.dir.join("other.key")));
    let stranger = refused(stranger);
    assert!(stranger.to_string().contains(&etcd.address(0)), "{stranger}");
    let mut missing = good.clone();
    missing.tls.as_mut().unwrap().ca = "/missing/ca.crt".into();
    assert!(matches!(refused(missing), ConnectError::File { .. }));

    etcd.ctl(&["put", "/registry/namespaces/default", "x"]);
    let kubernetes = refused(Options { prefix: "/registry".into(), ..good.clone() });
    assert_eq!(kubernetes, ConnectError::Kubernetes { prefix: "/registry".into() });
    etcd.ctl(&["put", "/mine/key", "x"]);
    let foreign = refused(Options { prefix: "/mine".into(), ..good.clone() });
    assert_eq!(foreign, ConnectError::Foreign { prefix: "/mine".into() });
    assert_eq!(etcd.ctl(&["get", "--prefix", "--keys-only", "/"]).split_whitespace().count(), 2, "nothing was written");

    drop(EtcdStore::open(good.clone()).unwrap());
    let another = refused(Options { cluster: "b-cluster".into(), ..good.clone() });
    assert!(matches!(&another, ConnectError::OtherCluster { cluster, .. } if cluster == "a-cluster"), "{another}");
    drop(EtcdStore::open(Options { level: good.level + 1, prefix: "/newer".into(), ..good.clone() }).unwrap());
    let newer = refused(Options { prefix: "/newer".into(), ..good });
    assert!(matches!(newer, ConnectError::Newer { .. }), "{newer}");
}

/// Starts a fake etcd that answers every call with this version. Returns its address.
async fn etcd_of_version(version: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let answer = move |_| async move {
        // The gRPC prefix holds a zero for "not compressed", and the length. The message has only field 2, a string.
        let length = u8::try_from(version.len()).unwrap();
        let message = [&[0, 0, 0, 0, length + 2, 0x12, length][..], version.as_bytes()].concat();
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", HeaderValue::from_static("0"));
        let body = Full::new(Bytes::from(message)).with_trailers(std::future::ready(Some(Ok(trailers))));
        Response::builder().header("content-type", "application/grpc").body(body)
    };
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let server = http2::Builder::new(TokioExecutor::new());
            tokio::spawn(server.serve_connection(TokioIo::new(stream), service_fn(answer)));
        }
    });
    address
}

#[test]
fn an_etcd_that_is_too_old_is_refused() {
    let runtime = runtime();
    let address = runtime.block_on(etcd_of_version("3.5.12"));
    let (members, master) = (vec![address.clone()], ("a", "127.0.0.1:1"));
    let options = Options::new(members, "/knarr", "a-cluster", master, Arc::new(SystemClock));
    let refused = EtcdStore::open(options).map(|_| ()).unwrap_err();
    let expected = format!("the etcd at {address} has version 3.5.12, and 3.5.13 or later is needed");
    assert_eq!(refused.to_string(), expected);
}

#[test]
fn a_store_is_copied_into_etcd_with_its_revisions() {
    let etcd = Etcd::start(1);
    let options = etcd.options("a", &Arc::default());
    wait("an answer", || EtcdStore::check(&options).is_ok());
    let source = MemoryStore::new();
    for number in 0..500 {
        let key = format!("core/pods/default/{}", number % 90);
        let txn = if number % 7 == 0 {
            let then = vec![Op::Delete { from: key.into(), to: None }];
            Txn { space: SPACE, compare: vec![], then, otherwise: vec![] }
        } else {
            put(SPACE, key, number.to_string())
        };
        source.txn_now(txn).unwrap();
    }
    let copied = knarr_etcd::copy(&*source, &options).unwrap();
    assert!(copied.kept && copied.revision > source.revision(SPACE), "{copied:?}");
    let all = |store: &dyn Store| store.range(SPACE, b"", b"", None, 0).unwrap().0.records;
    let values = |store: &dyn Store| -> Vec<_> {
        all(store).into_iter().map(|(key, record)| (key, record.value.clone(), record.mod_revision)).collect()
    };
    let store = etcd.open("a");
    assert_eq!(values(&*store), values(&*source));
    assert_eq!(copied.records, all(&*source).len() as u64);
    assert!(matches!(knarr_etcd::copy(&*source, &options), Err(CopyError::Connect(_))), "it is in use");

    // This etcd is already in use, so a second copy gets new revisions, all greater than the source's.
    let second = Options { prefix: "/second".into(), ..options };
    let copied = knarr_etcd::copy(&*source, &second).unwrap();
    assert!(!copied.kept);
    let store = EtcdStore::open(second).unwrap();
    assert!(all(&*store).iter().all(|(_, record)| record.mod_revision > source.revision(SPACE)));
    assert_eq!(all(&*store).len(), all(&*source).len());
}

#[test]
fn a_copy_that_differs_is_noticed() {
    let store = |values: &[(&'static str, &'static str)]| {
        let store = MemoryStore::new();
        for (key, value) in values {
            store.txn_now(put(SPACE, *key, *value)).unwrap();
        }
        store
    };
    let original = store(&[("a", "1"), ("b", "2")]);
    let difference =
        |values: &[(&'static str, &'static str)]| knarr_etcd::first_difference(&*original, &*store(values)).unwrap();
    assert_eq!(difference(&[("a", "1"), ("b", "2")]), None);
    assert_eq!(difference(&[("a", "1"), ("b", "3")]).as_deref(), Some("b"));
    assert_eq!(difference(&[("b", "2"), ("a", "1")]).as_deref(), Some("a"), "the revisions differ");
    assert_eq!(difference(&[("a", "1")]).as_deref(), Some("b"));
    assert_eq!(difference(&[("a", "1"), ("b", "2"), ("c", "3")]).as_deref(), Some("c"));
}

#[test]
fn a_user_with_access_to_the_prefix_only_opens_the_store() {
    let etcd = Etcd::start(1);
    etcd.open("a").close();
    // The common name of the client's certificate.
    let user = "rcgen self signed cert";
    etcd.ctl(&["user", "add", "root", "--no-password"]);
    etcd.ctl(&["user", "add", user, "--no-password"]);
    etcd.ctl(&["role", "add", "knarr"]);
    etcd.ctl(&["role", "grant-permission", "knarr", "--prefix", "readwrite", "/knarr/"]);
    etcd.ctl(&["user", "grant-role", user, "knarr"]);
    etcd.ctl(&["auth", "enable"]);
    let store = etcd.open("a");
    leading(&store);
    runtime().block_on(store.txn(put(SPACE, "a", "b"))).unwrap();
    assert!(runtime().block_on(store.members())[0].healthy);
}

/// Starts a proxy to `target` that slows the responses to about 1 MB/s. Returns the proxy's address.
/// Adds the bytes of the responses to `forwarded`.
async fn slow_link(target: String, forwarded: Arc<AtomicUsize>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (mut from_client, mut to_client) = client.into_split();
            let (mut from_etcd, mut to_etcd) = TcpStream::connect(&target).await.unwrap().into_split();
            tokio::spawn(async move { tokio::io::copy(&mut from_client, &mut to_etcd).await });
            let forwarded = Arc::clone(&forwarded);
            tokio::spawn(async move {
                let mut buffer = vec![0; 64 << 10];
                while let Ok(length @ 1..) = from_etcd.read(&mut buffer).await
                    && to_client.write_all(&buffer[..length]).await.is_ok()
                {
                    forwarded.fetch_add(length, Ordering::Relaxed);
                    tokio::time::sleep(Duration::from_micros(length as u64)).await;
                }
            });
        }
    });
    address
}

#[test]
fn large_objects_are_loaded_over_a_slow_link() {
    let (etcd, runtime) = (Etcd::start(1), runtime());
    let store = etcd.open("a");
    leading(&store);
    let keys = ["a", "b", "c"];
    for key in keys {
        runtime.block_on(store.txn(put(SPACE, key, vec![7; 720_000]))).unwrap();
    }
    // Compact, or else the keys would arrive as history through the watch, and not in pages.
    etcd.ctl(&["compact", &store.revision(SPACE).0.to_string()]);
    store.close();
    let link = runtime.block_on(slow_link(etcd.address(0), Arc::default()));
    let store = etcd.open_with(&peer::options(&etcd.dir, vec![link], "a"));
    for key in keys {
        assert_eq!(store.get(SPACE, key.as_bytes(), None).unwrap().unwrap().value.len(), 720_000);
    }
}

#[test]
fn a_starting_master_waits_for_what_was_written_while_it_loaded() {
    let (etcd, runtime) = (Etcd::start(1), runtime());
    let running = etcd.open("a");
    leading(&running);
    let write = |number: u8| runtime.block_on(running.txn(put(SPACE, number.to_string(), vec![7; 720_000]))).unwrap();
    for number in 0..3 {
        write(number);
    }
    etcd.ctl(&["compact", &running.revision(SPACE).0.to_string()]);
    let options = peer::options(&etcd.dir, vec![runtime.block_on(slow_link(etcd.address(0), Arc::default()))], "b");
    let opening = std::thread::spawn(move || EtcdStore::open(options));
    std::thread::sleep(Duration::from_secs(1)); // Loading takes over two seconds.
    for number in 3..23 {
        write(number);
    }
    let started = opening.join().unwrap().unwrap();
    runtime.block_on(started.barrier()).unwrap();
    assert_eq!(started.get(SPACE, b"22", None).unwrap().unwrap().value.len(), 720_000);
}

#[test]
fn a_lagging_watch_that_makes_progress_is_not_reopened() {
    // etcd sends 1,000 revisions per message. On the slow link, each message takes under a second, and all messages
    // together take about seven seconds.
    const REVISIONS: usize = 9_000;
    const VALUE_BYTES: usize = 700;
    const CONCURRENT_WRITES: usize = 100;
    let (etcd, runtime) = (Etcd::start(1), runtime());
    let running = etcd.open("a");
    leading(&running);
    for _ in 0..REVISIONS / CONCURRENT_WRITES {
        let write = |number: usize| runtime.spawn(running.txn(put(SPACE, number.to_string(), vec![7; VALUE_BYTES])));
        let writes: Vec<_> = (0..CONCURRENT_WRITES).map(write).collect();
        for write in writes {
            runtime.block_on(write).unwrap().unwrap();
        }
    }
    let forwarded = Arc::default();
    let link = runtime.block_on(slow_link(etcd.address(0), Arc::clone(&forwarded)));
    etcd.open_with(&peer::options(&etcd.dir, vec![link], "b"));
    // Keys and framing add less than 10%. More would mean that the watch was reopened and received some data twice.
    let percent_of_values = forwarded.load(Ordering::Relaxed) * 100 / (REVISIONS * VALUE_BYTES);
    assert!((100..110).contains(&percent_of_values), "{percent_of_values} %");
}
