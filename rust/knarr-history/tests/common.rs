//! A store in memory, and a history on a simulated disk. The test calls the history's `step` itself.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use knarr_base::{Clock, Disk, DiskError, Instant, Revision, SeededRng, WallTime};
use knarr_history::{History, Host, Include, ObjectKey, RecordedChange, Search, Settings, Version};
use knarr_machinery::author::{AUTHORS, Author, Class, stable_hash};
use knarr_sim::SimDisk;
use knarr_store::{KeySpace, MemoryStore, Op, Store, Txn};
use knarr_value::{json, stored};

pub const SPACE: KeySpace = KeySpace::Cluster;
pub const DAY: Duration = Duration::from_secs(86_400);
pub const SETTINGS: Settings =
    Settings { bytes_max: 64 << 20, keep: Duration::from_secs(90 * 86_400), recent: Duration::from_secs(2 * 86_400) };

/// A fake clock: the time that has passed, and the wall clock's error, both in microseconds.
#[derive(Default)]
pub struct TestClock {
    pub passed: AtomicU64,
    pub error: AtomicU64,
}

impl Clock for TestClock {
    fn now(&self) -> Instant {
        Instant(self.passed.load(Ordering::Relaxed) * 1000)
    }

    fn wall(&self) -> WallTime {
        let micros = self.passed.load(Ordering::Relaxed) + self.error.load(Ordering::Relaxed);
        WallTime(1_795_464_000_000_000 + micros as i64)
    }
}

/// A host with fake encryption. A ciphertext is the word `key`, one digit that identifies the key, and the plain value.
pub struct TestHost {
    pub disk: SimDisk,
    pub free_bytes: AtomicU64,
    pub current_key: AtomicU8,
}

impl Host for TestHost {
    fn open_disk(&self) -> Result<Arc<dyn Disk>, DiskError> {
        Ok(Arc::new(self.disk.process_handle()))
    }

    fn space(&self) -> (u64, u64) {
        (self.free_bytes.load(Ordering::Relaxed), 100 << 30)
    }

    fn has_retired_key(&self, value: &[u8]) -> bool {
        value.starts_with(b"key") && value[3] != self.current_key.load(Ordering::Relaxed)
    }

    fn decrypt(&self, _key: &[u8], version: &Version) -> Option<Bytes> {
        Some(version.value.slice(if version.value.starts_with(b"key") { 4 } else { 0 }..))
    }
}

pub struct Master {
    pub store: Arc<MemoryStore>,
    pub clock: Arc<TestClock>,
    pub host: Arc<TestHost>,
    pub history: History,
    pub settings: Settings,
}

/// Encodes an object as the store has it.
pub fn object(text: &str) -> Bytes {
    stored::from_value("v1", &json::from_slice(text.as_bytes()).expect("JSON"), &[]).into()
}

pub fn with_data(data: &str) -> Option<Bytes> {
    Some(object(&format!(r#"{{"metadata":{{"labels":{{"app":"web"}}}},"data":{{"a":"{data}"}}}}"#)))
}

impl Master {
    pub fn new(settings: Settings) -> Self {
        Self::on(MemoryStore::new(), Arc::default(), settings, 1)
    }

    pub fn on(store: Arc<MemoryStore>, clock: Arc<TestClock>, settings: Settings, seed: u64) -> Self {
        let disk = SimDisk::new(SeededRng::new(seed));
        let host = Arc::new(TestHost { disk, free_bytes: AtomicU64::new(50 << 30), current_key: AtomicU8::new(b'1') });
        let history = History::new(store.clone(), host.clone(), clock.clone(), settings);
        history.step();
        Self { store, clock, host, history, settings }
    }

    /// Simulates a crash of this master. The store keeps running, as it would on the other masters.
    pub fn kill(&self) {
        self.host.disk.kill_process();
        self.store.machine().unsubscribe_all();
    }

    pub fn restart(&mut self) {
        self.host.disk.restart_process();
        self.history = History::new(self.store.clone(), self.host.clone(), self.clock.clone(), self.settings);
    }

    pub fn pass(&self, time: Duration) {
        self.clock.passed.fetch_add(time.as_micros() as u64, Ordering::Relaxed);
    }

    /// Takes steps until nothing is due.
    pub fn settle(&self) {
        assert!((0..10_000).any(|_| !self.history.step().is_zero()), "the maintenance does not end");
    }

    /// Writes as the machinery does, one second after the last write. Writes by the user `controller` do not
    /// count as edits.
    pub fn write(&self, user: &str, key: &str, value: Option<Bytes>) -> Revision {
        self.pass(Duration::from_secs(1));
        let class = if user == "controller" { Class::Controller } else { Class::Edit };
        let author = Author { class, time: self.clock.wall(), user, ..Author::default() };
        let author = author.with_entry(stable_hash(&[user.as_bytes()])).encode();
        let author = Op::Put { key: [AUTHORS, b"00"].concat().into(), value: author, lease: 0 };
        self.transact(vec![operation(key, value), author])
    }

    /// Writes without recording an author, as earlier releases do.
    pub fn write_without_author(&self, key: &str, value: Option<Bytes>) -> Revision {
        self.transact(vec![operation(key, value)])
    }

    fn transact(&self, then: Vec<Op>) -> Revision {
        let txn = Txn { space: SPACE, compare: Vec::new(), then, otherwise: Vec::new() };
        self.store.txn_now(txn).expect("a write").revision
    }

    pub fn compact_store(&self) {
        self.store.compact_now(SPACE, self.store.revision(SPACE)).expect("a compaction");
    }

    /// All pages of a search, oldest first.
    pub fn find(&self, search: &Search<'_>) -> Vec<RecordedChange> {
        let view = self.history.view();
        let mut search = Search { limit: 50, ..search.clone() };
        let mut changes = Vec::new();
        loop {
            let page = view.search(&search);
            changes.extend(page.changes);
            if page.next.is_none() {
                changes.reverse();
                return changes;
            }
            search.before = page.next;
        }
    }

    pub fn everything(&self) -> Vec<RecordedChange> {
        self.find(&Search { include: Include::All, ..Search::default() })
    }

    pub fn revisions(&self) -> Vec<Revision> {
        self.everything().iter().map(|change| change.revision).collect()
    }

    pub fn gaps(&self) -> Vec<(Revision, Revision)> {
        self.history.view().gaps().iter().map(|gap| (gap.start.revision, gap.end.revision)).collect()
    }

    /// The names and values of the ConfigMaps at `revision`.
    pub fn config_maps_at(&self, revision: Revision) -> Vec<(Bytes, Bytes)> {
        let wanted = ObjectKey { plural: "configmaps", ..ObjectKey::default() };
        let objects = self.history.view().objects_at(&wanted, revision, self.clock.wall()).expect("the past");
        objects.into_iter().map(|(key, record)| (key, record.value)).collect()
    }

    /// Whether any file has this text, raw or in a block.
    pub fn has_on_disk(&self, text: &str) -> bool {
        let names = self.host.disk.list().expect("a listing");
        let has_text = |bytes: &[u8]| bytes.windows(text.len()).any(|window| window == text.as_bytes());
        names.iter().map(|name| self.host.disk.file_bytes(name)).any(|file| {
            let frames = (0..file.len()).filter(|at| file[*at..].starts_with(&[0x28, 0xb5, 0x2f, 0xfd]));
            let mut blocks = frames.filter_map(|at| {
                let length = zstd::zstd_safe::find_frame_compressed_size(&file[at..]).ok()?;
                zstd::decode_all(&file[at..at + length]).ok()
            });
            has_text(&file) || blocks.any(|block| has_text(&block))
        })
    }
}

fn operation(key: &str, value: Option<Bytes>) -> Op {
    let key = Bytes::from(key.to_owned());
    match value {
        Some(value) => Op::Put { key, value, lease: 0 },
        None => Op::Delete { from: key, to: None },
    }
}
