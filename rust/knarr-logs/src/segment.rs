//! A segment: the file `LOG-NUMBER.seg` (both in hexadecimal), with consecutive lines of one log.
//!
//! ```text
//! "KNARRLOG" | u32 version | u32 length | u32 checksum | the preamble, in JSON | block | block | ...
//! ```

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use memchr::memmem;
use serde::{Deserialize, Serialize};

use crate::block::{self, HEADER_BYTES, Header, TRAILER_BYTES};
use crate::cursor::Cursor;
use crate::files::{read_at, write_atomically};
use crate::line::{Source, Span};
use crate::record::Format;

const MAGIC: &[u8; 8] = b"KNARRLOG";
const VERSION: u32 = 1;
const FIXED_BYTES: usize = 20;
/// The size limit of a preamble. It is large, because earlier releases stored up to 1.5 MiB of labels.
const PREAMBLE_BYTES_MAX: usize = 4 << 20;
/// Bytes that are searched at a time for the next block after a damaged one.
const SCAN_BYTES: usize = 64 << 10;
/// The smallest amount of disk that a file takes.
const PAGE_BYTES: u64 = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SegmentId {
    pub log: u64,
    pub number: u32,
}

impl SegmentId {
    pub fn parse(name: &str) -> Option<SegmentId> {
        let (log, number) = name.strip_suffix(".seg")?.split_once('-')?;
        let id = SegmentId { log: u64::from_str_radix(log, 16).ok()?, number: u32::from_str_radix(number, 16).ok()? };
        (id.name() == name).then_some(id)
    }

    fn name(self) -> String {
        format!("{:016x}-{:08x}.seg", self.log, self.number)
    }

    pub fn path(self, directory: &Path) -> PathBuf {
        directory.join(self.name())
    }
}

/// A segment's header. It has all that is needed to continue the log, even without blocks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Preamble {
    pub source: Arc<Source>,
    pub path: PathBuf,
    pub format: Format,
    pub first_line: u64,
    pub cursor: Cursor,
}

/// The in-memory metadata of a segment.
#[derive(Clone, Debug)]
pub(crate) struct Segment {
    pub id: SegmentId,
    /// The source without its large details (`Source::summary`).
    pub source: Arc<Source>,
    pub first_line: u64,
    pub end_line: u64,
    pub span: Span,
    /// The offset of the first block.
    pub start: u64,
    pub bytes: u64,
}

pub(crate) enum LoadResult {
    /// A readable segment. `preamble.cursor` is the last block's cursor; `cut` is set if a damaged tail was truncated.
    Intact {
        segment: Segment,
        preamble: Box<Preamble>,
        cut: bool,
    },
    /// The preamble is unreadable, so the lines have no known source and access to them cannot be authorized.
    Damaged,
    NewerVersion,
}

impl Segment {
    pub fn create(directory: &Path, id: SegmentId, preamble: &Preamble) -> io::Result<Segment> {
        let json = serde_json::to_vec(preamble)?;
        let len = u32::try_from(json.len()).map_err(io::Error::other)?;
        let numbers = [VERSION, len, checksum(VERSION, &json)].map(u32::to_le_bytes);
        let bytes = [MAGIC, numbers.as_flattened(), &json].concat();
        write_atomically(&id.path(directory), |file| file.write_all(&bytes))?;
        Ok(Segment::empty(id, preamble, bytes.len() as u64))
    }

    fn empty(id: SegmentId, preamble: &Preamble, start: u64) -> Segment {
        let (source, first_line) = (preamble.source.summary(), preamble.first_line);
        Segment { id, source, first_line, end_line: first_line, span: Span::EMPTY, start, bytes: start }
    }

    /// Reads the preamble and the last block.
    pub fn load(directory: &Path, id: SegmentId, node: &str) -> io::Result<LoadResult> {
        let file = OpenOptions::new().read(true).write(true).open(id.path(directory))?;
        let mut bytes = Vec::new();
        match read_preamble(&file, &mut bytes)? {
            Some(VERSION) => {}
            Some(_) => return Ok(LoadResult::NewerVersion),
            None => return Ok(LoadResult::Damaged),
        }
        let Ok(mut preamble) = serde_json::from_slice::<Box<Preamble>>(&bytes) else { return Ok(LoadResult::Damaged) };
        if preamble.first_line > block::LINE_NUMBER_MAX {
            return Ok(LoadResult::Damaged);
        }
        node.clone_into(&mut Arc::make_mut(&mut preamble.source).node);
        let mut segment = Segment::empty(id, &preamble, (FIXED_BYTES + bytes.len()) as u64);
        let len = file.metadata()?.len();
        let mut blocks = BlockReader { file, offset: segment.start, len };
        if let Some((offset, last)) = blocks.find_last_intact_block(&mut bytes)? {
            segment.end_line = last.end_line();
            (segment.span, preamble.cursor) = (last.position.segment_span, last.position.cursor);
            segment.bytes = offset + last.block_bytes();
        }
        let cut = segment.bytes < len;
        if cut {
            blocks.file.set_len(segment.bytes)?;
        }
        Ok(LoadResult::Intact { segment, preamble, cut })
    }

    pub fn line_count(&self) -> u64 {
        self.end_line.saturating_sub(self.first_line)
    }

    /// The size that counts for retention. An empty segment cannot be evicted, so it counts as only one page.
    pub fn disk_bytes(&self) -> u64 {
        if self.line_count() == 0 { PAGE_BYTES } else { self.bytes.next_multiple_of(PAGE_BYTES) }
    }

    /// Reads the full source metadata from the preamble of the segment's open file.
    pub fn read_source(&self, file: &File) -> io::Result<Source> {
        let mut bytes = Vec::new();
        read_preamble(file, &mut bytes)?.ok_or(io::ErrorKind::InvalidData)?;
        let preamble: Preamble = serde_json::from_slice(&bytes)?;
        Ok(Source { node: self.source.node.clone(), ..Arc::unwrap_or_clone(preamble.source) })
    }

    pub fn open_blocks(&self, directory: &Path) -> io::Result<BlockReader> {
        let file = File::open(self.id.path(directory))?;
        Ok(BlockReader { len: file.metadata()?.len(), file, offset: self.start })
    }
}

/// Fills `bytes` with the preamble, and returns its version. None if it is damaged.
fn read_preamble(file: &File, bytes: &mut Vec<u8>) -> io::Result<Option<u32>> {
    read_at(file, 0, FIXED_BYTES, bytes)?;
    let Some(numbers) = bytes.strip_prefix(MAGIC).and_then(|rest| rest.as_chunks().0.first_chunk()) else {
        return Ok(None);
    };
    let [version, len, sum] = numbers.map(u32::from_le_bytes);
    read_at(file, FIXED_BYTES as u64, PREAMBLE_BYTES_MAX.min(len as usize), bytes)?;
    Ok((checksum(version, bytes) == sum).then_some(version))
}

/// Computes the preamble's checksum. It covers the version, so that corruption is not mistaken for a newer format.
fn checksum(version: u32, preamble: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(version);
    hasher.update(preamble);
    hasher.finalize()
}

/// Reads the blocks of a segment. The reader keeps the file open, so compaction or removal does not affect it.
pub(crate) struct BlockReader {
    pub file: File,
    /// The offset of the next block.
    pub offset: u64,
    len: u64,
}

impl BlockReader {
    /// The next intact header, with its offset.
    pub fn next_header(&mut self) -> io::Result<Option<(u64, Header)>> {
        let (mut bytes, mut len) = (Vec::new(), HEADER_BYTES);
        while self.offset < self.len {
            read_at(&self.file, self.offset, len, &mut bytes)?;
            let mut found = memmem::find_iter(&bytes, block::MAGIC).map(|at| (at, Header::decode(&bytes[at..])));
            if let Some((at, header)) = found.find_map(|(at, header)| Some((self.offset + at as u64, header?))) {
                self.offset = at + header.block_bytes();
                return Ok(Some((at, header)));
            }
            self.offset += (len - HEADER_BYTES + 1) as u64;
            len = SCAN_BYTES;
        }
        Ok(None)
    }

    pub fn header_at(&self, offset: u64) -> io::Result<Option<Header>> {
        let mut bytes = Vec::new();
        read_at(&self.file, offset, HEADER_BYTES, &mut bytes)?;
        Ok(Header::decode(&bytes))
    }

    pub fn read_payload(&self, offset: u64, header: &Header, payload: &mut Vec<u8>) -> io::Result<()> {
        read_at(&self.file, offset + HEADER_BYTES as u64, header.payload_bytes(), payload)
    }

    fn is_intact(&self, offset: u64, header: &Header, scratch: &mut Vec<u8>) -> io::Result<bool> {
        self.read_payload(offset, header, scratch)?;
        Ok(offset + header.block_bytes() <= self.len && header.matches_payload(scratch))
    }

    fn find_last_intact_block(&mut self, scratch: &mut Vec<u8>) -> io::Result<Option<(u64, Header)>> {
        read_at(&self.file, self.len.saturating_sub(TRAILER_BYTES as u64), TRAILER_BYTES, scratch)?;
        if let Some(offset) =
            scratch.first_chunk().and_then(|len| self.len.checked_sub(u32::from_le_bytes(*len).into()))
            && let Some(header) = self.header_at(offset)?
            && offset >= self.offset
            && offset + header.block_bytes() == self.len
            && self.is_intact(offset, &header, scratch)?
        {
            return Ok(Some((offset, header)));
        }
        let mut last = None;
        while let Some((offset, header)) = self.next_header()? {
            if self.is_intact(offset, &header, scratch)? {
                last = Some((offset, header));
            }
        }
        Ok(last)
    }
}
