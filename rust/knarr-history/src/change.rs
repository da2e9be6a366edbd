//! One recorded change of one object, and its encoding in a block.
//!
//! ```text
//! revision | time | flags | key | author | [before: created, modified, value] | [after: created, modified, value]
//! ```
//!
//! Numbers are varints. Keys and values are length-prefixed, and have the same bytes as in the store.

use bytes::Bytes;
use knarr_base::{Revision, WallTime};
use knarr_machinery::author::{Author, Class};
use knarr_store::wire::{Reader, put_bytes, put_varint};
use knarr_store::{Malformed, Record};
use knarr_value::{json, stored, value};

const HAS_BEFORE: u8 = 1;
const HAS_AFTER: u8 = 2;
const EDIT: u8 = 4;
const LASTING: u8 = 8;
const VALUES_LOST: u8 = 16;

const EVENTS: &str = "core/events/";
const NAMESPACES: &str = "core/namespaces/";
/// Key prefixes of objects that controllers replace constantly, and can recreate from their owners.
const REPLACEABLE: [&str; 4] =
    ["core/pods/", "apps/replicasets/", "apps/controllerrevisions/", "discovery.k8s.io/endpointslices/"];
/// A Job is replaceable only if a CronJob owns it. If an operator recreated a finished Job, the Job would run again.
const JOBS: &str = "batch/jobs/";
const CRON_JOB_OWNER: &[u8] = br#""kind":"CronJob""#;

/// The parts of an object's key, `GROUP/PLURAL/NAMESPACE/NAME`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ObjectKey<'a> {
    /// Empty for the core group.
    pub group: &'a str,
    pub plural: &'a str,
    pub namespace: &'a str,
    pub name: &'a str,
}

impl<'a> ObjectKey<'a> {
    /// Splits a key of the store. Returns None if it is not an object's key.
    pub fn parse(key: &'a [u8]) -> Option<Self> {
        let mut parts = std::str::from_utf8(key).ok()?.splitn(4, '/');
        let group = match parts.next()? {
            "alloc" | "knarr" => return None,
            "core" => "",
            group => group,
        };
        Some(Self { group, plural: parts.next()?, namespace: parts.next()?, name: parts.next()? })
    }

    pub fn encode(&self) -> String {
        format!("{}{}/{}", self.prefix(), self.namespace, self.name)
    }

    /// The start of the keys of all objects of this kind.
    pub(crate) fn prefix(&self) -> String {
        format!("{}/{}/", if self.group.is_empty() { "core" } else { self.group }, self.plural)
    }
}

/// One version of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    pub value: Bytes,
    pub created: Revision,
    pub modified: Revision,
}

impl Version {
    pub(crate) fn of(record: &Record) -> Self {
        Self { value: record.value.clone(), created: record.create_revision, modified: record.mod_revision }
    }

    /// Returns the complete object as JSON. For a Secret whose encryption key is gone, only the name is known.
    /// `version` is the API version to use if the stored record names none.
    pub fn to_json(&self, object: &ObjectKey<'_>, kind: &str, version: &str) -> Vec<u8> {
        let header = stored::decode(&self.value).ok();
        let version = header.map(|header| header.version()).filter(|own| !own.is_empty()).unwrap_or(version);
        // A custom object's version is followed by a digest of its schema.
        let version = version.split('@').next().unwrap_or_default();
        let api_version = [object.group, version].join("/");
        let mut out = json::to_vec(&value!({ "kind": (kind), "apiVersion": (api_version.trim_start_matches('/')) }));
        let rest = match header {
            Some(header) => header.to_json(self.modified),
            None => json::to_vec(&value!({ "metadata": { "name": (object.name), "namespace": (object.namespace) } })),
        };
        out.pop();
        out.push(b',');
        out.extend(rest.iter().skip(1));
        out
    }

    fn is_terminating(&self) -> bool {
        stored::decode(&self.value).is_ok_and(|header| header.is_deleting())
    }

    pub fn into_record(self) -> Record {
        Record { value: self.value, create_revision: self.created, mod_revision: self.modified, version: 1, lease: 0 }
    }
}

/// One recorded change. A change with neither `before` nor `after` says that the object's history was erased.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedChange {
    pub revision: Revision,
    pub time: WallTime,
    pub key: Bytes,
    /// The encoded [`Author`]; empty if the write had none.
    pub author: Bytes,
    pub before: Option<Version>,
    pub after: Option<Version>,
    pub is_edit: bool,
    /// Whether the change is kept long-term. The other changes, called details, are dropped sooner.
    pub is_lasting: bool,
    /// Whether this is a Secret whose values are missing.
    pub values_lost: bool,
}

impl RecordedChange {
    /// Builds the record of a change. The time comes from `author`, or is `now` if the write has no author.
    pub(crate) fn new(
        revision: Revision,
        key: Bytes,
        (before, after): (Option<Version>, Option<Version>),
        author: Bytes,
        now: WallTime,
    ) -> Self {
        let known = Author::decode(&author).unwrap_or(Author { time: now, ..Author::default() });
        let time = known.time;
        let is_edit = known.class == Class::Edit;
        // Writes to a terminating object count as part of its deletion. They show the object as it was before its
        // finalizers ran, and who removed each finalizer.
        let is_deletion = after.as_ref().is_none_or(|after| known.class != Class::Status && after.is_terminating());
        let is_lasting = is_edit || (is_deletion && is_deletion_worth_keeping(&key, before.as_ref()));
        Self { revision, time, key, author, before, after, is_edit, is_lasting, values_lost: false }
    }

    pub fn object(&self) -> ObjectKey<'_> {
        ObjectKey::parse(&self.key).unwrap_or_default()
    }

    pub fn author(&self) -> Author<'_> {
        Author::decode(&self.author).unwrap_or_default()
    }

    /// The namespace whose history shows this change. A Namespace object is shown in its own history.
    pub(crate) fn shown_in(&self) -> &str {
        let object = self.object();
        if self.key.starts_with(NAMESPACES.as_bytes()) { object.name } else { object.namespace }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.revision.0);
        put_varint(out, self.time.0.cast_unsigned());
        let flags = [
            (self.before.is_some(), HAS_BEFORE),
            (self.after.is_some(), HAS_AFTER),
            (self.is_edit, EDIT),
            (self.is_lasting, LASTING),
            (self.values_lost, VALUES_LOST),
        ];
        out.push(flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).sum());
        put_bytes(out, &self.key);
        put_bytes(out, &self.author);
        for version in self.before.iter().chain(&self.after) {
            put_varint(out, version.created.0);
            put_varint(out, version.modified.0);
            put_bytes(out, &version.value);
        }
    }

    /// Decodes a change. The result shares the reader's buffer.
    pub(crate) fn decode(reader: &mut Reader) -> Result<Self, Malformed> {
        let revision = Revision(reader.read_counter()?);
        let time = WallTime(reader.varint()?.cast_signed());
        let flags = reader.byte()?;
        let key = reader.bytes()?;
        let author = reader.bytes()?;
        let mut version = |flag: u8| -> Result<_, Malformed> {
            if flags & flag == 0 {
                return Ok(None);
            }
            let created = Revision(reader.read_counter()?);
            let modified = Revision(reader.read_counter()?);
            Ok(Some(Version { created, modified, value: reader.bytes()? }))
        };
        Ok(Self {
            revision,
            time,
            key,
            author,
            before: version(HAS_BEFORE)?,
            after: version(HAS_AFTER)?,
            is_edit: flags & EDIT != 0,
            is_lasting: flags & LASTING != 0,
            values_lost: flags & VALUES_LOST != 0,
        })
    }

    /// Copies the bytes, so that the change no longer keeps its whole block in memory.
    pub(crate) fn with_copied_bytes(mut self) -> Self {
        let versions = self.before.iter_mut().chain(&mut self.after).map(|version| &mut version.value);
        for bytes in versions.chain([&mut self.key, &mut self.author]) {
            *bytes = Bytes::copy_from_slice(bytes);
        }
        self
    }

    pub(crate) fn value_bytes(&self) -> usize {
        self.before.iter().chain(&self.after).map(|version| version.value.len()).sum()
    }
}

/// Whether a deletion by a controller is a lasting change. Most are, because controllers delete the objects of a
/// deleted namespace, and an undo needs those objects long afterwards.
fn is_deletion_worth_keeping(key: &[u8], before: Option<&Version>) -> bool {
    let is_owned = || {
        let header = before.and_then(|version| stored::decode(&version.value).ok());
        header.is_some_and(|header| header.owner_uids().len() > 0)
    };
    let is_scheduled = |job: &Version| job.value.windows(CRON_JOB_OWNER.len()).any(|part| part == CRON_JOB_OWNER);
    let has_replaceable_kind = REPLACEABLE.iter().any(|prefix| key.starts_with(prefix.as_bytes()))
        || (key.starts_with(JOBS.as_bytes()) && before.is_some_and(is_scheduled));
    let is_replaceable = has_replaceable_kind && is_owned();
    !is_replaceable && !key.starts_with(EVENTS.as_bytes())
}
