//! A block: some changes in the order of their revisions, compressed together. Versions of one object, and replicas of
//! one template, are so alike that a block takes a small part of its raw size.
//!
//! ```text
//! crc32 of the rest | payload length u32 | zstd(changes)
//! ```

use std::collections::BTreeMap;

use knarr_base::File;
use knarr_store::Malformed;
use knarr_store::wire::Reader;
use zstd::bulk::{Compressor, Decompressor};

use crate::change::RecordedChange;
use crate::error::Error;
use crate::frame::read_exactly;
use crate::index::Term;
use crate::point::Point;

/// A block is full at this raw size. Blocks are small, because a search decompresses a whole block for each change that
/// it finds.
const FULL_BYTES: usize = 128 << 10;
/// Maximum size of a valid block, raw or compressed. It covers a full block plus two versions of the largest object.
const BYTES_MAX: usize = 16 << 20;
const HEADER_BYTES: usize = 8;

/// The changes for one block, and what its segment must know about them.
#[derive(Default)]
pub(crate) struct Batch {
    pub raw: Vec<u8>,
    pub terms: Vec<Term>,
    /// The last change; None while the batch is empty.
    pub last: Option<Point>,
    pub has_lasting: bool,
    /// The uncompressed size of the lasting changes, by namespace.
    pub lasting_bytes: BTreeMap<String, usize>,
}

impl Batch {
    pub fn push(&mut self, change: &RecordedChange) {
        let start = self.raw.len();
        change.encode(&mut self.raw);
        Term::push_all(change, &mut self.terms);
        self.last = Some(Point { revision: change.revision, time: change.time });
        if change.is_lasting {
            self.has_lasting = true;
            *self.lasting_bytes.entry(change.object().namespace.to_owned()).or_default() += self.raw.len() - start;
        }
    }

    pub fn is_full(&self) -> bool {
        self.raw.len() >= FULL_BYTES
    }

    pub fn clear(&mut self) {
        self.raw.clear();
        self.raw.shrink_to(2 * FULL_BYTES);
        self.terms.clear();
        self.last = None;
        self.has_lasting = false;
        self.lasting_bytes.clear();
    }
}

pub(crate) struct BlockEncoder(Compressor<'static>);

impl BlockEncoder {
    /// The encoder for new changes. Its zstd level skips the entropy coding of literals, and so saves half of the work.
    pub fn fast() -> Self {
        Self::with_level(-1)
    }

    /// The encoder for changes that are kept long.
    pub fn compact() -> Self {
        Self::with_level(1)
    }

    fn with_level(level: i32) -> Self {
        Self(Compressor::new(level).expect("zstd knows its own levels"))
    }

    pub fn encode(&mut self, batch: &Batch) -> Vec<u8> {
        let payload = self.0.compress(&batch.raw).expect("the buffer has the size of zstd's own bound");
        let length = (payload.len() as u32).to_le_bytes();
        [&checksum(length, &payload).to_le_bytes()[..], &length, &payload].concat()
    }
}

fn checksum(length: [u8; 4], payload: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&length);
    hasher.update(payload);
    hasher.finalize()
}

pub(crate) struct Block {
    /// The block's changes, of which there is at least one. They share one buffer.
    pub changes: Vec<RecordedChange>,
    /// The block's size in its file.
    pub bytes: u64,
}

thread_local! {
    /// One decompressor for each thread, because creating it takes as long as using it.
    static DECOMPRESSOR: std::cell::RefCell<Decompressor<'static>> = std::cell::RefCell::default();
}

pub(crate) fn read_block(file: &dyn File, offset: u64) -> Result<Block, Error> {
    let header = read_exactly(file, offset, HEADER_BYTES)?;
    let ([expected, length], _) = header.as_chunks::<4>() else { return Err(Malformed("block").into()) };
    let payload_bytes = u32::from_le_bytes(*length) as usize;
    if payload_bytes > BYTES_MAX {
        return Err(Malformed("block").into());
    }
    let payload = read_exactly(file, offset + HEADER_BYTES as u64, payload_bytes)?;
    let raw_bytes = zstd::zstd_safe::get_frame_content_size(&payload).ok().flatten();
    let raw_bytes = raw_bytes.filter(|bytes| (1..=BYTES_MAX as u64).contains(bytes)).ok_or(Malformed("block"))?;
    if checksum(*length, &payload).to_le_bytes() != *expected {
        return Err(Malformed("block").into());
    }
    let raw = DECOMPRESSOR.with_borrow_mut(|zstd| zstd.decompress(&payload, raw_bytes as usize));
    let mut reader = Reader::new(raw.map_err(|_| Malformed("block"))?.into());
    let mut changes = Vec::new();
    while !reader.is_empty() {
        changes.push(RecordedChange::decode(&mut reader)?);
    }
    Ok(Block { changes, bytes: (HEADER_BYTES + payload_bytes) as u64 })
}
