//! The messages between members, as defined in proto/members.proto, and their conversion to and from the types of the
//! Raft library. Bytes from the network are decoded here, because the library's own protobuf decoder is not safe for
//! untrusted input.

use bytes::Bytes;
use knarr_base::{LogIndex, MemberId, Term};
use prost::Message as _;
use raft::eraftpb;

use crate::membership::{Change, Member, Membership};
use crate::metadata::Snapshot;

/// The largest index, term or other counter that is accepted from a message or a file. No real group reaches this
/// limit, and incrementing a counter below the limit cannot overflow.
pub(crate) const NUMBER_MAX: u64 = 1 << 62;

/// The bytes are not a valid message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a message of a member")]
pub struct Malformed;

/// Identifies caller and receiver; see proto/members.proto.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Hello {
    #[prost(fixed64, tag = "1")]
    pub cluster: u64,
    #[prost(uint64, tag = "2")]
    pub from: u64,
    #[prost(uint64, tag = "3")]
    pub to: u64,
    #[prost(uint32, tag = "4")]
    pub level: u32,
    #[prost(string, tag = "5")]
    pub address: String,
}

/// Why a member closes the connection; see proto/members.proto.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Refusal {
    #[prost(uint32, tag = "1")]
    pub reason: u32,
}

impl Refusal {
    pub const ANOTHER_CLUSTER: Self = Self { reason: 1 };
    pub const REMOVED: Self = Self { reason: 2 };
    pub const ANOTHER_MEMBER: Self = Self { reason: 3 };
    pub const OLD_RELEASE: Self = Self { reason: 4 };
}

/// A part of a snapshot's file.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SnapshotPiece {
    #[prost(uint64, tag = "1")]
    pub offset: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub data: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Message {
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(uint64, tag = "2")]
    to: u64,
    #[prost(uint64, tag = "3")]
    from: u64,
    #[prost(uint64, tag = "4")]
    term: u64,
    #[prost(uint64, tag = "5")]
    log_term: u64,
    #[prost(uint64, tag = "6")]
    index: u64,
    #[prost(message, repeated, tag = "7")]
    entries: Vec<Entry>,
    #[prost(uint64, tag = "8")]
    commit: u64,
    #[prost(uint64, tag = "9")]
    commit_term: u64,
    #[prost(bool, tag = "10")]
    reject: bool,
    #[prost(uint64, tag = "11")]
    reject_hint: u64,
    #[prost(uint64, tag = "12")]
    request_snapshot: u64,
    #[prost(bytes = "bytes", tag = "13")]
    context: Bytes,
    #[prost(message, optional, tag = "14")]
    snapshot: Option<WireSnapshot>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Entry {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(uint32, tag = "3")]
    kind: u32,
    #[prost(bytes = "bytes", tag = "4")]
    data: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireMember {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, tag = "3")]
    address: String,
    #[prost(bool, tag = "4")]
    voter: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireMembership {
    #[prost(fixed64, tag = "1")]
    cluster: u64,
    #[prost(message, repeated, tag = "2")]
    members: Vec<WireMember>,
    #[prost(uint64, tag = "3")]
    last: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireSnapshot {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(message, optional, tag = "3")]
    membership: Option<WireMembership>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireIdentity {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(message, optional, tag = "2")]
    founders: Option<WireMembership>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireChange {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint32, tag = "2")]
    kind: u32,
    #[prost(uint64, tag = "3")]
    member: u64,
    #[prost(bytes = "bytes", tag = "4")]
    context: Bytes,
}

impl Change {
    /// Converts the change to the Raft library's type.
    pub(crate) fn to_raft(&self) -> eraftpb::ConfChange {
        let (kind, id, context) = match self {
            Self::Add(member) => {
                (eraftpb::ConfChangeType::AddLearnerNode, member.id, member_to_wire(member).encode_to_vec())
            }
            Self::Promote(id) => (eraftpb::ConfChangeType::AddNode, *id, Vec::new()),
            Self::Update(member) => {
                (eraftpb::ConfChangeType::AddNode, member.id, member_to_wire(member).encode_to_vec())
            }
            Self::Remove(id) => (eraftpb::ConfChangeType::RemoveNode, *id, Vec::new()),
        };
        eraftpb::ConfChange { change_type: kind, node_id: id.0, context: context.into(), ..Default::default() }
    }

    /// Decodes a membership change from a log entry; the reverse of [`Change::to_raft`].
    pub(crate) fn decode(data: &[u8]) -> Result<Self, Malformed> {
        let change = WireChange::decode(data).map_err(|_| Malformed)?;
        let id = MemberId(change.member);
        let member = |voter| {
            let member = WireMember::decode(&*change.context).map_err(|_| Malformed)?;
            Ok(Member { id, voter, ..member_from_wire(member) })
        };
        match change.kind {
            0 if change.context.is_empty() => Ok(Self::Promote(id)),
            0 => member(true).map(Self::Update),
            1 => Ok(Self::Remove(id)),
            2 => member(false).map(Self::Add),
            _ => Err(Malformed),
        }
    }
}

fn member_to_wire(member: &Member) -> WireMember {
    WireMember { id: member.id.0, name: member.name.clone(), address: member.address.clone(), voter: member.voter }
}

fn member_from_wire(member: WireMember) -> Member {
    Member { id: MemberId(member.id), name: member.name, address: member.address, voter: member.voter }
}

fn membership_to_wire(membership: &Membership) -> WireMembership {
    WireMembership {
        cluster: membership.cluster,
        members: membership.members.iter().map(member_to_wire).collect(),
        last: membership.last.0,
    }
}

fn membership_from_wire(membership: WireMembership) -> Result<Membership, Malformed> {
    let WireMembership { cluster, members, last } = membership;
    let ordered = members.is_sorted_by(|a, b| a.id < b.id) && members.iter().all(|one| (1..=last).contains(&one.id));
    if !ordered || last > NUMBER_MAX || !(members.is_empty() || members.iter().any(|member| member.voter)) {
        return Err(Malformed);
    }
    Ok(Membership { cluster, members: members.into_iter().map(member_from_wire).collect(), last: MemberId(last) })
}

fn snapshot_to_wire(snapshot: &Snapshot) -> WireSnapshot {
    let membership = Some(membership_to_wire(&snapshot.membership));
    WireSnapshot { index: snapshot.index.0, term: snapshot.term.0, membership }
}

fn snapshot_from_wire(snapshot: WireSnapshot) -> Result<Snapshot, Malformed> {
    let membership = membership_from_wire(snapshot.membership.ok_or(Malformed)?)?;
    Ok(Snapshot { index: LogIndex(snapshot.index), term: Term(snapshot.term), membership })
}

/// Encodes the metadata for the first page of a snapshot file.
pub(crate) fn encode_snapshot(snapshot: &Snapshot) -> Vec<u8> {
    snapshot_to_wire(snapshot).encode_to_vec()
}

pub(crate) fn decode_snapshot(bytes: &[u8]) -> Result<Snapshot, Malformed> {
    snapshot_from_wire(WireSnapshot::decode(bytes).map_err(|_| Malformed)?)
}

/// Encodes an identity, as it is stored in a directory and sent to a host that joins.
pub(crate) fn encode_identity(id: MemberId, founders: &Membership) -> Vec<u8> {
    WireIdentity { id: id.0, founders: Some(membership_to_wire(founders)) }.encode_to_vec()
}

pub(crate) fn decode_identity(bytes: &[u8]) -> Result<(MemberId, Membership), Malformed> {
    let identity = WireIdentity::decode(bytes).map_err(|_| Malformed)?;
    if identity.id == raft::INVALID_ID {
        return Err(Malformed);
    }
    Ok((MemberId(identity.id), membership_from_wire(identity.founders.ok_or(Malformed)?)?))
}

/// Encodes a Raft message. If the message offers a snapshot, `snapshot` is the metadata.
pub(crate) fn encode(message: eraftpb::Message, snapshot: Option<&Snapshot>) -> Vec<u8> {
    let entry = |entry: eraftpb::Entry| Entry {
        index: entry.index,
        term: entry.term,
        kind: entry.entry_type as u32,
        data: entry.data,
    };
    Message {
        kind: message.msg_type as u32,
        to: message.to,
        from: message.from,
        term: message.term,
        log_term: message.log_term,
        index: message.index,
        entries: message.entries.into_iter().map(entry).collect(),
        commit: message.commit,
        commit_term: message.commit_term,
        reject: message.reject,
        reject_hint: message.reject_hint,
        request_snapshot: message.request_snapshot,
        context: message.context,
        snapshot: snapshot.map(snapshot_to_wire),
    }
    .encode_to_vec()
}

/// Decodes a message, and the metadata of the snapshot that it offers.
pub(crate) fn decode(bytes: Bytes) -> Result<(eraftpb::Message, Option<Snapshot>), Malformed> {
    use eraftpb::MessageType as Kind;
    const KINDS: [Kind; 13] = [
        Kind::MsgPropose,
        Kind::MsgAppend,
        Kind::MsgAppendResponse,
        Kind::MsgRequestVote,
        Kind::MsgRequestVoteResponse,
        Kind::MsgSnapshot,
        Kind::MsgHeartbeat,
        Kind::MsgHeartbeatResponse,
        Kind::MsgTimeoutNow,
        Kind::MsgReadIndex,
        Kind::MsgReadIndexResp,
        Kind::MsgRequestPreVote,
        Kind::MsgRequestPreVoteResponse,
    ];
    let message = Message::decode(bytes).map_err(|_| Malformed)?;
    let kind = KINDS.into_iter().find(|kind| *kind as u32 == message.kind).ok_or(Malformed)?;
    // Reject missing entries and mismatched snapshots here, because the Raft library would panic on them.
    let proposes = matches!(kind, Kind::MsgPropose | Kind::MsgReadIndex | Kind::MsgReadIndexResp);
    if proposes && message.entries.is_empty() || (kind == Kind::MsgSnapshot) != message.snapshot.is_some() {
        return Err(Malformed);
    }
    if !has_valid_terms_and_indexes(&message, kind) {
        return Err(Malformed);
    }
    let mut entries = Vec::with_capacity(message.entries.len());
    for entry in message.entries {
        let entry_type = match entry.kind {
            0 => eraftpb::EntryType::EntryNormal,
            // Validate the change now, because the Raft library's own decoder must not see malformed data.
            1 if Change::decode(&entry.data).is_ok() => eraftpb::EntryType::EntryConfChange,
            _ => return Err(Malformed),
        };
        let (index, term, data) = (entry.index, entry.term, entry.data);
        entries.push(eraftpb::Entry { index, term, entry_type, data, ..Default::default() });
    }
    let follows = |(at, entry): (usize, &eraftpb::Entry)| entry.index == message.index + 1 + at as u64;
    if kind == Kind::MsgAppend && !entries.iter().enumerate().all(follows) {
        return Err(Malformed);
    }
    let decoded = eraftpb::Message {
        msg_type: kind,
        to: message.to,
        from: message.from,
        term: message.term,
        log_term: message.log_term,
        index: message.index,
        entries: entries.into(),
        commit: message.commit,
        commit_term: message.commit_term,
        reject: message.reject,
        reject_hint: message.reject_hint,
        request_snapshot: message.request_snapshot,
        context: message.context,
        ..Default::default()
    };
    Ok((decoded, message.snapshot.map(snapshot_from_wire).transpose()?))
}

/// Whether a message's terms and indexes are consistent and within bounds.
fn has_valid_terms_and_indexes(message: &Message, kind: eraftpb::MessageType) -> bool {
    use eraftpb::MessageType as Kind;
    let &Message { from, term, log_term, index, commit, reject_hint, request_snapshot, .. } = message;
    let forwarded = matches!(kind, Kind::MsgPropose | Kind::MsgReadIndex);
    // Only index 0 has no term, and terms never decrease along the log.
    let terms = [log_term.max(1)].into_iter().chain(message.entries.iter().map(|entry| entry.term)).chain([term]);
    let appendable = (index == 0) == (log_term == 0) && terms.is_sorted();
    from != raft::INVALID_ID
        && (term == 0) == forwarded
        && [term, index, commit, reject_hint, request_snapshot].iter().all(|number| *number <= NUMBER_MAX)
        && (kind != Kind::MsgAppend || appendable)
}

/// Whether a message acknowledges entries after `last`. Raft would count them as replicated.
pub(crate) fn acknowledges_past_log_end(message: &eraftpb::Message, last: LogIndex) -> bool {
    message.msg_type == eraftpb::MessageType::MsgAppendResponse && message.index > last.0
}

/// Whether a message asks for entries that its sender has already confirmed. Either the message is stale, or the sender
/// lost the entries in a rollback. Resending them would hide the loss before a heartbeat could reveal it.
pub(crate) fn rejects_confirmed_entries(message: &eraftpb::Message, confirmed: LogIndex) -> bool {
    message.msg_type == eraftpb::MessageType::MsgAppendResponse && message.reject && message.reject_hint < confirmed.0
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that proto/members.proto matches the structs: every field with its number, type and order.
    #[test]
    fn the_proto_file_and_the_structs_agree() {
        let fields = |text: &str, begin: &str, end: &str| -> Vec<String> {
            let from = text.find(begin).unwrap_or_else(|| panic!("{begin}")) + begin.len();
            text[from..from + text[from..].find(end).unwrap()].to_owned().lines().map(str::to_owned).collect()
        };
        let (proto, rust) = (include_str!("../../../proto/members.proto"), include_str!("message.rs"));
        let names = [
            "Hello",
            "Refusal",
            "Message",
            "Entry",
            "SnapshotPiece",
            "Change",
            "Member",
            "Membership",
            "Snapshot",
            "Identity",
        ];
        for name in names {
            let in_proto: Vec<String> = fields(proto, &format!("\nmessage {name} {{"), "\n}")
                .iter()
                .filter(|line| line.contains(" = "))
                .map(|line| {
                    let line = line.trim().trim_end_matches(';').replace("repeated ", "");
                    let (left, tag) = line.split_once(" = ").unwrap();
                    let (kind, field) = left.split_once(' ').unwrap();
                    let kind = if kind.starts_with(char::is_uppercase) { "message" } else { kind };
                    format!("{field} {kind} {tag}")
                })
                .collect();
            let begin = [format!("struct {name} {{"), format!("struct Wire{name} {{")]
                .into_iter()
                .find(|begin| rust.contains(begin.as_str()))
                .unwrap();
            let lines = fields(rust, &begin, "\n}");
            let found: Vec<String> = lines[1..]
                .chunks(2)
                .map(|pair| {
                    let kind = pair[0].trim().trim_start_matches("#[prost(").split([',', ' ', '=']).next().unwrap();
                    let tag = pair[0].split('"').rev().nth(1).unwrap();
                    let field = pair[1].trim().trim_start_matches("pub ").split(':').next().unwrap();
                    format!("{field} {kind} {tag}")
                })
                .collect();
            assert_eq!(in_proto, found, "{name}");
        }
    }

    #[test]
    fn messages_round_trip_and_what_raft_could_not_bear_is_malformed() {
        let member = Member { id: MemberId(4), name: "b".into(), address: "10.0.0.2:6444".into(), voter: false };
        let change = Change::Add(member);
        let data = protobuf_bytes(&change);
        assert_eq!(Change::decode(&data), Ok(change));
        let mut message = eraftpb::Message { from: 1, to: 2, term: 3, index: 7, commit: 6, ..Default::default() };
        message.log_term = 2;
        message.set_msg_type(eraftpb::MessageType::MsgAppend);
        let entry = |index, data: &'static [u8], entry_type| eraftpb::Entry {
            index,
            term: 3,
            data: data.into(),
            entry_type,
            ..Default::default()
        };
        let normal = eraftpb::EntryType::EntryNormal;
        message.entries = vec![entry(8, b"x", normal), entry(9, b"", normal)].into();
        let bytes = Bytes::from(encode(message.clone(), None));
        assert_eq!(decode(bytes.clone()), Ok((message.clone(), None)));
        for cut in 1..bytes.len() {
            let _ = decode(bytes.slice(..cut)); // whatever the result is, it must not panic
        }
        message.entries[1].index = 10;
        assert_eq!(decode(encode(message.clone(), None).into()), Err(Malformed), "a gap");
        message.entries = vec![entry(8, b"\xff", eraftpb::EntryType::EntryConfChange)].into();
        assert_eq!(decode(encode(message.clone(), None).into()), Err(Malformed), "no change of members");
        message.set_msg_type(eraftpb::MessageType::MsgHup);
        assert_eq!(
            decode(encode(message, None).into()),
            Err(Malformed),
            "nobody tells another to stand for election so"
        );
    }

    #[test]
    fn numbers_that_no_member_sends_are_malformed() {
        use eraftpb::MessageType::{MsgAppend, MsgPropose, MsgRequestVote};
        let entries = vec![Entry { index: 8, term: 3, ..Entry::default() }];
        let kind = MsgAppend as u32;
        let valid = Message { kind, from: 1, term: 3, log_term: 2, index: 7, entries, ..Message::default() };
        assert!(decode(valid.encode_to_vec().into()).is_ok());
        for message in [
            Message { from: 0, ..valid.clone() },
            Message { index: u64::MAX, ..valid.clone() },
            Message { term: u64::MAX, ..valid.clone() },
            Message { term: 2, ..valid.clone() },
            Message { log_term: 0, ..valid.clone() },
            Message { kind: MsgRequestVote as u32, term: 0, ..valid.clone() },
            Message { kind: MsgPropose as u32, ..valid.clone() },
        ] {
            assert_eq!(decode(message.encode_to_vec().into()), Err(Malformed), "{message:?}");
        }
    }

    #[test]
    fn a_membership_that_raft_would_reject_is_malformed() {
        let decoded = |members: &[(u64, bool)]| {
            let members = members.iter().map(|&(id, voter)| WireMember { id, voter, ..WireMember::default() });
            membership_from_wire(WireMembership { cluster: 1, members: members.collect(), last: 2 })
        };
        assert!(decoded(&[(1, true), (2, false)]).is_ok());
        for members in [&[(1, false)][..], &[(0, true)], &[(3, true)], &[(1, true), (1, false)]] {
            assert_eq!(decoded(members), Err(Malformed), "{members:?}");
        }
    }

    fn protobuf_bytes(change: &Change) -> Vec<u8> {
        let change = change.to_raft();
        WireChange { id: 0, kind: change.change_type as u32, member: change.node_id, context: change.context }
            .encode_to_vec()
    }
}
