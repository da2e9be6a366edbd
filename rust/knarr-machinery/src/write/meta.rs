//! metadata: names, uids, timestamps, fields that clients may not set, and the rules that apply to every kind.

use std::collections::BTreeSet;

use knarr_base::WallTime;
use knarr_base::rng::SUFFIX_ALPHABET;
pub(crate) use knarr_schema::metadata::*;
use knarr_value::Value;

use crate::machinery::Machinery;
use crate::registry::KindEntry;
use crate::status::Status;

/// A generated name has at most 63 bytes, so prefixes are truncated to 58.
const GENERATED_PREFIX_MAX: usize = 58;

/// A random (version 4) UUID.
pub(crate) fn uuid(machinery: &Machinery) -> String {
    random_uuid(|| machinery.random())
}

/// Truncates a time to whole seconds, the precision of an object's timestamps.
pub(crate) fn second(time: WallTime) -> i64 {
    time.0.div_euclid(1_000_000)
}

/// `generateName` followed by five random characters.
pub(crate) fn generated_name(machinery: &Machinery, prefix: &str) -> String {
    let mut end = prefix.len().min(GENERATED_PREFIX_MAX);
    while !prefix.is_char_boundary(end) {
        end -= 1;
    }
    let mut name = prefix[..end].to_owned();
    let mut bits = machinery.random();
    for _ in 0..5 {
        name.push(char::from(SUFFIX_ALPHABET[(bits % SUFFIX_ALPHABET.len() as u64) as usize]));
        bits /= SUFFIX_ALPHABET.len() as u64;
    }
    name
}

/// Sets the namespace if the body has none, and removes it for cluster-scoped kinds. Errors: 400 if the body's
/// namespace differs from the request's.
pub(crate) fn ensure_namespace(entry: &KindEntry, namespace: &str, value: &mut Value) -> Result<(), Status> {
    let expected = if entry.compiled.namespaced { namespace } else { "" };
    let given = text(value, "namespace");
    if given == expected {
        return Ok(());
    }
    if expected.is_empty() {
        remove(value, "namespace");
        return Ok(());
    }
    if given.is_empty() {
        set(value, "namespace", expected);
        return Ok(());
    }
    Err(Status::bad_request("the namespace of the provided object does not match the namespace sent on the request"))
}

/// Checks that the body's name equals the name in the path. Errors: 400.
pub(crate) fn check_name(value: &Value, name_on_url: &str) -> Result<(), Status> {
    let given = name(value);
    if given.is_empty() {
        return Err(Status::bad_request(format!(
            "the name of the object ({name_on_url} based on URL) was undeterminable: name must be provided"
        )));
    }
    if given != name_on_url {
        return Err(Status::bad_request(format!(
            "the name of the object ({given}) does not match the name on the URL ({name_on_url})"
        )));
    }
    Ok(())
}

/// Removes fields that clients may not set on create.
pub(crate) fn wipe_system_fields(value: &mut Value) {
    let map = metadata(value);
    for field in
        ["uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "selfLink", "resourceVersion"]
    {
        map.remove(field);
    }
}

pub(crate) fn fill_system_fields(value: &mut Value, uid: &str, now: WallTime) {
    set(value, "uid", uid);
    set(value, "creationTimestamp", timestamp(now));
}

/// Removes duplicate owner references; returns Kubernetes' warning about them.
pub(crate) fn dedup_owners(value: &mut Value) -> Option<String> {
    let owners = value.path_mut(&["metadata", "ownerReferences"])?.as_list_mut()?;
    let mut seen: BTreeSet<Vec<u8>> = BTreeSet::new();
    let mut twice: Vec<String> = Vec::new();
    owners.retain(|owner| {
        // Decoded fields are in the type's order, so equal references have equal texts.
        let new = seen.insert(knarr_value::json::to_vec(owner));
        if !new {
            twice.push(owner.str_at(&["uid"]).to_owned());
        }
        new
    });
    (!twice.is_empty()).then(|| {
        format!(
            ".metadata.ownerReferences contains duplicate entries; API server dedups owner references in 1.20+, and may \
             reject such requests as early as 1.24; please fix your requests; duplicate UID(s) observed: {}",
            twice.join(", ")
        )
    })
}
