//! Goal: a cluster's only master reads without asking etcd, but never returns stale state after a second master has
//! joined. If the leader dies, another master leads. Method: a real etcd. One master runs in a separate process, so
//! that it can be paused and killed.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use knarr_etcd::EtcdStore;
use knarr_store::{KeySpace, Store, StoreError, put};
use tokio::runtime::Runtime;

use crate::peer::{self, Etcd, signal, wait};

const SPACE: KeySpace = KeySpace::Cluster;
/// The environment variable that passes etcd's directory and address to a master's process.
const MASTER: &str = "KNARR_TEST_MASTER";

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

/// The current value of the key that the tests write.
fn read(runtime: &Runtime, store: &EtcdStore) -> Result<String, StoreError> {
    runtime.block_on(store.barrier())?;
    let record = store.get(SPACE, b"key", None)?;
    Ok(record.map_or_default(|record| String::from_utf8(record.value.to_vec()).unwrap()))
}

/// Waits until a master serves reads without asking etcd.
fn wait_for_sole(runtime: &Runtime, store: &Arc<EtcdStore>) {
    wait("reading alone", || {
        let before = store.stats().revision_requests;
        (0..20).for_each(|_| drop(runtime.block_on(store.barrier())));
        store.stats().revision_requests - before <= 1
    });
}

/// A master in a separate process. The process runs this test binary with only the test `master`.
struct Process {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Process {
    fn start(etcd: &Etcd) -> Self {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "sole::master", "--nocapture"])
            .env(MASTER, format!("{} {}", etcd.dir.display(), etcd.address(0)))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let (input, output) = (child.stdin.take().unwrap(), BufReader::new(child.stdout.take().unwrap()));
        Self { child, input, output }
    }

    /// Reads the key at this master. Returns the value, and how often the master has asked etcd for its revision so
    /// far.
    fn read(&mut self) -> (String, u64) {
        self.input.write_all(b"read\n").unwrap();
        loop {
            let mut line = String::new();
            assert!(self.output.read_line(&mut line).unwrap() > 0, "the master has ended");
            let answer = line.strip_prefix("value ").and_then(|rest| rest.trim_end().split_once(' '));
            if let Some((value, questions)) = answer {
                return (value.to_owned(), questions.parse().unwrap());
            }
        }
    }

    fn wait_for_sole(&mut self) {
        wait("reading alone", || {
            let before = self.read().1;
            (0..20).for_each(|_| drop(self.read()));
            self.read().1 - before <= 1
        });
    }

    fn signal(&self, name: &str) {
        signal(self.child.id(), name);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The main function of the child that [`Process`] starts. Does nothing in an ordinary test run.
#[test]
fn master() {
    let Ok(setting) = std::env::var(MASTER) else { return };
    let (dir, address) = setting.split_once(' ').unwrap();
    let store = EtcdStore::open(peer::options(Path::new(dir), vec![address.to_owned()], "process")).unwrap();
    let runtime = runtime();
    for _ in std::io::stdin().lines() {
        let value = read(&runtime, &store).unwrap_or_else(|error| format!("{error:?}"));
        println!("\nvalue {value} {}", store.stats().revision_requests);
    }
}

#[test]
fn the_only_master_reads_without_asking_etcd() {
    let etcd = Etcd::start(1);
    let (runtime, a) = (runtime(), etcd.open("a"));
    for round in 0..3 {
        wait_for_sole(&runtime, &a);
        // Another master writes, and its writes are seen at once.
        let b = etcd.open("b");
        for number in 0..100 {
            let value = format!("{round}-{number}");
            runtime.block_on(b.txn(put(SPACE, "key", value.clone()))).unwrap();
            assert_eq!(read(&runtime, &a), Ok(value));
        }
        b.close();
    }
    wait_for_sole(&runtime, &a);
    etcd.kill(0);
    wait("the end of the reads", || read(&runtime, &a) == Err(StoreError::NoLeader));
}

#[test]
fn a_paused_master_does_not_return_old_state() {
    let etcd = Etcd::start(1);
    let runtime = runtime();
    drop(etcd.open("b")); // wait until etcd responds
    let mut master = Process::start(&etcd);
    // The first pause lasts one second, which is shorter than the master's lease. The second pause lasts until another
    // master has completed a write.
    for (round, pause) in [1, 120].into_iter().enumerate() {
        master.wait_for_sole();
        master.signal("STOP");
        let process = master.child.id();
        let (written, told) = std::sync::mpsc::channel::<()>();
        let resume = std::thread::spawn(move || {
            let timed_out = told.recv_timeout(Duration::from_secs(pause)).is_err();
            signal(process, "CONT");
            timed_out
        });
        let b = etcd.open("b");
        let value = format!("after-{round}");
        runtime.block_on(b.txn(put(SPACE, "key", value.clone()))).unwrap();
        let _ = written.send(()); // fails if the short pause is already over
        assert_eq!(master.read().0, value);
        assert!(!resume.join().unwrap() || round == 0, "the others wait for the end of the lease at most");
        b.close();
    }
}

#[test]
fn another_master_leads_after_the_death_of_the_leader() {
    let etcd = Etcd::start(1);
    drop(etcd.open("b")); // wait until etcd responds
    let mut master = Process::start(&etcd);
    master.read();
    let b = etcd.open("b");
    assert!(!b.standing().leads);
    master.child.kill().unwrap();
    wait("leading", || b.standing().leads);
    assert!(runtime().block_on(b.txn(put(SPACE, "key", "x"))).is_ok());
}
