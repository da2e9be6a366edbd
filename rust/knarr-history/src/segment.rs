//! A segment: one file with the changes of a range of revisions.
//!
//! ```text
//! magic | frame(head) | blocks ... | index pages | frame(summary) | length of that frame u32
//! ```
//!
//! The index and the summary are added when the segment is finished. If they are missing, as after a crash, they are
//! rebuilt from the valid blocks. The file's name is a serial number. If two files cover the same revision, the newer
//! file replaces the older one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use knarr_base::{Disk, File, Revision};
use knarr_store::Malformed;
use knarr_store::wire::{Reader, put_bytes, put_varint};

use crate::block::{Block, read_block};
use crate::error::Error;
use crate::frame::{frame, read_exactly, read_frame};
use crate::index::{Index, Term};
use crate::point::Point;

const MAGIC: &[u8; 8] = b"KNHIST01";
pub(crate) const SUFFIX: &str = ".history";
/// A file's size is rounded up to a multiple of this, because a file takes whole blocks of the file system.
const FILE_OVERHEAD_BYTES: u64 = 4096;

/// What is known about a segment before its first block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Head {
    /// The start of the segment, exclusive: the segment covers the revisions after this point.
    pub start: Point,
    /// Whether the segment has only the lasting changes, that is, those that are kept long-term.
    pub is_thinned: bool,
    /// The namespaces whose changes were dropped to stay within the cap.
    pub dropped: BTreeSet<String>,
}

impl Head {
    pub fn encode(&self) -> Vec<u8> {
        let mut fields = vec![u8::from(self.is_thinned)];
        self.start.encode(&mut fields);
        self.dropped.iter().for_each(|namespace| put_bytes(&mut fields, namespace.as_bytes()));
        [MAGIC.as_slice(), &frame(&fields)].concat()
    }

    /// Reads the head, and returns it with the offset of the first block.
    pub fn read(file: &dyn File) -> Result<(Self, u64), Error> {
        if read_exactly(file, 0, MAGIC.len())? != MAGIC {
            return Err(Malformed("segment").into());
        }
        let (mut reader, end) = read_frame(file, MAGIC.len() as u64)?;
        let is_thinned = reader.byte()? != 0;
        let start = Point::decode(&mut reader)?;
        let mut dropped = BTreeSet::new();
        while !reader.is_empty() {
            dropped.insert(read_text(&mut reader)?);
        }
        Ok((Self { start, is_thinned, dropped }, end))
    }
}

/// A segment's file. It is removed once it is obsolete and no search reads it any more.
pub(crate) struct SegmentFile {
    pub disk: Arc<dyn Disk>,
    pub serial: u64,
    pub is_obsolete: AtomicBool,
    /// Set by the first reader that notices the damage.
    pub is_damaged: AtomicBool,
}

impl SegmentFile {
    pub fn new(disk: &Arc<dyn Disk>, serial: u64) -> Arc<Self> {
        Arc::new(Self { disk: Arc::clone(disk), serial, is_obsolete: false.into(), is_damaged: false.into() })
    }

    pub fn name(&self) -> String {
        format!("{:012}{SUFFIX}", self.serial)
    }

    pub fn discard(&self) {
        self.is_obsolete.store(true, Ordering::Relaxed);
    }
}

impl Drop for SegmentFile {
    fn drop(&mut self) {
        if *self.is_obsolete.get_mut() {
            // Ignore errors. After the next start, the history removes the file as replaced or expired.
            let _ = self.disk.remove(&self.name());
        }
    }
}

/// An immutable description of a segment. A search can keep using it while the file grows or is replaced.
#[derive(Clone)]
pub(crate) struct Segment {
    pub file: Arc<SegmentFile>,
    pub head: Head,
    /// The last revision that the segment covers.
    pub end: Point,
    pub file_bytes: u64,
    pub index: Index,
    /// The namespaces whose lasting changes take the most room here, with their estimated bytes.
    pub largest: Vec<(String, u64)>,
}

impl Segment {
    /// Encodes the summary, which follows the index at the end of a finished segment's file.
    pub fn encode_summary(&self) -> Vec<u8> {
        let mut fields = Vec::new();
        self.end.encode(&mut fields);
        if let Index::File { offset, entries } = self.index {
            put_varint(&mut fields, offset);
            put_varint(&mut fields, entries as u64);
        }
        for (namespace, bytes) in &self.largest {
            put_bytes(&mut fields, namespace.as_bytes());
            put_varint(&mut fields, *bytes);
        }
        let mut out = frame(&fields);
        out.extend((out.len() as u32).to_le_bytes());
        out
    }

    /// Reads the summary. Fails with [`Error::Damaged`] if the segment was not finished.
    pub fn read_finished(file: &Arc<SegmentFile>, content: &dyn File, head: Head) -> Result<Self, Error> {
        let file_bytes = content.len()?;
        let length_at = file_bytes.checked_sub(4).ok_or(Malformed("summary"))?;
        let length = read_exactly(content, length_at, 4)?.try_into().map(u32::from_le_bytes);
        let frame_at = length.ok().and_then(|length| length_at.checked_sub(length.into()));
        let (mut reader, _) = read_frame(content, frame_at.ok_or(Malformed("summary"))?)?;
        let end = Point::decode(&mut reader)?;
        let index = Index::File { offset: reader.read_counter()?, entries: reader.read_counter()? as usize };
        let mut largest = Vec::new();
        while !reader.is_empty() {
            largest.push((read_text(&mut reader)?, reader.read_counter()?));
        }
        Ok(Self { file: Arc::clone(file), head, end, file_bytes, index, largest })
    }

    pub fn disk_bytes(&self) -> u64 {
        self.file_bytes.next_multiple_of(FILE_OVERHEAD_BYTES)
    }

    /// Whether the segment covers any revision after `after` and up to `upto`.
    pub fn overlaps(&self, after: Revision, upto: Revision) -> bool {
        self.head.start.revision < upto && after < self.end.revision
    }

    pub fn is_damaged(&self) -> bool {
        self.file.is_damaged.load(Ordering::Relaxed)
    }

    /// Calls `read` with the blocks that have all `terms`. Returns None if the file cannot be read. Queries then show
    /// the segment as a gap, until the recorder has salvaged the segment's valid blocks.
    pub fn read<T>(&self, terms: &[Term], read: impl FnOnce(&Blocks) -> Result<T, Error>) -> Option<T> {
        let result = self.find_blocks(terms).and_then(|blocks| read(&blocks));
        if let Err(error) = &result
            && !self.file.is_damaged.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(file = self.file.name(), %error, "a part of the history cannot be read");
        }
        result.ok()
    }

    fn find_blocks(&self, terms: &[Term]) -> Result<Blocks, Error> {
        let file = self.file.disk.open(&self.file.name())?;
        let (first, others) = terms.split_first().unwrap_or((&Term::ANY, &[]));
        let mut offsets = self.index.blocks(&*file, *first)?;
        for term in others {
            if !offsets.is_empty() {
                let also = self.index.blocks(&*file, *term)?;
                offsets.retain(|offset| also.binary_search(offset).is_ok());
            }
        }
        Ok(Blocks { file, offsets })
    }
}

/// Some blocks of one segment, oldest first.
pub(crate) struct Blocks {
    file: Box<dyn File>,
    offsets: Vec<u32>,
}

impl Blocks {
    pub fn count(&self) -> usize {
        self.offsets.len()
    }

    pub fn get(&self, position: usize) -> Result<Block, Error> {
        read_block(&*self.file, self.offsets[position].into())
    }
}

fn read_text(reader: &mut Reader) -> Result<String, Malformed> {
    String::from_utf8(reader.slice()?.to_vec()).map_err(|_| Malformed("text"))
}
