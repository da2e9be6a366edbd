//! The guarantees that knarr expects of storage.
//!
//! A [`Disk`] is one directory with a flat list of files. Code may rely on these guarantees, and on nothing else:
//!
//! - A write is durable only after [`File::sync_data`] has returned. If power is lost before that, each 512-byte sector
//!   that was written may hold the old or the new bytes, in any combination. A sector is never half old and half new.
//! - Creating, removing and renaming a file is durable only after [`Disk::sync_dir`]. Before that, each of these
//!   operations may or may not survive.
//! - A rename replaces its target atomically.
//! - After a failed sync, the state of everything written since the last successful sync is unknown. The only safe
//!   reaction is to end the process and recover (Rebello et al., "Can Applications Recover from fsync Failures?",
//!   USENIX ATC 2020).
//! - Synced bytes may still be damaged later, so every reader verifies what it reads.

use std::fmt;

/// The unit that storage writes completely or not at all.
pub const SECTOR_BYTES: usize = 512;

/// Why a disk operation failed, and for which file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskError {
    /// The operation, e.g. `write`.
    pub operation: &'static str,
    /// The file's name inside the directory; empty for the directory itself.
    pub file: String,
    pub kind: DiskErrorKind,
}

/// The kinds of failures that callers distinguish.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskErrorKind {
    NotFound,
    Exists,
    /// No space is left on the device.
    Full,
    /// Another process holds the lock.
    Locked,
    /// The simulated machine lost power.
    PowerLost,
    /// Any other error, with the operating system's message.
    Other(String),
}

impl fmt::Display for DiskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = if self.file.is_empty() { "the directory" } else { &self.file };
        write!(f, "{} {name}: ", self.operation)?;
        match &self.kind {
            DiskErrorKind::NotFound => f.write_str("no such file"),
            DiskErrorKind::Exists => f.write_str("file exists"),
            DiskErrorKind::Full => f.write_str("no space left on device"),
            DiskErrorKind::Locked => f.write_str("locked by another process"),
            DiskErrorKind::PowerLost => f.write_str("power lost"),
            DiskErrorKind::Other(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for DiskError {}

/// An open file. Offsets and lengths are in bytes.
pub trait File: Send {
    /// Writes all of `bytes` at `offset`, and grows the file if needed. The write is durable only after
    /// [`File::sync_data`].
    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> Result<(), DiskError>;
    /// Reads into `into` from `offset`. Returns the number of bytes, which is less than requested only at the end of
    /// the file.
    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, DiskError>;
    /// Makes content and length durable (fdatasync).
    fn sync_data(&mut self) -> Result<(), DiskError>;
    fn len(&self) -> Result<u64, DiskError>;
    fn is_empty(&self) -> Result<bool, DiskError> {
        Ok(self.len()? == 0)
    }
}

/// One directory of files.
pub trait Disk: Send + Sync {
    /// Creates a file, fills it with `size` bytes of zeros, and syncs it, so that later writes change no metadata. The
    /// file must not exist yet.
    fn create(&self, name: &str, size: u64) -> Result<Box<dyn File>, DiskError>;
    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> Result<Box<dyn File>, DiskError>;
    /// Renames, replacing the target.
    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError>;
    fn remove(&self, name: &str) -> Result<(), DiskError>;
    /// The names of all files, sorted.
    fn list(&self) -> Result<Vec<String>, DiskError>;
    /// Makes creations, renames and removals durable.
    fn sync_dir(&self) -> Result<(), DiskError>;
    /// Locks the directory for this process until the guard is dropped, or returns [`DiskErrorKind::Locked`].
    fn lock(&self, name: &str) -> Result<Box<dyn Send>, DiskError>;
}
