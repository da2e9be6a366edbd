//! Writes the whole state as pages, while the state keeps changing.
//!
//! [`Machine::pin`] records a revision of each space. From then on, the store keeps the state and the history as of
//! that revision. So the pages can be encoded later, and each page needs only a short lock. The pages, in order:
//!
//! ```text
//! head     applied index; per space revision and compaction; leases; proposers; feature level
//! keys     (space; key, its versions oldest first)*             as many as fit, in order; old versions stay packed
//! changes  (space; revision, key)*                              the order of history
//! end      digest of everything before: a restored machine must have the same
//! ```
//!
//! Pages are compressed with zstd. The code that stores them adds checksums.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use knarr_base::limits::SNAPSHOT_PAGE_BYTES;
use knarr_base::{LogIndex, MemberId, Revision};

use crate::chain::{KEY_BYTES, PackedVersion, Version, VersionChain};
use crate::machine::{Machine, ProposerState};
use crate::sharing::Bases;
use crate::space::{CHANGE_BYTES, record_hash};
use crate::types::{KeySpace, LEVEL_PACKED, Lease, Record, Usage};
use crate::wire::{Malformed, Reader, put_bytes, put_varint};

/// The largest buffer that is preallocated for a page's claimed size. Larger pages are decompressed as a stream.
const PAGE_RESERVED_BYTES_MAX: usize = 64 << 20;

const HEAD_PAGE: u8 = 0;
const KEYS_PAGE: u8 = 1;
const CHANGES_PAGE: u8 = 2;
const END_PAGE: u8 = 3;

const DELETED_VERSION_TAG: u8 = 0;
const LIVE_VERSION_TAG: u8 = 1;
const PACKED_VERSION_TAG: u8 = 2;

const TRAILING_BYTES: Malformed = Malformed("snapshot: bytes left over");
const MISSING_SUCCESSOR: Malformed = Malformed("snapshot: a packed version without its successor");

/// Runs jobs. `runner(count, work)` calls `work(i)` for each `i` in `0..count`, in any order and possibly in parallel.
pub type JobRunner = fn(usize, &(dyn Fn(usize) + Sync));

/// Runs the jobs in order on the calling thread.
pub fn run_sequentially(count: usize, work: &(dyn Fn(usize) + Sync)) {
    (0..count).for_each(work);
}

/// Keeps a state readable while its snapshot is written. Release it with [`Machine::unpin`].
#[derive(Debug)]
pub struct SnapshotPin {
    /// The last entry that the snapshot contains.
    pub index: LogIndex,
    revisions: Vec<(KeySpace, Revision, Revision)>,
    head: Vec<u8>,
    digest: u64,
    /// Whether old versions are written in the packed form that they have in memory ([`LEVEL_PACKED`]).
    packed: bool,
}

impl Machine {
    /// Pins the current state. Only one pin is possible at a time.
    #[must_use]
    pub fn pin(&self) -> SnapshotPin {
        let state = self.apply_state.lock();
        let digest = self.combine_digests(&state, |space| space.digest);
        let mut head = vec![HEAD_PAGE];
        put_varint(&mut head, state.applied.0);
        let mut revisions = Vec::new();
        for space in KeySpace::ALL {
            let mut guard = self.space(space).write();
            assert!(guard.pinned.is_none(), "one snapshot at a time");
            guard.pinned = Some(guard.dropped);
            revisions.push((space, guard.revision, guard.compacted));
            put_varint(&mut head, guard.revision.0);
            put_varint(&mut head, guard.compacted.0);
        }
        put_varint(&mut head, state.leases.len() as u64);
        for (id, lease) in &state.leases {
            put_varint(&mut head, *id);
            put_varint(&mut head, lease.seconds.unsigned_abs());
        }
        put_varint(&mut head, state.proposers.len() as u64);
        for (member, proposer) in &state.proposers {
            put_varint(&mut head, member.0);
            put_varint(&mut head, proposer.incarnation);
            put_varint(&mut head, proposer.floor);
            put_varint(&mut head, proposer.applied.len() as u64);
            for sequence in &proposer.applied {
                put_varint(&mut head, *sequence);
            }
        }
        put_varint(&mut head, u64::from(state.level));
        SnapshotPin { index: state.applied, revisions, head, digest, packed: state.level >= LEVEL_PACKED }
    }

    /// Allows history to be dropped again.
    pub fn unpin(&self, pin: SnapshotPin) {
        for (space, _, _) in pin.revisions {
            self.space(space).write().pinned = None;
        }
    }

    /// Reads the pinned state and passes it to `emit`, page by page.
    ///
    /// Stops at the first error of `emit`, and returns it.
    pub fn write_pages<E>(&self, pin: &SnapshotPin, mut emit: impl FnMut(Vec<u8>) -> Result<(), E>) -> Result<(), E> {
        emit(compress(&pin.head))?;
        for (space, revision, compacted) in &pin.revisions {
            let mut from = Bound::Unbounded;
            let wanted = VersionFilter { at: *revision, compacted: *compacted, packed: pin.packed };
            loop {
                let (page, last) = self.encode_keys_page(*space, &wanted, from);
                let Some(last) = last else { break };
                emit(compress(&page))?;
                from = Bound::Excluded(last);
            }
            let mut after = (*compacted, 0);
            loop {
                let (page, last) = self.encode_changes_page(*space, *revision, after);
                let Some(last) = last else { break };
                emit(compress(&page))?;
                after = last;
            }
        }
        let mut end = vec![END_PAGE];
        put_varint(&mut end, pin.digest);
        emit(compress(&end))
    }

    /// Encodes a page of the keys after `from`. Also returns the page's last key, or None if no keys were left.
    fn encode_keys_page(
        &self,
        space: KeySpace,
        wanted: &VersionFilter,
        from: Bound<Bytes>,
    ) -> (Vec<u8>, Option<Bytes>) {
        let guard = self.space(space).read();
        let mut page = vec![KEYS_PAGE, space.number()];
        let mut last = None;
        for (key, chain) in guard.index.range((from, Bound::Unbounded)) {
            last = Some(key);
            wanted.encode(&mut page, key, chain);
            if page.len() >= SNAPSHOT_PAGE_BYTES {
                break;
            }
        }
        (page, last.cloned())
    }

    /// Encodes the next page of changes. `after` says where the previous page ended: the revision, and how many changes
    /// of that revision were written.
    fn encode_changes_page(
        &self,
        space: KeySpace,
        at: Revision,
        after: (Revision, usize),
    ) -> (Vec<u8>, Option<(Revision, usize)>) {
        let guard = self.space(space).read();
        let mut page = vec![CHANGES_PAGE, space.number()];
        let mut last: Option<(Revision, usize)> = None;
        let (revision, skip) = after;
        // The first `skip` changes of `revision` are already written, so start after them. On the first page, `skip` is
        // 0 and `revision` is the compacted revision. That revision's changes are not needed, so skip all of them.
        let start = if skip == 0 {
            guard.changes.partition_point(|(of, _)| *of <= revision)
        } else {
            guard.changes.partition_point(|(of, _)| *of < revision) + skip
        };
        for (of, key) in guard.changes.iter().skip(start).take_while(|(of, _)| *of <= at) {
            put_varint(&mut page, of.0);
            put_bytes(&mut page, key);
            last = Some(match last.or(Some(after)) {
                Some((known, count)) if known == *of => (known, count + 1),
                _ => (*of, 1),
            });
            if page.len() >= SNAPSHOT_PAGE_BYTES {
                break;
            }
        }
        (page, last)
    }

    /// Restores the machine from its pages. Unpacking them takes most of the time, so `run_jobs` may do it in parallel.
    ///
    /// Errors: the pages were not written by [`Machine::write_pages`].
    pub fn restore(pages: &[Bytes], run_jobs: JobRunner) -> Result<Self, Malformed> {
        let contents = map_pages(pages, run_jobs, |page| unpack_page(page))?;
        let mut chains: [Vec<_>; KeySpace::ALL.len()] = Default::default();
        let mut change_pages = Vec::new();
        let machine = Self::new();
        let mut ended = None;
        for (number, content) in contents.into_iter().enumerate() {
            if (number == 0) != matches!(content, PageContent::Head(_)) || ended.is_some() {
                return Err(Malformed("snapshot: order of pages"));
            }
            match content {
                PageContent::Head(mut reader) => machine.restore_head(&mut reader)?,
                PageContent::Keys(keys) => {
                    machine.count_keys(&keys);
                    chains[usize::from(keys.space.number())].push(keys.chains);
                }
                PageContent::Changes(reader) => change_pages.push(reader),
                PageContent::End(digest) => ended = Some(digest),
            }
        }
        for space in KeySpace::ALL {
            let pages = std::mem::take(&mut chains[usize::from(space.number())]);
            let mut sorted = Vec::with_capacity(pages.iter().map(Vec::len).sum());
            pages.into_iter().for_each(|page| sorted.extend(page));
            // Build the tree in bulk, which needs no searches. Single insertions would leave its nodes half empty.
            machine.space(space).write().index = sorted.into_iter().collect();
        }
        for page in map_pages(&change_pages, run_jobs, |reader| machine.unpack_changes(reader.clone()))? {
            let mut guard = machine.space(page.space).write();
            guard.usage.changes += page.changes.len();
            guard.usage.history_bytes += page.changes.len() * CHANGE_BYTES;
            guard.changes.extend(page.changes);
        }
        if ended != Some(machine.digest()) {
            return Err(Malformed("snapshot: digest"));
        }
        Ok(machine)
    }

    fn restore_head(&self, reader: &mut Reader) -> Result<(), Malformed> {
        let mut state = self.apply_state.lock();
        state.applied = LogIndex(reader.read_counter()?);
        for space in KeySpace::ALL {
            let mut guard = self.space(space).write();
            guard.revision = Revision(reader.read_counter()?);
            guard.compacted = Revision(reader.read_counter()?);
            guard.dropped = guard.compacted;
            guard.packed = guard.compacted;
        }
        for _ in 0..reader.read_count()? {
            let id = reader.varint()?;
            let seconds = i64::try_from(reader.varint()?).map_err(|_| Malformed("snapshot: lease"))?;
            state.leases.insert(id, Lease { seconds, keys: BTreeSet::new() });
        }
        for _ in 0..reader.read_count()? {
            let member = MemberId(reader.varint()?);
            let (incarnation, floor) = (reader.read_counter()?, reader.varint()?);
            let mut applied = BTreeSet::new();
            for _ in 0..reader.read_count()? {
                applied.insert(reader.varint()?);
            }
            state.proposers.insert(member, ProposerState { incarnation, floor, applied });
        }
        // Old snapshots have no feature level, which means level 0.
        if !reader.is_empty() {
            state.level = u32::try_from(reader.varint()?).map_err(|_| Malformed("snapshot: feature level"))?;
        }
        if reader.is_empty() { Ok(()) } else { Err(TRAILING_BYTES) }
    }

    /// Adds a page's keys to the space's usage and digest, and attaches the keys to their leases.
    fn count_keys(&self, keys: &KeysPage) {
        let mut state = self.apply_state.lock();
        let mut guard = self.space(keys.space).write();
        guard.digest = guard.digest.wrapping_add(keys.digest);
        guard.usage.keys += keys.usage.keys;
        guard.usage.live_bytes += keys.usage.live_bytes;
        guard.usage.history_bytes += keys.usage.history_bytes;
        for (lease, key) in &keys.leased {
            if let Some(lease) = state.leases.get_mut(lease) {
                lease.keys.insert((keys.space, key.clone()));
            }
        }
    }

    /// Decodes a page of changes. Each change refers to the index's copy of its key.
    fn unpack_changes(&self, mut reader: Reader) -> Result<ChangesPage, Malformed> {
        let space = KeySpace::from_number(reader.byte()?).ok_or(Malformed("snapshot: key space"))?;
        let guard = self.space(space).read();
        let mut changes = Vec::new();
        while !reader.is_empty() {
            let revision = Revision(reader.varint()?);
            let found = guard.index.get_key_value(reader.slice()?);
            let (key, _) = found.ok_or(Malformed("snapshot: change of an unknown key"))?;
            changes.push((revision, key.clone()));
        }
        Ok(ChangesPage { space, changes })
    }
}

/// Decodes each page as one job, and returns the results in order.
fn map_pages<P: Sync, T: Send + Sync>(
    pages: &[P],
    run_jobs: JobRunner,
    decode: impl Fn(&P) -> Result<T, Malformed> + Sync,
) -> Result<Vec<T>, Malformed> {
    let results: Vec<OnceLock<_>> = pages.iter().map(|_| OnceLock::new()).collect();
    run_jobs(pages.len(), &|number| {
        results[number].get_or_init(|| decode(&pages[number]));
    });
    results.into_iter().map(|result| result.into_inner().ok_or(Malformed("snapshot: a page was left out"))?).collect()
}

struct ChangesPage {
    space: KeySpace,
    changes: Vec<(Revision, Bytes)>,
}

/// The contents of a page.
enum PageContent {
    Head(Reader),
    Keys(KeysPage),
    Changes(Reader),
    End(u64),
}

/// A decoded page of keys, with its contribution to the space's usage and digest.
struct KeysPage {
    space: KeySpace,
    chains: Vec<(Bytes, VersionChain)>,
    leased: Vec<(u64, Bytes)>,
    usage: Usage,
    digest: u64,
}

fn unpack_page(page: &[u8]) -> Result<PageContent, Malformed> {
    let plain = zstd::bulk::decompress(page, PAGE_RESERVED_BYTES_MAX)
        .or_else(|_| zstd::stream::decode_all(page))
        .map_err(|_| Malformed("snapshot page"))?;
    let mut reader = Reader::new(plain.into());
    match reader.byte()? {
        HEAD_PAGE => Ok(PageContent::Head(reader)),
        KEYS_PAGE => unpack_keys(&mut reader).map(PageContent::Keys),
        CHANGES_PAGE => Ok(PageContent::Changes(reader)),
        END_PAGE => match (reader.varint()?, reader.is_empty()) {
            (digest, true) => Ok(PageContent::End(digest)),
            _ => Err(TRAILING_BYTES),
        },
        _ => Err(Malformed("snapshot: kind of page")),
    }
}

fn unpack_keys(reader: &mut Reader) -> Result<KeysPage, Malformed> {
    let space = KeySpace::from_number(reader.byte()?).ok_or(Malformed("snapshot: key space"))?;
    let mut keys = KeysPage { space, chains: Vec::new(), leased: Vec::new(), usage: Usage::default(), digest: 0 };
    let mut bases = Bases::default();
    while !reader.is_empty() {
        let key = Bytes::copy_from_slice(reader.slice()?);
        let mut chain: Option<VersionChain> = None;
        for _ in 0..reader.read_count()? {
            let version = decode_version(reader)?;
            match &mut chain {
                None => chain = Some(VersionChain::new(version)),
                Some(chain) => {
                    if version.is_deleted() && matches!(&chain.head, Version::Packed(packed) if packed.delta) {
                        return Err(MISSING_SUCCESSOR);
                    }
                    keys.usage.history_bytes += if chain.head.is_deleted() { 0 } else { chain.head.heap_bytes() };
                    chain.supersede(version);
                }
            }
        }
        let Some(mut chain) = chain else { continue };
        if matches!(chain.head, Version::Packed(_)) {
            return Err(MISSING_SUCCESSOR);
        }
        if let Some(record) = chain.current_record().map(|held| held.read().into_owned()) {
            chain.head = Version::Live(bases.hold(&key, &record));
            keys.usage.keys += 1;
            keys.usage.live_bytes += KEY_BYTES + key.len() + chain.head.heap_bytes();
            keys.digest = keys.digest.wrapping_add(record_hash(&key, &record));
            if record.lease != 0 {
                keys.leased.push((record.lease, key.clone()));
            }
        }
        keys.chains.push((key, chain));
    }
    Ok(keys)
}

/// Which versions a snapshot contains.
struct VersionFilter {
    /// A version is included if it is visible at some revision from `compacted` to `at`.
    at: Revision,
    compacted: Revision,
    /// Whether the reader understands packed versions.
    packed: bool,
}

impl VersionFilter {
    /// Appends a key and its versions that pass this filter to `page`. Omits the key if no version passes.
    fn encode(&self, page: &mut Vec<u8>, key: &[u8], chain: &VersionChain) {
        let count = chain.older().len() + 1;
        let visible = |index: usize| {
            let version = chain.version(index);
            let superseded = index + 1 < count && chain.version(index + 1).revision() <= self.compacted;
            // Skip compacted deletions: they read the same as a missing key.
            version.revision() <= self.at
                && !superseded
                && !(version.is_deleted() && version.revision() <= self.compacted)
        };
        // The included versions are consecutive, so each delta's base is included too.
        let wanted: Vec<usize> = (0..count).filter(|index| visible(*index)).collect();
        let Some(newest) = wanted.last().copied() else { return };
        put_bytes(page, key);
        put_varint(page, wanted.len() as u64);
        for index in wanted {
            match chain.version(index) {
                Version::Deleted(revision) => {
                    page.push(DELETED_VERSION_TAG);
                    put_varint(page, revision.0);
                }
                Version::Packed(packed) if self.packed && index != newest => {
                    page.push(PACKED_VERSION_TAG);
                    packed.encode(page);
                }
                _ => {
                    let Some(record) = chain.record(index) else { continue };
                    page.push(LIVE_VERSION_TAG);
                    for number in [record.create_revision.0, record.mod_revision.0, record.version, record.lease] {
                        put_varint(page, number);
                    }
                    put_bytes(page, &record.value);
                }
            }
        }
    }
}

fn decode_version(reader: &mut Reader) -> Result<Version, Malformed> {
    match reader.byte()? {
        DELETED_VERSION_TAG => Ok(Version::Deleted(Revision(reader.varint()?))),
        LIVE_VERSION_TAG => {
            let (create_revision, mod_revision) = (Revision(reader.varint()?), Revision(reader.varint()?));
            let (version, lease) = (reader.read_counter()?, reader.varint()?);
            let value = Bytes::copy_from_slice(reader.slice()?);
            Ok(Version::Live(Arc::new(Record { value, create_revision, mod_revision, version, lease }).into()))
        }
        PACKED_VERSION_TAG => Ok(Version::Packed(Arc::new(PackedVersion::decode(reader)?))),
        _ => Err(Malformed("snapshot: kind of version")),
    }
}

fn compress(page: &[u8]) -> Vec<u8> {
    match zstd::bulk::compress(page, 1) {
        Ok(packed) => packed,
        // Compression can fail only if there is not enough memory.
        Err(error) => panic!("zstd does not compress a page: {error}"),
    }
}
