//! A Secret's values reach the history only as the store's ciphertext, and stay there only until the key is rotated.

use bytes::Bytes;
use knarr_base::Revision;
use knarr_value::{Str, Value, stored};

use crate::change::{ObjectKey, RecordedChange};
use crate::host::Host;
use crate::index::Term;
use crate::segment::Segment;

pub(crate) const SECRETS: &[u8] = b"core/secrets/";
/// The record that names the current key.
pub(crate) const KEYRING: &[u8] = b"knarr/encryption/keyring";

/// Blanks a Secret's values if the store has the Secret in plain text.
pub(crate) fn remove_plain_values(change: &mut RecordedChange) {
    if !change.key.starts_with(SECRETS) {
        return;
    }
    for version in change.before.iter_mut().chain(&mut change.after) {
        // Ciphertext has no valid header, so a value that decodes is plain text.
        if let Ok(header) = stored::decode(&version.value) {
            version.value = without_values(&header).unwrap_or_default();
            change.values_lost = true;
        }
    }
}

fn without_values(secret: &stored::StoredRef<'_>) -> Option<Bytes> {
    let mut object = secret.to_value("").ok()?;
    // Blank the annotations too, because tools keep a copy of the whole manifest in an annotation.
    for path in [&["data"][..], &["stringData"], &["metadata", "annotations"]] {
        let values = object.path_mut(path).and_then(Value::as_map_mut).into_iter().flat_map(|map| map.values_mut());
        values.for_each(|value| *value = Value::from(""));
    }
    let fields: Vec<(Str, Str)> = secret.selectable_fields().map(|(name, value)| (name.into(), value.into())).collect();
    Some(stored::from_value(secret.version(), &object, &fields).into())
}

/// Empties the versions of a Secret that are encrypted with a retired key. That key may have leaked.
pub(crate) fn remove_retired_values(change: &mut RecordedChange, host: &dyn Host) {
    if !change.key.starts_with(SECRETS) {
        return;
    }
    for version in change.before.iter_mut().chain(&mut change.after) {
        if host.has_retired_key(&version.value) {
            version.value = Bytes::new();
            change.values_lost = true;
        }
    }
}

/// Whether [`remove_retired_values`] would alter any of the segment's changes up to a revision.
pub(crate) fn has_retired_values(segment: &Segment, host: &dyn Host, upto: Revision) -> bool {
    let is_retired = |change: &RecordedChange| {
        let mut versions = change.before.iter().chain(&change.after);
        let is_secret = change.key.starts_with(SECRETS);
        is_secret && change.revision <= upto && versions.any(|version| host.has_retired_key(&version.value))
    };
    let secrets = Term::resource(&ObjectKey { plural: "secrets", ..ObjectKey::default() });
    let found = segment.read(&[secrets], |blocks| {
        for position in 0..blocks.count() {
            if blocks.get(position)?.changes.iter().any(is_retired) {
                return Ok(true);
            }
        }
        Ok(false)
    });
    // Count an unreadable segment as a match, so that it is repaired and then checked again.
    found.unwrap_or(true)
}

/// Decrypts a Secret. A version that cannot be decrypted gets an empty value.
pub(crate) fn decrypt_change(change: &mut RecordedChange, host: &dyn Host) {
    if !change.key.starts_with(SECRETS) {
        return;
    }
    remove_retired_values(change, host);
    for version in change.before.iter_mut().chain(&mut change.after) {
        version.value = host.decrypt(&change.key, version).unwrap_or_default();
        change.values_lost |= version.value.is_empty();
    }
}
