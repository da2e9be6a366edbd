//! The store's only writer: it moves lines from the runtimes' files into segments, and removes old segments.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::block::{Batch, Encoder};
use crate::catalog::{Catalog, SEGMENTS_MAX};
use crate::cursor::Cursor;
use crate::files::{ignore_not_found, open_log_files};
use crate::labels::Interner;
use crate::line::{Source, Span, now};
use crate::losses::{Losses, Reason};
use crate::record::Format;
use crate::segment::{LoadResult, Preamble, Segment, SegmentId};
use crate::tail::{ContainerPhase, LogTailer, ReadMode};
use crate::writer::SegmentWriter;

/// The store's size limit is divided by this to get a segment's size limit, so that retention removes little at a time.
const SEGMENTS_PER_STORE: u64 = 128;
const SEGMENT_BYTES_MIN: u64 = 16 << 10;
const SEGMENT_BYTES_MAX: u64 = 4 << 20;
/// The retention time is divided by this to get the longest time span of a segment.
const SEGMENTS_PER_AGE: i64 = 8;
const EIO: i32 = 5;

/// A log whose files exist.
struct TrackedLog {
    tail: LogTailer,
    phase: ContainerPhase,
    source: Arc<Source>,
    format: Format,
    /// Appends to the log's last segment. None until the first segment is created.
    writer: Option<SegmentWriter>,
}

pub(crate) struct Collector {
    followed: BTreeMap<PathBuf, TrackedLog>,
    output: SegmentOutput,
    buffer: Vec<u8>,
    batch: Batch,
}

/// The directory, catalog, encoder and limits used to write the segments of all logs.
struct SegmentOutput {
    directory: PathBuf,
    node: String,
    catalog: Arc<Mutex<Catalog>>,
    encoder: Encoder,
    max_bytes: u64,
    max_age: i64,
    last_log: u64,
}

impl Collector {
    /// Loads the catalog, and continues every log whose files still exist.
    pub fn open(directory: &Path, node: &str, max_age: i64, catalog: Arc<Mutex<Catalog>>) -> io::Result<Collector> {
        let mut ids = Vec::new();
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "tmp") {
                fs::remove_file(&path)?;
            }
            ids.extend(path.file_name().and_then(|name| SegmentId::parse(name.to_str()?)));
        }
        ids.sort_unstable();
        catalog.lock().losses = Losses::load(directory);
        let (directory, node, last_log) = (directory.to_owned(), node.to_owned(), ids.last().map_or(0, |id| id.log));
        let (encoder, max_bytes) = (Encoder::new()?, u64::MAX);
        let output = SegmentOutput { directory, node, catalog, encoder, max_bytes, max_age, last_log };
        let mut collector =
            Collector { followed: BTreeMap::new(), output, buffer: Vec::new(), batch: Batch::default() };
        let mut labels = Interner::default();
        for log in ids.chunk_by(|one, other| one.log == other.log) {
            collector.load(log, &mut labels)?;
        }
        Ok(collector)
    }

    fn load(&mut self, ids: &[SegmentId], labels: &mut Interner) -> io::Result<()> {
        let SegmentOutput { directory, node, catalog, .. } = &self.output;
        let mut catalog = catalog.lock();
        let (mut last, mut damaged): (Option<(Box<Preamble>, Segment, bool)>, _) = (None, false);
        for &id in ids {
            let loaded = Segment::load(directory, id, node);
            let is_bad_sector = loaded.as_ref().is_err_and(|error| error.raw_os_error() == Some(EIO));
            match if is_bad_sector { LoadResult::Damaged } else { loaded? } {
                LoadResult::Intact { mut segment, preamble, cut } => {
                    if let Some((_, before, _)) = last.as_ref().filter(|last| last.1.source == segment.source) {
                        segment.source = before.source.clone();
                    }
                    catalog.put(&segment);
                    damaged |= last.replace((preamble, segment, cut)).is_some_and(|(_, _, cut)| cut);
                }
                LoadResult::Damaged => {
                    fs::remove_file(id.path(directory))?;
                    damaged = true;
                }
                LoadResult::NewerVersion => {
                    let path = id.path(directory);
                    let message = format!("{} is from a newer release of knarr", path.display());
                    return Err(io::Error::new(io::ErrorKind::InvalidData, message));
                }
            }
        }
        let source = last.as_ref().map(|(preamble, ..)| preamble.source.clone());
        if let Some((mut preamble, segment, cut)) = last {
            if open_log_files(&preamble.path).is_ok_and(|files| files.is_empty()) && !preamble.path.exists() {
                damaged |= cut;
            } else {
                let source = Source::clone(&preamble.source).truncated();
                preamble.source = Arc::new(Source { labels: labels.intern(source.labels), ..source });
                // Resume at the stored cursor, so that the lines of a block truncated by a crash are read again.
                let (path, source, format) = (preamble.path.clone(), preamble.source.clone(), preamble.format);
                let (tail, writer) =
                    (LogTailer::new(&path, format, preamble.cursor), SegmentWriter::new(*preamble, segment));
                self.followed.insert(
                    path,
                    TrackedLog { tail, phase: ContainerPhase::Running, source, format, writer: Some(writer) },
                );
            }
        }
        if damaged {
            catalog.losses.add(source.as_ref(), Reason::Damaged, 0, Span { min: 0, max: now() });
        }
        Ok(())
    }

    /// Starts following a log. If this fails, the log is still followed, but it would not be found again after a crash.
    pub fn track(&mut self, path: &Path, format: Format, source: Source, phase: ContainerPhase) -> io::Result<()> {
        let source = Arc::new(Source { node: self.output.node.clone(), ..source.truncated() });
        let followed = self.followed.entry(path.to_owned()).or_insert_with(|| {
            let tail = LogTailer::new(path, format, Cursor::default());
            TrackedLog { tail, phase, source: source.clone(), format, writer: None }
        });
        (followed.source, followed.phase) = (source, phase);
        self.output.ensure_writer(path, followed).map(drop)
    }

    /// The logs that `which` selects.
    pub fn select_logs(&self, which: impl Fn(&Source, ContainerPhase) -> bool) -> Vec<(PathBuf, Arc<Source>)> {
        let selected = self.followed.iter().filter(|(_, log)| which(&log.source, log.phase));
        selected.map(|(path, log)| (path.clone(), log.source.clone())).collect()
    }

    /// The logs at or below `prefix`.
    pub fn paths_below(&self, prefix: &Path) -> Vec<PathBuf> {
        let paths = self.followed.range(prefix.to_owned()..).map(|(path, _)| path);
        paths.take_while(|path| path.starts_with(prefix)).cloned().collect()
    }

    /// Moves a log's long unfinished lines from memory to disk. Call it at the end of the log's turn.
    pub fn spill(&mut self, path: &Path) {
        if let Some(log) = self.followed.get_mut(path) {
            log.tail.spill(&self.output.directory);
        }
    }

    /// Stores the next lines of one log. Returns whether it has more.
    pub fn collect_chunk(&mut self, path: &Path, read_mode: ReadMode) -> io::Result<bool> {
        let Some(log) = self.followed.get_mut(path) else { return Ok(false) };
        let before = log.tail.cursor();
        self.batch.clear();
        let outcome = log.tail.read(log.phase, read_mode, &mut self.buffer, &mut self.batch);
        let written = if self.batch.is_empty() { Ok(()) } else { self.output.write(path, log, &self.batch) };
        let outcome = match (outcome, &written) {
            (_, Err(_)) if read_mode == ReadMode::Repeatable => {
                log.tail = LogTailer::new(path, log.format, before);
                return written.map(|()| false);
            }
            (outcome, _) => outcome?,
        };
        let losses = &mut self.output.catalog.lock().losses;
        let since = if before.time == 0 { self.batch.span().min.min(now()) } else { before.time };
        let span = Span { min: since, max: log.tail.cursor().time.max(since) };
        losses.add_to_total(Reason::Truncated, self.batch.truncated_count());
        if written.is_err() {
            losses.add(Some(&log.source), Reason::DiskFull, self.batch.len(), span);
        }
        if outcome.missed {
            losses.add(Some(&log.source), Reason::Missed, 0, span);
        }
        if outcome.unreadable_records > 0 {
            losses.add(Some(&log.source), Reason::Damaged, outcome.unreadable_records, span);
        }
        Ok(outcome.more)
    }

    pub fn set_phase(&mut self, path: &Path, phase: ContainerPhase) {
        if let Some(log) = self.followed.get_mut(path) {
            log.phase = phase;
        }
    }

    /// Makes the stored lines of a log durable.
    pub fn seal(&mut self, path: &Path) -> io::Result<()> {
        let writer = self.followed.get_mut(path).and_then(|log| log.writer.as_mut());
        writer.map_or(Ok(()), |writer| self.output.seal(writer))
    }

    /// Stops following the logs below `prefix` whose files are gone.
    pub fn untrack_removed(&mut self, prefix: &Path) {
        for path in self.paths_below(prefix).iter().filter(|path| !path.exists()) {
            self.followed.remove(path);
        }
    }

    pub fn set_max_bytes(&mut self, max_bytes: u64) {
        self.output.max_bytes = max_bytes;
    }

    pub fn evict_excess_segments(&mut self) -> io::Result<()> {
        let excess = self.output.catalog.lock().segments_to_evict(self.output.max_bytes, SEGMENTS_MAX);
        if excess.is_empty() { Ok(()) } else { self.remove(&excess, Reason::Retention) }
    }

    /// Removes expired segments, and empty segments that no followed log needs.
    pub fn remove_expired(&mut self) -> io::Result<()> {
        let cutoff = now().saturating_sub(self.output.max_age);
        let writers = self.followed.values().filter_map(|log| log.writer.as_ref());
        let needed: HashSet<_> = writers.map(|writer| (writer.segment.id.log, writer.segment.id.number)).collect();
        let mut catalog = self.output.catalog.lock();
        catalog.losses.recent.retain(|loss| loss.span.max >= cutoff);
        let is_needed =
            |segment: &Segment| segment.line_count() == 0 && needed.contains(&(segment.id.log, segment.id.number));
        let expired = catalog.segments().filter(|segment| segment.span.max < cutoff && !is_needed(segment));
        let expired: Vec<Segment> = expired.cloned().collect();
        drop(catalog);
        self.remove(&expired, Reason::Expired)
    }

    fn remove(&mut self, segments: &[Segment], reason: Reason) -> io::Result<()> {
        let SegmentOutput { directory, catalog, .. } = &self.output;
        let mut result = Ok(());
        let writers = self.followed.values_mut().filter_map(|log| log.writer.as_mut());
        let mut writers: HashMap<_, _> = writers.map(|writer| (writer.segment.id.log, writer)).collect();
        for segment in segments {
            // Start a new segment before removing a log's last one. The last segment holds the cursor, and without a
            // cursor the log's files would be collected again.
            if let Some(writer) = writers.get_mut(&segment.id.log).filter(|writer| writer.segment.id == segment.id) {
                if let Err(error) = writer.start_next_segment(directory, writer.preamble.source.clone()) {
                    result = Err(error);
                    continue;
                }
                catalog.lock().put(&writer.segment);
            }
            ignore_not_found(fs::remove_file(segment.id.path(directory)))?;
            let mut catalog = catalog.lock();
            catalog.remove(segment.id);
            match reason {
                Reason::Expired => catalog.losses.add_to_total(reason, segment.line_count()),
                _ => catalog.losses.add(Some(&segment.source), reason, segment.line_count(), segment.span),
            }
        }
        result
    }

    pub fn save_losses(&mut self) -> io::Result<()> {
        let losses = Some(&self.output.catalog.lock().losses).filter(|losses| losses.unsaved).cloned();
        if let Some(losses) = losses {
            losses.save(&self.output.directory)?;
            self.output.catalog.lock().losses.unsaved = false;
        }
        Ok(())
    }

    /// Frees the buffers, which may have grown during a burst.
    pub fn release_buffers(&mut self) {
        (self.buffer, self.batch) = Default::default();
    }
}

impl SegmentOutput {
    fn ensure_writer<'a>(&mut self, path: &Path, log: &'a mut TrackedLog) -> io::Result<&'a mut SegmentWriter> {
        let writer = match log.writer.take() {
            Some(writer) => writer,
            None => {
                // Base the id on the time. A plain counter could reuse an id after the segments with the highest ids
                // were removed.
                self.last_log = (self.last_log + 1).max(now().unsigned_abs());
                let (source, path, cursor) = (log.source.clone(), path.to_owned(), Cursor::default());
                let preamble = Preamble { source, path, format: log.format, first_line: 0, cursor };
                let segment = Segment::create(&self.directory, SegmentId { log: self.last_log, number: 0 }, &preamble)?;
                self.catalog.lock().put(&segment);
                SegmentWriter::new(preamble, segment)
            }
        };
        Ok(log.writer.insert(writer))
    }

    fn write(&mut self, path: &Path, log: &mut TrackedLog, batch: &Batch) -> io::Result<()> {
        let (source, cursor) = (log.source.clone(), log.tail.cursor());
        let writer = self.ensure_writer(path, log)?;
        let segment = &writer.segment;
        let max_bytes = (self.max_bytes / SEGMENTS_PER_STORE).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX);
        let is_old = cursor.time.saturating_sub(segment.span.min) > self.max_age / SEGMENTS_PER_AGE;
        let is_gone = !segment.id.path(&self.directory).exists();
        if (segment.line_count() > 0 && (segment.bytes >= max_bytes || is_old))
            || writer.preamble.source != source
            || is_gone
        {
            if !is_gone {
                self.seal(writer)?;
            }
            writer.start_next_segment(&self.directory, source)?;
        }
        let result = writer.append(&self.directory, &mut self.encoder, batch, cursor);
        self.catalog.lock().put(&writer.segment);
        result
    }

    fn seal(&mut self, writer: &mut SegmentWriter) -> io::Result<()> {
        let result = writer.seal(&self.directory, &mut self.encoder);
        self.catalog.lock().put(&writer.segment);
        result
    }
}
