//! Goal: a write needs few messages, the members' deferrable writes share one round, their snapshots do not coincide,
//! and a rolled-back member stops. Method: three replicas run on one thread. The test delivers and counts their ticks
//! and messages.

#![allow(clippy::unwrap_used)]

use std::path::{Path, PathBuf};
use std::sync::Arc;

use knarr_base::rng::SeededRng;
use knarr_base::{File, MemberId, Net, limits};
use knarr_io::DirectoryDisk;
use knarr_raft::{Identity, Member};
use knarr_replica::{Options, Replica};
use knarr_store::{Command, KeySpace, encode_command, put};

#[derive(Default)]
struct Messages(Vec<(MemberId, Vec<u8>)>);

impl Net for Messages {
    fn send(&mut self, to: MemberId, message: Vec<u8>) {
        self.0.push((to, message));
    }

    fn send_file(&mut self, _to: MemberId, _message: Vec<u8>, _file: Box<dyn File>) {
        panic!("no member lags behind");
    }
}

/// Opens the replica of one of the group's three initial members.
fn open(dir: &Path, id: u64) -> Replica<()> {
    let mut founders = Identity::founder(1, "", "").founders;
    let member = |id| Member { id: MemberId(id), name: format!("m{id}"), address: String::new(), voter: true };
    (founders.members, founders.last) = ((1..=3).map(member).collect(), MemberId(3));
    let mut options = Options { snapshot_log_bytes_min: 100_000, ..Options::default() };
    options.raft.identity = Identity { id: MemberId(id), founders };
    (options.raft.log.segment_bytes, options.raft.log.fsync) = (1 << 20, false);
    let disk = DirectoryDisk::open(dir).unwrap();
    Replica::open(Arc::new(disk), options, Box::new(SeededRng::new(id))).unwrap()
}

/// A group of three replicas, of which the first is the leader.
struct Three {
    dir: PathBuf,
    replicas: Vec<Replica<()>>,
}

impl Three {
    fn new(test: &str) -> Self {
        let dir = std::env::temp_dir().join(format!("knarr-rounds-{test}-{}", std::process::id()));
        let mut three = Self { replicas: (1..=3).map(|id| open(&dir.join(id.to_string()), id)).collect(), dir };
        while !three.replicas[0].standing().leads {
            three.replicas[0].tick(1);
            three.settle();
        }
        three
    }

    /// Delivers messages until there are none. Returns their number, and the number of acknowledged writes.
    fn settle(&mut self) -> (usize, usize) {
        let (mut delivered, mut acknowledged) = (0, 0);
        loop {
            let mut messages = Messages::default();
            for replica in &mut self.replicas {
                let answers = replica.process_ready(&mut messages).unwrap().answers;
                acknowledged += answers.iter().filter(|(_, answer)| answer.is_ok()).count();
            }
            if messages.0.is_empty() {
                return (delivered, acknowledged);
            }
            delivered += messages.0.len();
            for (to, message) in messages.0 {
                self.replicas[to.0 as usize - 1].step(message.into()).unwrap();
            }
        }
    }

    fn write(&mut self, at: usize) {
        let command = encode_command(&Command::Txn(put(KeySpace::Cluster, "key", vec![7; 2_000]))).unwrap();
        assert!(!self.replicas[at].submit(command, Some(())));
    }

    fn defer_at_both_followers(&mut self) {
        for at in [1, 2] {
            self.write(at);
            self.replicas[at].flush_deferrable();
            assert_eq!(self.settle(), (1, 0), "the leader holds the entry");
        }
    }
}

impl Drop for Three {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

#[test]
fn held_writes_share_the_round_of_the_next_write_or_tick() {
    let mut three = Three::new("share");
    for at in [0, 1] {
        three.write(at);
        let (messages, _) = three.settle();
        three.defer_at_both_followers();
        three.write(at);
        assert_eq!(three.settle(), (messages, 3));
    }
    three.defer_at_both_followers();
    three.replicas[0].tick(1);
    assert_eq!(three.settle().1, 2);
}

#[test]
fn a_lone_write_costs_each_follower_an_entry_a_response_and_a_notice() {
    let mut three = Three::new("lone");
    three.write(0);
    assert_eq!(three.settle(), (6, 1));
    assert!(three.replicas.iter().all(|each| each.group().applied() == three.replicas[0].group().last_index()));
}

#[test]
fn the_leader_learns_a_followers_progress_even_if_its_response_was_lost() {
    let mut three = Three::new("lost-response");
    three.write(0);
    let mut entries = Messages::default();
    three.replicas[0].process_ready(&mut entries).unwrap();
    for (to, message) in entries.0 {
        three.replicas[to.0 as usize - 1].step(message.into()).unwrap();
    }
    three.replicas[2].process_ready(&mut Messages::default()).unwrap();
    three.settle();
    let matched = |three: &Three| three.replicas[0].group().progress(MemberId(3)).unwrap().matched;
    let last = three.replicas[0].group().last_index();
    assert!(matched(&three) < last);

    for _ in 0..limits::HEARTBEAT_TICKS {
        three.replicas[0].tick(1);
    }
    three.settle();
    assert_eq!(matched(&three), last);
}

#[test]
fn held_writes_are_applied_once_after_a_change_of_leader() {
    let mut three = Three::new("change");
    let before = three.replicas[0].machine().revision(KeySpace::Cluster);
    three.defer_at_both_followers();
    assert!(three.replicas[0].transfer_leadership());
    assert_eq!(three.settle().1, 2);
    three.replicas[0].tick(1);
    three.settle();
    assert!(three.replicas.iter().all(|each| each.machine().revision(KeySpace::Cluster).0 == before.0 + 2));
}

#[test]
fn members_begin_their_snapshots_at_different_entries() {
    let (mut three, mut begun) = (Three::new("snapshots"), Vec::new());
    for _ in 0..60 {
        three.write(0);
        three.settle();
        begun.extend(three.replicas.iter_mut().filter_map(|each| Some(each.begin_snapshot(false)?.0.index.0)));
    }
    assert!(begun.len() == 3 && begun.is_sorted_by(|earlier, later| earlier + 2 < *later), "{begun:?}");
}

#[test]
fn a_member_that_was_rolled_back_stops_even_if_an_entry_arrives_before_a_heartbeat() {
    let mut three = Three::new("rolled-back");
    three.write(0);
    three.settle();

    three.replicas[2] = open(&three.dir.join("earlier"), 3);
    three.replicas[0].report_unreachable(MemberId(3));
    three.write(0);
    three.settle();
    for _ in 0..limits::HEARTBEAT_TICKS {
        three.replicas[0].tick(1);
    }
    three.settle();

    assert!(three.replicas[2].group().lost_entry().is_some());
    assert_eq!(three.replicas[1].group().applied(), three.replicas[0].group().last_index());
}
