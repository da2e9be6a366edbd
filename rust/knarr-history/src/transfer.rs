//! Fills a master's gaps from another master's history. The unit of transfer is called a piece. A piece holds one
//! segment's end point, block count and file.

use std::sync::Arc;

use bytes::Bytes;
use knarr_base::{DiskError, File, Revision};
use knarr_store::Malformed;
use knarr_store::wire::{Reader, put_bytes, put_varint};

use crate::block::read_block;
use crate::erasure::Erasures;
use crate::error::Error;
use crate::frame::read_exactly;
use crate::log::Log;
use crate::point::Point;
use crate::segment::Head;
use crate::view::View;

impl View {
    /// Returns a piece with the oldest segment that overlaps a range of revisions. The range excludes `after`, and
    /// includes `upto`.
    pub fn export(&self, after: Revision, upto: Revision) -> Option<Vec<u8>> {
        self.segments.iter().filter(|segment| segment.overlaps(after, upto)).find_map(|segment| {
            segment.read(&[], |blocks| {
                let mut piece = Vec::new();
                segment.end.encode(&mut piece);
                put_varint(&mut piece, blocks.count() as u64);
                let file = segment.file.disk.open(&segment.file.name())?;
                put_bytes(&mut piece, &read_exactly(&*file, 0, segment.file_bytes as usize)?);
                Ok(piece)
            })
        })
    }

    /// Returns the first range of revisions that `piece` has and this history lacks.
    pub(crate) fn missing_part(&self, piece: &Piece) -> Option<(Point, Point)> {
        let before_begin = (Point::default(), self.begins());
        let gaps = self.gaps().into_iter().filter(|gap| gap.namespace.is_none()).map(|gap| (gap.start, gap.end));
        std::iter::once(before_begin).chain(gaps).find_map(|(start, end)| {
            let start = std::cmp::max_by_key(start, piece.head.start, |point| point.revision);
            let end = std::cmp::min_by_key(piece.end, end, |point| point.revision);
            // Skip a gap that overlaps a segment. Such a segment is damaged, and must be repaired before a piece can
            // replace a part of it.
            let is_free = !self.segments.iter().any(|segment| segment.overlaps(start.revision, end.revision));
            (start.revision < end.revision && is_free).then_some((start, end))
        })
    }
}

pub(crate) struct Piece {
    head: Head,
    pub end: Point,
    blocks: u64,
    first_block: u64,
    file: PieceFile,
}

impl Piece {
    pub fn decode(bytes: Bytes) -> Result<Self, Error> {
        let mut reader = Reader::new(bytes);
        let end = Point::decode(&mut reader)?;
        let blocks = reader.varint()?;
        let file = PieceFile(reader.bytes()?);
        let (head, first_block) = Head::read(&file)?;
        Ok(Self { head, end, blocks, first_block, file })
    }

    /// Adds the changes after `start` and up to `end` to the log.
    pub fn copy(&self, log: &mut Log, (start, end): (Point, Point), erasures: &Arc<Erasures>) -> Result<(), Error> {
        log.write_segment(Head { start, ..self.head.clone() }, end, |rewriter| {
            let mut offset = self.first_block;
            let mut last = Revision(0);
            for _ in 0..self.blocks {
                let block = read_block(&self.file, offset)?;
                offset += block.bytes;
                for change in &block.changes {
                    if std::mem::replace(&mut last, change.revision) > change.revision {
                        return Err(Malformed("order of changes").into());
                    }
                    let is_missing = start.revision < change.revision && change.revision <= end.revision;
                    if is_missing && !erasures.applies_to(change) {
                        rewriter.push(change)?;
                    }
                }
            }
            Ok(())
        })
    }
}

/// A segment's file in memory.
struct PieceFile(Bytes);

impl File for PieceFile {
    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        let rest = self.0.get(offset as usize..).unwrap_or_default();
        let count = rest.len().min(into.len());
        into[..count].copy_from_slice(&rest[..count]);
        Ok(count)
    }

    fn len(&self) -> Result<u64, DiskError> {
        Ok(self.0.len() as u64)
    }

    fn write_at(&mut self, _offset: u64, _bytes: &[u8]) -> Result<(), DiskError> {
        unreachable!("a piece is only read")
    }

    fn sync_data(&mut self) -> Result<(), DiskError> {
        unreachable!("a piece is only read")
    }
}
