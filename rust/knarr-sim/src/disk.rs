//! A simulated disk that can lose power, fill up, or be slow.
//!
//! For each file, the disk records the synced content and the unsynced sectors. For the directory, it records the
//! unsynced operations. At a power loss, the seed decides which of the unsynced sectors and operations survive.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use knarr_base::disk::SECTOR_BYTES;
use knarr_base::{Disk, DiskError, DiskErrorKind, File, Rng, SeededRng};
use parking_lot::{Mutex, MutexGuard};

#[derive(Default)]
struct FileData {
    now: Vec<u8>,
    synced: Vec<u8>,
    dirty: BTreeSet<usize>,
}

impl FileData {
    fn persist_sector(&mut self, sector: usize) {
        let range = sector * SECTOR_BYTES..((sector + 1) * SECTOR_BYTES).min(self.now.len());
        self.synced.resize(self.synced.len().max(range.end), 0);
        self.synced[range.clone()].copy_from_slice(&self.now[range]);
    }
}

enum DirOp {
    Link(String, usize),
    Rename(String, String),
    Unlink(String),
}

#[derive(Default)]
struct Inner {
    data: Vec<FileData>,
    names: BTreeMap<String, usize>,
    synced_names: BTreeMap<String, usize>,
    pending: Vec<DirOp>,
    rng: SeededRng,
    operations: u64,
    /// The operation during which power is lost.
    fails_at: Option<u64>,
    off: bool,
    /// The number of restarts.
    incarnation: u64,
    /// Whether file syncs do nothing. This bug is injected to check that the simulation detects it.
    lying_sync: bool,
    /// Whether the disk is full, so that no file can grow.
    full: bool,
    /// The simulated latency of one sync.
    sync_ms: u64,
    /// The time spent in syncs since the last `take_spent_ms`.
    spent_ms: u64,
}

/// A handle to a simulated disk. Clones share the same disk.
#[derive(Clone)]
pub struct SimDisk {
    inner: Arc<Mutex<Inner>>,
    /// The process for which this handle is valid; None if it is valid for every process.
    incarnation: Option<u64>,
}

struct SimFile {
    disk: SimDisk,
    id: usize,
    name: String,
}

fn disk_error(operation: &'static str, file: &str, kind: DiskErrorKind) -> DiskError {
    DiskError { operation, file: file.to_owned(), kind }
}

impl SimDisk {
    /// An empty disk.
    #[must_use]
    pub fn new(rng: SeededRng) -> Self {
        Self { inner: Arc::new(Mutex::new(Inner { rng, ..Inner::default() })), incarnation: None }
    }

    /// A handle for one process. It stops working when that process ends.
    #[must_use]
    pub fn process_handle(&self) -> Self {
        Self { inner: self.inner.clone(), incarnation: Some(self.inner.lock().incarnation) }
    }

    /// Locks the disk for an operation. Fails if this handle's process has ended.
    fn lock_for_operation(&self, operation: &'static str, name: &str) -> Result<MutexGuard<'_, Inner>, DiskError> {
        let inner = self.inner.lock();
        let ended = self.incarnation.is_some_and(|incarnation| incarnation != inner.incarnation);
        if ended { Err(disk_error(operation, name, DiskErrorKind::PowerLost)) } else { Ok(inner) }
    }

    /// Simulates a killed process: all further disk operations fail, even those of destructors.
    pub fn kill_process(&self) {
        self.inner.lock().off = true;
    }

    /// Schedules a power loss during the `after`th operation from now.
    pub fn fail_after(&self, after: u64) {
        let mut inner = self.inner.lock();
        inner.fails_at = Some(inner.operations + after);
    }

    /// Cancels a planned failure.
    pub fn cancel_failure(&self) {
        self.inner.lock().fails_at = None;
    }

    /// Makes later syncs do nothing. Every durability test must detect this injected bug.
    pub fn lie_about_syncs(&self) {
        self.inner.lock().lying_sync = true;
    }

    /// Whether the machine, or the process that used the disk, has ended.
    #[must_use]
    pub fn is_off(&self) -> bool {
        self.inner.lock().off
    }

    /// Simulates a restart without a power loss: the new process finds all written data, synced or not.
    pub fn restart_process(&self) {
        let mut inner = self.inner.lock();
        inner.off = false;
        inner.incarnation += 1;
        inner.fails_at = None;
    }

    /// Sets whether the disk is full, so that no file can grow.
    pub fn set_full(&self, full: bool) {
        self.inner.lock().full = full;
    }

    /// Sets the simulated duration of each sync.
    pub fn set_sync_ms(&self, sync_ms: u64) {
        self.inner.lock().sync_ms = sync_ms;
    }

    /// The duration of syncs since the last call, in milliseconds.
    #[must_use]
    pub fn take_spent_ms(&self) -> u64 {
        std::mem::take(&mut self.inner.lock().spent_ms)
    }

    /// Like [`SimDisk::take_spent_ms`], without resetting the sum.
    #[must_use]
    pub fn spent_ms(&self) -> u64 {
        self.inner.lock().spent_ms
    }

    /// The number of disk operations so far.
    #[must_use]
    pub fn operation_count(&self) -> u64 {
        self.inner.lock().operations
    }

    /// Simulates a power loss and reboot, which keep a random part of the unsynced data.
    pub fn power_cycle(&self) {
        self.restart_process();
        let inner = &mut *self.inner.lock();
        // Some power losses keep nothing, some everything, most a mixture.
        let keep = [0.0, 1.0, 0.5, 0.1, 0.9][inner.rng.below(5) as usize];
        for data in inner.data.iter_mut().filter(|data| !data.dirty.is_empty() || data.now.len() != data.synced.len()) {
            for sector in std::mem::take(&mut data.dirty) {
                if inner.rng.chance(keep) {
                    data.persist_sector(sector);
                }
            }
            data.now.clone_from(&data.synced);
        }
        let mut names = inner.synced_names.clone();
        for operation in std::mem::take(&mut inner.pending) {
            if !inner.rng.chance(keep) {
                continue;
            }
            match operation {
                DirOp::Link(name, id) => names.insert(name, id),
                DirOp::Rename(from, to) => names.remove(&from).and_then(|id| names.insert(to, id)),
                DirOp::Unlink(name) => names.remove(&name),
            };
        }
        inner.synced_names.clone_from(&names);
        inner.names = names;
    }

    /// Flips one bit on the disk.
    pub fn flip_bit(&self, name: &str, offset: usize, bit: u8) {
        let inner = &mut *self.inner.lock();
        let Some(id) = inner.names.get(name) else { return };
        let data = &mut inner.data[*id];
        data.now[offset] ^= 1 << bit;
        if let Some(byte) = data.synced.get_mut(offset) {
            *byte ^= 1 << bit;
        }
    }

    /// The current bytes of a file.
    #[must_use]
    pub fn file_bytes(&self, name: &str) -> Vec<u8> {
        let inner = self.inner.lock();
        inner.names.get(name).map_or_default(|id| inner.data[*id].now.clone())
    }

    /// Counts an operation, and returns false if the power is already off. If power is lost during an operation, that
    /// operation may or may not take effect. That operation and all later operations return an error.
    fn begin_operation(inner: &mut Inner) -> bool {
        inner.operations += 1;
        if inner.off {
            return false;
        }
        if inner.fails_at.is_some_and(|at| inner.operations >= at) {
            inner.off = true;
        }
        true
    }
}

fn check_powered_on(inner: &Inner, operation: &'static str, name: &str) -> Result<(), DiskError> {
    if inner.off { Err(disk_error(operation, name, DiskErrorKind::PowerLost)) } else { Ok(()) }
}

impl File for SimFile {
    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        let inner = &mut *self.disk.lock_for_operation("write", &self.name)?;
        if inner.full && !inner.off && offset as usize + bytes.len() > inner.data[self.id].now.len() {
            return Err(disk_error("write", &self.name, DiskErrorKind::Full));
        }
        if SimDisk::begin_operation(inner) {
            let data = &mut inner.data[self.id];
            let (start, end) = (offset as usize, offset as usize + bytes.len());
            if data.now.len() < end {
                data.now.resize(end, 0);
            }
            data.now[start..end].copy_from_slice(bytes);
            if !bytes.is_empty() {
                data.dirty.extend(start / SECTOR_BYTES..=(end - 1) / SECTOR_BYTES);
            }
        }
        check_powered_on(inner, "write", &self.name)
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        let inner = self.disk.lock_for_operation("read", &self.name)?;
        check_powered_on(&inner, "read", &self.name)?;
        let now = &inner.data[self.id].now;
        let rest = now.get(offset as usize..).unwrap_or_default();
        let count = rest.len().min(into.len());
        into[..count].copy_from_slice(&rest[..count]);
        Ok(count)
    }

    fn sync_data(&mut self) -> Result<(), DiskError> {
        let inner = &mut *self.disk.lock_for_operation("sync", &self.name)?;
        // A sync that is interrupted by a power loss makes nothing durable.
        SimDisk::begin_operation(inner);
        check_powered_on(inner, "sync", &self.name)?;
        inner.spent_ms += inner.sync_ms;
        if !inner.lying_sync {
            let data = &mut inner.data[self.id];
            for sector in std::mem::take(&mut data.dirty) {
                data.persist_sector(sector);
            }
        }
        Ok(())
    }

    fn len(&self) -> Result<u64, DiskError> {
        Ok(self.disk.lock_for_operation("measure", &self.name)?.data[self.id].now.len() as u64)
    }
}

impl Disk for SimDisk {
    fn create(&self, name: &str, size: u64) -> Result<Box<dyn File>, DiskError> {
        let inner = &mut *self.lock_for_operation("create", name)?;
        if inner.names.contains_key(name) {
            return Err(disk_error("create", name, DiskErrorKind::Exists));
        }
        let id = inner.data.len();
        if inner.full && !inner.off && size > 0 {
            // Leave a partial file behind, as a full disk would.
            let part = vec![0; inner.rng.below(size) as usize];
            inner.data.push(FileData { now: part, synced: Vec::new(), dirty: BTreeSet::new() });
            inner.names.insert(name.to_owned(), id);
            inner.pending.push(DirOp::Link(name.to_owned(), id));
            return Err(disk_error("create", name, DiskErrorKind::Full));
        }
        if SimDisk::begin_operation(inner) {
            // If power is lost during the creation, the file exists, but may be shorter than `size`.
            let whole = vec![0; size as usize];
            let synced = if inner.off { whole[..inner.rng.below(size + 1) as usize].to_vec() } else { whole.clone() };
            inner.data.push(FileData { now: whole, synced, dirty: BTreeSet::new() });
            inner.names.insert(name.to_owned(), id);
            inner.pending.push(DirOp::Link(name.to_owned(), id));
        }
        check_powered_on(inner, "create", name)?;
        Ok(Box::new(SimFile { disk: self.clone(), id, name: name.to_owned() }))
    }

    fn open(&self, name: &str) -> Result<Box<dyn File>, DiskError> {
        let inner = self.lock_for_operation("open", name)?;
        check_powered_on(&inner, "open", name)?;
        let id = *inner.names.get(name).ok_or_else(|| disk_error("open", name, DiskErrorKind::NotFound))?;
        Ok(Box::new(SimFile { disk: self.clone(), id, name: name.to_owned() }))
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        let inner = &mut *self.lock_for_operation("rename", from)?;
        if SimDisk::begin_operation(inner) {
            let id = inner.names.remove(from).ok_or_else(|| disk_error("rename", from, DiskErrorKind::NotFound))?;
            inner.names.insert(to.to_owned(), id);
            inner.pending.push(DirOp::Rename(from.to_owned(), to.to_owned()));
        }
        check_powered_on(inner, "rename", from)
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        let inner = &mut *self.lock_for_operation("remove", name)?;
        if SimDisk::begin_operation(inner) {
            inner.names.remove(name).ok_or_else(|| disk_error("remove", name, DiskErrorKind::NotFound))?;
            inner.pending.push(DirOp::Unlink(name.to_owned()));
        }
        check_powered_on(inner, "remove", name)
    }

    fn list(&self) -> Result<Vec<String>, DiskError> {
        let inner = self.lock_for_operation("list", "")?;
        check_powered_on(&inner, "list", "")?;
        Ok(inner.names.keys().cloned().collect())
    }

    fn sync_dir(&self) -> Result<(), DiskError> {
        let inner = &mut *self.lock_for_operation("sync", "")?;
        SimDisk::begin_operation(inner);
        check_powered_on(inner, "sync", "")?;
        inner.synced_names = inner.names.clone();
        inner.pending.clear();
        Ok(())
    }

    fn lock(&self, _name: &str) -> Result<Box<dyn Send>, DiskError> {
        Ok(Box::new(()))
    }
}
