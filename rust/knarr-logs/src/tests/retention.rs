use super::*;
use crate::{Line, Notice, Positions, Progress, Reader, Reason, Sink};

#[test]
fn a_noisy_pod_loses_its_own_old_lines_first() {
    let mut node = Node::new();
    node.store.set_max_bytes(1 << 20).unwrap();
    let (quiet, noisy) = (node.start("quiet"), node.start("noisy"));
    node.print(&quiet, noise(0..1000));
    node.remove(&quiet);
    node.print(&noisy, noise(0..60_000));
    node.collect();
    node.restart();

    let of = |pod: &str| node.records(Query { pod: pod.to_owned(), ..Query::default() });
    assert_eq!((messages(&of("quiet")), notices(&of("quiet"))), (noise(0..1000), vec![]));
    let kept = messages(&of("noisy"));
    let dropped = 60_000 - kept.len() as u32;
    assert!(kept.len() > 5000 && kept == noise(dropped..60_000));
    let notice = format!("{dropped} lines of shop/noisy/app were removed to keep the log store within its size");
    assert_eq!(notices(&of("noisy")), [notice]);
    assert_eq!(node.store.stats().dropped[&Reason::Retention], u64::from(dropped));
    assert!(node.segments().iter().map(|path| path.metadata().unwrap().len()).sum::<u64>() <= 1 << 20);
}

#[test]
fn expired_lines_are_removed_and_not_collected_again() {
    let mut node = Node::new();
    let (silent, gone) = (node.start("silent"), node.start("gone"));
    node.time = now() - 8 * DAY;
    node.print(&silent, ["old"]);
    node.print(&gone, ["old"]);
    node.remove(&gone);
    assert_eq!((node.messages(), node.store.stats().lines), (vec![], 2));
    node.store.maintain().unwrap();
    node.restart();
    node.time = now();
    node.print(&silent, ["new"]);
    assert_eq!((node.messages(), node.notices()), (vec!["new".to_owned()], vec![]));
    let stats = node.store.stats();
    assert_eq!((stats.lines, stats.segments, stats.dropped[&Reason::Expired]), (1, 1, 2));
}

/// A removed pod, whose segment has three blocks that are too large to be merged.
fn three_blocks() -> (Node, PathBuf, Vec<u8>) {
    let mut node = Node::new();
    let path = node.start("web");
    for block in 0..3 {
        node.print(&path, noise(block * 1500..(block + 1) * 1500));
        node.collect();
    }
    node.remove(&path);
    let segment = node.segments().remove(0);
    let bytes = fs::read(&segment).unwrap();
    (node, segment, bytes)
}

#[test]
fn a_damaged_block_costs_only_its_lines() {
    let (mut node, segment, intact) = three_blocks();
    let starts: Vec<usize> = memchr::memmem::find_iter(&intact, crate::block::MAGIC).collect();
    for at in [starts[1], starts[1] + 20, starts[1] + 5000, starts[2] - 10] {
        let mut bytes = intact.clone();
        bytes[at] ^= 1;
        fs::write(&segment, bytes).unwrap();
        node.restart();
        assert!(node.messages() == [noise(0..1500), noise(3000..4500)].concat(), "byte {at}");
        assert_eq!(node.notices(), ["1500 lines of shop/web/app were lost in a damaged file"]);
    }
}

#[test]
fn a_cut_segment_keeps_its_whole_blocks() {
    let (mut node, segment, bytes) = three_blocks();
    fs::write(&segment, &bytes[..bytes.len() - 100]).unwrap();
    node.restart();
    assert!(node.messages() == noise(0..3000));
    assert_eq!(node.notices(), ["some lines of shop/web/app were lost in a damaged file"]);
}

#[test]
fn a_segment_with_a_damaged_preamble_is_reported() {
    for at in [0, 8, 12, 16, 40] {
        let (mut node, segment, mut bytes) = three_blocks();
        bytes[at] ^= 2;
        fs::write(&segment, bytes).unwrap();
        node.restart();
        assert_eq!(node.notices(), ["some lines of an unknown container were lost in a damaged file"], "byte {at}");
    }
}

#[test]
fn a_block_with_an_impossible_line_number_is_damaged() {
    let (mut node, segment, mut bytes) = three_blocks();
    let last = memchr::memmem::rfind(&bytes, crate::block::MAGIC).unwrap();
    let (fields, checksum) = bytes[last..][..crate::block::HEADER_BYTES].split_last_chunk_mut().unwrap();
    fields[4..12].copy_from_slice(&(u64::MAX - 1).to_le_bytes());
    *checksum = crc32fast::hash(fields).to_le_bytes();
    fs::write(&segment, bytes).unwrap();
    node.restart();
    assert!(node.messages() == noise(0..3000));
    assert_eq!(node.notices(), ["some lines of shop/web/app were lost in a damaged file"]);
}

#[test]
fn a_segment_of_a_newer_release_is_left_alone() {
    let (node, segment, _) = three_blocks();
    let mut checksum = crc32fast::Hasher::new_with_initial(2);
    checksum.update(b"{}");
    let bytes = [&b"KNARRLOG"[..], [2, 2, checksum.finalize()].map(u32::to_le_bytes).as_flattened(), b"{}"].concat();
    fs::write(&segment, &bytes).unwrap();
    node.store.close().unwrap();
    assert!(Store::open(options(&node.root)).err().unwrap().to_string().contains("is from a newer release"));
    assert_eq!(fs::read(segment).unwrap(), bytes);
}

/// The file was written by the first version of the format, and must open in every later one.
#[test]
fn a_segment_of_version_1_opens() {
    let node = Node::new();
    node.store.close().unwrap();
    let name = "store/0000000000000001-00000000.seg";
    fs::write(node.root.join(name), include_bytes!("../../testdata/version-1.seg")).unwrap();
    let store = Store::open(Options { max_age_seconds: u64::MAX, ..options(&node.root) }).unwrap();
    let records = read(&mut Search::new(store, Filter::default(), None, None, false));
    assert_eq!((messages(&records), notices(&records)), (vec!["one".to_owned(), "two".to_owned()], vec![]));
    let last = ["time", "pod", "stream"].map(|field| records[1][field].as_str().unwrap());
    assert_eq!(last, ["2026-12-25T12:00:01.500000000Z", "web", "stderr"]);
}

/// Takes up to ten lines.
#[derive(Default)]
struct Receiver {
    lines: Vec<String>,
    lost: u64,
}

impl Sink for Receiver {
    fn line(&mut self, _: &Arc<Source>, _: u64, line: Line<'_>) {
        self.lines.push(String::from_utf8(line.text.to_vec()).unwrap());
    }

    fn notice(&mut self, notice: Notice) {
        self.lost += notice.lines;
    }

    fn is_full(&self) -> bool {
        self.lines.len() == 10
    }
}

#[test]
fn a_reader_resumes_at_saved_positions_and_learns_what_it_has_missed() {
    let mut node = Node::new();
    let paths = [node.start("a"), node.start("b")];
    for (index, line) in numbered(0..25).iter().enumerate() {
        node.print(&paths[index % 2], [line]);
    }
    node.collect();
    let (mut positions, mut lines) = (Positions::default(), Vec::new());
    for progress in [Progress::More, Progress::More, Progress::CaughtUp, Progress::CaughtUp] {
        node.restart();
        let (mut reader, mut receiver) = (Reader::resume(node.store.clone(), positions), Receiver::default());
        assert_eq!((reader.read(&mut receiver), receiver.lost), (progress, 0));
        lines.extend(receiver.lines);
        positions = reader.positions();
    }
    assert_eq!(lines, numbered(0..25));

    node.print(&paths[0], ["lost", "too"]);
    node.collect();
    node.store.set_max_bytes(0).unwrap();
    node.store.set_max_bytes(1 << 20).unwrap();
    node.print(&paths[0], ["new"]);
    node.collect();
    let mut receiver = Receiver::default();
    Reader::resume(node.store.clone(), positions).read(&mut receiver);
    assert_eq!((receiver.lines, receiver.lost), (vec!["new".to_owned()], 2));
}
