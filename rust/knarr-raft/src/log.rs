//! The log on disk: numbered segments that contain batches. Each batch is appended with one write and one sync.
//!
//! Files: `log-<number>.seg`, preallocated and filled with zeros; `spare.seg`, the next segment, prepared in advance;
//! `new.tmp` and `spare.tmp`, which are still being written. A segment begins with its length, the member's incarnation
//! number and the hard state, so these can be read without the earlier segments.
//!
//! Opening the log reads one batch after the other, until the next expected batch is incomplete. That batch is torn if
//! some of its sectors are zero, none is damaged, and no batch follows. A torn batch was never acknowledged, so it is
//! cleared. In any other case, synced data is damaged.

use std::sync::Arc;

use bytes::Bytes;
use knarr_base::disk::SECTOR_BYTES;
use knarr_base::{Disk, DiskError, DiskErrorKind, File, limits, marks};

use crate::error::OpenError;
use crate::message::NUMBER_MAX;
use crate::sector::{self, HEADER_BYTES, SectorState};

/// The log's segment size and sync mode. Simulations use smaller segments.
#[derive(Clone, Copy, Debug)]
pub struct LogOptions {
    /// Bytes of a segment.
    pub segment_bytes: u64,
    /// Whether writes are synced before they are acknowledged. Disable it only for temporary clusters.
    pub fsync: bool,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self { segment_bytes: limits::SEGMENT_BYTES, fsync: true }
    }
}

/// Raft's hard state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoredHardState {
    pub term: u64,
    pub vote: u64,
    pub commit: u64,
}

/// A stored entry. `kind` is Raft's number of the entry type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub index: u64,
    pub term: u64,
    pub kind: u8,
    pub data: Bytes,
}

const SEGMENT_SIZE_RECORD: u8 = 1;
const HARD_STATE_RECORD: u8 = 2;
const ENTRY_RECORD: u8 = 3;
/// The kind of record that discards all earlier entries, because a received snapshot has replaced them.
const RESTART_RECORD: u8 = 4;
/// The kind of record that holds an incarnation number. That incarnation wrote the records that follow.
const INCARNATION_RECORD: u8 = 5;

const SPARE_SEGMENT_FILE: &str = "spare.seg";
/// The temporary name of a segment that the Raft thread creates itself, because there is no spare.
const NEW_SEGMENT_TEMP_FILE: &str = "new.tmp";
/// The temporary name of a spare segment while the maintenance thread fills it with zeros.
const SPARE_SEGMENT_TEMP_FILE: &str = "spare.tmp";

struct Segment {
    number: u32,
    /// The index of the segment's last entry; 0 if it is empty.
    last_index: u64,
}

pub(crate) struct Log {
    disk: Arc<dyn Disk>,
    options: LogOptions,
    file: Box<dyn File>,
    offset: u64,
    size: u64,
    /// The number of the next batch.
    batch: u64,
    segments: Vec<Segment>,
    /// The hard state that is on the disk.
    pub hard: StoredHardState,
    /// The number of this incarnation; numbers increase, with gaps.
    pub incarnation: u64,
    /// Whether the next batch must begin with a record that discards all earlier entries.
    restarts: bool,
    /// Bytes appended since the log was opened.
    pub appended_bytes: u64,
}

/// The contents of a log when it was opened.
#[derive(Debug, Default)]
pub(crate) struct LogContents {
    pub hard: StoredHardState,
    /// The entries, in order and without gaps.
    pub entries: Vec<Entry>,
}

fn segment_name(number: u32) -> String {
    format!("log-{number:08x}.seg")
}

fn segment_number(name: &str) -> Option<u32> {
    let digits = name.strip_circumfix("log-", ".seg")?;
    if digits.len() == 8 { u32::from_str_radix(digits, 16).ok() } else { None }
}

/// The number of the oldest segment in a member's directory.
pub fn oldest_segment(disk: &dyn Disk) -> Result<Option<u32>, DiskError> {
    Ok(disk.list()?.iter().filter_map(|name| segment_number(name)).min())
}

/// Removes the unfinished file `name` durably. Later, a new file is written under this name and renamed. If a power
/// loss undid the removal, the old file could appear under the new file's final name.
pub(crate) fn remove_temporary_file(disk: &dyn Disk, name: &str) -> Result<(), DiskError> {
    if disk.list()?.iter().any(|found| found == name) {
        marks::hit("raft.log.leftover");
        disk.remove(name)?;
        disk.sync_dir()?;
    }
    Ok(())
}

/// Creates a preallocated file. If the disk is too full for the whole file, removes the partial file to free its space.
fn create_preallocated_file(disk: &dyn Disk, name: &str, size: u64) -> Result<(), DiskError> {
    let created = disk.create(name, size);
    if created.as_ref().is_err_and(|error| error.kind == DiskErrorKind::Full) {
        disk.remove(name)?;
    }
    created.map(|_| ())
}

/// Makes sure that a zero-filled file for the next segment exists. Writing it is slow, so call this in the background.
pub(crate) fn ensure_spare_segment(disk: &dyn Disk, size: u64) -> Result<(), DiskError> {
    let names = disk.list()?;
    if names.iter().any(|name| name == SPARE_SEGMENT_FILE) {
        return Ok(());
    }
    remove_temporary_file(disk, SPARE_SEGMENT_TEMP_FILE)?;
    create_preallocated_file(disk, SPARE_SEGMENT_TEMP_FILE, size)?;
    disk.rename(SPARE_SEGMENT_TEMP_FILE, SPARE_SEGMENT_FILE)?;
    disk.sync_dir()
}

impl Log {
    pub fn open(disk: Arc<dyn Disk>, options: LogOptions) -> Result<(Self, LogContents), OpenError> {
        let names = disk.list()?;
        let numbers: Vec<u32> = names.iter().filter_map(|name| segment_number(name)).collect();
        let mut recovery = Recovery::default();
        let mut segments = Vec::new();
        let mut open: Option<(Box<dyn File>, u64, u64)> = None;
        // Read all segments into the same buffer, because the page faults of a new buffer cost more than the read.
        let mut bytes = Vec::new();
        for (position, number) in numbers.iter().enumerate() {
            let name = segment_name(*number);
            if position > 0 && numbers[position - 1] + 1 != *number {
                let missing = segment_name(numbers[position - 1] + 1);
                return Err(OpenError::Damaged { file: missing, offset: 0, what: "the segment is missing" });
            }
            let mut file = disk.open(&name)?;
            read_into(&*file, &mut bytes)?;
            let end = recovery.read_segment(&name, *number, &bytes)?;
            if let Some(torn) = end.torn {
                // Clear the sectors of a torn batch. The next batch will have the same number, so if it is torn too,
                // the sectors of the two could be mixed up.
                marks::hit("raft.log.torn");
                let zero = vec![0; torn.len()];
                file.write_at(torn.start as u64, &zero)?;
                file.sync_data()?;
            }
            segments.push(Segment { number: *number, last_index: recovery.last_index_of_segment });
            open = Some((file, end.offset as u64, bytes.len() as u64));
        }
        let (file, offset, size) = match open {
            Some((mut file, offset, size)) => {
                // A killed process may have written the last batch without syncing it. Sync it now, because this member
                // will tell the others that it has those entries.
                if options.fsync {
                    file.sync_data()?;
                }
                (file, offset, size)
            }
            None => {
                let (file, size) =
                    Self::create_segment_file(&*disk, 1, options.segment_bytes.min(limits::FIRST_SEGMENT_BYTES))?;
                segments.push(Segment { number: 1, last_index: 0 });
                (file, 0, size)
            }
        };
        let Recovery { batch, hard, entries, incarnation, .. } = recovery;
        let batch = batch.unwrap_or(1);
        Ok((
            Self {
                disk,
                options,
                file,
                offset,
                size,
                batch,
                segments,
                hard,
                incarnation,
                restarts: false,
                appended_bytes: 0,
            },
            LogContents { hard, entries },
        ))
    }

    /// Creates the file of a new segment, reusing the spare file if it is large enough. Its name is durable on return.
    fn create_segment_file(disk: &dyn Disk, number: u32, size: u64) -> Result<(Box<dyn File>, u64), DiskError> {
        let name = segment_name(number);
        let spare = match disk.open(SPARE_SEGMENT_FILE) {
            Ok(file) => file.len()? >= size,
            Err(DiskError { kind: DiskErrorKind::NotFound, .. }) => false,
            Err(error) => return Err(error),
        };
        if spare {
            disk.rename(SPARE_SEGMENT_FILE, &name)?;
        } else {
            remove_temporary_file(disk, NEW_SEGMENT_TEMP_FILE)?;
            create_preallocated_file(disk, NEW_SEGMENT_TEMP_FILE, size)?;
            disk.rename(NEW_SEGMENT_TEMP_FILE, &name)?;
        }
        disk.sync_dir()?;
        let file = disk.open(&name)?;
        let size = file.len()?;
        Ok((file, size))
    }

    /// Durably starts a new incarnation, with a number greater than `after` and all earlier numbers.
    pub fn begin_incarnation(&mut self, hard: StoredHardState, after: u64) -> Result<(), DiskError> {
        self.incarnation = self.incarnation.max(after) + 1;
        self.append(hard, &[])
    }

    /// Appends hard state and entries as one batch, with one write and one sync. After an error the log must not be
    /// used any more.
    pub fn append(&mut self, hard: StoredHardState, entries: &[Entry]) -> Result<(), DiskError> {
        self.hard = hard;
        let mut payload = Vec::with_capacity(64 + entries.iter().map(|entry| entry.data.len() + 32).sum::<usize>());
        if self.offset == 0 {
            put_number(&mut payload, SEGMENT_SIZE_RECORD, self.size);
        }
        put_number(&mut payload, INCARNATION_RECORD, self.incarnation);
        put_hard_state(&mut payload, hard);
        if std::mem::take(&mut self.restarts) {
            payload.push(RESTART_RECORD);
        }
        for entry in entries {
            put_entry(&mut payload, entry);
        }
        let bytes = (sector::count_for_payload(payload.len()) * SECTOR_BYTES) as u64;
        if self.offset + bytes > self.size {
            self.roll_segment(bytes + SECTOR_BYTES as u64)?;
            let mut first = Vec::with_capacity(payload.len() + 16);
            put_number(&mut first, SEGMENT_SIZE_RECORD, self.size);
            first.extend_from_slice(&payload);
            payload = first;
        }
        let number = self.segments.last().map_or(1, |segment| segment.number);
        let sealed = sector::encode_batch(&payload, self.batch, number);
        assert!(self.offset + sealed.len() as u64 <= self.size, "a batch fits its segment");
        self.file.write_at(self.offset, &sealed)?;
        if self.options.fsync {
            self.file.sync_data()?;
        }
        self.offset += sealed.len() as u64;
        self.appended_bytes += sealed.len() as u64;
        self.batch += 1;
        if let (Some(segment), Some(entry)) = (self.segments.last_mut(), entries.last()) {
            segment.last_index = segment.last_index.max(entry.index);
        }
        Ok(())
    }

    /// Arranges for the next batch to discard the existing entries, because a snapshot has replaced them.
    pub fn restart_after_snapshot(&mut self) {
        self.restarts = true;
    }

    /// Continues in a new segment, and returns its number; None if the disk has no space for it. The segment gets the
    /// hard state at once, because all earlier segments may be removed before the next entry is written.
    pub fn begin_segment(&mut self, hard: StoredHardState) -> Result<Option<u32>, DiskError> {
        if self.offset > 0 {
            match self.roll_segment(0) {
                // Recover from a full disk only while creating the temporary file, before the segment exists.
                Err(error) if error.kind == DiskErrorKind::Full && error.file == NEW_SEGMENT_TEMP_FILE => {
                    return Ok(None);
                }
                rolled => rolled?,
            }
        }
        self.append(hard, &[])?;
        Ok(self.segments.last().map(|segment| segment.number))
    }

    fn roll_segment(&mut self, bytes: u64) -> Result<(), DiskError> {
        let number = self.segments.last().map_or(1, |segment| segment.number + 1);
        let size = self.options.segment_bytes.max(bytes);
        let (file, size) = Self::create_segment_file(&*self.disk, number, size)?;
        (self.file, self.size, self.offset) = (file, size, 0);
        self.segments.push(Segment { number, last_index: 0 });
        Ok(())
    }

    /// Removes the segments that a snapshot at `index` covers completely. The last segment is always kept.
    pub fn remove_segments_through(&mut self, index: u64) -> Result<(), DiskError> {
        let mut removed = false;
        while self.segments.len() > 1 && self.segments[0].last_index <= index {
            // Oldest first, and each removal is durable before the next one, so that a crash never leaves a gap.
            self.disk.remove(&segment_name(self.segments[0].number))?;
            self.disk.sync_dir()?;
            self.segments.remove(0);
            removed = true;
        }
        if removed {
            marks::hit("raft.log.released");
        }
        Ok(())
    }
}

pub(crate) fn read_all(file: &dyn File) -> Result<Vec<u8>, DiskError> {
    let mut bytes = Vec::new();
    read_into(file, &mut bytes)?;
    Ok(bytes)
}

/// Replaces `bytes` by the contents of a file.
fn read_into(file: &dyn File, bytes: &mut Vec<u8>) -> Result<(), DiskError> {
    let length = usize::try_from(file.len()?).unwrap_or(usize::MAX);
    if bytes.len() != length {
        *bytes = vec![0; length];
    }
    let read = file.read_at(0, bytes)?;
    bytes.truncate(read);
    Ok(())
}

fn put_number(out: &mut Vec<u8>, kind: u8, number: u64) {
    out.push(kind);
    out.extend(number.to_le_bytes());
}

fn put_hard_state(out: &mut Vec<u8>, hard: StoredHardState) {
    out.push(HARD_STATE_RECORD);
    for number in [hard.term, hard.vote, hard.commit] {
        out.extend(number.to_le_bytes());
    }
}

fn put_entry(out: &mut Vec<u8>, entry: &Entry) {
    out.push(ENTRY_RECORD);
    out.push(entry.kind);
    out.extend(entry.index.to_le_bytes());
    out.extend(entry.term.to_le_bytes());
    out.extend((entry.data.len() as u32).to_le_bytes());
    out.extend_from_slice(&entry.data);
}

/// The end of a segment's batches.
struct SegmentEnd {
    offset: usize,
    /// The byte range of a torn batch, which must be overwritten with zeros.
    torn: Option<std::ops::Range<usize>>,
}

/// The result of reading the segments in order.
#[derive(Default)]
struct Recovery {
    /// The next expected batch; None before the first.
    batch: Option<u64>,
    hard: StoredHardState,
    incarnation: u64,
    entries: Vec<Entry>,
    last_index_of_segment: u64,
    /// The file and offset of a torn batch. Any batch after it means that the log is damaged.
    torn: Option<(String, u64)>,
}

impl Recovery {
    fn read_segment(&mut self, name: &str, number: u32, bytes: &[u8]) -> Result<SegmentEnd, OpenError> {
        self.last_index_of_segment = 0;
        let damaged = |offset: usize, what: &'static str| OpenError::Damaged {
            file: name.to_owned(),
            offset: offset as u64,
            what,
        };
        // An empty file is damaged, because a segment is preallocated and synced before it gets its name.
        if bytes.is_empty() {
            return Err(damaged(0, "the segment is empty"));
        }
        let read_sector =
            |offset: usize| sector::decode_header(&bytes[offset..(offset + SECTOR_BYTES).min(bytes.len())], number);
        let mut offset = 0;
        let mut payload = Vec::new();
        'batches: while offset < bytes.len() {
            payload.clear();
            let mut at = offset;
            for expected in 0u32.. {
                let found = if at < bytes.len() { read_sector(at) } else { SectorState::Damaged };
                match found {
                    SectorState::Damaged => return Err(damaged(at, "a sector's checksum does not match")),
                    SectorState::Zero => break 'batches,
                    SectorState::Intact { batch, sector, last, used } => {
                        let wanted = *self.batch.get_or_insert(batch);
                        if let Some((file, offset)) = &self.torn {
                            return Err(OpenError::Damaged {
                                file: file.clone(),
                                offset: *offset,
                                what: "a batch that was synced is missing",
                            });
                        }
                        if batch != wanted || batch > NUMBER_MAX || sector != expected {
                            return Err(damaged(at, "a batch is out of order"));
                        }
                        payload.extend_from_slice(&bytes[at + HEADER_BYTES..at + HEADER_BYTES + used]);
                        at += SECTOR_BYTES;
                        if last {
                            break;
                        }
                    }
                }
            }
            self.read_records(&payload, bytes.len(), offset == 0).map_err(|what| damaged(offset, what))?;
            self.batch = self.batch.map(|batch| batch + 1);
            offset = at;
        }
        // From here on everything must be zero, except the rest of a torn batch with the expected number.
        let mut torn = None;
        for at in (offset..bytes.len()).step_by(SECTOR_BYTES) {
            match read_sector(at) {
                SectorState::Zero => {}
                SectorState::Damaged => return Err(damaged(at, "a sector's checksum does not match")),
                SectorState::Intact { batch, sector, .. } => {
                    let place = offset + sector as usize * SECTOR_BYTES;
                    if Some(batch) != self.batch && self.batch.is_some() || place != at {
                        return Err(damaged(offset, "a batch that was synced is missing"));
                    }
                    torn = Some(offset..at + SECTOR_BYTES);
                }
            }
        }
        if torn.is_some() && self.torn.is_none() {
            self.torn = Some((name.to_owned(), offset as u64));
        }
        Ok(SegmentEnd { offset, torn })
    }

    /// Processes the records of one complete batch.
    fn read_records(&mut self, mut payload: &[u8], file_bytes: usize, first: bool) -> Result<(), &'static str> {
        const SHORT: &str = "a record is cut short, or has an impossible number";
        let mut has_size = false;
        while let Some((kind, rest)) = payload.split_first() {
            payload = rest;
            match *kind {
                SEGMENT_SIZE_RECORD => {
                    has_size = true;
                    if take_number(&mut payload).ok_or(SHORT)? != file_bytes as u64 {
                        return Err("the file's length has changed");
                    }
                }
                HARD_STATE_RECORD => {
                    let mut next = || take_number(&mut payload).ok_or(SHORT);
                    self.hard = StoredHardState { term: next()?, vote: next()?, commit: next()? };
                }
                INCARNATION_RECORD => self.incarnation = take_number(&mut payload).ok_or(SHORT)?,
                RESTART_RECORD => {
                    self.entries.clear();
                    self.last_index_of_segment = 0;
                }
                ENTRY_RECORD => {
                    let (kind, rest) = payload.split_first().ok_or(SHORT)?;
                    payload = rest;
                    let (index, term) =
                        (take_number(&mut payload).ok_or(SHORT)?, take_number(&mut payload).ok_or(SHORT)?);
                    let (length, rest) = payload.split_first_chunk::<4>().ok_or(SHORT)?;
                    let (data, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize).ok_or(SHORT)?;
                    payload = rest;
                    self.add_entry(Entry { index, term, kind: *kind, data: Bytes::copy_from_slice(data) })?;
                }
                _ => return Err("a record of an unknown kind: written by a newer version?"),
            }
        }
        if first && !has_size { Err("the file does not begin like a segment") } else { Ok(()) }
    }

    /// Appends an entry. First drops the entries at and after its index, because a new leader has overwritten them.
    /// This may drop all entries read so far, if the segment before them was removed after a snapshot.
    fn add_entry(&mut self, entry: Entry) -> Result<(), &'static str> {
        if let Some(first) = self.entries.first().map(|first| first.index) {
            if entry.index > first + self.entries.len() as u64 {
                return Err("an entry is missing");
            }
            self.entries.truncate(entry.index.saturating_sub(first) as usize);
        }
        self.last_index_of_segment = self.last_index_of_segment.max(entry.index);
        self.entries.push(entry);
        Ok(())
    }
}

fn take_number(payload: &mut &[u8]) -> Option<u64> {
    let (bytes, rest) = payload.split_first_chunk::<8>()?;
    *payload = rest;
    Some(u64::from_le_bytes(*bytes)).filter(|number| *number <= NUMBER_MAX)
}
