//! The record that says who made a write, and when. The machinery puts it in the transaction of the write, so it reaches
//! every master in the same revision. `knarr-history` reads it.
//!
//! ```text
//! format | class | time i64 | entry u64 | user | program | command | verb | subresource | kind | recreates
//! ```
//!
//! Numbers are little-endian. Each text has a length byte, and is cut to fit. A later release may append fields.
//! Records written by release 0.5 end after `kind`.

use bytes::Bytes;
use knarr_base::WallTime;
use knarr_base::rng::mix;
use memchr::memmem;

/// The prefix of the author keys. Writes rotate among several keys, because the store handles all versions of one key
/// under one lock.
pub const AUTHORS: &[u8] = b"knarr/history/authors/";
pub const AUTHORS_END: &[u8] = b"knarr/history/authors0";
pub const LEASES: &[u8] = b"coordination.k8s.io/leases/";
pub const NODES: &[u8] = b"core/nodes/";
const FORMAT: u8 = 1;
const TEXT_BYTES_MAX: usize = 255;

/// The kind of change that a write makes. By default the history shows only edits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Class {
    /// Somebody has asked for this change.
    Edit = 0,
    /// A component of the cluster, such as a controller, made this change automatically.
    #[default]
    Controller = 1,
    Status = 2,
}

/// The author of one write. The default is an unknown author.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Author<'a> {
    pub class: Class,
    pub time: WallTime,
    /// The id of the history entry. All writes of one command have the same id.
    pub entry: u64,
    pub user: &'a str,
    /// The User-Agent.
    pub program: &'a str,
    pub command: &'a str,
    pub verb: &'a str,
    pub subresource: &'a str,
    /// The written object's kind, which must be known even after its definition is deleted.
    pub kind: &'a str,
    /// The uid of the deleted object, if this write is a create that restores it.
    pub recreates: &'a str,
}

impl<'a> Author<'a> {
    /// Sets `entry` to the top 40 bits of a hash, because the history shows the id as ten hexadecimal digits.
    #[must_use]
    pub fn with_entry(self, hash: u64) -> Self {
        Self { entry: hash >> 24, ..self }
    }

    pub fn encode(&self) -> Bytes {
        let texts = [self.user, self.program, self.command, self.verb, self.subresource, self.kind, self.recreates];
        let texts = texts.map(|text| &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]);
        let mut out = Vec::with_capacity(18 + texts.iter().map(|text| 1 + text.len()).sum::<usize>());
        out.extend([FORMAT, self.class as u8]);
        out.extend(self.time.0.to_le_bytes());
        out.extend(self.entry.to_le_bytes());
        for text in texts {
            out.push(text.len() as u8);
            out.extend(text.as_bytes());
        }
        out.into()
    }

    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (class, rest) = bytes.strip_prefix(&[FORMAT])?.split_first()?;
        let (time, rest) = rest.split_first_chunk()?;
        let (entry, mut rest) = rest.split_first_chunk()?;
        let mut text = || {
            let (length, tail) = rest.split_first()?;
            let (text, tail) = tail.split_at_checked(usize::from(*length))?;
            rest = tail;
            std::str::from_utf8(text).ok()
        };
        Some(Self {
            class: *[Class::Edit, Class::Controller, Class::Status].get(usize::from(*class))?,
            time: WallTime(i64::from_le_bytes(*time)),
            entry: u64::from_le_bytes(*entry),
            user: text()?,
            program: text()?,
            command: text()?,
            verb: text()?,
            subresource: text()?,
            kind: text()?,
            recreates: text().unwrap_or_default(),
        })
    }
}

/// Whether a write is only a heartbeat: any write of a Lease, or an update of a Node that changes only heartbeat times.
/// Such writes have no author and the history skips them, so the history adds no writes to an idle cluster.
pub fn is_heartbeat(key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) -> bool {
    match (old, new) {
        (Some(old), Some(new)) if key.starts_with(NODES) => differ_only_in_heartbeat_times(old, new),
        _ => key.starts_with(LEASES),
    }
}

fn differ_only_in_heartbeat_times(old: &[u8], new: &[u8]) -> bool {
    const TIME_BYTES: usize = "2026-11-23T20:24:18Z".len();
    if old.len() != new.len() {
        return false;
    }
    let mut with_old_times = new.to_vec();
    // `time` is the timestamp of a managedFields entry.
    for field in [&b"\"lastHeartbeatTime\":\""[..], b"\"time\":\""] {
        for start in memmem::find_iter(new, field).map(|at| at + field.len()) {
            if new.get(start + TIME_BYTES - 1..=start + TIME_BYTES) == Some(b"Z\"") {
                with_old_times[start..start + TIME_BYTES].copy_from_slice(&old[start..start + TIME_BYTES]);
            }
        }
    }
    with_old_times == old
}

/// Hashes several texts. The result is stored, so it must stay the same in every release.
pub fn stable_hash(parts: &[&[u8]]) -> u64 {
    let mut hash = 0;
    for part in parts {
        hash = mix(hash ^ part.len() as u64);
        for chunk in part.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            hash = mix(hash ^ u64::from_le_bytes(word));
        }
    }
    hash
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_is_cut_between_characters() {
        let program = "é".repeat(200);
        let author = Author { class: Class::Edit, time: WallTime(7), entry: 9, user: "ann", ..Author::default() };
        let encoded = Author { program: &program, ..author }.encode();
        assert_eq!(Author::decode(&encoded), Some(Author { program: &program[..254], ..author }));
        assert_eq!(Author::decode(&encoded[..encoded.len() - 2]), None);
    }

    #[test]
    fn an_author_of_release_0_5_recreates_nothing() {
        let author = Author { user: "ann", kind: "Pod", ..Author::default() };
        let encoded = Author { recreates: "uid", ..author }.encode();
        assert_eq!(Author::decode(&encoded), Some(Author { recreates: "uid", ..author }));
        assert_eq!(Author::decode(&encoded[..encoded.len() - 4]), Some(author));
    }

    #[test]
    fn only_new_heartbeat_times_make_a_heartbeat() {
        let node = |second: u8, state: &str| {
            let time = format!("2026-11-23T20:24:{second}Z");
            format!(r#"{{"time":"{time}","status":"{state}","lastHeartbeatTime":"{time}"}}"#).into_bytes()
        };
        let check = |key: &[u8], new: Vec<u8>| is_heartbeat(key, Some(&node(10, "True")), Some(&new));
        assert!(check(b"core/nodes//a", node(20, "True")));
        assert!(!check(b"core/nodes//a", node(20, "Fals")));
        assert!(!check(b"core/nodes//a", node(20, "Unknown")));
        assert!(!check(b"core/pods/default/a", node(20, "True")));
        assert!(!is_heartbeat(b"core/nodes//a", Some(&node(10, "True")), None));
    }
}
