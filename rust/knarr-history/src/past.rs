//! Reconstructs the objects at an earlier revision. If an object has changed since then, the first of those changes
//! holds the wanted version. Otherwise the current version is used.

use std::collections::BTreeMap;

use bytes::Bytes;
use knarr_base::{Revision, WallTime};
use knarr_machinery::author::LEASES;
use knarr_store::{KeySpace, Record};
use memchr::memmem;

use crate::change::{ObjectKey, Version};
use crate::error::Error;
use crate::index::Term;
use crate::secrets::SECRETS;
use crate::view::View;

impl View {
    /// Returns the objects of a kind at `revision`, which was current at `time`. An empty namespace or name in `wanted`
    /// means all. Secrets are decrypted, or left out if their key is gone.
    pub fn objects_at(
        &self,
        wanted: &ObjectKey<'_>,
        revision: Revision,
        time: WallTime,
    ) -> Result<Vec<(Bytes, Record)>, Error> {
        let (from, to, terms) = selection(wanted);
        if from.starts_with(LEASES) {
            return Ok(Vec::new());
        }
        let mut versions = self.replaced_versions((&from, &to), &terms, revision);
        self.parts.store.visit(KeySpace::Cluster, &from, &to, Some(self.revision), &mut |key, record| {
            if record.create_revision <= revision {
                versions.entry(key.clone()).or_insert_with(|| Version::of(record));
            }
            true
        })?;
        // The older part of the history has only lasting changes, so `revision` may be a revision from after `time`.
        // Filter out the objects that controllers created after `time`.
        let created_by = (revision < self.details_begin().revision).then(|| time.rfc3339());
        let mut objects = Vec::with_capacity(versions.len());
        for (key, mut version) in versions {
            if key.starts_with(SECRETS) {
                version.value = self.parts.host.decrypt(&key, &version).unwrap_or_default();
            }
            let is_too_young = created_by.as_ref().is_some_and(|time| was_created_after(&version.value, time));
            if !version.value.is_empty() && !is_too_young {
                objects.push((key, version.into_record()));
            }
        }
        Ok(objects)
    }

    /// Returns the keys of the wanted objects whose history was erased after `revision`. Their past is not known.
    pub fn erased_after(&self, wanted: &ObjectKey<'_>, revision: Revision) -> Vec<Bytes> {
        let (from, to, _) = selection(wanted);
        let erasures = self.erasures.0.range(Bytes::from(from)..Bytes::from(to));
        erasures.filter(|(_, erased_at)| **erased_at > revision).map(|(key, _)| key.clone()).collect()
    }

    /// Finds the objects that existed at `revision` and have changed since. Returns each object's version from before
    /// its first such change.
    fn replaced_versions(
        &self,
        (from, to): (&[u8], &[u8]),
        terms: &[Term],
        revision: Revision,
    ) -> BTreeMap<Bytes, Version> {
        let mut versions = BTreeMap::new();
        for segment in self.segments.iter().filter(|segment| segment.overlaps(revision, self.revision)) {
            segment.read(terms, |blocks| {
                for position in 0..blocks.count() {
                    for change in blocks.get(position)?.changes {
                        let is_wanted = change.revision > revision
                            && (from..to).contains(&&change.key[..])
                            && !versions.contains_key(&change.key)
                            && !self.erasures.applies_to(&change);
                        if let Some(before) = change.before.filter(|before| is_wanted && before.created <= revision) {
                            let value = Bytes::copy_from_slice(&before.value);
                            versions.insert(Bytes::copy_from_slice(&change.key), Version { value, ..before });
                        }
                    }
                }
                Ok(())
            });
        }
        versions
    }
}

/// Returns the key range of the wanted objects, and the index terms that find the blocks with their changes.
fn selection(wanted: &ObjectKey<'_>) -> (Vec<u8>, Vec<u8>, Vec<Term>) {
    if !wanted.name.is_empty() {
        let key = wanted.encode().into_bytes();
        return (key.clone(), [&key[..], b"\0"].concat(), vec![Term::object(&key)]);
    }
    let mut terms = vec![Term::resource(wanted)];
    let mut prefix = wanted.prefix();
    if !wanted.namespace.is_empty() {
        terms.push(Term::namespace(wanted.namespace));
        prefix = wanted.encode();
    }
    let end = [prefix.as_bytes(), b"\xff"].concat();
    (prefix.into_bytes(), end, terms)
}

/// Whether the object's creationTimestamp is after `time`. RFC 3339 times can be compared as strings.
fn was_created_after(object: &[u8], time: &str) -> bool {
    const FIELD: &[u8] = b"\"creationTimestamp\":\"";
    let created = memmem::find(object, FIELD).and_then(|at| object.get(at + FIELD.len()..)?.get(..time.len()));
    created.is_some_and(|created| created > time.as_bytes())
}
