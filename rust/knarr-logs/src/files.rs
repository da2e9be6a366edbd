//! The files of one log: the current one, and those that rotation has renamed.
//!
//! | writer | older files |
//! | --- | --- |
//! | a CRI runtime | `0.log.20261123-201500`; the agent compresses them later, after they were collected |
//! | Docker | `ID-json.log.1` is the newest; `0.log` is a symbolic link to `ID-json.log` |
//! | knarr | `agent.log.1`, a copy; the file itself is truncated |

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use memchr::memchr;

use crate::line::unix_nanos;

/// The length of the prefix that identifies a file. It includes the first record's time.
const ID_BYTES: usize = 128;
/// The largest Docker record: 16 KiB of text with every byte escaped.
const DOCKER_RECORD_BYTES_MAX: usize = 128 << 10;

pub(crate) struct LogFile {
    pub file: File,
    /// The checksum of the file's first bytes, never 0. Unlike an inode, it survives a copy and is not reused.
    pub id: u32,
    pub len: u64,
    pub modified: i64,
    /// Whether the agent has renamed the file. If so, the runtime may still write its last records to it.
    pub renamed_while_open: bool,
    inode: u64,
}

impl LogFile {
    /// Opens a log file. Returns None if it is missing, or too short to have an id.
    pub fn open(path: &Path) -> io::Result<Option<LogFile>> {
        let Some(file) = ignore_not_found(File::open(path))? else { return Ok(None) };
        let mut head = [0; ID_BYTES];
        let read = file.read_at(&mut head, 0)?;
        let Some(end) = memchr(b'\n', &head[..read]).or((read == ID_BYTES).then_some(read)) else { return Ok(None) };
        let metadata = file.metadata()?;
        let id = if end == ID_BYTES && head.starts_with(b"{\"log\":") {
            let Some(id) = docker_id(&file, metadata.ino())? else { return Ok(None) };
            id
        } else {
            crc32fast::hash(&head[..end])
        };
        let id = id.max(1);
        let (len, modified, inode) = (metadata.len(), unix_nanos(metadata.modified()?), metadata.ino());
        Ok(Some(LogFile { file, id, len, modified, renamed_while_open: false, inode }))
    }
}

/// Computes a Docker log file's id from its inode and its first record. The whole record is used because Docker writes
/// the time at the end. The inode is needed because the parts of a long line can have the same text and time.
fn docker_id(file: &File, inode: u64) -> io::Result<Option<u32>> {
    let mut record = Vec::new();
    for len in [4 << 10, DOCKER_RECORD_BYTES_MAX] {
        read_at(file, 0, len, &mut record)?;
        if let Some(end) = memchr(b'\n', &record).or((record.len() == DOCKER_RECORD_BYTES_MAX).then_some(len)) {
            record.truncate(end);
            record.extend(inode.to_le_bytes());
            return Ok(Some(crc32fast::hash(&record)));
        }
    }
    Ok(None)
}

/// Opens the current and rotated files of a log, and returns those with records, oldest first.
///
/// Opens the files from newest to oldest. A concurrent rotation also moves each file from a newer name to an older one,
/// so a file may be seen twice, but is never missed.
pub(crate) fn open_log_files(path: &Path) -> io::Result<Vec<LogFile>> {
    let path = fs::read_link(path).map_or_else(|_| path.to_owned(), |target| path.with_file_name("").join(target));
    let mut files = Vec::from_iter(LogFile::open(&path)?);
    let suffixes = rotation_suffixes(&path)?;
    let highest = suffixes.iter().filter_map(|suffix| suffix.parse::<u8>().ok()).max().unwrap_or(0);
    let numbered = (1..=highest.saturating_add(1)).map(|number| (number.to_string(), false));
    let stamped = suffixes.into_iter().rev().filter(|suffix| is_timestamp_suffix(suffix)).map(|suffix| (suffix, true));
    for (suffix, renamed_while_open) in numbered.chain(stamped) {
        if let Some(file) = LogFile::open(&path.with_added_extension(suffix))?
            && files.iter().all(|known| known.inode != file.inode)
        {
            files.push(LogFile { renamed_while_open, ..file });
        }
    }
    files.reverse();
    Ok(files)
}

/// The sorted suffixes of the files named `PATH.SUFFIX`.
fn rotation_suffixes(path: &Path) -> io::Result<Vec<String>> {
    let (Some(directory), Some(name)) = (path.parent(), path.file_name()) else { return Ok(Vec::new()) };
    let prefix = format!("{}.", name.to_string_lossy());
    let mut found = Vec::new();
    for entry in ignore_not_found(fs::read_dir(directory))?.into_iter().flatten() {
        found.extend(entry?.file_name().to_string_lossy().strip_prefix(&prefix).map(str::to_owned));
    }
    found.sort_unstable();
    Ok(found)
}

fn is_timestamp_suffix(suffix: &str) -> bool {
    suffix.len() == "20261123-201500".len() && suffix.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-')
}

pub(crate) fn ignore_not_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Fills `buffer` with up to `len` bytes from `offset` on. It has fewer only at the end of the file.
pub(crate) fn read_at(file: &File, offset: u64, len: usize, buffer: &mut Vec<u8>) -> io::Result<()> {
    buffer.resize(len, 0);
    let mut filled = 0;
    while filled < len {
        match file.read_at(&mut buffer[filled..], offset + filled as u64)? {
            0 => break,
            read => filled += read,
        }
    }
    buffer.truncate(filled);
    Ok(())
}

/// Writes a temporary file and renames it, so that readers never see a partial file.
pub(crate) fn write_atomically(path: &Path, write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
    let temporary: PathBuf = path.with_extension("tmp");
    let result = File::create(&temporary).and_then(|mut file| write(&mut file));
    result.and_then(|()| fs::rename(&temporary, path)).inspect_err(|_| drop(fs::remove_file(&temporary)))
}
