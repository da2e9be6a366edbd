//! A member opens any log and snapshot, or reports an error. The checksums are repaired first, so that the parsers behind
//! them are reached. The state after any entries survives a snapshot.

use std::sync::Arc;

use bytes::Bytes;
use knarr_base::disk::SECTOR_BYTES;
use knarr_base::net::NullNet;
use knarr_base::{Disk, LogIndex, MemberId, Revision, SeededRng, Term};
use knarr_raft::{LogOptions, SnapshotWriter};
use knarr_replica::{OpenError, Options, Replica};
use knarr_sim::SimDisk;
use knarr_store::{
    Cmp, Command, CommandBatch, Compare, KeySpace, Machine, Op, Txn, encode_command, put, run_sequentially,
};
use knarr_value::stored;

use crate::{join_records, records};

// The first byte says what the rest of the input is.
/// The records are the sectors of a segment, without checksums and trailing zeros.
const LOG: u8 = 0;
/// The records are the pages of a snapshot, not compressed.
const SNAPSHOT: u8 = 1;
/// The records are the data of entries.
const ENTRIES: u8 = 2;
const STORED_OBJECT: u8 = 3;

const SEGMENT: &str = "log-00000001.seg";
const SEGMENT_BYTES: usize = 16 * SECTOR_BYTES;
const SPACE: KeySpace = KeySpace::Cluster;
/// The last entry of the seed's snapshot, which is part of the file's name.
const SNAPSHOT_INDEX: u64 = 3;

pub fn run(data: &[u8]) {
    match data {
        [LOG, rest @ ..] => open_with(SEGMENT, &segment(rest)),
        [SNAPSHOT, rest @ ..] => open_with(&snapshot_name(), &snapshot_file(rest)),
        [ENTRIES, rest @ ..] => apply_and_restore(rest),
        [STORED_OBJECT, rest @ ..] => {
            let Ok(record) = stored::decode(rest) else { return };
            let _ =
                (record.labels().count(), record.owner_uids().count(), record.uid(), record.selectable_value("spec.a"));
            let _ = stored::to_value_without_managed_fields(rest, 1);
        }
        _ => {}
    }
}

fn snapshot_name() -> String {
    format!("snap-{SNAPSHOT_INDEX:016x}.snap")
}

fn segment(data: &[u8]) -> Vec<u8> {
    let mut file = vec![0; SEGMENT_BYTES];
    for (sector, record) in file.chunks_mut(SECTOR_BYTES).zip(records(data)).filter(|(_, record)| !record.is_empty()) {
        sector[4..].iter_mut().zip(record).for_each(|(to, from)| *to = *from);
        let checksum = crc32fast::hash(&sector[4..]);
        sector[..4].copy_from_slice(&checksum.to_le_bytes());
    }
    file
}

fn snapshot_file(data: &[u8]) -> Vec<u8> {
    let mut file = Vec::new();
    for (number, record) in (0u32..).zip(records(data).chain([&[][..]])) {
        let page =
            if number == 0 || record.is_empty() { record.to_vec() } else { zstd::bulk::compress(record, 1).unwrap() };
        let length = (page.len() as u32).to_le_bytes();
        let checksum = crc32fast::hash(&[&number.to_le_bytes(), &length, &page[..]].concat());
        file.extend([&length, &checksum.to_le_bytes(), &page[..]].concat());
    }
    file
}

fn open(disk: &Arc<SimDisk>) -> Result<Replica<()>, OpenError> {
    let mut options = Options::default();
    options.raft.log = LogOptions { segment_bytes: SEGMENT_BYTES as u64, fsync: false };
    Replica::open(disk.clone(), options, Box::new(SeededRng::new(0)))
}

fn submit(replica: &mut Replica<()>, commands: &[Command]) {
    for command in commands {
        let _ = replica.submit(encode_command(command).unwrap(), None);
    }
    let _ = replica.process_ready(&mut NullNet);
}

fn open_with(name: &str, contents: &[u8]) {
    let disk = Arc::new(SimDisk::new(SeededRng::new(0)));
    disk.create(name, 0).unwrap().write_at(0, contents).unwrap();
    let Ok(mut replica) = open(&disk) else { return };
    submit(&mut replica, &commands()[..2]);
    let _ = replica.machine().range(SPACE, b"", b"", None, 0);
}

fn apply_and_restore(data: &[u8]) {
    let machine = Machine::new();
    for entry in records(data) {
        let _ = machine.apply(LogIndex(machine.applied().0 + 1), Term(1), Bytes::copy_from_slice(entry));
    }
    assert_eq!(machine.digest(), machine.recompute_digest());
    let history = |machine: &Machine| machine.history(SPACE, Revision(machine.compacted(SPACE).0 + 1));
    let before = history(&machine);
    machine.maintain(|space| machine.revision(space));
    let restored = Machine::restore(&pages(&machine, &machine.pin()), run_sequentially).unwrap();
    assert_eq!(history(&restored), before);
}

fn pages(machine: &Machine, pin: &knarr_store::SnapshotPin) -> Vec<Bytes> {
    let mut pages = Vec::new();
    let collect = |page: Vec<u8>| {
        pages.push(page.into());
        Ok::<_, ()>(())
    };
    machine.write_pages(pin, collect).unwrap();
    pages
}

/// One command of each kind, and several versions of a key.
fn commands() -> Vec<Command> {
    let (key, to) = (Bytes::from("a"), Bytes::from("z"));
    let compare = vec![
        Compare::Version { key: key.clone(), op: Cmp::Greater, version: 0 },
        Compare::Unchanged { from: key.clone(), to: to.clone(), since: Revision(9) },
        Compare::CounterFits { key: "n".into(), add: 1, max: 5 },
    ];
    let then = vec![Op::Add { key: "n".into(), add: 1 }, Op::Put { key: "l".into(), value: "v".into(), lease: 1 }];
    let otherwise = vec![Op::Delete { from: key.clone(), to: Some(to) }, Op::Range { from: key, to: None, limit: 1 }];
    vec![
        Command::Txn(put(SPACE, "a", "the first value")),
        Command::Txn(put(SPACE, "a", "the other value")),
        Command::Txn(put(SPACE, "a", "a third one")),
        Command::LeaseGrant { lease: 1, seconds: 60 },
        Command::Txn(Txn { space: SPACE, compare, then, otherwise }),
        Command::Compact { space: SPACE, revision: Revision(2) },
        Command::LeaseRevoke { lease: 1 },
        Command::Level { level: knarr_replica::LEVEL },
    ]
}

pub fn seeds() -> Vec<Vec<u8>> {
    let disk = Arc::new(SimDisk::new(SeededRng::new(0)));
    let mut replica = open(&disk).unwrap();
    submit(&mut replica, &[]);
    submit(&mut replica, &commands()[..6]);
    replica.machine().maintain(|_| Revision(u64::MAX));
    let (snapshot, pin) = replica.begin_snapshot(true).unwrap();
    assert_eq!(snapshot.index.0, SNAPSHOT_INDEX);
    SnapshotWriter::new(&*disk, &snapshot).unwrap().finish().unwrap();
    // Before the first page and after it are a length and a checksum.
    let file = disk.file_bytes(&snapshot_name());
    let mut plain = vec![file[8..file.len() - 8].to_vec()];
    plain.extend(pages(replica.machine(), &pin).iter().map(|page| zstd::decode_all(&page[..]).unwrap()));

    let log = disk.file_bytes(SEGMENT);
    let used = |sector: &[u8]| sector.iter().rposition(|byte| *byte != 0).map(|last| sector[4..=last].to_vec());
    let entries = (1..).zip(commands()).map(|(sequence, command)| {
        let mut batch = CommandBatch::new(MemberId(1), 1, 0);
        batch.push(sequence, &encode_command(&command).unwrap());
        batch.into_data()
    });
    let object = crate::objects::recorded().next().unwrap();
    [
        (LOG, join_records(log.chunks(SECTOR_BYTES).filter_map(used))),
        (SNAPSHOT, join_records(plain)),
        (ENTRIES, join_records(entries)),
        (STORED_OBJECT, stored::from_value("v1", object, &[("spec.nodeName".into(), "a".into())])),
    ]
    .map(|(kind, rest)| [vec![kind], rest].concat())
    .into()
}
