//! Goal: a new member gets a vote only when it can use it. Method: two replicas run on one thread, and the test
//! delivers their messages and snapshots.

#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use knarr_base::rng::SeededRng;
use knarr_base::{Disk, File, MemberId, Net};
use knarr_io::DirectoryDisk;
use knarr_raft::{Change, Identity, Member, SnapshotPiece, SnapshotReceiver};
use knarr_replica::{Options, Replica, write_snapshot};

const LEARNER: MemberId = MemberId(2);
/// Enough for an election, and for a new member to catch up.
const TICKS: usize = 100;

struct Post {
    to: MemberId,
    message: Vec<u8>,
    snapshot: Option<Vec<u8>>,
}

#[derive(Default)]
struct Outbox(Vec<Post>);

impl Net for Outbox {
    fn send(&mut self, to: MemberId, message: Vec<u8>) {
        self.0.push(Post { to, message, snapshot: None });
    }

    fn send_file(&mut self, to: MemberId, message: Vec<u8>, file: Box<dyn File>) {
        let mut bytes = vec![0; file.len().unwrap() as usize];
        assert_eq!(file.read_at(0, &mut bytes).unwrap(), bytes.len());
        self.0.push(Post { to, message, snapshot: Some(bytes) });
    }
}

struct Host {
    disk: Arc<dyn Disk>,
    replica: Replica<()>,
}

impl Host {
    fn open(disk: Arc<dyn Disk>, id: MemberId) -> Self {
        let mut options = Options::default();
        options.raft.identity = Identity { id, ..Identity::founder(1, "m1", "m1") };
        (options.raft.log.segment_bytes, options.raft.log.fsync) = (1 << 20, false);
        Self { replica: Replica::open(disk.clone(), options, Box::new(SeededRng::new(id.0))).unwrap(), disk }
    }

    fn take_snapshot(&mut self, is_wanted: bool) {
        let Some((snapshot, pin)) = self.replica.begin_snapshot(is_wanted) else { return };
        let bytes = write_snapshot(&*self.disk, self.replica.machine(), &snapshot, &pin).unwrap();
        self.replica.end_snapshot(&snapshot, pin, Some(bytes)).unwrap();
    }

    fn receive(&mut self, post: Post) {
        let Some(data) = post.snapshot else { return self.replica.step(post.message.into()).unwrap() };
        let mut receiver = SnapshotReceiver::new(self.disk.clone()).unwrap();
        assert!(receiver.write_piece(&SnapshotPiece { offset: 0, data: data.into() }).unwrap());
        self.replica.receive_snapshot(post.message.into(), receiver.finish().unwrap()).unwrap();
    }
}

/// Lets the hosts work for a while. Returns the number of snapshots that were sent.
fn run(hosts: &mut [Host]) -> usize {
    let mut snapshots = 0;
    for _ in 0..TICKS {
        let mut outbox = Outbox::default();
        for host in hosts.iter_mut() {
            host.replica.tick(1);
            host.replica.process_ready(&mut outbox).unwrap();
            host.take_snapshot(false);
        }
        for post in outbox.0 {
            snapshots += usize::from(post.snapshot.is_some());
            hosts[post.to.0 as usize - 1].receive(post);
        }
    }
    snapshots
}

/// A learner confirms a snapshot before it reads it. With a vote, it would stop a group of two for that long.
#[test]
fn a_learner_is_not_promoted_while_it_installs_a_snapshot() {
    let dir = std::env::temp_dir().join(format!("knarr-learner-{}", std::process::id()));
    let disk = |name: &str| -> Arc<dyn Disk> { Arc::new(DirectoryDisk::open(&dir.join(name)).unwrap()) };
    let mut alone = [Host::open(disk("1"), MemberId(1))];
    run(&mut alone);
    // After a restart, the founder has no entries from before its snapshot.
    alone[0].take_snapshot(true);
    alone[0].replica.close().unwrap();
    drop(alone);
    let mut hosts = vec![Host::open(disk("1"), MemberId(1))];
    run(&mut hosts);
    let member = Member { id: LEARNER, name: "m2".to_owned(), address: "m2".to_owned(), voter: false };
    assert!(hosts[0].replica.propose_change(&Change::Add(member)));
    hosts.push(Host::open(disk("2"), LEARNER));
    let is_voter = |hosts: &[Host]| hosts[0].replica.membership().get(LEARNER).unwrap().voter;

    assert_eq!(run(&mut hosts), 1);
    assert_eq!(hosts[0].replica.members()[1].lag, Some(0));
    assert!(!is_voter(&hosts));

    hosts[0].replica.report_snapshot(LEARNER, true);
    run(&mut hosts);
    assert!(is_voter(&hosts));
    drop(hosts);
    std::fs::remove_dir_all(dir).unwrap();
}
