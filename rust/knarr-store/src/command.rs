//! The format of a Raft entry for the store: a batch of commands from one proposer, each with an id.
//!
//! An entry is `version, member, incarnation, floor, (sequence, length, command)*`. The caller's thread encodes each
//! command ([`encode_command`]), so that the Raft thread only concatenates them ([`CommandBatch`]). Raft itself creates
//! an empty entry at the start of a term; this is an empty batch.

use bytes::Bytes;
use knarr_base::limits::{LEASE_SECONDS_MAX, TXN_BYTES_MAX, TXN_OPS_MAX};
use knarr_base::{MemberId, Revision, Term};

use crate::space::check_written_keys;
use crate::types::{Cmp, Compare, KeySpace, Op, StoreError, Txn};
use crate::wire::{Malformed, Reader, put_bytes, put_varint};

/// The version of the encoding. Batches with a newer one are refused.
const VERSION: u8 = 1;

/// One change of the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Executes a transaction.
    Txn(Txn),
    /// Drops history up to and including a revision. Does nothing if that history is already compacted.
    /// A revision in the future counts as the current revision.
    Compact { space: KeySpace, revision: Revision },
    /// Creates a lease of `seconds`. Keys of all spaces can be attached to it.
    LeaseGrant { lease: u64, seconds: i64 },
    /// Ends a lease: its keys are deleted, with one revision per space.
    LeaseRevoke { lease: u64 },
    /// Raises the feature level, so that later entries may use its features. The level never decreases.
    Level { level: u32 },
}

/// Identifies a proposal by its proposer and number. A proposal is applied only once, even if it is repeated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProposalId {
    /// The proposer.
    pub member: MemberId,
    /// Increases with each restart of the proposer, so that its sequence numbers can start at 1 again.
    pub incarnation: u64,
    /// The number of the proposal within the incarnation.
    pub sequence: u64,
}

/// Checks a command against the limits and encodes it.
///
/// Errors: [`StoreError::TooLarge`], [`StoreError::TooManyOps`], [`StoreError::LeaseTooLong`].
pub fn encode_command(command: &Command) -> Result<Vec<u8>, StoreError> {
    let mut out = Vec::new();
    match command {
        Command::Txn(txn) => {
            let bytes = check_size(txn)?;
            out.reserve_exact(bytes + 16);
            out.push(0);
            encode_txn(&mut out, txn);
        }
        Command::Compact { space, revision } => {
            out.extend([1, space.number()]);
            put_varint(&mut out, revision.0);
        }
        Command::LeaseGrant { lease, seconds } => {
            if *seconds > LEASE_SECONDS_MAX || *seconds < 1 {
                return Err(StoreError::LeaseTooLong { seconds: *seconds });
            }
            out.push(2);
            put_varint(&mut out, *lease);
            put_varint(&mut out, seconds.unsigned_abs());
        }
        Command::Level { level } => {
            out.push(4);
            put_varint(&mut out, u64::from(*level));
        }
        Command::LeaseRevoke { lease } => {
            out.push(3);
            put_varint(&mut out, *lease);
        }
    }
    Ok(out)
}

/// Validates a transaction for an external store, with the same errors as the built-in store.
///
/// Errors: [`StoreError::TooLarge`], [`StoreError::TooManyOps`], [`StoreError::DuplicateKey`],
/// [`StoreError::EmptyKey`].
pub fn check_txn(txn: &Txn) -> Result<(), StoreError> {
    check_size(txn)?;
    check_written_keys(&txn.then)?;
    check_written_keys(&txn.otherwise)
}

/// Checks a transaction against the limits, and returns its approximate size in bytes.
fn check_size(txn: &Txn) -> Result<usize, StoreError> {
    let ops = txn.compare.len().max(txn.then.len()).max(txn.otherwise.len());
    if ops > TXN_OPS_MAX {
        return Err(StoreError::TooManyOps { ops, ops_max: TXN_OPS_MAX });
    }
    let bytes = txn.compare.iter().map(compare_bytes).chain(txn.then.iter().chain(&txn.otherwise).map(op_bytes)).sum();
    if bytes > TXN_BYTES_MAX {
        return Err(StoreError::TooLarge { bytes, bytes_max: TXN_BYTES_MAX });
    }
    Ok(bytes)
}

fn op_bytes(op: &Op) -> usize {
    match op {
        Op::Put { key, value, .. } => key.len() + value.len() + 18,
        Op::Add { key, .. } => key.len() + 18,
        Op::Delete { from, to } | Op::Range { from, to, .. } => from.len() + to.as_ref().map_or(0, Bytes::len) + 18,
    }
}

fn compare_bytes(compare: &Compare) -> usize {
    let bytes = match compare {
        Compare::ModRevision { key, .. }
        | Compare::CreateRevision { key, .. }
        | Compare::Version { key, .. }
        | Compare::Lease { key, .. }
        | Compare::CounterFits { key, .. } => key.len(),
        Compare::Value { key, value, .. } => key.len() + value.len(),
        Compare::Unchanged { from, to, .. } => from.len() + to.len(),
        Compare::Term { .. } => 0,
    };
    bytes + 16
}

fn encode_txn(out: &mut Vec<u8>, txn: &Txn) {
    out.push(txn.space.number());
    put_varint(out, txn.compare.len() as u64);
    let no_key = Bytes::new();
    for compare in &txn.compare {
        let (kind, key, op, number) = match compare {
            Compare::ModRevision { key, op, revision } => (0, key, op, revision.0),
            Compare::CreateRevision { key, op, revision } => (1, key, op, revision.0),
            Compare::Version { key, op, version } => (2, key, op, *version),
            Compare::Value { key, op, .. } => (3, key, op, 0),
            Compare::Lease { key, op, lease } => (4, key, op, *lease),
            Compare::Term { term } => (5, &no_key, &Cmp::Equal, term.0),
            Compare::Unchanged { from, since, .. } => (6, from, &Cmp::Equal, since.0),
            Compare::CounterFits { key, add, .. } => (7, key, &Cmp::Equal, zigzag_encode(*add)),
        };
        out.extend([kind, encode_cmp(*op)]);
        put_bytes(out, key);
        match compare {
            Compare::Value { value, .. } => put_bytes(out, value),
            Compare::Unchanged { to, .. } => {
                put_bytes(out, to);
                put_varint(out, number);
            }
            Compare::CounterFits { max, .. } => {
                put_varint(out, number);
                put_varint(out, zigzag_encode(*max));
            }
            _ => put_varint(out, number),
        }
    }
    for ops in [&txn.then, &txn.otherwise] {
        put_varint(out, ops.len() as u64);
        for op in ops {
            encode_op(out, op);
        }
    }
}

fn encode_op(out: &mut Vec<u8>, op: &Op) {
    let end = |out: &mut Vec<u8>, kind: u8, from: &Bytes, to: &Option<Bytes>| {
        out.extend([kind, u8::from(to.is_some())]);
        put_bytes(out, from);
        if let Some(to) = to {
            put_bytes(out, to);
        }
    };
    match op {
        Op::Put { key, value, lease } => {
            out.push(0);
            put_bytes(out, key);
            put_bytes(out, value);
            put_varint(out, *lease);
        }
        Op::Add { key, add } => {
            end(out, 3, key, &None);
            put_varint(out, zigzag_encode(*add));
        }
        Op::Delete { from, to } => end(out, 1, from, to),
        Op::Range { from, to, limit } => {
            end(out, 2, from, to);
            put_varint(out, *limit as u64);
        }
    }
}

/// Maps signed numbers to unsigned numbers, so that values near zero stay small. [`zigzag_decode`] is the inverse.
fn zigzag_encode(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)) as u64
}

fn zigzag_decode(number: u64) -> i64 {
    (number >> 1) as i64 ^ -((number & 1) as i64)
}

fn encode_cmp(cmp: Cmp) -> u8 {
    match cmp {
        Cmp::Equal => 0,
        Cmp::Greater => 1,
        Cmp::Less => 2,
        Cmp::NotEqual => 3,
    }
}

fn decode_command(bytes: Bytes) -> Result<Command, Malformed> {
    let mut reader = Reader::new(bytes);
    let command = match reader.byte()? {
        0 => Command::Txn(decode_txn(&mut reader)?),
        1 => {
            let space = KeySpace::from_number(reader.byte()?).ok_or(Malformed("key space"))?;
            Command::Compact { space, revision: Revision(reader.varint()?) }
        }
        2 => {
            let lease = reader.varint()?;
            Command::LeaseGrant {
                lease,
                seconds: i64::try_from(reader.varint()?).map_err(|_| Malformed("lease time"))?,
            }
        }
        3 => Command::LeaseRevoke { lease: reader.varint()? },
        4 => Command::Level { level: u32::try_from(reader.varint()?).map_err(|_| Malformed("feature level"))? },
        _ => return Err(Malformed("command")),
    };
    if reader.is_empty() { Ok(command) } else { Err(Malformed("command: bytes left over")) }
}

fn decode_txn(reader: &mut Reader) -> Result<Txn, Malformed> {
    let space = KeySpace::from_number(reader.byte()?).ok_or(Malformed("key space"))?;
    let count = reader.read_count()?;
    let mut compare = Vec::with_capacity(count);
    for _ in 0..count {
        let kind = reader.byte()?;
        let op = match reader.byte()? {
            0 => Cmp::Equal,
            1 => Cmp::Greater,
            2 => Cmp::Less,
            3 => Cmp::NotEqual,
            _ => return Err(Malformed("comparison")),
        };
        let key = reader.bytes()?;
        compare.push(match kind {
            0 => Compare::ModRevision { key, op, revision: Revision(reader.varint()?) },
            1 => Compare::CreateRevision { key, op, revision: Revision(reader.varint()?) },
            2 => Compare::Version { key, op, version: reader.varint()? },
            3 => Compare::Value { key, op, value: reader.bytes()? },
            4 => Compare::Lease { key, op, lease: reader.varint()? },
            5 => Compare::Term { term: Term(reader.varint()?) },
            6 => Compare::Unchanged { from: key, to: reader.bytes()?, since: Revision(reader.varint()?) },
            7 => {
                Compare::CounterFits { key, add: zigzag_decode(reader.varint()?), max: zigzag_decode(reader.varint()?) }
            }
            _ => return Err(Malformed("comparison")),
        });
    }
    Ok(Txn { space, compare, then: decode_ops(reader)?, otherwise: decode_ops(reader)? })
}

fn decode_ops(reader: &mut Reader) -> Result<Vec<Op>, Malformed> {
    let count = reader.read_count()?;
    let mut ops = Vec::with_capacity(count);
    for _ in 0..count {
        let kind = reader.byte()?;
        ops.push(if kind == 0 {
            Op::Put { key: reader.bytes()?, value: reader.bytes()?, lease: reader.varint()? }
        } else {
            let open = reader.byte()?;
            let from = reader.bytes()?;
            let to = if open == 0 { None } else { Some(reader.bytes()?) };
            match kind {
                1 => Op::Delete { from, to },
                2 => Op::Range { from, to, limit: usize::try_from(reader.varint()?).map_err(|_| Malformed("limit"))? },
                3 => Op::Add { key: from, add: zigzag_decode(reader.varint()?) },
                _ => return Err(Malformed("operation")),
            }
        });
    }
    Ok(ops)
}

/// Collects encoded commands of one proposer for the data of one entry.
#[derive(Debug)]
pub struct CommandBatch {
    data: Vec<u8>,
    count: usize,
}

impl CommandBatch {
    /// Creates an empty batch. `floor` is the lowest sequence number whose outcome the proposer still awaits.
    #[must_use]
    pub fn new(member: MemberId, incarnation: u64, floor: u64) -> Self {
        let mut data = vec![VERSION];
        put_varint(&mut data, member.0);
        put_varint(&mut data, incarnation);
        put_varint(&mut data, floor);
        Self { data, count: 0 }
    }

    /// Appends a command from [`encode_command`].
    pub fn push(&mut self, sequence: u64, command: &[u8]) {
        put_varint(&mut self.data, sequence);
        put_bytes(&mut self.data, command);
        self.count += 1;
    }

    /// The encoded size in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.data.len()
    }

    /// Whether the batch contains no commands.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The entry's data.
    #[must_use]
    pub fn into_data(self) -> Vec<u8> {
        self.data
    }
}

/// A decoded batch from the log.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct DecodedBatch {
    pub member: MemberId,
    pub incarnation: u64,
    pub floor: u64,
    pub commands: Vec<(u64, Command)>,
}

/// Decodes the data of an entry completely before any of it is applied, so that a malformed entry changes nothing.
pub(crate) fn decode_batch(data: Bytes) -> Result<DecodedBatch, Malformed> {
    let mut reader = Reader::new(data);
    if reader.byte()? != VERSION {
        return Err(Malformed("entry: unknown version"));
    }
    let (member, incarnation, floor) = (MemberId(reader.varint()?), reader.read_counter()?, reader.varint()?);
    let mut commands = Vec::new();
    while !reader.is_empty() {
        let sequence = reader.varint()?;
        commands.push((sequence, decode_command(reader.bytes()?)?));
    }
    Ok(DecodedBatch { member, incarnation, floor, commands })
}
