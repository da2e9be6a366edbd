//! The messages of a subscription to differences.
//!
//! ```text
//!   Begin (key of the digest)   snapshot | tick | Current (digest)   tick ...
//!
//!   snapshot, tick = blocks of records; the last block has the digest of the table after them
//!   record         = name, then: deleted | the whole object | the new values of some parts
//! ```

use std::borrow::Cow;

use bytes::Bytes;

use crate::codec::{Malformed, Reader, put_bytes, put_number};
use crate::object::{DigestKey, Object};

/// A block ends once it has this many bytes. A node applies it in about a millisecond.
const BLOCK_BYTES: usize = 256 << 10;
/// The most that a block may unpack to: `BLOCK_BYTES` and one object, with ample room.
const UNPACKED_BYTES_MAX: usize = 16 << 20;
/// A smaller block is not compressed: it has little to repeat, and each node would have to set up zstd for it.
const COMPRESSED_BYTES_MIN: usize = 1 << 10;
const ZSTD_LEVEL: i32 = 3;

// The first byte of a message: one of the types, and the flags of a block.
const BEGIN: u8 = 0;
const CURRENT: u8 = 1;
const TICK: u8 = 2;
const SNAPSHOT: u8 = 3;
const IS_LAST: u8 = 0x40;
const IS_COMPRESSED: u8 = 0x80;

const DELETED: u8 = 0;
const WHOLE: u8 = 1;
const PARTS: u8 = 2;

pub enum Message<'a> {
    /// The first message after each subscription.
    Begin(DigestKey),
    /// The subscriber has missed nothing, so its table must have this digest.
    Current(u64),
    /// `digest` is set in the last block.
    Block { is_snapshot: bool, digest: Option<u64>, records: Cow<'a, [u8]> },
}

pub fn begin_message(key: DigestKey) -> Bytes {
    [BEGIN].into_iter().chain(key.0.into_iter().flat_map(u64::to_le_bytes)).collect()
}

pub fn current_message(digest: u64) -> Bytes {
    [CURRENT].into_iter().chain(digest.to_le_bytes()).collect()
}

impl<'a> Message<'a> {
    pub fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(bytes);
        let first = reader.byte()?;
        let mut word = || reader.array().map(u64::from_le_bytes);
        let is_snapshot = match first & !(IS_LAST | IS_COMPRESSED) {
            BEGIN => return Ok(Self::Begin(DigestKey([word()?, word()?]))),
            CURRENT => return Ok(Self::Current(word()?)),
            TICK => false,
            SNAPSHOT => true,
            _ => return Err(Malformed("a message has an unknown type")),
        };
        let digest = (first & IS_LAST != 0).then(word).transpose()?;
        if first & IS_COMPRESSED == 0 {
            return Ok(Self::Block { is_snapshot, digest, records: reader.0.into() });
        }
        let length = reader.number::<usize>()?.min(UNPACKED_BYTES_MAX);
        let records = zstd::bulk::decompress(reader.0, length).map_err(|_| Malformed("a block cannot be unpacked"))?;
        Ok(Self::Block { is_snapshot, digest, records: records.into() })
    }
}

/// The final state of what has changed in one object.
pub enum Record<'a> {
    Deleted,
    Whole(Object),
    /// Keys, each with its value, or None if the part is gone.
    Parts(Vec<(&'a [u8], Option<&'a [u8]>)>),
}

impl<'a> Record<'a> {
    pub fn read(reader: &mut Reader<'a>) -> Result<(&'a str, Self), Malformed> {
        let name = reader.text()?;
        let record = match reader.byte()? {
            DELETED => Self::Deleted,
            WHOLE => Self::Whole(Object::from_bytes(reader.bytes()?)?),
            PARTS => {
                let mut parts = Vec::new();
                for _ in 0..reader.number::<usize>()? {
                    let key = reader.bytes()?;
                    parts.push((key, if reader.byte()? == DELETED { None } else { Some(reader.bytes()?) }));
                }
                Self::Parts(parts)
            }
            _ => return Err(Malformed("a record has an unknown type")),
        };
        Ok((name, record))
    }

    fn write(&self, name: &str, out: &mut Vec<u8>) {
        let put_value = |out: &mut Vec<u8>, value: Option<&[u8]>| match value {
            None => out.push(DELETED),
            Some(value) => {
                out.push(WHOLE);
                put_bytes(out, value);
            }
        };
        put_bytes(out, name.as_bytes());
        match self {
            Self::Deleted => put_value(out, None),
            Self::Whole(object) => put_value(out, Some(object.as_bytes())),
            Self::Parts(parts) => {
                out.push(PARTS);
                put_number(out, parts.len() as u64);
                for (key, value) in parts {
                    put_bytes(out, key);
                    put_value(out, *value);
                }
            }
        }
    }
}

/// A tick or a snapshot, encoded once for all nodes.
#[derive(Debug)]
pub struct Batch {
    /// The table's revision and digest after the batch.
    pub(crate) revision: u64,
    pub(crate) digest: u64,
    /// At least one block.
    pub(crate) messages: Vec<Bytes>,
}

impl Batch {
    pub(crate) fn bytes(&self) -> usize {
        self.messages.iter().map(Bytes::len).sum()
    }
}

pub struct BatchWriter {
    batch: Batch,
    tag: u8,
    records: Vec<u8>,
}

impl BatchWriter {
    pub fn new(is_snapshot: bool, revision: u64, digest: u64) -> Self {
        let batch = Batch { revision, digest, messages: Vec::with_capacity(1) };
        Self { batch, tag: if is_snapshot { SNAPSHOT } else { TICK }, records: Vec::new() }
    }

    pub fn add(&mut self, name: &str, record: &Record<'_>) {
        if self.records.len() >= BLOCK_BYTES {
            self.end_block(vec![self.tag]);
        }
        record.write(name, &mut self.records);
    }

    pub fn finish(mut self) -> Batch {
        self.end_block([self.tag | IS_LAST].into_iter().chain(self.batch.digest.to_le_bytes()).collect());
        self.batch
    }

    fn end_block(&mut self, mut message: Vec<u8>) {
        let compress = || zstd::bulk::compress(&self.records, ZSTD_LEVEL).ok();
        match (self.records.len() >= COMPRESSED_BYTES_MIN).then(compress).flatten() {
            Some(packed) => {
                message[0] |= IS_COMPRESSED;
                put_number(&mut message, self.records.len() as u64);
                message.extend_from_slice(&packed);
            }
            None => message.extend_from_slice(&self.records),
        }
        self.records.clear();
        self.batch.messages.push(message.into_boxed_slice().into());
    }
}
