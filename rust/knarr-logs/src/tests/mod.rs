//! Tests the store from outside. A test writes files as runtimes do, and checks the records that searches return. The
//! collector thread does not run, so the test decides when lines are collected.

mod collection;
mod retention;
mod search;
mod shares;

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use knarr_value::time::Timestamp;
use serde_json::Value;

use crate::line::{NANOS_PER_SECOND, now};
use crate::tail::ReadMode;
use crate::{Filter, Format, Options, Query, Search, Source, Store};

const DAY: i64 = 86_400 * NANOS_PER_SECOND;

struct Node {
    root: PathBuf,
    store: Arc<Store>,
    /// The time of the last record.
    time: i64,
}

impl Node {
    fn new() -> Node {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let name = format!("knarr-logs-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let root = std::env::temp_dir().join(name);
        Node { store: open(&root), root, time: now() - DAY }
    }

    /// Closes and reopens the store. This also simulates a crash, because closing saves nothing but `losses.json`.
    fn restart(&mut self) {
        self.store.close().unwrap();
        self.store = open(&self.root);
    }

    /// Follows the container of a pod in the namespace `shop`, and returns its file.
    fn start(&self, pod: &str) -> PathBuf {
        self.track(source(pod))
    }

    fn track(&self, source: Source) -> PathBuf {
        let path = self.root.join(&source.pod).join("0.log");
        fs::create_dir_all(self.root.join(&source.pod)).unwrap();
        self.store.track(&path, Format::Container, source, true).unwrap();
        path
    }

    fn record(&mut self, stream_and_tag: &str, text: impl AsRef<[u8]>) -> Vec<u8> {
        self.time += 1001;
        [format!("{} {stream_and_tag} ", rfc3339(self.time)).as_bytes(), text.as_ref(), b"\n"].concat()
    }

    fn write(&mut self, path: &Path, stream_and_tag: &str, text: impl AsRef<[u8]>) {
        append(path, self.record(stream_and_tag, text));
    }

    fn print(&mut self, path: &Path, lines: impl IntoIterator<Item = impl AsRef<[u8]>>) {
        append(path, lines.into_iter().flat_map(|line| self.record("stdout F", line)).collect::<Vec<_>>());
    }

    fn collect(&self) {
        for (path, _) in self.store.select_logs(|_, _| true) {
            while self.store.collect_turn(&path, ReadMode::Repeatable).unwrap_or(false) {}
        }
    }

    fn remove(&self, path: &Path) {
        self.store.finish(path).unwrap();
        fs::remove_dir_all(path.parent().unwrap()).unwrap();
        self.store.untrack_removed(path).unwrap();
    }

    fn search(&self, query: Query, tail: Option<u64>, limit: Option<u64>, follow: bool) -> Search {
        Search::new(self.store.clone(), Filter::new(query).unwrap(), tail, limit, follow)
    }

    fn records(&self, query: Query) -> Vec<Value> {
        self.collect();
        read(&mut self.search(query, None, None, false))
    }

    fn messages(&self) -> Vec<String> {
        messages(&self.records(Query::default()))
    }

    fn notices(&self) -> Vec<String> {
        notices(&self.records(Query::default()))
    }

    fn segments(&self) -> Vec<PathBuf> {
        let paths = fs::read_dir(self.root.join("store")).unwrap().map(|entry| entry.unwrap().path());
        let mut paths: Vec<_> = paths.filter(|path| path.extension().unwrap() == "seg").collect();
        paths.sort();
        paths
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.root).unwrap();
    }
}

fn options(root: &Path) -> Options {
    Options { directory: root.join("store"), node: "a".to_owned(), max_bytes: 1 << 30, max_age_seconds: 7 * 86_400 }
}

fn open(root: &Path) -> Arc<Store> {
    Store::open(options(root)).unwrap()
}

fn source(pod: &str) -> Source {
    let (namespace, container) = ("shop".to_owned(), "app".to_owned());
    Source { namespace, pod: pod.to_owned(), uid: format!("uid-{pod}"), container, ..Source::default() }
}

fn rfc3339(time: i64) -> String {
    let second = Timestamp { seconds: time / NANOS_PER_SECOND, nanos: 0 }.rfc3339();
    format!("{}.{:09}Z", second.trim_end_matches('Z'), time % NANOS_PER_SECOND)
}

fn append(path: &Path, bytes: impl AsRef<[u8]>) {
    OpenOptions::new().create(true).append(true).open(path).unwrap().write_all(bytes.as_ref()).unwrap();
}

/// Rotates a file as the agent does, and backdates it so that the runtime appears to have stopped writing to it.
fn rotate(path: &Path, number: u32) -> PathBuf {
    let rotated = path.with_added_extension(format!("20261123-{number:06}"));
    fs::rename(path, &rotated).unwrap();
    File::open(&rotated).unwrap().set_modified(SystemTime::now() - Duration::from_secs(60)).unwrap();
    rotated
}

/// Reads records until the search ends or waits for new lines.
fn read(search: &mut Search) -> Vec<Value> {
    let mut bytes = Vec::new();
    while let Some((records, is_idle)) = search.read() {
        bytes.extend(records);
        if is_idle {
            break;
        }
    }
    parse(&bytes)
}

fn parse(bytes: &[u8]) -> Vec<Value> {
    bytes.split_inclusive(|&byte| byte == b'\n').map(|line| serde_json::from_slice(line).unwrap()).collect()
}

fn messages(records: &[Value]) -> Vec<String> {
    records.iter().filter_map(|record| Some(record["message"].as_str()?.to_owned())).collect()
}

fn notices(records: &[Value]) -> Vec<String> {
    records.iter().filter_map(|record| Some(record["notice"]["message"].as_str()?.to_owned())).collect()
}

fn numbered(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|number| format!("line {number}")).collect()
}

/// Lines that hardly compress.
fn noise(range: std::ops::Range<u32>) -> Vec<String> {
    let word = |number: u32, at: u32| format!("{:08x}", crc32fast::hash(format!("{number}/{at}").as_bytes()));
    range.map(|number| format!("{number} {}", (0..12).map(|at| word(number, at)).collect::<String>())).collect()
}
