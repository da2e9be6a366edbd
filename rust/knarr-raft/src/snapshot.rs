//! Snapshot files, `snap-<index>.snap`. They consist of pages, each with length and checksum. A snapshot is written
//! under a temporary name and renamed once it is complete.
//!
//! ```text
//! page: length u32 | crc u32 over number, length and bytes | bytes        number: 0, 1, 2 ...; so no page is moved or missing
//! first page: "knarrsnp" | version u32 | a Snapshot of proto/members.proto        last page: empty
//! ```

use std::sync::Arc;

use bytes::Bytes;
use knarr_base::{Disk, DiskError, DiskErrorKind, File, LogIndex, Term};

use crate::error::OpenError;
use crate::log::{read_all, remove_temporary_file};
use crate::membership::Membership;
use crate::message;
use crate::metadata::Snapshot;

const MAGIC: &[u8; 8] = b"knarrsnp";
const VERSION: u32 = 2;
/// The old format with only one member: index, term and the voter's id. Still supported.
const SINGLE_MEMBER_VERSION: u32 = 1;
const TEMPORARY_SNAPSHOT_FILE: &str = "snap.tmp";
/// The name prefix of snapshot files that are being received: `incoming-<number>.tmp`.
const INCOMING_FILE_PREFIX: &str = "incoming";
/// How many bytes are collected before a write.
const WRITE_BYTES: usize = 1 << 20;

fn snapshot_file_name(index: u64) -> String {
    format!("snap-{index:016x}.snap")
}

fn parse_snapshot_index(name: &str) -> Option<u64> {
    let digits = name.strip_circumfix("snap-", ".snap")?;
    if digits.len() == 16 { u64::from_str_radix(digits, 16).ok() } else { None }
}

/// Writes one snapshot. It is valid only after [`SnapshotWriter::finish`].
pub struct SnapshotWriter<'a> {
    disk: &'a dyn Disk,
    file: Box<dyn File>,
    index: u64,
    number: u32,
    offset: u64,
    buffer: Vec<u8>,
}

impl<'a> SnapshotWriter<'a> {
    /// Creates the temporary file and writes the header page.
    pub fn new(disk: &'a dyn Disk, snapshot: &Snapshot) -> Result<Self, DiskError> {
        remove_temporary_file(disk, TEMPORARY_SNAPSHOT_FILE)?;
        let file = disk.create(TEMPORARY_SNAPSHOT_FILE, 0)?;
        let mut writer = Self { disk, file, index: snapshot.index.0, number: 0, offset: 0, buffer: Vec::new() };
        let mut head = MAGIC.to_vec();
        head.extend(VERSION.to_le_bytes());
        head.extend(message::encode_snapshot(snapshot));
        writer.write_page(&head)?;
        Ok(writer)
    }

    /// Appends a page. It must not be empty, because an empty one marks the end of the file.
    pub fn write_page(&mut self, bytes: &[u8]) -> Result<(), DiskError> {
        let length = bytes.len() as u32;
        self.buffer.extend(length.to_le_bytes());
        self.buffer.extend(page_checksum(self.number, bytes).to_le_bytes());
        self.buffer.extend_from_slice(bytes);
        self.number += 1;
        if self.buffer.len() >= WRITE_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        self.file.write_at(self.offset, &self.buffer)?;
        self.offset += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    /// Syncs the snapshot, publishes it as the newest, and removes older snapshots. Returns the file's size in bytes.
    pub fn finish(mut self) -> Result<u64, DiskError> {
        self.write_page(&[])?;
        self.flush()?;
        self.file.sync_data()?;
        publish_snapshot_file(self.disk, TEMPORARY_SNAPSHOT_FILE, self.index)?;
        Ok(self.offset)
    }
}

/// Removes the unfinished file of a failed writer, to free its space on a full disk.
pub fn discard_unfinished(disk: &dyn Disk) -> Result<(), DiskError> {
    remove_temporary_file(disk, TEMPORARY_SNAPSHOT_FILE)
}

/// Renames a complete, synced file to become the snapshot at `index`, and removes older snapshots.
fn publish_snapshot_file(disk: &dyn Disk, file: &str, index: u64) -> Result<(), DiskError> {
    disk.rename(file, &snapshot_file_name(index))?;
    disk.sync_dir()?;
    for old in disk.list()? {
        if parse_snapshot_index(&old).is_some_and(|found| found < index) {
            match disk.remove(&old) {
                // Already removed: writing and receiving a snapshot can run concurrently, and both clean up.
                Err(DiskError { kind: DiskErrorKind::NotFound, .. }) => {}
                removed => removed?,
            }
        }
    }
    Ok(())
}

/// Opens the newest snapshot, to send it to another member. The open file stays readable even if a newer snapshot
/// replaces it.
pub(crate) fn open_newest(disk: &dyn Disk, index: LogIndex) -> Result<Box<dyn File>, DiskError> {
    disk.open(&snapshot_file_name(index.0))
}

/// Receives a snapshot in pieces, and writes it to a file. Several receivers may run at once, because an old and a new
/// leader may both send a snapshot.
pub struct SnapshotReceiver {
    file: Box<dyn File>,
    name: TemporaryFile,
    offset: u64,
}

/// A guard that deletes a file when the guard is dropped, unless the file was renamed.
struct TemporaryFile {
    disk: Arc<dyn Disk>,
    name: Option<String>,
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        if let Some(name) = &self.name {
            let _ = self.disk.remove(name); // If this fails, the next start removes the file.
        }
    }
}

impl SnapshotReceiver {
    /// Creates the temporary file.
    pub fn new(disk: Arc<dyn Disk>) -> Result<Self, DiskError> {
        let mut number = 0;
        loop {
            let name = format!("{INCOMING_FILE_PREFIX}-{number}.tmp");
            match disk.create(&name, 0) {
                Ok(file) => return Ok(Self { file, name: TemporaryFile { disk, name: Some(name) }, offset: 0 }),
                Err(DiskError { kind: DiskErrorKind::Exists, .. }) => number += 1,
                Err(error) => return Err(error),
            }
        }
    }

    /// Writes the next piece. Returns false if its offset is wrong. The sender must then start again.
    pub fn write_piece(&mut self, piece: &message::SnapshotPiece) -> Result<bool, DiskError> {
        if piece.offset != self.offset {
            return Ok(false);
        }
        self.file.write_at(self.offset, &piece.data)?;
        self.offset += piece.data.len() as u64;
        Ok(true)
    }

    /// Syncs and verifies the received file.
    ///
    /// Errors: the disk failed, or the file is damaged.
    pub fn finish(mut self) -> Result<ReceivedSnapshot, OpenError> {
        self.file.sync_data()?;
        // Sync the directory too. A deleted file may have had the same name, and a power loss could still bring that
        // file back.
        self.name.disk.sync_dir()?;
        let loaded = read_and_verify_snapshot(&*self.name.disk, self.name.name.as_deref().unwrap_or_default())?;
        Ok(ReceivedSnapshot { loaded, name: self.name })
    }
}

/// A snapshot that another member sent and that is completely on disk. Pass it to [`crate::Group::receive_snapshot`].
pub struct ReceivedSnapshot {
    pub(crate) loaded: SnapshotFile,
    name: TemporaryFile,
}

/// Installs a received snapshot as this member's newest snapshot.
pub(crate) fn install_snapshot(disk: &dyn Disk, mut received: ReceivedSnapshot) -> Result<SnapshotFile, DiskError> {
    if let Some(name) = received.name.name.take() {
        publish_snapshot_file(disk, &name, received.loaded.snapshot.index.0)?;
    }
    Ok(received.loaded)
}

/// Removes the incoming snapshot files that earlier processes left behind.
pub(crate) fn remove_incoming_snapshots(disk: &dyn Disk) -> Result<(), DiskError> {
    disk.list()?.iter().filter(|name| name.starts_with(INCOMING_FILE_PREFIX)).try_for_each(|name| disk.remove(name))
}

fn page_checksum(number: u32, bytes: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&number.to_le_bytes());
    crc.update(&(bytes.len() as u32).to_le_bytes());
    crc.update(bytes);
    crc.finalize()
}

/// Reads and verifies a snapshot file with any name: its metadata and its pages.
pub fn read_file(disk: &dyn Disk, name: &str) -> Result<(Snapshot, Vec<Bytes>), OpenError> {
    read_and_verify_snapshot(disk, name).map(|loaded| (loaded.snapshot, loaded.pages))
}

/// A verified snapshot file: its metadata, its pages and its size on disk.
pub(crate) struct SnapshotFile {
    pub snapshot: Snapshot,
    pub pages: Vec<Bytes>,
    pub bytes: u64,
}

/// The newest snapshot's file, and the last entry that it contains.
pub fn find_newest(disk: &dyn Disk) -> Result<Option<(String, LogIndex)>, DiskError> {
    let index = disk.list()?.iter().filter_map(|name| parse_snapshot_index(name)).max();
    Ok(index.map(|index| (snapshot_file_name(index), LogIndex(index))))
}

/// Reads and verifies the newest snapshot, if there is one.
pub(crate) fn load_newest(disk: &dyn Disk) -> Result<Option<SnapshotFile>, OpenError> {
    let Some((file, index)) = find_newest(disk)? else { return Ok(None) };
    let loaded = read_and_verify_snapshot(disk, &file)?;
    if loaded.snapshot.index != index {
        return Err(OpenError::Damaged { file, offset: 0, what: "the file has the name of another snapshot" });
    }
    Ok(Some(loaded))
}

/// Reads and verifies a snapshot file.
fn read_and_verify_snapshot(disk: &dyn Disk, file: &str) -> Result<SnapshotFile, OpenError> {
    let bytes = Bytes::from(read_all(&*disk.open(file)?)?);
    let damaged = |offset: usize, what| OpenError::Damaged { file: file.to_owned(), offset: offset as u64, what };
    let mut pages = Vec::new();
    let mut at = 0;
    for number in 0u32.. {
        let short = || damaged(at, "the file ends before its last page");
        let header = bytes.get(at..at + 8).ok_or_else(short)?;
        let length = u32::from_le_bytes([header[0], header[1], header[2], header[3]]) as usize;
        let crc = u32::from_le_bytes([header[4], header[5], header[6], header[7]]);
        let body = bytes.get(at + 8..at + 8 + length).ok_or_else(short)?;
        if page_checksum(number, body) != crc {
            return Err(damaged(at, "a page's checksum does not match"));
        }
        let page = at + 8..at + 8 + length;
        at = page.end;
        if length == 0 {
            break;
        }
        pages.push(bytes.slice(page));
    }
    if at != bytes.len() {
        return Err(damaged(at, "bytes follow the last page"));
    }
    if pages.is_empty() {
        return Err(damaged(0, "the file has no pages"));
    }
    let head = pages.remove(0);
    let snapshot = parse_header(&head).filter(|snapshot| snapshot.index.0.max(snapshot.term.0) <= message::NUMBER_MAX);
    let snapshot = snapshot.ok_or_else(|| damaged(0, "not a snapshot of this version"))?;
    Ok(SnapshotFile { snapshot, pages, bytes: bytes.len() as u64 })
}

fn parse_header(head: &[u8]) -> Option<Snapshot> {
    let rest = head.strip_prefix(MAGIC)?;
    if let Some(rest) = rest.strip_prefix(&VERSION.to_le_bytes()) {
        return message::decode_snapshot(rest).ok();
    }
    let rest = rest.strip_prefix(&SINGLE_MEMBER_VERSION.to_le_bytes())?;
    let numbers: Vec<u64> =
        rest.chunks(8).map(|chunk| chunk.try_into().map(u64::from_le_bytes)).collect::<Result<_, _>>().ok()?;
    let (index, numbers) = numbers.split_first()?;
    let (term, _) = numbers.split_first()?;
    Some(Snapshot { index: LogIndex(*index), term: Term(*term), membership: Membership::default() })
}
