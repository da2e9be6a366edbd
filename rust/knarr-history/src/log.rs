//! The segments of one directory: opening them, appending changes, and replacing them.

use std::sync::Arc;

use knarr_base::{Disk, DiskErrorKind, WallTime};
use knarr_store::Malformed;

use crate::block::{Batch, BlockEncoder, read_block};
use crate::change::RecordedChange;
use crate::error::Error;
use crate::index::Term;
use crate::point::Point;
use crate::segment::{Head, SUFFIX, Segment, SegmentFile};
use crate::writer::{Rewriter, SegmentWriter};

/// Limits the index of the active segment, which is kept in memory and takes 8 bytes for each entry.
const INDEX_ENTRIES_MAX: usize = 1 << 17;

pub(crate) struct Log {
    disk: Arc<dyn Disk>,
    /// The finished segments, in the order of their revisions.
    pub segments: Vec<Arc<Segment>>,
    pub active: Option<SegmentWriter>,
    /// Changes that have not been written to a block yet.
    pub batch: Batch,
    /// Where the batch starts. It is beyond the last segment's end if changes were lost in between.
    pub flushed: Point,
    /// A segment is finished at this size.
    pub segment_bytes: u64,
    next_serial: u64,
    /// The encoder takes half a megabyte, so it is dropped together with the active segment.
    encoder: Option<BlockEncoder>,
}

impl Log {
    /// Opens the log. `start` is where an empty log begins.
    pub fn open(disk: Arc<dyn Disk>, start: Point, segment_bytes: u64) -> Result<Self, Error> {
        let mut serials = Vec::new();
        for name in disk.list()? {
            if name.ends_with(Rewriter::SUFFIX) {
                disk.remove(&name)?;
            }
            serials.extend(name.strip_suffix(SUFFIX).and_then(|number| number.parse::<u32>().ok()).map(u64::from));
        }
        serials.sort_unstable();
        let mut log = Self {
            disk,
            segments: Vec::new(),
            active: None,
            batch: Batch::default(),
            flushed: start,
            segment_bytes,
            next_serial: serials.last().map_or(1, |last| last + 1),
            encoder: None,
        };
        for serial in serials {
            if let Some(segment) = open_segment(&SegmentFile::new(&log.disk, serial))? {
                log.insert(segment);
            }
        }
        log.flushed = log.segments.last().map_or(start, |last| last.end);
        Ok(log)
    }

    /// The last change that was appended, or the end of the last gap.
    pub fn end(&self) -> Point {
        self.batch.last.unwrap_or(self.flushed)
    }

    pub fn all_segments(&self) -> Vec<Arc<Segment>> {
        let active = self.active.as_ref().map(|active| Arc::new(active.segment()));
        self.segments.iter().cloned().chain(active).collect()
    }

    pub fn last_written(&self) -> Option<RecordedChange> {
        self.all_segments().last()?.read(&[], |blocks| match blocks.count() {
            0 => Ok(None),
            count => Ok(blocks.get(count - 1)?.changes.pop()),
        })?
    }

    pub fn disk_bytes(&self) -> u64 {
        let finished: u64 = self.segments.iter().map(|segment| segment.disk_bytes()).sum();
        finished + self.active.as_ref().map_or(0, |active| active.file_bytes)
    }

    /// Adds a change to the batch.
    pub fn push(&mut self, change: &RecordedChange) {
        // A joining master replays writes that were made before it started. So an empty log's start time may have to
        // move back.
        if self.batch.last.is_none() && self.active.is_none() && self.segments.is_empty() {
            self.flushed.time = self.flushed.time.min(WallTime(change.time.0 - 1));
        }
        self.batch.push(change);
    }

    /// Writes the batch as a block. If that fails, its changes are lost, and leave a gap.
    pub fn flush(&mut self) -> Result<(), Error> {
        if self.batch.last.is_none() {
            return Ok(());
        }
        let written = self.write_batch();
        self.skip_to(self.end());
        let is_full = |active: &SegmentWriter| {
            active.file_bytes >= self.segment_bytes || active.index_entries() >= INDEX_ENTRIES_MAX
        };
        if written.is_err() || self.active.as_ref().is_some_and(is_full) {
            self.finish_active();
        }
        written
    }

    /// Drops the batch, and continues after `point`.
    pub fn skip_to(&mut self, point: Point) {
        self.batch.clear();
        self.flushed = point;
    }

    fn write_batch(&mut self) -> Result<(), Error> {
        if self.active.as_ref().is_some_and(|active| active.end.revision != self.flushed.revision) {
            self.finish_active();
        }
        let active = match &mut self.active {
            Some(active) => active,
            None => {
                let file = self.new_file();
                let name = file.name();
                let created = SegmentWriter::create(file, &name, Head { start: self.flushed, ..Head::default() })?;
                self.disk.sync_dir()?;
                self.active.insert(created)
            }
        };
        active.append(self.encoder.get_or_insert_with(BlockEncoder::fast), &mut self.batch)
    }

    fn new_file(&mut self) -> Arc<SegmentFile> {
        self.next_serial += 1;
        SegmentFile::new(&self.disk, self.next_serial - 1)
    }

    pub fn finish_active(&mut self) {
        self.encoder = None;
        if let Some(segment) = self.active.take().and_then(finish_or_keep_index) {
            self.insert(segment);
        }
    }

    /// Adds a segment in place of all segments that it overlaps.
    fn insert(&mut self, segment: Segment) {
        self.remove(|other| other.overlaps(segment.head.start.revision, segment.end.revision));
        let position = self.segments.partition_point(|other| other.end.revision <= segment.head.start.revision);
        self.segments.insert(position, Arc::new(segment));
    }

    pub fn remove(&mut self, is_unwanted: impl Fn(&Segment) -> bool) {
        self.segments.extract_if(.., |segment| is_unwanted(segment)).for_each(|segment| segment.file.discard());
    }

    /// Writes a new segment with the changes that `write` supplies. The new segment replaces all overlapping segments.
    pub fn write_segment(
        &mut self,
        head: Head,
        end: Point,
        write: impl FnOnce(&mut Rewriter) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut rewriter = Rewriter::create(self.new_file(), head)?;
        write(&mut rewriter)?;
        self.insert(rewriter.finish(end)?);
        Ok(())
    }

    /// Replaces adjacent segments by one that has only the changes that `keep` accepts.
    pub fn rewrite(
        &mut self,
        sources: &[Arc<Segment>],
        (head, end): (Head, Point),
        keep: impl Fn(&mut RecordedChange) -> bool,
    ) -> Result<(), Error> {
        let is_thinned = head.is_thinned;
        let terms = [if is_thinned { Term::LASTING } else { Term::ANY }];
        self.write_segment(head, end, |rewriter| {
            for source in sources {
                let copied = source.read(&terms, |blocks| {
                    for position in 0..blocks.count() {
                        let mut changes = blocks.get(position)?.changes;
                        changes.retain_mut(|change| (change.is_lasting || !is_thinned) && keep(change));
                        let pushed = changes.iter().try_for_each(|change| rewriter.push(change));
                        // Wrap the error in `Ok`, because a failed write must not mark the source segment as damaged.
                        if let Err(error) = pushed {
                            return Ok(Err(error));
                        }
                    }
                    Ok(Ok(()))
                });
                copied.ok_or(Malformed("segment"))??;
            }
            Ok(())
        })
    }

    /// Rewrites one segment, which may be the active segment. `keep` selects the changes to keep, and may alter them.
    pub fn edit(&mut self, segment: &Segment, keep: impl Fn(&mut RecordedChange) -> bool) -> Result<(), Error> {
        if self.active.as_ref().is_some_and(|active| active.head == segment.head) {
            self.finish_active();
        }
        let Some(source) = self.segments.iter().find(|each| Arc::ptr_eq(&each.file, &segment.file)).cloned() else {
            return Ok(());
        };
        let range = (source.head.clone(), source.end);
        self.rewrite(&[source], range, keep)
    }

    /// Rewrites a damaged segment, keeping only the blocks that precede the damage. The rest becomes a gap.
    pub fn repair(&mut self, damaged: &Arc<Segment>) -> Result<(), Error> {
        let content = match self.disk.open(&damaged.file.name()) {
            Ok(content) => Some(content),
            Err(error) if error.kind == DiskErrorKind::NotFound => None,
            Err(error) => return Err(error.into()),
        };
        let mut offsets = Vec::new();
        let mut end = damaged.head.start;
        let mut offset = damaged.head.encode().len() as u64;
        while let Some(block) = content.as_ref().and_then(|content| read_block(&**content, offset).ok()) {
            offsets.push(offset);
            offset += block.bytes;
            end = block.changes.last().map_or(end, |last| Point { revision: last.revision, time: last.time });
        }
        if let Some(content) = content.filter(|_| !offsets.is_empty()) {
            self.write_segment(damaged.head.clone(), end, |rewriter| {
                for offset in offsets {
                    read_block(&*content, offset)?.changes.iter().try_for_each(|change| rewriter.push(change))?;
                }
                Ok(())
            })?;
        }
        self.remove(|segment| Arc::ptr_eq(&segment.file, &damaged.file));
        Ok(())
    }

    /// Forgets everything after `end`, because the store has gone back to that revision.
    pub fn truncate(&mut self, end: Point) -> Result<(), Error> {
        self.remove(|segment| segment.head.start.revision >= end.revision);
        self.disk.sync_dir()?;
        if let Some(last) = self.segments.last().filter(|last| last.end.revision > end.revision).cloned() {
            let range = (last.head.clone(), end);
            match self.rewrite(&[last], range, |change| change.revision <= end.revision) {
                Err(Error::Damaged(_)) => self.remove(|segment| segment.end.revision > end.revision),
                rewritten => rewritten?,
            }
            self.disk.sync_dir()?;
        }
        self.flushed = self.segments.last().map_or(end, |last| last.end);
        Ok(())
    }
}

/// Opens a segment, and finishes it if necessary. Removes it if nothing of it can be read.
fn open_segment(file: &Arc<SegmentFile>) -> Result<Option<Segment>, Error> {
    let content = file.disk.open(&file.name())?;
    let (head, first_block) = match Head::read(&*content) {
        Err(Error::Damaged(_)) => {
            file.discard();
            return Ok(None);
        }
        read => read?,
    };
    match Segment::read_finished(file, &*content, head.clone()) {
        Err(Error::Damaged(_)) => {
            Ok(finish_or_keep_index(SegmentWriter::recover(Arc::clone(file), content, head, first_block)?))
        }
        read => read.map(Some),
    }
}

/// Finishes a segment, or removes it if it is empty. If the disk is full, the index stays in memory, and the segment is
/// finished at the next start.
fn finish_or_keep_index(mut writer: SegmentWriter) -> Option<Segment> {
    let unfinished = writer.segment();
    if writer.end.revision <= writer.head.start.revision {
        unfinished.file.discard();
        return None;
    }
    Some(writer.finish().unwrap_or(unfinished))
}
