//! Appends to the last segment of a log, and compacts it.
//!
//! Lines are stored without delay, so a quiet container makes many small blocks, which hardly compress. Compaction
//! rewrites the segment with those blocks merged. Lines keep their numbers.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use crate::block::{Batch, BlockPosition, Decoder, Encoder};
use crate::cursor::Cursor;
use crate::files::{read_at, write_atomically};
use crate::line::Source;
use crate::segment::{Preamble, Segment, SegmentId};

/// Blocks with fewer bytes of text than this are merged with their neighbours, up to `MERGED_BYTES`.
const SMALL_BYTES: usize = 128 << 10;
const MERGED_BYTES: usize = 384 << 10;
/// The line limit of a merged block. A search needs memory and time for each line, even a very short one.
const MERGED_LINES: u64 = 16_384;
/// Compact a segment once it has this many new small blocks and they make up a quarter of its size. Each byte is then
/// copied only a few times.
const SMALL_BLOCKS_MAX: u64 = 256;

pub(crate) struct SegmentWriter {
    /// The next segment's preamble, with the current source and the newest cursor.
    pub preamble: Preamble,
    pub segment: Segment,
    small_blocks: u64,
    small_bytes: u64,
}

impl SegmentWriter {
    pub fn new(preamble: Preamble, segment: Segment) -> SegmentWriter {
        // Assume that blocks written before a restart are small, so that `seal` compacts them.
        let small_blocks = segment.line_count().min(2);
        SegmentWriter { preamble, segment, small_blocks, small_bytes: 0 }
    }

    /// Appends a batch as one block. After an error, the segment is unchanged.
    pub fn append(&mut self, directory: &Path, encoder: &mut Encoder, batch: &Batch, cursor: Cursor) -> io::Result<()> {
        let segment = &mut self.segment;
        let place =
            BlockPosition { first_line: segment.end_line, segment_span: segment.span.union(batch.span()), cursor };
        let block = encoder.encode(batch, place)?;
        let file = OpenOptions::new().write(true).open(segment.id.path(directory))?;
        file.write_all_at(&block, segment.bytes).inspect_err(|_| drop(file.set_len(segment.bytes)))?;
        segment.bytes += block.len() as u64;
        segment.end_line += batch.len();
        (segment.span, self.preamble.cursor) = (place.segment_span, cursor);
        if batch.texts.len() < SMALL_BYTES {
            self.small_blocks += 1;
            self.small_bytes += block.len() as u64;
        }
        if self.small_blocks >= SMALL_BLOCKS_MAX && self.small_bytes >= segment.bytes / 4 {
            self.compact(directory, encoder);
        }
        Ok(())
    }

    /// Compacts the segment and makes it durable. Until a segment is sealed, the runtime's file still holds its lines.
    pub fn seal(&mut self, directory: &Path, encoder: &mut Encoder) -> io::Result<()> {
        if self.small_blocks > 1 {
            self.compact(directory, encoder);
        }
        if self.segment.line_count() == 0 {
            return Ok(());
        }
        OpenOptions::new().write(true).open(self.segment.id.path(directory))?.sync_data()
    }

    /// Begins the next segment.
    pub fn start_next_segment(&mut self, directory: &Path, source: Arc<Source>) -> io::Result<()> {
        let preamble = Preamble { source, first_line: self.segment.end_line, ..self.preamble.clone() };
        let id = SegmentId { number: self.segment.id.number + 1, ..self.segment.id };
        self.segment = Segment::create(directory, id, &preamble)?;
        self.preamble = preamble;
        (self.small_blocks, self.small_bytes) = (0, 0);
        Ok(())
    }

    /// Merges small blocks. On a full disk or a damaged block the segment stays unchanged, which only costs space.
    fn compact(&mut self, directory: &Path, encoder: &mut Encoder) {
        (self.small_blocks, self.small_bytes) = (0, 0);
        let mut len = 0;
        let written = write_atomically(&self.segment.id.path(directory), |file| {
            copy_merged(&self.segment, directory, encoder, file)?;
            len = file.metadata()?.len();
            file.sync_data()
        });
        if written.is_ok() {
            self.segment.bytes = len;
        }
    }
}

fn copy_merged(segment: &Segment, directory: &Path, encoder: &mut Encoder, out: &mut impl Write) -> io::Result<()> {
    let damaged = || io::Error::from(io::ErrorKind::InvalidData);
    let mut blocks = segment.open_blocks(directory)?;
    let (mut bytes, mut decoder, mut batch, mut merged) =
        (Vec::new(), Decoder::default(), Batch::default(), Batch::default());
    read_at(&blocks.file, 0, segment.start as usize, &mut bytes)?;
    out.write_all(&bytes)?;
    let mut next_line = segment.first_line;
    while next_line < segment.end_line {
        let next = blocks.next_header()?.filter(|(_, header)| header.position.first_line == next_line);
        let (offset, header) = next.ok_or_else(damaged)?;
        next_line = header.end_line();
        if merged.is_empty() && header.raw_bytes as usize >= SMALL_BYTES {
            read_at(&blocks.file, offset, header.block_bytes() as usize, &mut bytes)?;
            out.write_all(&bytes)?;
            continue;
        }
        blocks.read_payload(offset, &header, &mut bytes)?;
        decoder.decode(&header, &bytes, &mut batch).ok_or_else(damaged)?;
        merged.append(&batch);
        if merged.texts.len() >= MERGED_BYTES || merged.len() >= MERGED_LINES || next_line >= segment.end_line {
            out.write_all(
                &encoder.encode(&merged, BlockPosition { first_line: next_line - merged.len(), ..header.position })?,
            )?;
            merged.clear();
        }
    }
    Ok(())
}
