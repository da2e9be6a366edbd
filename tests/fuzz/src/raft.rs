//! A member of a group of three gets messages and takes steps of its own. It does not stop, sends only messages that the
//! others accept, and opens its log afterwards.

use std::sync::Arc;

use bytes::Bytes;
use knarr_base::{File, MemberId, Net, SeededRng};
use knarr_raft::{Change, Group, Hello, Identity, LogOptions, Member, Membership, Options, SnapshotPiece};
use knarr_sim::SimDisk;
use prost::Message;

use crate::{join_records, records};

// A record of one byte is a step of the member; all others are messages.
const TICK: u8 = 0;
const CAMPAIGN: u8 = 1;
const PROPOSE: u8 = 2;
const READ: u8 = 3;
const ADD: u8 = 4;
const HAND_OVER: u8 = 5;

/// The fields of proto/members.proto's Message that show a lost log.
#[derive(Message)]
struct Heartbeat {
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(uint64, tag = "8")]
    commit: u64,
}

const HEARTBEAT: u32 = 8;

#[derive(Default)]
struct Outbox(Vec<(MemberId, Vec<u8>)>);

impl Net for Outbox {
    fn send(&mut self, to: MemberId, message: Vec<u8>) {
        self.0.push((to, message));
    }

    fn send_file(&mut self, _: MemberId, _: Vec<u8>, _: Box<dyn File>) {}
}

pub fn run(data: &[u8]) {
    let _ = (Hello::decode(data), SnapshotPiece::decode(data), Identity::decode(data));
    let disk = new_disk();
    let (mut group, mut outbox) = (open(&disk, 1), Outbox::default());
    for record in records(data) {
        // A leader knows which entries a member has synced. If they are gone, the member stops on purpose.
        let lost = |message: Heartbeat| message.kind == HEARTBEAT && message.commit > group.last_index().0;
        if !Heartbeat::decode(record).is_ok_and(lost) {
            step(&mut group, record, &mut outbox);
        }
    }
    // This member does not process them, because they are for others.
    for (_, message) in outbox.0.into_iter().filter(|(to, _)| *to != MemberId(1)) {
        group.step(message.into()).unwrap();
    }
    open(&disk, 1).process_ready(&mut Outbox::default()).unwrap();
}

fn new_disk() -> Arc<SimDisk> {
    Arc::new(SimDisk::new(SeededRng::new(0)))
}

fn member(id: u64, voter: bool) -> Member {
    Member { id: MemberId(id), name: id.to_string(), address: String::new(), voter }
}

fn open(disk: &Arc<SimDisk>, id: u64) -> Group {
    let founders = Membership { cluster: 1, members: (1..=3).map(|id| member(id, true)).collect(), last: MemberId(3) };
    let options = Options {
        identity: Identity { id: MemberId(id), founders },
        log: LogOptions { segment_bytes: 4096, fsync: false },
        entry_cache_bytes_max: 16,
        checkpoint: None,
    };
    Group::open(disk.clone(), options, Box::new(SeededRng::new(id))).unwrap().group
}

fn step(group: &mut Group, record: &[u8], outbox: &mut Outbox) {
    match record {
        [TICK] => (0..10).for_each(|_| group.tick()),
        [CAMPAIGN] => group.campaign(),
        [PROPOSE] => drop(group.propose(b"some data".to_vec())),
        [READ] => group.request_read_index(1),
        [ADD] => drop(group.propose_change(&Change::Add(member(4, false)))),
        [HAND_OVER] => drop(group.transfer_leadership()),
        message => drop(group.step(Bytes::copy_from_slice(message))),
    }
    group.process_ready(outbox).unwrap();
}

/// What the first member receives and does while a real group takes these steps.
fn record(steps: &[(usize, u8)]) -> Vec<u8> {
    let mut groups = [1, 2, 3].map(|id| open(&new_disk(), id));
    let (mut inputs, mut outbox) = (Vec::new(), Outbox::default());
    for (id, action) in steps {
        outbox.0.push((MemberId(*id as u64), vec![*action]));
        while !outbox.0.is_empty() {
            let (to, input) = outbox.0.remove(0);
            let Some(group) = groups.get_mut(to.0 as usize - 1) else { continue };
            step(group, &input, &mut outbox);
            inputs.extend((to == MemberId(1)).then_some(input));
        }
    }
    join_records(inputs)
}

pub fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for (leader, other) in [(1, 2), (2, 1), (2, 3)] {
        for action in [TICK, PROPOSE, READ, ADD, HAND_OVER] {
            seeds.push(record(&[(leader, CAMPAIGN), (leader, action)]));
            seeds.push(record(&[(leader, CAMPAIGN), (other, PROPOSE), (other, action), (leader, TICK)]));
        }
    }
    seeds
}
