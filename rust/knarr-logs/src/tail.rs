//! Follows the files of one log, and assembles their records into lines.
//!
//! No file stays open. Every read resumes from a [`Position`], just like the first read after a crash.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use memchr::{memchr, memchr_iter, memrchr};

use crate::block::Batch;
use crate::cursor::{Cursor, Position};
use crate::files::{LogFile, open_log_files, read_at};
use crate::line::{LINE_BYTES_MAX, Line, NANOS_PER_SECOND, Stream, now};
use crate::record::{Format, Parser, Record};
use crate::spool::Spool;

/// The number of file bytes read per block. Larger blocks compress better, but take more memory in a search.
const CHUNK_BYTES: usize = 512 << 10;
/// Room for the time and the tags before the text of a record.
const RECORD_HEAD_BYTES: usize = 256;
/// How long a rotated file must be unchanged before reading moves on, because containerd flushes it late.
const QUIET_NANOS: i64 = 2 * NANOS_PER_SECOND;
/// If a file's modification time is more than this far in the future, the clock was set back. Reading then moves on
/// without waiting for `QUIET_NANOS`.
const CLOCK_STEP_NANOS: i64 = 60 * NANOS_PER_SECOND;

struct PartialLine {
    start: Position,
    time: i64,
    text: Spool,
}

impl PartialLine {
    fn flush_into(&self, stream: Stream, batch: &mut Batch) {
        let text = self.text.read();
        let line = truncate_line(self.time, stream, &text);
        batch.push(Line { truncated: line.truncated || text.len() < self.text.len(), ..line });
    }
}

#[derive(Default)]
struct StreamState {
    partial: Option<PartialLine>,
    discarding: bool,
    /// The records before this position are stored already.
    stored_to: Option<Position>,
}

/// The lifecycle phase of the container that writes the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ContainerPhase {
    Running,
    /// The container has exited, so unfinished lines are final.
    Exited,
    /// The files are about to be removed.
    Removed,
}

/// Whether the files can be read again later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadMode {
    Repeatable,
    /// Files are about to be removed. Reading does not wait, and lines that cannot be stored are lost.
    Final,
}

/// What one read reports in addition to the lines.
#[derive(Default)]
pub(crate) struct ReadOutcome {
    /// There is more to read right now.
    pub more: bool,
    /// A file was removed before its end was read.
    pub missed: bool,
    pub unreadable_records: u64,
}

pub(crate) struct LogTailer {
    path: PathBuf,
    format: Format,
    parser: Parser,
    /// The read position. None until the saved cursor has been located in the files.
    at: Option<Position>,
    streams: [StreamState; 2],
    time: i64,
    /// The current file's inode, length and modification time when it was last read to its end.
    unchanged: Option<(u64, u64, i64, i64)>,
}

impl LogTailer {
    pub fn new(path: &Path, format: Format, cursor: Cursor) -> LogTailer {
        let streams = [0, 1].map(|index| StreamState {
            partial: None,
            discarding: cursor.discarding[index],
            stored_to: Some(cursor.positions[index]),
        });
        let (path, parser) = (path.to_owned(), Parser::default());
        LogTailer { path, format, parser, at: None, streams, time: cursor.time, unchanged: None }
    }

    /// The cursor after the lines that `read` has returned.
    pub fn cursor(&self) -> Cursor {
        let position = |state: &StreamState| {
            let start = state.partial.as_ref().map(|partial| partial.start);
            state.stored_to.or(start).or(self.at).unwrap_or_default()
        };
        let discarding = self.streams.each_ref().map(|state| state.discarding);
        Cursor { positions: self.streams.each_ref().map(position), discarding, time: self.time }
    }

    /// Adds the next lines to `batch`. `buffer` is only scratch space.
    pub fn read(
        &mut self,
        phase: ContainerPhase,
        read_mode: ReadMode,
        buffer: &mut Vec<u8>,
        batch: &mut Batch,
    ) -> io::Result<ReadOutcome> {
        let mut outcome = ReadOutcome::default();
        let stat = fs::metadata(&self.path).ok().map(|now| (now.ino(), now.len(), now.mtime(), now.mtime_nsec()));
        if stat.is_none() || stat != self.unchanged || phase == ContainerPhase::Removed {
            self.unchanged = None;
            let files = self.locate_files(batch, &mut outcome)?;
            if let Some(file) = files.first() {
                let before = self.at;
                self.read_chunk(file, buffer, batch, &mut outcome)?;
                outcome.more = self.at != before && self.offset() < file.len;
                let is_quiet =
                    !file.renamed_while_open || !(-CLOCK_STEP_NANOS..QUIET_NANOS).contains(&(now() - file.modified));
                if !outcome.more
                    && (phase == ContainerPhase::Removed
                        || (files.len() > 1 && (is_quiet || read_mode == ReadMode::Final)))
                {
                    self.finish_file(file, files.get(1), buffer, batch, &mut outcome)?;
                }
            }
            if outcome.more || files.len() > 1 {
                return Ok(outcome);
            }
            self.unchanged = stat;
        }
        if phase != ContainerPhase::Running {
            self.flush_partial_lines(batch, |_| true);
        }
        Ok(outcome)
    }

    /// Moves long unfinished lines from memory to disk.
    pub fn spill(&mut self, directory: &Path) {
        for partial in self.streams.iter_mut().filter_map(|state| state.partial.as_mut()) {
            partial.text.spill(directory);
        }
    }

    fn offset(&self) -> u64 {
        self.at.map_or(0, |at| at.offset)
    }

    /// Opens the file at the read position and all newer files.
    fn locate_files(&mut self, batch: &mut Batch, outcome: &mut ReadOutcome) -> io::Result<Vec<LogFile>> {
        if let Some(at) = self.at
            && let Some(current) = LogFile::open(&self.path)?
            && current.id == at.file
            && current.len >= at.offset
        {
            return Ok(vec![current]);
        }
        let mut files = open_log_files(&self.path)?;
        if let Some(index) = self.at.and_then(|at| find_file_index(&files, at)) {
            return Ok(files.split_off(index));
        }
        if files.is_empty() {
            return Ok(files);
        }
        self.flush_partial_lines(batch, |_| true);
        let positions = self.cursor().positions;
        let places = positions.map(|position| find_file_index(&files, position).map(|index| (index, position.offset)));
        for (index, state) in self.streams.iter_mut().enumerate() {
            state.stored_to = places[index].map(|_| positions[index]);
        }
        let (index, offset) = places[0].min(places[1]).unwrap_or_else(|| {
            outcome.missed = positions.iter().any(|position| position.file != 0);
            let newer = files.iter().position(|file| file.modified >= self.time).unwrap_or(files.len() - 1);
            (places.iter().flatten().fold(newer, |first, place| first.min(place.0)), 0)
        });
        self.at = Some(Position { file: files[index].id, offset });
        Ok(files.split_off(index))
    }

    /// Consumes the complete records of the next chunk.
    fn read_chunk(
        &mut self,
        file: &LogFile,
        buffer: &mut Vec<u8>,
        batch: &mut Batch,
        outcome: &mut ReadOutcome,
    ) -> io::Result<()> {
        let start = self.offset();
        let left = usize::try_from(file.len.saturating_sub(start)).unwrap_or(usize::MAX);
        read_at(&file.file, start, left.min(CHUNK_BYTES), buffer)?;
        if let Some(last) = memrchr(b'\n', buffer) {
            let mut begin = 0;
            for end in memchr_iter(b'\n', &buffer[..=last]) {
                self.consume_record(file, &buffer[begin..end], start + end as u64 + 1, batch, outcome);
                begin = end + 1;
            }
        } else if left > CHUNK_BYTES
            && let Some(end) = next_newline(file, start, buffer)?
        {
            self.consume_long_record(file, end, buffer, batch, outcome)?;
            self.at = Some(Position { file: file.id, offset: end + 1 });
        }
        Ok(())
    }

    /// Reads the record that ends at `end`, up to the length limit of a line.
    fn consume_long_record(
        &mut self,
        file: &LogFile,
        end: u64,
        buffer: &mut Vec<u8>,
        batch: &mut Batch,
        outcome: &mut ReadOutcome,
    ) -> io::Result<()> {
        let len = usize::try_from(end - self.offset()).unwrap_or(usize::MAX);
        read_at(&file.file, self.offset(), len.min(LINE_BYTES_MAX + RECORD_HEAD_BYTES), buffer)?;
        self.consume_record(file, buffer, end, batch, outcome);
        Ok(())
    }

    /// Consumes a final record that has no newline, and moves on to the next file.
    fn finish_file(
        &mut self,
        file: &LogFile,
        next: Option<&LogFile>,
        buffer: &mut Vec<u8>,
        batch: &mut Batch,
        outcome: &mut ReadOutcome,
    ) -> io::Result<()> {
        if self.offset() < file.len {
            self.consume_long_record(file, file.len, buffer, batch, outcome)?;
        }
        if let Some(next) = next {
            // A line may span two files but not three. So flush the lines that began in the previous file, which is
            // about to be removed.
            self.flush_partial_lines(batch, |partial| partial.start.file != file.id);
            for state in &mut self.streams {
                state.stored_to.take_if(|position| position.file == file.id);
            }
            self.at = Some(Position { file: next.id, offset: 0 });
            outcome.more = true;
        }
        Ok(())
    }

    /// Consumes the record at the current position, and advances the position to `end`.
    fn consume_record(&mut self, file: &LogFile, bytes: &[u8], end: u64, batch: &mut Batch, outcome: &mut ReadOutcome) {
        let start = Position { file: file.id, offset: self.offset() };
        self.at = Some(Position { file: file.id, offset: end });
        for state in &mut self.streams {
            state.stored_to.take_if(|stored| stored.file == start.file && stored.offset <= start.offset);
        }
        let record = match self.format {
            Format::Container => self.parser.parse_container(bytes),
            Format::Plain => Some(self.parser.parse_plain(bytes, self.time, file.modified)),
        };
        let Some(record) = record else {
            outcome.unreadable_records += 1;
            return;
        };
        self.time = record.time;
        let state = &mut self.streams[record.stream as usize];
        if state.stored_to.is_none() {
            state.append_record(start, &record, batch);
        }
    }

    fn flush_partial_lines(&mut self, batch: &mut Batch, which: impl Fn(&PartialLine) -> bool) {
        for (state, stream) in self.streams.iter_mut().zip([Stream::Stdout, Stream::Stderr]) {
            if let Some(partial) = state.partial.take_if(|partial| which(partial)) {
                partial.flush_into(stream, batch);
            }
        }
    }
}

impl StreamState {
    fn append_record(&mut self, start: Position, record: &Record<'_>, batch: &mut Batch) {
        if self.discarding {
            self.discarding = record.partial;
        } else if self.partial.is_none() && !record.partial {
            batch.push(truncate_line(record.time, record.stream, &record.text));
        } else {
            let partial =
                self.partial.get_or_insert_with(|| PartialLine { start, time: record.time, text: Spool::default() });
            partial.text.push(&record.text);
            if !record.partial || partial.text.len() > LINE_BYTES_MAX {
                partial.flush_into(record.stream, batch);
                (self.partial, self.discarding) = (None, record.partial);
            }
        }
    }
}

/// Builds a line, truncated to [`LINE_BYTES_MAX`] at a UTF-8 character boundary.
fn truncate_line(time: i64, stream: Stream, text: &[u8]) -> Line<'_> {
    if text.len() <= LINE_BYTES_MAX {
        return Line { time, stream, truncated: false, text };
    }
    let boundary = (LINE_BYTES_MAX - 3..=LINE_BYTES_MAX).rev().find(|&at| text[at] & 0xc0 != 0x80);
    Line { time, stream, truncated: true, text: &text[..boundary.unwrap_or(LINE_BYTES_MAX)] }
}

/// Finds the file that contains `position`. A file that was copied and then truncated can have the same id as its copy,
/// so a file that is long enough for the position is preferred.
fn find_file_index(files: &[LogFile], position: Position) -> Option<usize> {
    let long_enough = files.iter().rposition(|file| file.id == position.file && file.len >= position.offset);
    long_enough.or_else(|| files.iter().position(|file| file.id == position.file))
}

fn next_newline(file: &LogFile, from: u64, buffer: &mut Vec<u8>) -> io::Result<Option<u64>> {
    for offset in (from..file.len).step_by(CHUNK_BYTES) {
        read_at(&file.file, offset, CHUNK_BYTES, buffer)?;
        if let Some(at) = memchr(b'\n', buffer) {
            return Ok(Some(offset + at as u64));
        }
    }
    Ok(None)
}
