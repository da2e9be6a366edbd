//! A block: some lines of one log, compressed and checksummed.
//!
//! ```text
//! header | zstd(texts, each with a newline) | zstd(a flag byte a line, then time differences as varints) | u32 length
//! ```
//!
//! A search runs its pattern over all texts at once, and decodes the times only if the pattern matches. The trailing
//! length lets a reader find a segment's last header from the end of the file. That header describes the whole segment.
//! Numbers are little-endian.

use std::io;
use std::ops::Range;

use memchr::memchr_iter;
use zstd::bulk::{Compressor, Decompressor};

use crate::cursor::{Cursor, Position};
use crate::line::{Line, Span, Stream};

pub(crate) const MAGIC: &[u8; 4] = b"\xf7KLB";
pub(crate) const HEADER_BYTES: usize = 102;
pub(crate) const TRAILER_BYTES: usize = 4;
/// Upper bound for sizes in a header. Valid blocks are far smaller: one chunk, plus at most one long line per stream.
const PART_BYTES_MAX: u32 = 16 << 20;
/// The highest valid line number. A higher number is treated as corrupt, because it could overflow sums. At a million
/// lines a second, a log takes nine years to reach this limit.
pub(crate) const LINE_NUMBER_MAX: u64 = 1 << 48;
const ZSTD_LEVEL: i32 = 1;
const STDERR: u8 = 1;
const TRUNCATED: u8 = 2;

/// The uncompressed lines of a block.
#[derive(Default)]
pub(crate) struct Batch {
    pub texts: Vec<u8>,
    pub times: Vec<i64>,
    flags: Vec<u8>,
}

impl Batch {
    pub fn push(&mut self, line: Line<'_>) {
        self.texts.extend_from_slice(line.text);
        self.texts.push(b'\n');
        self.times.push(line.time);
        self.flags.push(u8::from(line.stream == Stream::Stderr) * STDERR + u8::from(line.truncated) * TRUNCATED);
    }

    pub fn append(&mut self, other: &Batch) {
        self.texts.extend_from_slice(&other.texts);
        self.times.extend_from_slice(&other.times);
        self.flags.extend_from_slice(&other.flags);
    }

    pub fn clear(&mut self) {
        self.texts.clear();
        self.times.clear();
        self.flags.clear();
    }

    pub fn len(&self) -> u64 {
        self.times.len() as u64
    }

    pub fn is_empty(&self) -> bool {
        self.times.is_empty()
    }

    pub fn truncated_count(&self) -> u64 {
        self.flags.iter().filter(|&flags| flags & TRUNCATED != 0).count() as u64
    }

    pub fn span(&self) -> Span {
        self.times.iter().fold(Span::EMPTY, |span, &time| span.union(Span::at(time)))
    }

    /// Returns the line at `index`. `text` is its byte range in `texts`.
    pub fn line(&self, index: usize, text: Range<usize>) -> Line<'_> {
        let flags = self.flags[index];
        let stream = if flags & STDERR == 0 { Stream::Stdout } else { Stream::Stderr };
        Line { time: self.times[index], stream, truncated: flags & TRUNCATED != 0, text: &self.texts[text] }
    }
}

/// The position of a block in its log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BlockPosition {
    pub first_line: u64,
    /// The time span of this block and of those before it in the segment.
    pub segment_span: Span,
    pub cursor: Cursor,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Header {
    pub position: BlockPosition,
    pub span: Span,
    pub lines: u32,
    /// The size of the texts before compression.
    pub raw_bytes: u32,
    text_bytes: u32,
    time_bytes: u32,
    checksum: u32,
}

impl Header {
    pub fn end_line(&self) -> u64 {
        self.position.first_line.saturating_add(self.lines.into())
    }

    pub fn payload_bytes(&self) -> usize {
        self.text_bytes as usize + self.time_bytes as usize
    }

    pub fn block_bytes(&self) -> u64 {
        (HEADER_BYTES + self.payload_bytes() + TRAILER_BYTES) as u64
    }

    pub fn matches_payload(&self, payload: &[u8]) -> bool {
        payload.len() == self.payload_bytes() && crc32fast::hash(payload) == self.checksum
    }

    fn encode(&self, out: &mut Vec<u8>) {
        let BlockPosition { first_line, segment_span, cursor } = self.position;
        let start = out.len();
        out.extend(MAGIC);
        out.extend(first_line.to_le_bytes());
        for time in [segment_span.min, segment_span.max, self.span.min, self.span.max, cursor.time] {
            out.extend(time.to_le_bytes());
        }
        for (position, discarding) in cursor.positions.iter().zip(cursor.discarding) {
            out.extend(position.file.to_le_bytes());
            out.extend(position.offset.to_le_bytes());
            out.push(discarding.into());
        }
        for number in [self.lines, self.raw_bytes, self.text_bytes, self.time_bytes, self.checksum] {
            out.extend(number.to_le_bytes());
        }
        out.extend(crc32fast::hash(&out[start..]).to_le_bytes());
    }

    /// Decodes a header. Returns None if it is damaged or incomplete.
    pub fn decode(bytes: &[u8]) -> Option<Header> {
        let (fields, checksum) = bytes.get(..HEADER_BYTES)?.split_last_chunk()?;
        let rest = &mut fields.strip_prefix(MAGIC)?;
        if crc32fast::hash(fields) != u32::from_le_bytes(*checksum) {
            return None;
        }
        let first_line = take_array(rest).map(u64::from_le_bytes).filter(|&number| number <= LINE_NUMBER_MAX)?;
        let mut span =
            || Some(Span { min: i64::from_le_bytes(take_array(rest)?), max: i64::from_le_bytes(take_array(rest)?) });
        let (segment_span, span) = (span()?, span()?);
        let mut cursor = Cursor { time: i64::from_le_bytes(take_array(rest)?), ..Cursor::default() };
        for stream in 0..2 {
            let (file, offset) = (u32::from_le_bytes(take_array(rest)?), u64::from_le_bytes(take_array(rest)?));
            cursor.positions[stream] = Position { file, offset };
            cursor.discarding[stream] = take_array::<1>(rest)? != [0];
        }
        let mut size = || take_array(rest).map(u32::from_le_bytes).filter(|&size| size <= PART_BYTES_MAX);
        let (lines, raw_bytes, text_bytes, time_bytes) = (size()?, size()?, size()?, size()?);
        let (place, checksum) =
            (BlockPosition { first_line, segment_span, cursor }, u32::from_le_bytes(take_array(rest)?));
        Some(Header { position: place, span, lines, raw_bytes, text_bytes, time_bytes, checksum })
    }
}

fn take_array<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*first)
}

pub(crate) struct Encoder(Compressor<'static>);

impl Encoder {
    pub fn new() -> io::Result<Encoder> {
        Compressor::new(ZSTD_LEVEL).map(Encoder)
    }

    /// Compresses a batch into a block.
    pub fn encode(&mut self, batch: &Batch, place: BlockPosition) -> io::Result<Vec<u8>> {
        let mut times = batch.flags.clone();
        let mut before = 0;
        for &time in &batch.times {
            let difference = time.wrapping_sub(before);
            let mut zigzag = ((difference << 1) ^ (difference >> 63)).cast_unsigned();
            while zigzag >= 0x80 {
                times.push(zigzag as u8 | 0x80);
                zigzag >>= 7;
            }
            times.push(zigzag as u8);
            before = time;
        }
        let (texts, times) = (self.0.compress(&batch.texts)?, self.0.compress(&times)?);
        let mut checksum = crc32fast::Hasher::new();
        checksum.update(&texts);
        checksum.update(&times);
        let size = |len: usize| u32::try_from(len).map_err(io::Error::other);
        let header = Header {
            position: place,
            span: batch.span(),
            lines: size(batch.times.len())?,
            raw_bytes: size(batch.texts.len())?,
            text_bytes: size(texts.len())?,
            time_bytes: size(times.len())?,
            checksum: checksum.finalize(),
        };
        let mut out = Vec::with_capacity(HEADER_BYTES + header.payload_bytes() + TRAILER_BYTES);
        header.encode(&mut out);
        out.extend(texts);
        out.extend(times);
        out.extend(size(out.len() + TRAILER_BYTES)?.to_le_bytes());
        Ok(out)
    }
}

/// Decompresses blocks. Its methods return None for a damaged block.
#[derive(Default)]
pub(crate) struct Decoder(Decompressor<'static>);

impl Decoder {
    pub fn decode(&mut self, header: &Header, payload: &[u8], batch: &mut Batch) -> Option<()> {
        self.decode_texts(header, payload, batch)?;
        self.decode_times(header, payload, batch)
    }

    /// Decompresses only the texts of a block.
    pub fn decode_texts(&mut self, header: &Header, payload: &[u8], batch: &mut Batch) -> Option<()> {
        batch.clear();
        batch.texts.reserve_exact(header.raw_bytes as usize);
        header.matches_payload(payload).then_some(())?;
        self.0.decompress_to_buffer(&payload[..header.text_bytes as usize], &mut batch.texts).ok()?;
        (batch.texts.last() == Some(&b'\n')).then_some(())
    }

    /// Decompresses the times and flags of a block. Call it after `decode_texts`.
    pub fn decode_times(&mut self, header: &Header, payload: &[u8], batch: &mut Batch) -> Option<()> {
        const BYTES_PER_LINE_MAX: usize = 11;
        let lines = header.lines as usize;
        let bytes = self.0.decompress(&payload[header.text_bytes as usize..], lines * BYTES_PER_LINE_MAX).ok()?;
        let (flags, varints) = bytes.split_at_checked(lines)?;
        batch.flags.extend_from_slice(flags);
        let mut time = 0i64;
        batch.times.extend(varints.split_inclusive(|byte| byte & 0x80 == 0).map(|varint| {
            let zigzag = varint.iter().rev().fold(0u64, |sum, byte| sum << 7 | u64::from(byte & 0x7f));
            time = time.wrapping_add((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
            time
        }));
        (batch.times.len() == lines && memchr_iter(b'\n', &batch.texts).count() == lines).then_some(())
    }
}
