//! Server-side apply and `metadata.managedFields`, with the semantics of structured-merge-diff.
//!
//! Every field of an object may have owners. [`update`] is called after any write except apply: the writer becomes the
//! owner of the fields that it changed. [`apply`] merges a configuration, and the writer becomes the owner of the
//! configuration's fields. Changing a field that another manager owns is a conflict, unless the writer uses force.
//! If the writer omits a field that it applied earlier, the field is removed unless another manager owns it.
//!
//! Knows: the type table (list types, keys, atomic parts), the entries of managedFields. Does not know: stores, HTTP,
//! defaults (the caller sets them on the result of [`apply`]), how versions are converted ([`Versions`] does that).
//!
//! The cost depends on the number of changed fields: equal parts are skipped, and an entry that owns none of the
//! changed fields is not parsed. Start reading at [`set`], then `walk`. Source: kube-apiserver
//! `managedfields/internal/`, structured-merge-diff v6.

mod apply;
mod configuration;
mod entries;
mod reset;
pub mod set;
mod shape;
#[cfg(test)]
mod tests;
mod versions;
mod walk;

use knarr_base::WallTime;
use knarr_value::{Str, Value};

pub use apply::apply;
pub use configuration::merge_configuration;
use entries::ManagerIdentity;
pub use entries::UPDATE_MANAGERS_MAX;
use versions::{ChangesByVersion, FieldChanges};
pub use versions::{Schema, Versions};

/// The field manager of a request, with the subresource and API version that it writes through.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manager {
    /// `fieldManager` of the request, otherwise the user agent up to its first `/`. An empty name is written as
    /// `unknown`.
    pub name: Str,
    /// The subresource, such as `status` or `scale`. Empty for the object itself.
    pub subresource: Str,
    /// The API version of the request, such as `apps/v1`.
    pub api_version: Str,
}

impl Manager {
    pub fn new(name: impl Into<Str>, subresource: impl Into<Str>, api_version: impl Into<Str>) -> Self {
        Manager { name: name.into(), subresource: subresource.into(), api_version: api_version.into() }
    }

    fn identity(&self, apply: bool) -> ManagerIdentity {
        let manager = if self.name.is_empty() { "unknown".into() } else { self.name.clone() };
        ManagerIdentity { manager, apply, api_version: self.api_version.clone(), subresource: self.subresource.clone() }
    }
}

/// One conflict of an apply: `field` is the path, `message` names the owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    pub field: String,
    pub message: String,
}

/// Why an apply was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// 409, reason Conflict, with causes of type FieldManagerConflict.
    #[error("{message}")]
    Conflicts { message: String, causes: Vec<Conflict> },
    /// 400 BadRequest.
    #[error("{0}")]
    BadRequest(String),
    /// 500 with this message: errors that Kubernetes does not classify, such as a field that is not in the schema.
    #[error("{0}")]
    Internal(String),
}

/// The maximum size in bytes of an error's list of conflicts or invalid fields. The limit is needed because each item
/// includes a path, and a path may be as long as the request.
const LISTED_BYTES_MAX: usize = 256 << 10;

const MANAGED_FIELDS: &[&str] = &["metadata", "managedFields"];

/// Update the managedFields of `new` after a create (`live` is None), or after an update or patch other than apply.
///
/// `new` and `live` are decoded and have defaults. The managedFields in `new` replace the stored ones if they are well
/// formed and the write is not to a subresource. An empty list, or one empty entry, removes all owners. As in
/// Kubernetes, this function never fails.
pub fn update(schema: Schema<'_>, live: Option<&Value>, mut new: Value, manager: &Manager, now: WallTime) -> Value {
    let given = new.remove_path(MANAGED_FIELDS);
    let stored = live.and_then(|l| l.path(MANAGED_FIELDS)).and_then(Value::as_list);
    // A new object is compared with Go's zero object, which already contains empty structs such as `spec`. So `spec`
    // itself does not count as added, and nobody owns it.
    let empty = if live.is_none() { schema.zero_object() } else { Value::Null };
    let old = live.unwrap_or(&empty);
    let mut list = starting_entries(given, stored, !manager.subresource.is_empty());
    // Tracking starts at creation. An existing object without managedFields stays untracked until its next apply.
    let creating = old.str_at(&["metadata", "uid"]).is_empty();
    if !list.is_empty() || creating {
        take_ownership(schema, old, &new, &manager.identity(false), &mut list, now);
        entries::cap_update_managers(&mut list);
        entries::sort(&mut list);
    }
    set_managed_fields(&mut new, list);
    new
}

/// Makes the writer the owner of the fields that differ between `old` and `new`, and removes those fields from the
/// other managers' entries. Entries without fields are removed.
fn take_ownership(
    schema: Schema<'_>,
    old: &Value,
    new: &Value,
    writer: &ManagerIdentity,
    list: &mut Vec<Value>,
    now: WallTime,
) {
    let mut changes = ChangesByVersion::new(schema, &writer.api_version, &writer.subresource, old, new);
    let alone = list.is_empty();
    let mut taken_set = if alone { std::mem::take(&mut changes.own.taken) } else { changes.own.taken.clone() };
    taken_set.subtract(&reset::SERVER_MANAGED_FIELDS);
    list.retain_mut(|entry| {
        let FieldChanges { removed, taken } = changes.in_version(entry.str_at(&["apiVersion"]));
        let raw = entries::raw_field_set(entry);
        let own = writer.matches(entry);
        if own && taken_set.is_subset_of(raw) && !removed.intersects(raw) {
            return true;
        }
        if !own && !taken.intersects(raw) && !removed.intersects(raw) {
            return true;
        }
        let Ok(set) = entries::parse_field_set(entry) else { return false };
        let kept =
            if own { set.difference(removed).union(&taken_set) } else { set.difference(taken).difference(removed) };
        entries::set_fields(entry, &kept);
        !kept.is_empty()
    });
    if taken_set.is_empty() {
        return;
    }
    // Scale entries get no timestamp, because Kubernetes loses the timestamp when converting through the Scale object.
    let time = (writer.subresource != "scale").then_some(now);
    match (list.iter_mut().find(|e| writer.matches(e)), time) {
        (Some(entry), Some(now)) => entries::set_time(entry, now),
        (Some(_), None) => {}
        (None, time) => list.push(writer.new_entry(time, taken_set.to_value())),
    }
}

/// Compares two objects, ignoring their managedFields.
fn compare_objects(schema: Schema<'_>, old: &Value, new: &Value) -> walk::Difference {
    let mut diff = walk::compare(schema.types, schema.root_type(), old, new);
    if old.path(MANAGED_FIELDS) != new.path(MANAGED_FIELDS) {
        diff.removed = diff.removed.without_subtrees(&reset::MANAGED_FIELDS);
        diff.changed_or_added = diff.changed_or_added.without_subtrees(&reset::MANAGED_FIELDS);
    }
    diff
}

fn starting_entries(given: Option<Value>, stored: Option<&[Value]>, is_subresource: bool) -> Vec<Value> {
    let from_live = || stored.map_or_default(<[Value]>::to_vec);
    let Some(Value::List(given)) = given else { return from_live() };
    if is_subresource {
        return from_live();
    }
    if Some(given.as_slice()) == stored {
        return given;
    }
    if entries::is_reset_request(&given) {
        return Vec::new();
    }
    entries::decode(&given).unwrap_or_else(|_| from_live())
}

fn set_managed_fields(object: &mut Value, list: Vec<Value>) {
    if !list.is_empty() {
        object.set_path(MANAGED_FIELDS, Value::List(list));
    }
}

/// Restore the old timestamps if nothing else changed, because a write that changes nothing must not create a new
/// revision. Source: apiserver `handlers/fieldmanager/equality.go`.
pub fn keep_timestamps_if_unchanged(live: &Value, new: &mut Value) {
    let (Some(Value::List(old)), Some(Value::List(now))) = (live.path(MANAGED_FIELDS), new.path(MANAGED_FIELDS)) else {
        return;
    };
    let same_but_time = |a: &Value, b: &Value| match (a.as_map(), b.as_map()) {
        (Some(a), Some(b)) => {
            let plain = |m: &knarr_value::Map| m.iter().filter(|(k, _)| *k != "time").count();
            plain(a) == plain(b) && a.iter().all(|(k, v)| k == "time" || b.get(k) == Some(v))
        }
        _ => false,
    };
    if old.len() != now.len() || old.iter().zip(now).all(|(a, b)| a.get("time") == b.get("time")) {
        return;
    }
    // Start with the last field, the status, which is what most writes change.
    let is_changed = new.entries().rev().any(|(name, value)| name != "metadata" && live.get(name) != Some(value));
    if is_changed || !old.iter().zip(now).all(|(a, b)| same_but_time(a, b)) {
        return;
    }
    let restored = Value::List(old.clone());
    let changed = new.path_mut(MANAGED_FIELDS).map(|slot| std::mem::replace(slot, restored));
    if live != new
        && let (Some(slot), Some(changed)) = (new.path_mut(MANAGED_FIELDS), changed)
    {
        *slot = changed;
    }
}
