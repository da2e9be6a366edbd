//! Goal: whatever fails, each change is either recorded with its user or covered by a gap. After the last gap, each
//! reconstructed state equals the objects that the test listed at that revision.
//!
//! Method: seeded runs with power losses at any disk operation, full disks, flipped bits, compactions of the store, and
//! days that pass. A second master without faults must then fill every gap.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use knarr_base::{Clock, Disk, Revision, Rng, SeededRng, WallTime};
use knarr_history::{History, Settings};
use knarr_store::{MemoryStore, Store};

use crate::common::{DAY, Master, SETTINGS, SPACE, with_data};

/// One write, and the list of objects right after that write.
struct Write {
    user: &'static str,
    time: WallTime,
    key: String,
    value: Option<Bytes>,
    list: Vec<(Bytes, Bytes)>,
}

struct Run {
    seed: u64,
    rng: SeededRng,
    master: Master,
    /// A second master. It shares the store and the clock, and never fails.
    other: Master,
    writes: BTreeMap<Revision, Write>,
    /// Whether anything has happened that may leave a gap.
    may_have_gaps: bool,
    exact_pasts: usize,
}

impl Run {
    fn new(seed: u64) -> Self {
        let store = MemoryStore::new();
        // Small segments, and a cap that is never reached.
        let settings = Settings { bytes_max: 1 << 20, ..SETTINGS };
        let master = Master::on(store.clone(), Arc::default(), settings, seed);
        let other = Master::on(store, master.clock.clone(), settings, seed);
        let rng = SeededRng::new(seed);
        Self { seed, rng, master, other, writes: BTreeMap::new(), may_have_gaps: false, exact_pasts: 0 }
    }

    fn list(&self) -> Vec<(Bytes, Bytes)> {
        let (page, _) = self.master.store.range(SPACE, b"core/", b"core0", None, 0).expect("a list");
        page.records.into_iter().map(|(key, record)| (key, record.value.clone())).collect()
    }

    fn write(&mut self) {
        let user = ["ann", "bob", "controller"][self.rng.below(3) as usize];
        let key = format!("core/configmaps/n{}/c{}", self.rng.below(2), self.rng.below(4));
        let exists = self.list().iter().any(|(other, _)| other == key.as_bytes());
        let data: String = (0..=self.rng.below(40)).map(|_| format!("{:x}", self.rng.next_u64())).collect();
        let value = with_data(&data).filter(|_| !exists || self.rng.chance(0.8));
        let revision = self.master.write(user, &key, value.clone());
        self.writes.insert(revision, Write { user, time: self.master.clock.wall(), key, value, list: self.list() });
        self.other.settle();
    }

    fn step(&mut self) {
        let disk = self.master.host.disk.clone();
        match self.rng.below(100) {
            0..3 => disk.fail_after(1 + self.rng.below(12)),
            3 => disk.kill_process(),
            4 if self.seed.is_multiple_of(2) => {
                self.may_have_gaps = true;
                disk.set_full(true);
            }
            5..12 => disk.set_full(false),
            12 if self.seed.is_multiple_of(2) => self.flip_a_bit(),
            13 if self.seed.is_multiple_of(3) => self.master.pass(DAY),
            14..20 => {
                self.master.write_without_author("coordination.k8s.io/leases/a/b", with_data("renewed"));
            }
            20..23 if !disk.is_off() => self.compact_after_the_sync(),
            23..50 => drop(self.master.history.step()),
            _ => self.write(),
        }
        if disk.is_off() {
            self.restart();
        }
    }

    /// Lets the history sync its blocks, and then compacts the store. This order is realistic, because a real store
    /// waits for minutes before it compacts a write.
    fn compact_after_the_sync(&mut self) {
        for _ in 0..3 {
            self.master.history.step();
            self.master.pass(Duration::from_secs(60));
        }
        if !self.master.host.disk.is_off() {
            self.other.settle();
            self.master.compact_store();
        }
    }

    fn flip_a_bit(&mut self) {
        let disk = &self.master.host.disk;
        let names = disk.list().unwrap_or_default();
        if let Some(name) = names.get(self.rng.below(8) as usize).filter(|name| !disk.file_bytes(name).is_empty()) {
            self.may_have_gaps = true;
            disk.flip_bit(name, self.rng.below(disk.file_bytes(name).len() as u64) as usize, 3);
        }
    }

    fn restart(&mut self) {
        self.master.kill();
        self.other.history.stop();
        let other = &mut self.other;
        other.history = History::new(other.store.clone(), other.host.clone(), other.clock.clone(), other.settings);
        if self.rng.chance(0.7) {
            self.master.host.disk.power_cycle();
        }
        if self.seed.is_multiple_of(2) && self.rng.chance(0.3) {
            self.may_have_gaps = true;
            (0..3).for_each(|_| self.write());
            self.master.compact_store();
        }
        self.master.restart();
    }

    fn check(&mut self) {
        let seed = self.seed;
        let recorded: BTreeMap<_, _> = self.master.everything().into_iter().map(|it| (it.revision, it)).collect();
        let pasts: Vec<_> = self.writes.keys().map(|revision| self.master.config_maps_at(*revision)).collect();
        let view = self.master.history.view();
        let gaps = view.gaps();
        assert!(gaps.is_empty() || self.may_have_gaps, "seed {seed}: {gaps:?}");
        assert!(recorded.keys().all(|revision| self.writes.contains_key(revision)), "seed {seed}: an invented change");
        let exact_from = gaps.last().map_or(Revision(0), |gap| gap.end.revision).max(view.details_begin().revision);
        for ((revision, write), past) in self.writes.iter().zip(pasts) {
            let is_in_gap = gaps.iter().any(|gap| gap.start.revision < *revision && *revision <= gap.end.revision);
            let is_detail = write.user == "controller" && write.value.is_some();
            let kept_from = if is_detail { view.details_begin() } else { view.begins() };
            match recorded.get(revision) {
                Some(change) => {
                    let found = (change.author().user, change.time, &change.key[..]);
                    assert_eq!(found, (write.user, write.time, write.key.as_bytes()), "seed {seed}, {revision}");
                    assert_eq!(change.after.as_ref().map(|after| &after.value), write.value.as_ref(), "seed {seed}");
                }
                None => assert!(is_in_gap || *revision <= kept_from.revision, "seed {seed}: {revision} is missing"),
            }
            if *revision > exact_from {
                assert_eq!(past, write.list, "seed {seed}: the past at {revision}");
                let at_time = view.revision_at(write.time).expect("a revision");
                assert_eq!(self.master.config_maps_at(at_time), write.list, "seed {seed}: the time of {revision}");
                self.exact_pasts += 1;
            }
        }
    }

    fn fill_gaps(&mut self) {
        for _ in 0..100 {
            self.master.settle();
            let view = self.master.history.view();
            let before_begin = (Revision(1), view.begins().revision);
            let mut missing = self.master.gaps().into_iter().chain([before_begin]);
            let Some(piece) = missing.find_map(|(after, upto)| self.other.history.view().export(after, upto)) else {
                return;
            };
            assert!(self.master.history.fill(piece.into()).expect("a piece"), "seed {}", self.seed);
        }
    }
}

#[test]
fn every_change_is_recorded_or_in_a_gap_and_the_past_equals_the_lists_of_then() {
    let seeds = std::env::var("HISTORY_SEEDS").map_or(60, |count| count.parse().expect("a number"));
    let (mut exact_pasts, mut runs_with_gaps) = (0, 0);
    for seed in 0..seeds {
        let mut run = Run::new(seed);
        (0..300).for_each(|_| run.step());
        run.master.host.disk.cancel_failure();
        run.master.host.disk.set_full(false);
        run.write();
        run.check();
        runs_with_gaps += usize::from(!run.master.gaps().is_empty());
        run.fill_gaps();
        run.may_have_gaps = false;
        run.check();
        let begins = run.master.history.view().begins().revision;
        assert!(run.writes.keys().all(|revision| begins < *revision), "seed {seed}: it begins at {begins}");
        exact_pasts += run.exact_pasts;
    }
    assert!(exact_pasts > 100 * seeds as usize && runs_with_gaps > 0, "{exact_pasts} pasts, {runs_with_gaps} runs");
}
