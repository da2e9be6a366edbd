//! A node's copy of a table. It applies a tick or snapshot only as a whole, and only if the result has the master's
//! digest. So its reader never sees a state that the cluster did not have.
//!
//! The reader takes the changed objects at its own pace. Only their names wait for it, so a slow reader skips
//! intermediate states and costs no memory beyond the table.

use std::collections::{BTreeMap, BTreeSet};

use knarr_value::{Value, json, value};

use crate::codec::{Malformed, Reader};
use crate::message::{Message, Record};
use crate::object::{DigestKey, Name, Object};
use crate::projection::Kind;

/// The replica does not match the master's table. Subscribe again, with the revision 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Drift {
    #[error("its digest differs from the master's")]
    Digest,
    #[error("it lacks an object that has changed")]
    MissingObject,
    #[error(transparent)]
    Malformed(#[from] Malformed),
}

/// The blocks of an incomplete tick or snapshot.
struct Staged {
    objects: Vec<(Name, Option<Object>)>,
    /// The table's digest with these objects.
    digest: u64,
}

pub struct Replica {
    kind: Kind,
    key: DigestKey,
    pub(crate) objects: BTreeMap<Name, Object>,
    digest: u64,
    staged: Option<Staged>,
    snapshots: u64,
    /// Grows with each change, even if a snapshot repairs drift at the same revision.
    version: u64,
    /// The names that have changed since the current round began.
    changed: BTreeSet<Name>,
    /// The names that the reader has yet to take in this round, last first. None between two rounds.
    round: Option<Vec<Name>>,
    has_listed: bool,
}

impl Replica {
    pub fn new(kind: Kind) -> Self {
        Self {
            kind,
            key: DigestKey::default(),
            objects: BTreeMap::new(),
            digest: 0,
            staged: None,
            snapshots: 0,
            version: 0,
            changed: BTreeSet::new(),
            round: None,
            has_listed: false,
        }
    }

    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The number of snapshots that were applied.
    pub fn snapshots(&self) -> u64 {
        self.snapshots
    }

    /// Applies the next message, whose frame had this revision. After an error the objects are as they were before.
    pub fn apply(&mut self, revision: u64, message: &[u8]) -> Result<(), Drift> {
        let staged = self.staged.take();
        match Message::decode(message)? {
            Message::Begin(key) if key == self.key => {}
            Message::Begin(key) => {
                let add = |digest, (name, object): (&Name, _)| key.update(digest, name, None, Some(object));
                (self.key, self.digest) = (key, self.objects.iter().fold(0, add));
            }
            Message::Current(digest) if digest == self.digest => {}
            Message::Current(_) => return Err(Drift::Digest),
            Message::Block { is_snapshot, digest, records } => {
                let empty = Staged { objects: Vec::new(), digest: if is_snapshot { 0 } else { self.digest } };
                let mut staged = staged.unwrap_or(empty);
                self.stage(&mut staged, is_snapshot, Reader(&records))?;
                match digest {
                    None => self.staged = Some(staged),
                    Some(digest) if digest == staged.digest => self.commit(staged, is_snapshot, revision),
                    Some(_) => return Err(Drift::Digest),
                }
            }
        }
        Ok(())
    }

    fn stage(&self, staged: &mut Staged, is_snapshot: bool, mut records: Reader<'_>) -> Result<(), Drift> {
        while !records.is_empty() {
            let (name, record) = Record::read(&mut records)?;
            let old = self.objects.get(name).filter(|_| !is_snapshot);
            let new = match record {
                Record::Deleted => None,
                Record::Whole(object) => Some(object),
                Record::Parts(changes) => {
                    let mut parts: BTreeMap<_, _> = old.ok_or(Drift::MissingObject)?.parts().collect();
                    for (key, value) in changes {
                        match value {
                            Some(value) => parts.insert(key, value),
                            None => parts.remove(key),
                        };
                    }
                    Some(Object::from_parts(&parts))
                }
            };
            staged.digest = self.key.update(staged.digest, name, old, new.as_ref());
            staged.objects.push((name.into(), new));
        }
        Ok(())
    }

    fn commit(&mut self, mut staged: Staged, is_snapshot: bool, revision: u64) {
        if is_snapshot {
            self.snapshots += 1;
            let listed: BTreeSet<&Name> = staged.objects.iter().map(|(name, _)| name).collect();
            let gone = self.objects.keys().filter(|name| !listed.contains(name));
            let deletions: Vec<_> = gone.map(|name| (name.clone(), None)).collect();
            staged.objects.extend(deletions);
        }
        for (name, new) in staged.objects {
            if self.objects.get(&name) != new.as_ref() {
                self.changed.insert(name.clone());
                match new {
                    Some(object) => self.objects.insert(name, object),
                    None => self.objects.remove(&name),
                };
            }
        }
        self.digest = staged.digest;
        self.version = revision.max(self.version + 1);
    }

    /// Whether [`Self::take_changes`] has something to return.
    pub fn has_changes(&self) -> bool {
        self.snapshots > 0 && (!self.has_listed || self.round.is_some() || !self.changed.is_empty())
    }

    /// Takes changed objects until they have `bytes_max` bytes. The first round of calls lists all objects.
    pub fn take_changes(&mut self, bytes_max: usize) -> Option<Changes> {
        if !self.has_changes() {
            return None;
        }
        let mut round = self.round.take().unwrap_or_else(|| {
            // Deletions come last, so that a Service keeps its endpoints while one slice replaces another.
            let mut names: Vec<Name> = std::mem::take(&mut self.changed).into_iter().rev().collect();
            names.sort_by_cached_key(|name| self.objects.contains_key(name));
            names
        });
        let (mut objects, mut bytes) = (Vec::new(), 0);
        while bytes < bytes_max
            && let Some(name) = round.pop()
        {
            let object = self.objects.get(&name).cloned();
            bytes += name.len() + object.as_ref().map_or(0, |object| object.as_bytes().len());
            objects.push((name, object));
        }
        let is_page = !self.has_listed;
        self.has_listed |= round.is_empty();
        self.round = (!round.is_empty()).then_some(round);
        Some(Changes { kind: self.kind, version: self.version, objects, is_page, has_listed: self.has_listed })
    }
}

/// The current states of some changed objects.
#[derive(Debug)]
pub struct Changes {
    kind: Kind,
    version: u64,
    pub(crate) objects: Vec<(Name, Option<Object>)>,
    is_page: bool,
    has_listed: bool,
}

impl Changes {
    /// Whether the reader has got all objects at least once, including these.
    pub fn has_listed(&self) -> bool {
        self.has_listed
    }

    /// The objects as a server would send them: the first round as pages of a list, all but the last with a continue
    /// token, and later rounds as lines of a watch. A resourceVersion only tells an object's states apart.
    pub fn to_json(&self) -> Result<Vec<u8>, Malformed> {
        let expand = |name: &Name, object| self.kind.expand(name, object, self.version);
        if self.is_page {
            let existing = self.objects.iter().filter_map(|(name, object)| Some(expand(name, object.as_ref()?)));
            let items = existing.collect::<Result<Vec<Value>, _>>()?;
            let (kind, api_version) = (format!("{}List", self.kind.name()), self.kind.api_version());
            let (version, token) = (self.version.to_string(), if self.has_listed { "" } else { "more" });
            let metadata = value!({"resourceVersion": version, "continue": token});
            let page = value!({"kind": kind, "apiVersion": api_version, "metadata": metadata, "items": items});
            return Ok(json::to_vec(&page));
        }
        let mut out = Vec::new();
        for (name, object) in &self.objects {
            let (event, object) = match object {
                Some(object) => ("MODIFIED", expand(name, object)?),
                None => ("DELETED", self.kind.identity(name, "", self.version)),
            };
            json::write(&value!({"type": event, "object": object}), &mut out);
            out.push(b'\n');
        }
        Ok(out)
    }
}
