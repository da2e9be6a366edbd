//! A file system directory as a [`Disk`]. The directory has mode 0700, its files 0600.

use std::ffi::CString;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Instant;

use knarr_base::{Disk, DiskError, DiskErrorKind, File};
use knarr_metrics::{Histogram, exponential_bounds, write_header};

/// How many zero bytes are written at once. Linux caches a file in chunks, and the first write to a chunk sets its
/// size. Each later write or sync walks all blocks of the affected chunk, so this value is small.
const ZERO_FILL_BYTES: usize = 64 << 10;

/// The buckets of the fsync histogram: etcd's, plus three finer buckets.
const FSYNC_BOUNDS: [f64; 17] = exponential_bounds(0.000_125);
static FSYNCS: LazyLock<Histogram> = LazyLock::new(|| Histogram::new(&FSYNC_BOUNDS));

/// Appends the histogram of the log segments' sync durations to `out`, in Prometheus' text format.
pub fn write_fsync_metrics(out: &mut String) {
    let name = "knarr_store_fsync_duration_seconds";
    write_header(out, name, "histogram", "Time to sync the log.");
    FSYNCS.write(out, name, "");
}

/// A [`Disk`] backed by a real directory.
#[derive(Clone, Debug)]
pub struct DirectoryDisk {
    path: PathBuf,
}

fn to_disk_error(operation: &'static str, file: &str) -> impl Fn(io::Error) -> DiskError {
    let file = file.to_owned();
    move |error| {
        let kind = match error.kind() {
            ErrorKind::NotFound => DiskErrorKind::NotFound,
            ErrorKind::AlreadyExists => DiskErrorKind::Exists,
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => DiskErrorKind::Full,
            _ => DiskErrorKind::Other(error.to_string()),
        };
        DiskError { operation, file: file.clone(), kind }
    }
}

impl DirectoryDisk {
    /// Opens the directory at `path`, creates it if it is missing, and sets its mode to 0700.
    pub fn open(path: &Path) -> Result<Self, DiskError> {
        let name = path.display().to_string();
        DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(to_disk_error("make", &name))?;
        fs::set_permissions(path, fs::Permissions::from_mode(0o700)).map_err(to_disk_error("protect", &name))?;
        let disk = Self { path: path.to_owned() };
        if let Some(parent) = path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            // Sync the parent: if the directory itself does not survive a power loss, everything in it is lost.
            fs::File::open(parent)
                .and_then(|parent| parent.sync_all())
                .map_err(to_disk_error("sync", &parent.display().to_string()))?;
        }
        Ok(disk)
    }

    /// Returns the free and the total bytes of the file system that holds `path`.
    #[allow(unsafe_code, clippy::useless_conversion)] // The fields have 32 bits on some systems.
    pub fn space(path: &Path) -> io::Result<(u64, u64)> {
        let path = CString::new(path.as_os_str().as_bytes())?;
        let mut sizes = MaybeUninit::<libc::statvfs>::uninit();
        // SAFETY: the path ends with a zero byte, and the second pointer refers to room for one statvfs.
        if unsafe { libc::statvfs(path.as_ptr(), sizes.as_mut_ptr()) } != 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the call has succeeded, so it has filled the struct.
        let sizes = unsafe { sizes.assume_init() };
        let bytes = |blocks| u64::from(blocks).saturating_mul(sizes.f_frsize.into());
        Ok((bytes(sizes.f_bavail), bytes(sizes.f_blocks)))
    }

    fn open_file(&self, name: &str, options: &mut OpenOptions, operation: &'static str) -> Result<RealFile, DiskError> {
        let file = options
            .read(true)
            .write(true)
            .mode(0o600)
            .open(self.path.join(name))
            .map_err(to_disk_error(operation, name))?;
        Ok(RealFile { file, name: name.to_owned() })
    }
}

struct RealFile {
    file: fs::File,
    name: String,
}

impl File for RealFile {
    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.file.write_all_at(bytes, offset).map_err(to_disk_error("write", &self.name))
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        let mut read = 0;
        while read < into.len() {
            match self.file.read_at(&mut into[read..], offset + read as u64) {
                Ok(0) => break,
                Ok(count) => read += count,
                Err(again) if again.kind() == ErrorKind::Interrupted => {}
                Err(failed) => return Err(to_disk_error("read", &self.name)(failed)),
            }
        }
        Ok(read)
    }

    fn sync_data(&mut self) -> Result<(), DiskError> {
        let began = Instant::now();
        let synced = self.file.sync_data();
        // Measure only log segments, because no write waits for the sync of a snapshot.
        if self.name.ends_with(".seg") {
            FSYNCS.observe(began.elapsed().as_secs_f64());
        }
        synced.map_err(to_disk_error("sync", &self.name))
    }

    fn len(&self) -> Result<u64, DiskError> {
        Ok(self.file.metadata().map_err(to_disk_error("stat", &self.name))?.len())
    }
}

impl Disk for DirectoryDisk {
    fn create(&self, name: &str, size: u64) -> Result<Box<dyn File>, DiskError> {
        let mut file = self.open_file(name, OpenOptions::new().create_new(true), "create")?;
        let zeros = vec![0; ZERO_FILL_BYTES.min(usize::try_from(size).unwrap_or(ZERO_FILL_BYTES))];
        let mut at = 0;
        while at < size {
            let part = usize::try_from(size - at).unwrap_or(ZERO_FILL_BYTES).min(ZERO_FILL_BYTES);
            file.write_at(at, &zeros[..part])?;
            at += part as u64;
        }
        file.file.sync_all().map_err(to_disk_error("sync", name))?;
        Ok(Box::new(file))
    }

    fn open(&self, name: &str) -> Result<Box<dyn File>, DiskError> {
        Ok(Box::new(self.open_file(name, &mut OpenOptions::new(), "open")?))
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        fs::rename(self.path.join(from), self.path.join(to)).map_err(to_disk_error("rename", from))
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        fs::remove_file(self.path.join(name)).map_err(to_disk_error("remove", name))
    }

    fn list(&self) -> Result<Vec<String>, DiskError> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path).map_err(to_disk_error("list", ""))? {
            let entry = entry.map_err(to_disk_error("list", ""))?;
            names.extend(entry.file_name().into_string());
        }
        names.sort_unstable();
        Ok(names)
    }

    fn sync_dir(&self) -> Result<(), DiskError> {
        fs::File::open(&self.path).and_then(|directory| directory.sync_all()).map_err(to_disk_error("sync", ""))
    }

    fn lock(&self, name: &str) -> Result<Box<dyn Send>, DiskError> {
        let file = self.open_file(name, OpenOptions::new().create(true), "lock")?.file;
        // The kernel releases the lock when the process ends, so a crash leaves no stale lock.
        match file.try_lock() {
            Ok(()) => Ok(Box::new(file)),
            Err(fs::TryLockError::WouldBlock) => {
                Err(DiskError { operation: "lock", file: name.to_owned(), kind: DiskErrorKind::Locked })
            }
            Err(fs::TryLockError::Error(failed)) => Err(to_disk_error("lock", name)(failed)),
        }
    }
}
