//! The files of the log store. A runtime's file gives the same lines whether it is read at once, or in pieces with
//! restarts between them. A segment with any contents and right checksums can be opened, searched, shipped and removed.
//!
//! The first byte of an input chooses the format, and records follow.

use std::fs;
use std::sync::Arc;

use knarr_logs::export::{Encoding, Export};
use knarr_logs::{Filter, Format, Progress, Store};
use serde_json::Value;

use super::store::{Directory, search};
use crate::{join_records, records};

const SEGMENT: &[u8] = include_bytes!("../../../../rust/knarr-logs/testdata/version-1.seg");
const BLOCK_MAGIC: &[u8] = b"\xf7KLB";
/// A block's header from its first line to the length of its texts. Lengths and checksums follow.
const FIELDS_BYTES: usize = 82;
const RECORDS_MAX: usize = 10;

pub fn run(data: &[u8]) {
    let Some((kind, data)) = data.split_first() else { return };
    let pieces: Vec<_> = records(data).take(RECORDS_MAX).collect();
    match kind % 3 {
        0 => assert_eq!(collect(Format::Container, &pieces), collect(Format::Container, &[&pieces.concat()])),
        // A plain line can have the time of its file, so two runs differ.
        1 => drop(collect(Format::Plain, &pieces)),
        _ => open_segment(&pieces),
    }
}

fn collect(format: Format, pieces: &[&[u8]]) -> Vec<Value> {
    let directory = Directory::create();
    for piece in pieces {
        directory.append(piece);
        directory.open(format).flush(&directory.log()).unwrap();
    }
    let store = directory.open(format);
    store.finish(&directory.log()).unwrap();
    search(&store, Filter::default(), None)
}

/// The pieces are the preamble, then the header, texts and times of each block, and then bytes at the end.
fn open_segment(pieces: &[&[u8]]) {
    let Some((preamble, pieces)) = pieces.split_first() else { return };
    let directory = Directory::create();
    // The store must not follow a path that the fuzzer has chosen. A second `path` makes the preamble invalid.
    let preamble = [format!("{{\"path\":{:?},", directory.log()).as_bytes(), preamble].concat();
    let mut checksum = crc32fast::Hasher::new_with_initial(1);
    checksum.update(&preamble);
    let numbers = [1, preamble.len() as u32, checksum.finalize()].map(u32::to_le_bytes);
    let mut bytes = [b"KNARRLOG", numbers.as_flattened(), &preamble].concat();
    let (blocks, rest) = pieces.as_chunks();
    bytes.extend(blocks.iter().flat_map(block).chain(rest.concat()));
    fs::write(directory.0.join("store/0000000000000001-00000000.seg"), bytes).unwrap();
    directory.append(b"2026-12-25T12:00:02Z stdout F new\n");

    let store = directory.open(Format::Container);
    search(&store, Filter::default(), Some(2));
    store.finish(&directory.log()).unwrap();
    search(&store, Filter::default(), None);
    ship(&store, if rest.is_empty() { Encoding::Forward { tag: "t".to_owned() } } else { Encoding::VictoriaLogs });
    store.set_max_bytes(0).unwrap();
    assert_eq!(store.stats().lines, 0);
}

fn block([fields, texts, times]: &[&[u8]; 3]) -> Vec<u8> {
    let [texts, times] = [texts, times].map(|part| zstd::bulk::compress(part, 1).unwrap());
    let payload = [&texts[..], &times].concat();
    let mut block = [BLOCK_MAGIC, fields].concat();
    block.resize(BLOCK_MAGIC.len() + FIELDS_BYTES, 0);
    block.extend([texts.len() as u32, times.len() as u32, crc32fast::hash(&payload)].map(u32::to_le_bytes).concat());
    block.extend(crc32fast::hash(&block).to_le_bytes());
    block.extend(payload);
    block.extend((block.len() as u32 + 4).to_le_bytes());
    block
}

fn ship(store: &Arc<Store>, encoding: Encoding) {
    let mut export = Export::new(store.clone(), encoding, None).unwrap();
    loop {
        let batch = export.read();
        export.encode(0..batch.lines, "id").unwrap();
        export.acknowledge();
        if batch.progress == Progress::CaughtUp {
            return;
        }
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let cri = [
        "2026-12-25T12:00:00.5Z stdout P a\n2026-12-25T13:00:01+01:00 stderr F b\n",
        "2026-12-25T12:00:02.123456789Z stdout F c\n",
    ];
    let docker = [
        "{\"log\":\"a\\u00e9\",\"stream\":\"stdout\",\"time\":\"2026-12-25T12:00:00.1Z\"}\n",
        "{\"log\":\"b\\n\",\"stream\":\"stdout\",\"time\":\"2026-12-25T12:00:01Z\"}\n",
    ];
    let plain = ["time=\"2026-12-25T12:00:00.1Z\" level=info\n", "2026-12-25T12:00:01Z failed\n  here\n"];
    let first_block = SEGMENT.windows(BLOCK_MAGIC.len()).position(|bytes| bytes == BLOCK_MAGIC).unwrap();
    let mut preamble: Value = serde_json::from_slice(&SEGMENT[20..first_block]).unwrap();
    preamble.as_object_mut().unwrap().remove("path");
    preamble["source"]["labels"] = serde_json::json!({"b": "1", "a": ""});
    let preamble = preamble.to_string();
    let first = &SEGMENT[first_block + BLOCK_MAGIC.len()..][..FIELDS_BYTES];
    let second = [&[2], &first[1..]].concat();
    let (texts, times) = (b"one\ntwo\n", b"\0\x01\x82\x01\x02");
    let segment: [&[u8]; 7] = [&preamble.as_bytes()[1..], first, texts, times, &second, texts, times];
    let seeds =
        [(0, join_records(cri)), (0, join_records(docker)), (1, join_records(plain)), (2, join_records(segment))];
    seeds.into_iter().map(|(kind, records)| [vec![kind], records].concat()).collect()
}
