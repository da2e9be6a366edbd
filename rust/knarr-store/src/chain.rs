//! The versions of one key.
//!
//! As an example, this is the chain after `x` was written at revisions 2, 5 and 6, deleted at 8, and written at 9
//! (compacted up to 4):
//!
//! ```text
//! older: [ 2 packed (delta to 5) | 5 packed (delta to 6) | 6 packed alone | 8 deleted ]   head: 9 live
//!          read at 4 -> 2          read at 5 -> 5          read at 7 -> 6   read at 8 -> none
//! ```
//!
//! The head is a [`HeldRecord`]. Some seconds after a version has been replaced, it is packed in the background
//! ([`pack_version`]) as the difference to the next newer version. For a Pod whose status changed, that is a
//! tenth of its size. Reading an old version decodes backwards from the next unpacked one, at most [`DELTA_CHAIN_MAX`]
//! steps.
//!
//! When a Lease is renewed, its length stays the same and a few digits change in two places. Thousands of these
//! versions are packed per second, so they are stored as the ranges of bytes that differ. This takes a microsecond,
//! where zstd takes a hundred.

use std::borrow::Cow;
use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;
use knarr_base::Revision;
use knarr_base::limits::DELTA_CHAIN_MAX;
use zstd::zstd_safe::{CCtx, CParameter, MAGIC_DICTIONARY, compress_bound};

use crate::edits::{common_prefix_len, common_suffix_len};
use crate::sharing::HeldRecord;
use crate::types::Record;
use crate::wire::{Malformed, Reader, put_bytes, put_varint};

/// A version shares a prefix and a suffix with its successor. The part between them is the version's middle. A middle
/// shorter than this limit is not compressed, because zstd would take microseconds to save a few bytes.
const UNCOMPRESSED_MIDDLE_BYTES_MAX: usize = 256;
/// A run of differing bytes ends where this many equal bytes follow. A shorter gap stays in the run, because starting a
/// new run would take more space than storing the gap.
const RUN_GAP: usize = 4;
/// If the runs take more bytes than this, zstd is used instead.
const RUNS_BYTES_MAX: usize = 96;
/// zstd's fastest regular level: some 10 us for 2 kB.
const ZSTD_LEVEL: i32 = 1;

/// The newest and the earlier versions of one key.
#[derive(Debug)]
pub(crate) struct VersionChain {
    pub head: Version,
    /// The superseded versions, oldest first. They are boxed, because most keys have none.
    #[allow(clippy::box_collection)] // 8 bytes instead of 24 for each of a million keys
    pub older: Option<Box<Vec<Version>>>,
}

/// One version of a key. It takes 16 bytes plus its heap data.
#[derive(Clone, Debug)]
pub(crate) enum Version {
    Live(HeldRecord),
    Deleted(Revision),
    Packed(Arc<PackedVersion>),
}

/// A replaced version, compressed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct PackedVersion {
    pub create_revision: Revision,
    pub mod_revision: Revision,
    pub version: u64,
    pub lease: u64,
    /// `prefix` and `suffix` count the leading and trailing bytes that this version shares with the next newer version.
    /// Both are 0 if this version is not a delta.
    pub prefix: u32,
    pub suffix: u32,
    /// The uncompressed length of the part between prefix and suffix. If `middle` is shorter, it is compressed.
    pub middle_len: u32,
    /// Whether decoding this version needs the next newer version.
    pub delta: bool,
    /// Whether `middle` contains only the runs that differ from the newer version's middle.
    pub runs: bool,
    pub middle: Box<[u8]>,
}

impl PackedVersion {
    /// Encodes the version for a snapshot.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let sizes = [self.prefix, self.suffix, self.middle_len].map(u64::from);
        for number in [self.create_revision.0, self.mod_revision.0, self.version, self.lease].into_iter().chain(sizes) {
            put_varint(out, number);
        }
        out.push(u8::from(self.delta) | u8::from(self.runs) << 1);
        put_bytes(out, &self.middle);
    }

    pub fn decode(reader: &mut Reader) -> Result<Self, Malformed> {
        let (create_revision, mod_revision) = (Revision(reader.varint()?), Revision(reader.varint()?));
        let (version, lease) = (reader.varint()?, reader.varint()?);
        let mut size = || u32::try_from(reader.varint()?).map_err(|_| Malformed("size of a packed version"));
        let (prefix, suffix, middle_len) = (size()?, size()?, size()?);
        let how = reader.byte()?;
        Ok(Self {
            create_revision,
            mod_revision,
            version,
            lease,
            prefix,
            suffix,
            middle_len,
            delta: how & 1 != 0,
            runs: how & 2 != 0,
            middle: reader.slice()?.into(),
        })
    }
}

impl Version {
    pub fn revision(&self) -> Revision {
        match self {
            Self::Live(record) => record.mod_revision(),
            Self::Deleted(revision) => *revision,
            Self::Packed(packed) => packed.mod_revision,
        }
    }

    pub fn is_deleted(&self) -> bool {
        matches!(self, Self::Deleted(_))
    }

    /// The bytes that this version adds to its key space's usage. A value that is stored as edits to a shared base
    /// counts at its full size, because the value may hold the last reference to that base.
    pub fn heap_bytes(&self) -> usize {
        match self {
            Self::Live(record) => RECORD_BYTES + record.value_len(),
            Self::Deleted(_) => 16,
            Self::Packed(packed) => PACKED_BYTES + packed.middle.len(),
        }
    }
}

/// The size of an `Arc<Record>`, including the allocator's rounding and its slot in the chain.
pub(crate) const RECORD_BYTES: usize = 128;
/// The size of an `Arc<PackedVersion>`, including the same overhead.
pub(crate) const PACKED_BYTES: usize = 112;
/// The overhead of a key in the index: its `Bytes`, its chain, and its share of a half-filled B-tree node.
pub(crate) const KEY_BYTES: usize = 112;

impl VersionChain {
    pub fn new(head: Version) -> Self {
        Self { head, older: None }
    }

    /// The current record.
    pub fn current_record(&self) -> Option<&HeldRecord> {
        match &self.head {
            Version::Live(record) => Some(record),
            _ => None,
        }
    }

    pub fn older(&self) -> &[Version] {
        self.older.as_ref().map_or(&[], |older| older.as_slice())
    }

    /// Makes `head` the newest version, and moves the previous head to `older`.
    pub fn supersede(&mut self, head: Version) {
        let old = std::mem::replace(&mut self.head, head);
        self.older.get_or_insert_default().push(old);
    }

    /// The position of the version that is visible at revision `at`. The head has position `older().len()`.
    fn index_at(&self, at: Revision) -> Option<usize> {
        if self.head.revision() <= at {
            return Some(self.older().len());
        }
        // Check the two newest older versions before a binary search. Most reads are at recent revisions, and each
        // version that is probed may cost a CPU cache miss.
        let (earlier, latest) = self.older().split_at(self.older().len().saturating_sub(2));
        match latest.iter().rposition(|version| version.revision() <= at) {
            Some(index) => Some(earlier.len() + index),
            None => earlier.partition_point(|version| version.revision() <= at).checked_sub(1),
        }
    }

    /// The revision of the last change up to `at`.
    pub fn last_change_until(&self, at: Revision) -> Option<Revision> {
        self.index_at(at).map(|index| self.version(index).revision())
    }

    /// The record at `at`, decoded if it is packed.
    pub fn record_at(&self, at: Revision) -> Option<Arc<Record>> {
        self.record(self.index_at(at)?)
    }

    /// Like [`Self::record_at`], but does not expand a value that is stored as edits to a shared base.
    pub fn held_at(&self, at: Revision) -> Option<Cow<'_, HeldRecord>> {
        let index = self.index_at(at)?;
        match self.version(index) {
            Version::Live(record) => Some(Cow::Borrowed(record)),
            _ => Some(Cow::Owned(self.record(index)?.into())),
        }
    }

    /// The records before and after the change at `revision`.
    pub fn records_before_and_after(&self, revision: Revision) -> (Option<Arc<Record>>, Option<Arc<Record>>) {
        let Some(index) = self.index_at(revision) else { return (None, None) };
        let previous = index.checked_sub(1).and_then(|index| self.record(index));
        (previous, self.record(index))
    }

    pub fn version(&self, index: usize) -> &Version {
        self.older().get(index).unwrap_or(&self.head)
    }

    pub fn record(&self, index: usize) -> Option<Arc<Record>> {
        match self.version(index) {
            Version::Live(record) => Some(record.read().into_owned()),
            Version::Deleted(_) => None,
            Version::Packed(packed) => Some(Arc::new(self.unpack(index, packed))),
        }
    }

    fn unpack(&self, index: usize, packed: &PackedVersion) -> Record {
        // Go forward to the first version that can be decoded alone, then back, decoding each from the next newer one.
        let mut base = index;
        while let Version::Packed(packed) = self.version(base)
            && packed.delta
        {
            base += 1;
        }
        let mut value = match self.version(base) {
            Version::Live(record) => record.read().value.clone(),
            Version::Packed(alone) => decode(alone, &[]),
            Version::Deleted(_) => unreachable!("a version before a deletion is packed alone"),
        };
        for step in (index..base).rev() {
            if let Version::Packed(packed) = self.version(step) {
                value = decode(packed, &value);
            }
        }
        Record {
            value,
            create_revision: packed.create_revision,
            mod_revision: packed.mod_revision,
            version: packed.version,
            lease: packed.lease,
        }
    }

    /// Whether a version must be stored without a delta: every [`DELTA_CHAIN_MAX`]th version, and the last before a
    /// deletion. This uses the version number, not the position in the chain, because compaction shifts positions.
    fn needs_full_copy(record: &Record, next: &Version) -> bool {
        record.version.is_multiple_of(DELTA_CHAIN_MAX as u64) || next.is_deleted()
    }

    /// Returns the inputs for [`pack_version`]: the version that was replaced at `revision`, and the value of the next
    /// newer version. Returns None if the replaced version is packed already.
    pub fn pack_inputs(&self, revision: Revision) -> Option<(Arc<Record>, Option<Bytes>)> {
        let index = self.index_at(revision)?.checked_sub(1)?;
        let Version::Live(record) = self.version(index) else { return None };
        let record = record.read().into_owned();
        let is_alone = Self::needs_full_copy(&record, self.version(index + 1));
        let newer = if is_alone { None } else { self.record(index + 1) };
        Some((record, newer.map(|newer| newer.value.clone())))
    }

    /// Replaces a version by its packed form, if the chain still has that version. Returns the sizes before and after.
    pub fn replace_with_packed(&mut self, packed: PackedVersion) -> Option<(usize, usize)> {
        let index = self.index_at(packed.mod_revision)?;
        let version = self.older.as_mut()?.get_mut(index)?;
        if !matches!(version, Version::Live(it) if it.mod_revision() == packed.mod_revision) {
            return None;
        }
        let before = version.heap_bytes();
        *version = Version::Packed(Arc::new(packed));
        Some((before, version.heap_bytes()))
    }
}

/// Packs a replaced record as a delta to `newer`, its successor's value. Without `newer`, the record is packed alone.
pub(crate) fn pack_version<'a>(zstd: &mut Compressor<'a>, record: &Record, newer: Option<&'a [u8]>) -> PackedVersion {
    let value: &[u8] = &record.value;
    let newer_value = newer.unwrap_or(&[]);
    let prefix = common_prefix_len(value, newer_value);
    let suffix = common_suffix_len(&value[prefix..], &newer_value[prefix..]);
    let middle = &value[prefix..value.len() - suffix];
    let runs = encode_runs(middle, &newer_value[prefix..newer_value.len() - suffix]);
    let packed = if runs.is_none() && middle.len() > UNCOMPRESSED_MIDDLE_BYTES_MAX {
        zstd.compress(middle, newer_value)
    } else {
        None
    };
    PackedVersion {
        create_revision: record.create_revision,
        mod_revision: record.mod_revision,
        version: record.version,
        lease: record.lease,
        prefix: prefix as u32,
        suffix: suffix as u32,
        middle_len: middle.len() as u32,
        delta: newer.is_some(),
        runs: runs.is_some(),
        middle: runs.or(packed).unwrap_or_else(|| middle.to_vec()).into_boxed_slice(),
    }
}

/// Encodes the differences between two values of equal length as (equal count, differing count, differing bytes)*.
/// Returns None if the lengths differ or the result exceeds [`RUNS_BYTES_MAX`].
fn encode_runs(middle: &[u8], newer: &[u8]) -> Option<Vec<u8>> {
    if middle.len() != newer.len() || middle.is_empty() {
        return None;
    }
    let mut out = Vec::with_capacity(32);
    let mut at = 0;
    while at < middle.len() {
        let equal = common_prefix_len(&middle[at..], &newer[at..]);
        at += equal;
        let same =
            |&at: &usize| at == middle.len() || (at..middle.len()).take(RUN_GAP).all(|at| middle[at] == newer[at]);
        let end = (at..=middle.len()).find(same)?;
        put_varint(&mut out, equal as u64);
        put_bytes(&mut out, &middle[at..end]);
        at = end;
        if out.len() > RUNS_BYTES_MAX {
            return None;
        }
    }
    Some(out)
}

/// The reverse of [`encode_runs`].
fn apply_runs(runs: &[u8], newer: &[u8], value: &mut Vec<u8>) -> Result<(), Malformed> {
    let (start, mut runs) = (value.len(), Reader::new(Bytes::copy_from_slice(runs)));
    value.extend_from_slice(newer);
    let mut at = start;
    while !runs.is_empty() {
        at += runs.varint()? as usize;
        let run = runs.bytes()?;
        value[at..at + run.len()].copy_from_slice(&run);
        at += run.len();
    }
    Ok(())
}

/// A reusable zstd context that compresses each version with its successor as the dictionary. It borrows the
/// dictionaries, because copying them or creating a context per version would be several times slower.
pub(crate) struct Compressor<'a>(CCtx<'a>);

impl<'a> Compressor<'a> {
    pub fn new() -> Self {
        let mut context = CCtx::create();
        let level = context.set_parameter(CParameter::CompressionLevel(ZSTD_LEVEL));
        debug_assert!(level.is_ok(), "zstd knows its own level");
        Self(context)
    }

    /// Compresses `middle` with `dictionary`. Returns None if that saves no space.
    fn compress(&mut self, middle: &[u8], dictionary: &'a [u8]) -> Option<Vec<u8>> {
        if dictionary.starts_with(&MAGIC_DICTIONARY.to_le_bytes()) {
            return None; // the decompressor would misread these bytes as a dictionary in zstd's own format
        }
        let mut packed = Vec::with_capacity(compress_bound(middle.len()));
        self.0.ref_prefix(dictionary).ok()?;
        self.0.compress2(&mut packed, middle).ok()?;
        (packed.len() < middle.len()).then_some(packed)
    }
}

thread_local! {
    /// One decompressor per thread, because creating one takes longer than using it.
    static DECOMPRESSOR: RefCell<zstd::bulk::Decompressor<'static>> = RefCell::default();
}

/// Decodes the value of a packed version. Only knarr packs versions, so a failure is a violated invariant and ends the
/// process.
fn decode(packed: &PackedVersion, newer: &[u8]) -> Bytes {
    let (prefix, suffix, middle_len) = (packed.prefix as usize, packed.suffix as usize, packed.middle_len as usize);
    let mut value = Vec::with_capacity(prefix + middle_len + suffix);
    value.extend_from_slice(&newer[..prefix]);
    if packed.runs {
        if let Err(error) = apply_runs(&packed.middle, &newer[prefix..newer.len() - suffix], &mut value) {
            panic!("a superseded version does not unpack: {error:?}");
        }
    } else if packed.middle.len() == middle_len {
        value.extend_from_slice(&packed.middle);
    } else {
        let unpack = |zstd: &RefCell<zstd::bulk::Decompressor<'static>>| {
            let mut zstd = zstd.borrow_mut();
            zstd.set_dictionary(newer)?;
            zstd.decompress(&packed.middle, middle_len)
        };
        match DECOMPRESSOR.with(unpack) {
            Ok(plain) => value.extend_from_slice(&plain),
            Err(error) => panic!("a superseded version does not unpack: {error}"),
        }
    }
    value.extend_from_slice(&newer[newer.len() - suffix..]);
    assert_eq!(value.len(), prefix + middle_len + suffix, "a superseded version unpacks to another length");
    Bytes::from(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(value: &str) -> Record {
        let revision = Revision(1);
        let value = Bytes::copy_from_slice(value.as_bytes());
        Record { value, create_revision: revision, mod_revision: revision, version: 1, lease: 0 }
    }

    #[test]
    fn every_version_comes_back_however_it_was_packed() {
        let lease = |a: &str, b: &str| format!("{{\"time\":\"{a}\",{}\"renewTime\":\"{b}\"}}", "x".repeat(400));
        let (old, new) = (lease("12:31:08", "12:31:08.123456"), lease("12:31:18", "12:31:18.987654"));
        for (value, newer, runs) in [
            (old.as_str(), new.as_str(), true),
            ("abc", "xyz", true),
            ("abcdef", "abXdeY", true),
            ("", "", false),
            ("same", "same", false),
            (old.as_str(), "short", false),
            (&"0123456789".repeat(50), &"9876543210".repeat(50), false),
        ] {
            let mut zstd = Compressor::new();
            let packed = pack_version(&mut zstd, &record(value), Some(newer.as_bytes()));
            assert_eq!(packed.runs, runs, "{value} {newer}");
            assert_eq!(decode(&packed, newer.as_bytes()), value);
            assert_eq!(decode(&pack_version(&mut zstd, &record(value), None), &[]), value);
        }
        assert!(pack_version(&mut Compressor::new(), &record(&old), Some(new.as_bytes())).middle.len() < 20);
    }
}
