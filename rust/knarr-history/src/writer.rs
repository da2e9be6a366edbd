//! Writes segments, and recovers the valid blocks of an unfinished segment.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use knarr_base::{File, WallTime};

use crate::block::{Batch, BlockEncoder, read_block};
use crate::change::RecordedChange;
use crate::error::Error;
use crate::index::{Index, IndexEntry, Term, encode_pages};
use crate::point::Point;
use crate::segment::{Head, Segment, SegmentFile};

/// A segment's summary lists this many namespaces: those that take the most room in the segment.
const LARGEST_COUNT: usize = 4;

pub(crate) struct SegmentWriter {
    file: Arc<SegmentFile>,
    content: Box<dyn File>,
    pub head: Head,
    pub end: Point,
    /// The time of the last change in the first block.
    pub first_time: WallTime,
    pub file_bytes: u64,
    index: Arc<Vec<IndexEntry>>,
    lasting_bytes: BTreeMap<String, u64>,
}

impl SegmentWriter {
    /// Creates the file under `name`, which is its final name or a temporary one.
    pub fn create(file: Arc<SegmentFile>, name: &str, head: Head) -> Result<Self, Error> {
        let mut content = file.disk.create(name, 0)?;
        let start = head.encode();
        if let Err(error) = content.write_at(0, &start) {
            let _ = file.disk.remove(name); // If this fails, the next start removes the file.
            return Err(error.into());
        }
        Ok(Self::resume(file, content, head, start.len() as u64))
    }

    fn resume(file: Arc<SegmentFile>, content: Box<dyn File>, head: Head, file_bytes: u64) -> Self {
        let end = head.start;
        let (index, lasting_bytes) = Default::default();
        Self { file, content, head, end, first_time: end.time, file_bytes, index, lasting_bytes }
    }

    /// Reads the blocks from `offset` up to the first invalid block. Call only [`Self::finish`] on the returned writer.
    pub fn recover(file: Arc<SegmentFile>, content: Box<dyn File>, head: Head, offset: u64) -> Result<Self, Error> {
        let mut writer = Self::resume(file, content, head, offset);
        let mut batch = Batch::default();
        loop {
            let block = match read_block(&*writer.content, writer.file_bytes) {
                Ok(block) => block,
                Err(Error::Damaged(_)) => return Ok(writer),
                Err(error) => return Err(error),
            };
            batch.clear();
            block.changes.iter().for_each(|change| batch.push(change));
            writer.add_to_index(&mut batch, block.bytes);
        }
    }

    pub fn append(&mut self, encoder: &mut BlockEncoder, batch: &mut Batch) -> Result<(), Error> {
        if batch.last.is_some() {
            let block = encoder.encode(batch);
            self.content.write_at(self.file_bytes, &block)?;
            self.add_to_index(batch, block.len() as u64);
        }
        Ok(())
    }

    fn add_to_index(&mut self, batch: &mut Batch, block_bytes: u64) {
        batch.terms.push(Term::ANY);
        batch.terms.sort_unstable();
        batch.terms.dedup();
        let block = self.file_bytes as u32;
        Arc::make_mut(&mut self.index).extend(batch.terms.iter().map(|term| IndexEntry { term: *term, block }));
        for (namespace, raw_bytes) in std::mem::take(&mut batch.lasting_bytes) {
            *self.lasting_bytes.entry(namespace).or_default() +=
                block_bytes * raw_bytes as u64 / batch.raw.len() as u64;
        }
        let last = batch.last.unwrap_or(self.end);
        if self.end == self.head.start {
            self.first_time = last.time;
        }
        self.end = last;
        self.file_bytes += block_bytes;
    }

    pub fn index_entries(&self) -> usize {
        self.index.len()
    }

    pub fn is_damaged(&self) -> bool {
        self.file.is_damaged.load(Ordering::Relaxed)
    }

    pub fn sync(&mut self) -> Result<(), Error> {
        Ok(self.content.sync_data()?)
    }

    /// Describes what has been written so far.
    pub fn segment(&self) -> Segment {
        let mut largest: Vec<_> = self.lasting_bytes.iter().map(|(name, bytes)| (name.clone(), *bytes)).collect();
        largest.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
        largest.truncate(LARGEST_COUNT);
        Segment {
            file: Arc::clone(&self.file),
            head: self.head.clone(),
            end: self.end,
            file_bytes: self.file_bytes,
            index: Index::Memory(Arc::clone(&self.index)),
            largest,
        }
    }

    /// Adds the index and the summary, and syncs the file.
    pub fn finish(&mut self) -> Result<Segment, Error> {
        // Write after any torn block, because the summary must be at the very end of the file.
        let offset = self.file_bytes.max(self.content.len()?);
        let mut segment = Segment { index: Index::File { offset, entries: self.index.len() }, ..self.segment() };
        let pages = encode_pages(&self.index);
        self.content.write_at(offset, &pages)?;
        // Sync first, so that a power loss cannot leave a summary without its blocks and index.
        self.sync()?;
        let summary = segment.encode_summary();
        let summary_offset = offset + pages.len() as u64;
        self.content.write_at(summary_offset, &summary)?;
        self.sync()?;
        segment.file_bytes = summary_offset + summary.len() as u64;
        Ok(segment)
    }
}

/// Writes a whole segment under a temporary name, so that it appears completely or not at all.
pub(crate) struct Rewriter {
    writer: SegmentWriter,
    temporary: String,
    encoder: BlockEncoder,
    batch: Batch,
}

impl Rewriter {
    pub const SUFFIX: &str = ".new";

    pub fn create(file: Arc<SegmentFile>, head: Head) -> Result<Self, Error> {
        let temporary = file.name() + Self::SUFFIX;
        let writer = SegmentWriter::create(file, &temporary, head)?;
        Ok(Self { writer, temporary, encoder: BlockEncoder::compact(), batch: Batch::default() })
    }

    pub fn push(&mut self, change: &RecordedChange) -> Result<(), Error> {
        self.batch.push(change);
        if self.batch.is_full() {
            self.writer.append(&mut self.encoder, &mut self.batch)?;
            self.batch.clear();
        }
        Ok(())
    }

    pub fn finish(mut self, end: Point) -> Result<Segment, Error> {
        self.writer.append(&mut self.encoder, &mut self.batch)?;
        self.writer.end = end;
        let segment = self.writer.finish()?;
        segment.file.disk.rename(&self.temporary, &segment.file.name())?;
        segment.file.disk.sync_dir()?;
        Ok(segment)
    }
}

impl Drop for Rewriter {
    fn drop(&mut self) {
        // After a successful rename there is no such file. If the removal fails, the next start repeats it.
        let _ = self.writer.file.disk.remove(&self.temporary);
    }
}
