//! Snapshots for administrators: saves a running store to a file, and creates a new store from a saved file.

use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use knarr_base::{Disk, DiskError, DiskErrorKind, Rng, Term};
use knarr_raft::{Identity, Snapshot};
use knarr_replica::write_snapshot;
use knarr_store::Machine;

use crate::store::{LocalStore, OpenError, lock_directory};
use crate::system::disk::DirectoryDisk;
use crate::system::rng::SystemRng;

/// The name of the saved file while a store is created from it.
const RESTORE_FILE: &str = "saved.tmp";
/// The interval for checking whether a snapshot is complete.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl LocalStore {
    /// Writes a snapshot to a new file with mode 0600. The snapshot contains every write that was acknowledged before
    /// this call. Blocks until the file is synced, but does not block the store's writers.
    ///
    /// Errors: the file exists, or a disk error.
    pub fn save(&self, to: &Path) -> std::io::Result<()> {
        let wanted = self.shared.machine.applied();
        let newest = loop {
            let newest = knarr_raft::snapshot::find_newest(&*self.shared.disk).map_err(std::io::Error::other)?;
            if let Some(newest) = newest.filter(|newest| newest.1 >= wanted) {
                break newest.0;
            }
            self.check_open()?;
            self.shared.enqueue(|queue| queue.snapshot_requested = true);
            std::thread::sleep(POLL_INTERVAL);
        };
        // Copy from an open handle, which stays readable if a newer snapshot replaces the file.
        copy_to_new_file(File::open(self.dir.join(newest))?, to)
    }

    /// Creates the first member of a new group from a file that [`LocalStore::save`] wrote. `dir` must be empty or
    /// missing. Returns the group's id. `skipped` is passed to [`Machine::skip_revisions`] unless it is 0.
    ///
    /// Errors: [`OpenError`]. For a damaged file, the error gives the offset of the damage.
    pub fn restore(dir: &Path, saved: &Path, name: &str, address: &str, skipped: u64) -> Result<u64, OpenError> {
        let failed = |source: knarr_replica::OpenError| OpenError::Data { dir: dir.to_owned(), source };
        let disk_failed = |error: DiskError| failed(knarr_replica::OpenError::Log(error.into()));
        let disk = DirectoryDisk::open(dir).map_err(disk_failed)?;
        if !disk.list().map_err(disk_failed)?.is_empty() {
            return Err(OpenError::Foreign { dir: dir.to_owned() });
        }
        let copied =
            std::fs::copy(saved, dir.join(RESTORE_FILE)).and_then(|_| File::open(dir.join(RESTORE_FILE))?.sync_all());
        copied.map_err(|error| {
            let kind = DiskErrorKind::Other(error.to_string());
            disk_failed(DiskError { operation: "copy", file: saved.display().to_string(), kind })
        })?;
        let founder = new_identity(name, address);
        knarr_replica::create_from_snapshot(&disk, RESTORE_FILE, &founder, skipped).map_err(failed)?;
        Ok(founder.founders.cluster)
    }

    /// Starts a new group that has only the member in `dir`. Use this when the old group has lost a majority of its
    /// members for good. The store in `dir` must not be open. Returns the new group's id.
    pub fn recover(dir: &Path, name: &str, address: &str) -> Result<u64, OpenError> {
        let failed = |source: knarr_replica::OpenError| OpenError::Data { dir: dir.to_owned(), source };
        let (disk, _lock) = lock_directory(dir)?;
        let (founder, rng) = (new_identity(name, address), Box::new(SystemRng::new()));
        knarr_replica::recover(Arc::new(disk), knarr_raft::Options::single_member(), &founder, rng).map_err(failed)?;
        Ok(founder.founders.cluster)
    }
}

/// Like [`LocalStore::save`], but for a store without local files, such as an external etcd.
///
/// Errors: the file exists, or a disk error.
pub fn save_state(machine: &Machine, to: &Path) -> std::io::Result<()> {
    let mut scratch = to.as_os_str().to_owned();
    scratch.push(".writing");
    let scratch = Path::new(&scratch);
    let saved =
        write_scratch_snapshot(machine, scratch).and_then(|name| copy_to_new_file(File::open(scratch.join(name))?, to));
    let _ = std::fs::remove_dir_all(scratch);
    saved
}

fn copy_to_new_file(mut from: File, to: &Path) -> std::io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(to)?;
    std::io::copy(&mut from, &mut file)?;
    file.sync_all()
}

/// Writes a snapshot into a new directory, and returns its name.
fn write_scratch_snapshot(machine: &Machine, scratch: &Path) -> std::io::Result<String> {
    let disk = DirectoryDisk::open(scratch).map_err(std::io::Error::other)?;
    let (index, membership) = (machine.applied(), Default::default());
    let pin = machine.pin();
    let written = write_snapshot(&disk, machine, &Snapshot { index, term: Term(1), membership }, &pin);
    machine.unpin(pin);
    written.map_err(std::io::Error::other)?;
    let newest = knarr_raft::snapshot::find_newest(&disk).map_err(std::io::Error::other)?;
    newest.map(|(name, _)| name).ok_or_else(|| std::io::Error::other("the snapshot is missing"))
}

fn new_identity(name: &str, address: &str) -> Identity {
    Identity::founder(SystemRng::new().next_u64(), name, address)
}
