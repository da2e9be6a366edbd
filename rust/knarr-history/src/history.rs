//! [`History`]: the interface that a server uses.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use knarr_base::{BoxFuture, Clock, Revision, WallTime};
use knarr_machinery::author::{AUTHORS, Author, Class, stable_hash};
use knarr_store::{KeySpace, Op, Store, StoreError, Txn, TxnOutcome};
use parking_lot::{Mutex, MutexGuard};

use crate::change::ObjectKey;
use crate::erasure::{ERASED, Erasures};
use crate::error::Error;
use crate::host::Host;
use crate::point::Point;
use crate::queue::Queue;
use crate::recorder::{Dependencies, Recorder};
use crate::retention::Settings;
use crate::transfer::Piece;
use crate::view::View;

/// How long changes accumulate in the queue, so that the thread handles many changes in one wake-up.
const BATCH_PAUSE: Duration = Duration::from_millis(50);
/// How often an idle history looks for expired segments, or tries its disk again.
const IDLE_PAUSE: Duration = Duration::from_secs(60);

/// Records a store's changes in a directory. It never holds up a write: what cannot be recorded leaves a gap.
pub struct History {
    parts: Dependencies,
    queue: Arc<Queue>,
    start: Point,
    was_store_complete: bool,
    /// The recorder. This is an `Err` before the directory is opened, and after the history has stopped.
    recorder: Mutex<Result<Recorder, Error>>,
}

impl History {
    /// Begins to follow `store`, which must be the layer below the encryption. A thread must then call [`Self::run`].
    pub fn new(store: Arc<dyn Store>, host: Arc<dyn Host>, clock: Arc<dyn Clock>, settings: Settings) -> Self {
        let queue = Arc::new(Queue::default());
        store.subscribe(queue.clone());
        let standing = store.standing();
        let was_store_complete = (standing.alone && standing.leads) || store.can_roll_back();
        let start = Point { revision: store.revision(KeySpace::Cluster), time: clock.wall() };
        let recorder = Mutex::new(Err(Error::NotOpen(String::new())));
        Self { parts: Dependencies { store, host, clock, settings }, queue, start, was_store_complete, recorder }
    }

    /// Records changes and does maintenance until [`Self::stop`] is called.
    pub fn run(&self) {
        loop {
            self.queue.rearm();
            let pause = self.step();
            if !self.queue.wait(pause) {
                return;
            }
            if !pause.is_zero() {
                std::thread::sleep(BATCH_PAUSE);
            }
        }
    }

    /// Records what is queued, and does one piece of maintenance. Returns the time until more work is due.
    pub fn step(&self) -> Duration {
        let mut guard = self.record_queued();
        let Ok(recorder) = &mut *guard else { return IDLE_PAUSE };
        let has_more = recorder.maintain();
        let due = recorder.write_what_is_due();
        MutexGuard::unlock_fair(guard); // Let a waiting search take the lock before the next step.
        if has_more { Duration::ZERO } else { due.unwrap_or(IDLE_PAUSE) }
    }

    fn record_queued(&self) -> MutexGuard<'_, Result<Recorder, Error>> {
        let mut guard = self.recorder.lock();
        let queued = self.queue.take();
        if guard.is_err() && !self.queue.is_stopped() {
            *guard = Recorder::open(self.parts.clone(), self.start, self.was_store_complete);
        }
        if let Ok(recorder) = &mut *guard {
            recorder.record(queued);
        }
        guard
    }

    /// Writes and syncs everything, and closes the directory.
    pub fn stop(&self) {
        let mut guard = self.record_queued();
        self.queue.stop();
        if let Ok(recorder) = &mut *guard {
            recorder.flush();
            recorder.log.finish_active();
        }
        *guard = Err(Error::NotOpen("the server is stopping".to_owned()));
    }

    /// Returns the history with every change that this master has applied.
    pub fn view(&self) -> View {
        let mut guard = self.record_queued();
        self.queue.wake(); // `view_of` writes a block, so the thread must schedule a sync.
        self.view_of(&mut guard)
    }

    fn view_of(&self, recorder: &mut Result<Recorder, Error>) -> View {
        let parts = self.parts.clone();
        match recorder {
            Ok(recorder) => {
                recorder.flush();
                recorder.forget_solved_problem();
                View {
                    parts,
                    segments: recorder.log.all_segments(),
                    erasures: Arc::clone(&recorder.erasures),
                    end: recorder.log.end(),
                    revision: recorder.followed,
                    problem: recorder.problem.as_ref().map(ToString::to_string),
                }
            }
            Err(error) => {
                let end = Point { revision: parts.store.revision(KeySpace::Cluster), time: parts.clock.wall() };
                let problem = Some(error.to_string());
                View { parts, segments: Vec::new(), erasures: Arc::default(), end, revision: end.revision, problem }
            }
        }
    }

    /// Asks all masters to erase an object's history.
    pub fn erase(&self, user: &str, object: &ObjectKey<'_>) -> BoxFuture<Result<TxnOutcome, StoreError>> {
        let key = object.encode();
        let time = self.parts.clock.wall();
        let entry = stable_hash(&[key.as_bytes(), &time.0.to_le_bytes()]);
        let author = Author { class: Class::Edit, time, user, verb: "delete", ..Author::default() }.with_entry(entry);
        let put = |key: Vec<u8>| Op::Put { key: key.into(), value: author.encode(), lease: 0 };
        let then = vec![put([ERASED, key.as_bytes()].concat()), put([AUTHORS, b"erasure"].concat())];
        self.parts.store.txn(Txn { space: KeySpace::Cluster, compare: Vec::new(), then, otherwise: Vec::new() })
    }

    /// The revision of the newest erasure request that this master has; 0 if there is none.
    pub fn newest_erasure(&self) -> Result<Revision, Error> {
        Ok(Erasures::read(&*self.parts.store)?.0.into_values().max().unwrap_or_default())
    }

    /// Removes all erased changes from the files now, instead of in the background.
    pub fn finish_erasures(&self) -> Result<(), Error> {
        loop {
            let mut guard = self.record_queued();
            if !guard.as_mut().map_err(|error| error.clone())?.erase_next()? {
                return Ok(());
            }
            MutexGuard::unlock_fair(guard);
        }
    }

    /// Adds the missing changes from a piece made by [`View::export`]. Returns whether anything was added.
    pub fn fill(&self, piece: Bytes) -> Result<bool, Error> {
        let piece_bytes = piece.len() as u64;
        let piece = Piece::decode(piece)?;
        let mut guard = self.record_queued();
        let view = self.view_of(&mut guard);
        let recorder = guard.as_mut().map_err(|error| error.clone())?;
        let Some((start, end)) = view.missing_part(&piece) else { return Ok(false) };
        let settings = &self.parts.settings;
        let expired_before = WallTime(self.parts.clock.wall().0.saturating_sub(settings.keep.as_micros() as i64));
        // If the history is near its size limit, skip changes from before its start. Otherwise this would restore the
        // changes that were removed to stay within the limit.
        let is_over_cap = view.disk_bytes() + piece_bytes > settings.bytes_max / 4 * 3;
        if end.time < expired_before || (is_over_cap && end.revision <= view.begins().revision) {
            return Ok(false);
        }
        if !recorder.has_room() {
            return Err(Error::NoRoom);
        }
        // Finish the active segment, because the piece may go after it, and only the last segment can be active.
        recorder.log.finish_active();
        piece.copy(&mut recorder.log, (start, end), &view.erasures)?;
        recorder.check_keys_from = Some(Revision(0));
        self.queue.wake();
        Ok(true)
    }
}
