//! A segment's index: for each term, the blocks that have a matching change.
//!
//! On disk, the entries are sorted and stored in pages, each with a checksum. A lookup reads only a few pages, so the
//! index of a finished segment is not kept in memory.

use std::sync::Arc;

use knarr_base::File;
use knarr_machinery::author::stable_hash;
use knarr_store::Malformed;

use crate::change::{ObjectKey, RecordedChange};
use crate::error::Error;
use crate::frame::read_exactly;

const ENTRY_BYTES: usize = 8;
const PAGE_ENTRIES: usize = 255;
const CHECKSUM_BYTES: usize = 4;
const PAGE_BYTES: usize = PAGE_ENTRIES * ENTRY_BYTES + CHECKSUM_BYTES;

/// The hash of a search criterion. A collision is harmless: it only makes a search read an extra block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Term(u32);

impl Term {
    /// Every block has this term.
    pub const ANY: Self = Self(0);
    pub const EDIT: Self = Self(1);
    pub const LASTING: Self = Self(2);

    fn of(parts: &[&[u8]]) -> Self {
        Self(stable_hash(parts) as u32)
    }

    pub fn object(key: &[u8]) -> Self {
        Self::of(&[b"object", key])
    }

    pub fn resource(object: &ObjectKey<'_>) -> Self {
        Self::of(&[b"resource", object.group.as_bytes(), object.plural.as_bytes()])
    }

    pub fn namespace(name: &str) -> Self {
        Self::of(&[b"namespace", name.as_bytes()])
    }

    pub fn entry(entry: u64) -> Self {
        Self::of(&[b"entry", &entry.to_le_bytes()])
    }

    pub fn push_all(change: &RecordedChange, terms: &mut Vec<Self>) {
        let object = change.object();
        terms.extend([Self::object(&change.key), Self::resource(&object), Self::entry(change.author().entry)]);
        terms.push(Self::namespace(object.namespace));
        if object.namespace.is_empty() {
            terms.push(Self::namespace(change.shown_in()));
        }
        terms.extend(change.is_edit.then_some(Self::EDIT));
        terms.extend(change.is_lasting.then_some(Self::LASTING));
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct IndexEntry {
    pub term: Term,
    /// The block's offset in its file.
    pub block: u32,
}

#[derive(Clone, Debug)]
pub(crate) enum Index {
    /// The entries, in the order of the blocks.
    Memory(Arc<Vec<IndexEntry>>),
    File {
        offset: u64,
        entries: usize,
    },
}

impl Index {
    /// Returns the offsets of the blocks that have this term, in order.
    pub fn blocks(&self, file: &dyn File, term: Term) -> Result<Vec<u32>, Error> {
        let matching = |entries: &[IndexEntry]| -> Vec<u32> {
            entries.iter().filter(|entry| entry.term == term).map(|entry| entry.block).collect()
        };
        let (offset, entries) = match self {
            Self::Memory(entries) => return Ok(matching(entries)),
            Self::File { offset, entries } => (*offset, *entries),
        };
        let read = |page: usize| {
            let count = (entries - page * PAGE_ENTRIES).min(PAGE_ENTRIES);
            read_page(file, offset + (page * PAGE_BYTES) as u64, count)
        };
        let pages = entries.div_ceil(PAGE_ENTRIES);
        let ends_before = |page| Ok(read(page)?.last().is_some_and(|last| last.term < term));
        let mut blocks = Vec::new();
        for page in partition_point(pages, ends_before)?..pages {
            let page = read(page)?;
            blocks.extend(matching(&page));
            if page.last().is_some_and(|last| last.term > term) {
                break;
            }
        }
        Ok(blocks)
    }
}

/// Returns the first position below `count` for which `is_before` is false, by binary search.
pub(crate) fn partition_point(count: usize, is_before: impl Fn(usize) -> Result<bool, Error>) -> Result<usize, Error> {
    let (mut low, mut high) = (0, count);
    while low < high {
        let middle = low.midpoint(high);
        if is_before(middle)? { low = middle + 1 } else { high = middle }
    }
    Ok(low)
}

pub(crate) fn encode_pages(entries: &[IndexEntry]) -> Vec<u8> {
    let mut sorted = entries.to_vec();
    sorted.sort_unstable();
    let mut out = Vec::with_capacity(sorted.len().div_ceil(PAGE_ENTRIES) * PAGE_BYTES);
    for page in sorted.chunks(PAGE_ENTRIES) {
        let start = out.len();
        for entry in page {
            out.extend(entry.term.0.to_le_bytes());
            out.extend(entry.block.to_le_bytes());
        }
        out.extend(crc32fast::hash(&out[start..]).to_le_bytes());
    }
    out
}

fn read_page(file: &dyn File, offset: u64, count: usize) -> Result<Vec<IndexEntry>, Error> {
    let page = read_exactly(file, offset, count * ENTRY_BYTES + CHECKSUM_BYTES)?;
    let (entries, checksum) = page.split_at(count * ENTRY_BYTES);
    if crc32fast::hash(entries).to_le_bytes() != checksum {
        return Err(Malformed("index page").into());
    }
    let entry = |bytes: &[u8; ENTRY_BYTES]| {
        let both = u64::from_le_bytes(*bytes);
        IndexEntry { term: Term(both as u32), block: (both >> 32) as u32 }
    };
    Ok(entries.as_chunks().0.iter().map(entry).collect())
}
