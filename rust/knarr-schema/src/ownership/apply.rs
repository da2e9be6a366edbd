//! Server-side apply of one configuration.

use knarr_base::WallTime;
use std::collections::BTreeMap;

use knarr_value::{Str, TypeTable, Value, json};

use super::entries::{self, ManagerIdentity};
use super::set::{Set, format_path};
use super::shape::TypeRef;
use super::versions::{ChangesByVersion, FieldChanges};
use super::{
    ApplyError, Conflict, LISTED_BYTES_MAX, MANAGED_FIELDS, Manager, Schema, reset, set_managed_fields, take_ownership,
    walk,
};

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// Maximum total size in bytes of an object's annotations.
const ANNOTATIONS_BYTES_MAX: usize = 256 * 1024;

/// Merge `config` into `live` (an empty map, or null, if this apply creates the object). Returns the merged object with
/// its managedFields. The caller then sets defaults, decodes and validates it.
///
/// `config` must not be decoded yet, because apply has its own error for fields that are not in the schema. Fails on a
/// conflict without `force`. Also fails if `config` is of another kind, has managedFields, or does not fit the schema.
pub fn apply(
    schema: Schema<'_>,
    live: &Value,
    config: &Value,
    manager: &Manager,
    force: bool,
    now: WallTime,
) -> Result<Value, ApplyError> {
    check_kind(schema, config, manager)?;
    if config.path(MANAGED_FIELDS).is_some_and(|v| !v.is_null()) {
        return Err(ApplyError::BadRequest("metadata.managedFields must be nil".into()));
    }
    let mut old = if live.as_map().is_some() { live.clone() } else { Value::Map(Default::default()) };
    let managed = old.remove_path(MANAGED_FIELDS);
    let managed = managed.as_ref().and_then(Value::as_list).unwrap_or_default();
    let mut list =
        entries::decode(managed).map_err(|e| ApplyError::Internal(format!("failed to decode managed fields: {e}")))?;
    if list.is_empty() && old.as_map().is_some_and(|m| !m.is_empty()) {
        let empty = schema.zero_object();
        let before = Manager { name: "before-first-apply".into(), ..manager.clone() };
        take_ownership(schema, &empty, &old, &before.identity(false), &mut list, now);
        entries::cap_update_managers(&mut list);
    }
    if let Some(text) = describe_schema_errors(schema, config) {
        return Err(ApplyError::Internal(format!(
            "failed to create typed patch object ({}): {text}",
            describe_object(config)
        )));
    }
    let applier = Applier { schema, old: &old, config, who: manager.identity(true), now };
    let (mut merged, list) = match applier.run(list.clone(), force) {
        Err(ApplyFailure::Conflicts(conflicts)) if manager.name == "kubectl" => {
            match fields_from_last_applied(schema, &old, &manager.api_version) {
                Some(allowed) => {
                    let rest: ConflictsByManager =
                        conflicts.into_iter().map(|(who, set)| (who, set.difference(&allowed))).collect();
                    if rest.iter().any(|(_, set)| !set.is_empty()) {
                        return Err(conflict_error(rest));
                    }
                    applier.run(list, true).map_err(ApplyFailure::into_error)?
                }
                None => return Err(conflict_error(conflicts)),
            }
        }
        other => other.map_err(ApplyFailure::into_error)?,
    };
    if manager.name == "kubectl" {
        sync_last_applied(&mut merged, config);
    }
    set_managed_fields(&mut merged, list);
    Ok(merged)
}

/// Lists the parts of a configuration that do not fit the schema; None if all fit.
pub(super) fn describe_schema_errors(schema: Schema<'_>, config: &Value) -> Option<String> {
    match &walk::schema_errors(schema.types, schema.root_type(), config)[..] {
        [] => None,
        [only] => Some(only.clone()),
        all => Some(format!("errors:\n  {}", all.join("\n  "))),
    }
}

fn describe_object(config: &Value) -> String {
    let (namespace, name) = (config.str_at(&["metadata", "namespace"]), config.str_at(&["metadata", "name"]));
    format!("{namespace}/{name}; {}", format_gvk(config.str_at(&["apiVersion"]), config.str_at(&["kind"])))
}

/// Formats a group, version and kind as Go does: `apps/v1, Kind=Deployment`, `/v1, Kind=Pod`.
fn format_gvk(api_version: &str, kind: &str) -> String {
    let slash = if api_version.contains('/') { "" } else { "/" };
    format!("{slash}{api_version}, Kind={kind}")
}

fn check_kind(schema: Schema<'_>, config: &Value, manager: &Manager) -> Result<(), ApplyError> {
    let (api_version, kind) = (config.str_at(&["apiVersion"]), config.str_at(&["kind"]));
    if api_version != manager.api_version || kind != schema.kind() {
        return Err(ApplyError::BadRequest(format!("invalid object type: {}", format_gvk(api_version, kind))));
    }
    Ok(())
}

/// The conflicting fields of each manager.
type ConflictsByManager = Vec<(ManagerIdentity, Set)>;

enum ApplyFailure {
    Conflicts(ConflictsByManager),
    InvalidFieldSet(String),
}

impl ApplyFailure {
    fn into_error(self) -> ApplyError {
        match self {
            ApplyFailure::Conflicts(found) => conflict_error(found),
            ApplyFailure::InvalidFieldSet(text) => ApplyError::Internal(text),
        }
    }
}

struct Applier<'a> {
    schema: Schema<'a>,
    old: &'a Value,
    config: &'a Value,
    who: ManagerIdentity,
    now: WallTime,
}

impl Applier<'_> {
    fn run(&self, mut list: Vec<Value>, force: bool) -> Result<(Value, Vec<Value>), ApplyFailure> {
        let (types, type_ref) = (self.schema.types, self.schema.root_type());
        let own = self.who.api_version.as_str();
        let merged = walk::merge(types, type_ref, Some(self.old), Some(self.config)).unwrap_or_default();
        let writable = self.schema.writable_fields(&self.who.subresource);
        let set = writable.filter(walk::paths_of(types, type_ref, self.config));
        let parse = |entry: &Value| entries::parse_field_set(entry).map_err(ApplyFailure::InvalidFieldSet);
        let mut last = None;
        let mut sets: Vec<(ManagerIdentity, Set)> = Vec::with_capacity(list.len() + 1);
        for entry in &list {
            let parsed = parse(entry)?;
            if self.who.matches(entry) {
                last = Some((Str::from(entry.str_at(&["apiVersion"])), parsed));
            } else {
                sets.push((ManagerIdentity::from_entry(entry), parsed));
            }
        }
        let merged = match last {
            Some((version, last)) if !last.is_empty() => {
                let mut owned = BTreeMap::new();
                owned.insert(own, set.clone());
                for (who, theirs) in &sets {
                    // If a manager's version is not served, read its fields in the request's version.
                    let version =
                        self.schema.other_version(own, &who.api_version).map_or(own, |_| who.api_version.as_str());
                    let together = owned.remove(version).unwrap_or_default().union(theirs);
                    owned.insert(version, together);
                }
                self.remove_abandoned_fields(merged, &version, &last, &owned)
            }
            _ => merged,
        };
        let mut changes = ChangesByVersion::new(self.schema, own, &self.who.subresource, self.old, &merged);
        let mut conflicts: ConflictsByManager = Vec::new();
        sets.sort_by_cached_key(|(who, _)| who.sort_key());
        for (who, have) in &sets {
            let taken = &changes.in_version(&who.api_version).taken;
            conflicts.push((who.clone(), have.intersection(taken)));
        }
        if !force && conflicts.iter().any(|(_, set)| !set.is_empty()) {
            return Err(ApplyFailure::Conflicts(conflicts));
        }
        list.retain_mut(|entry| {
            let FieldChanges { removed, taken } = changes.in_version(entry.str_at(&["apiVersion"]));
            if self.who.matches(entry)
                || (!taken.intersects(entries::raw_field_set(entry))
                    && !removed.intersects(entries::raw_field_set(entry)))
            {
                return true;
            }
            let Ok(have) = entries::parse_field_set(entry) else { return false };
            let kept = have.difference(taken).difference(removed);
            entries::set_fields(entry, &kept);
            !kept.is_empty()
        });
        let set = set.difference(&reset::SERVER_MANAGED_FIELDS);
        // As in Kubernetes, update the entry's timestamp only if the apply changes the object.
        let changed = merged != *self.old;
        let position = list.iter().position(|e| self.who.matches(e));
        match (set.is_empty(), position) {
            (true, Some(at)) => {
                list.remove(at);
            }
            (true, None) => {}
            (false, Some(at)) => {
                let entry = &mut list[at];
                entries::set_fields(entry, &set);
                if let Some(map) = entry.as_map_mut() {
                    map.insert("apiVersion", self.who.api_version.clone());
                }
                if changed {
                    entries::set_time(entry, self.now);
                }
            }
            (false, None) => list.push(self.who.new_entry(changed.then_some(self.now), set.to_value())),
        }
        entries::sort(&mut list);
        Ok((merged, list))
    }

    /// Removes the fields of the previous apply (`last`) that this apply omits, unless another manager owns them.
    /// `owned` has one field set per API version.
    fn remove_abandoned_fields(&self, merged: Value, version: &str, last: &Set, owned: &BTreeMap<&str, Set>) -> Value {
        let own = self.who.api_version.as_str();
        let version = self.schema.other_version(own, version).map_or(own, |_| version);
        let before = self.convert(own, version, merged.clone());
        let last = before.with_named_fields(last);
        let mut pruned = (version, before.without_paths(&last));
        // Add back the fields that this configuration or another manager owns.
        for (at, owned) in owned {
            let all = self.convert(own, at, merged.clone());
            let left = self.convert(pruned.0, at, pruned.1);
            let gone = all.paths().difference(&left.paths().union(&all.with_named_fields(owned)));
            pruned = (*at, all.without_paths(&gone));
        }
        // Also add back fields that were removed with their parent but were never applied.
        let left = self.convert(pruned.0, version, pruned.1);
        let gone = before.paths().difference(&left.paths()).intersection(&last);
        self.schema.convert(before.without_paths(&gone), version, own)
    }

    /// Convert an object from version `from` to version `to`.
    fn convert(&self, from: &str, to: &str, object: Value) -> TypedObject<'_> {
        let schema = self.schema.other_version(&self.who.api_version, to).map_or(self.schema, |(schema, _)| schema);
        TypedObject { types: schema.types, type_ref: schema.root_type(), object: self.schema.convert(object, from, to) }
    }
}

/// An object and its schema.
struct TypedObject<'a> {
    types: &'a TypeTable,
    type_ref: TypeRef<'a>,
    object: Value,
}

impl TypedObject<'_> {
    fn with_named_fields(&self, set: &Set) -> Set {
        walk::with_named_fields(self.types, self.type_ref, set)
    }

    fn paths(&self) -> Set {
        self.with_named_fields(&walk::paths_of(self.types, self.type_ref, &self.object))
    }

    fn without_paths(&self, gone: &Set) -> Value {
        walk::remove(self.types, self.type_ref, &self.object, gone).unwrap_or_default()
    }
}

fn conflict_error(conflicts: ConflictsByManager) -> ApplyError {
    let (mut causes, mut lines) = (Vec::new(), Vec::new());
    let (mut count, mut bytes) = (0, 0);
    for (who, set) in &conflicts {
        let mut heading = Some(format!("conflicts with {}:", who.describe()));
        set.for_each_path(&mut |path| {
            count += 1;
            if bytes < LISTED_BYTES_MAX {
                let cause = Conflict { field: format_path(path), message: format!("conflict with {}", who.describe()) };
                bytes += cause.field.len() + cause.message.len();
                lines.extend(heading.take().into_iter().chain([format!("- {}", cause.field)]));
                causes.push(cause);
            }
        });
    }
    let message = match &causes[..] {
        [only] if count == 1 => format!("Apply failed with 1 conflict: {}: {}", only.message, only.field),
        _ => format!("Apply failed with {count} conflicts: {}", lines.join("\n")),
    };
    ApplyError::Conflicts { message, causes }
}

/// Returns the fields that are unchanged since kubectl's client-side apply wrote them. A server-side apply may take
/// over these fields from their old manager without force.
fn fields_from_last_applied(schema: Schema<'_>, live: &Value, api_version: &str) -> Option<Set> {
    let (types, type_ref) = (schema.types, schema.root_type());
    let text = live.path(&["metadata", "annotations", LAST_APPLIED])?.as_str()?;
    let last = json::parse(text.as_bytes()).ok()?.value;
    let fits = last.str_at(&["apiVersion"]) == api_version && walk::schema_errors(types, type_ref, &last).is_empty();
    if !fits {
        return None;
    }
    let diff = walk::compare(types, type_ref, &last, live);
    Some(walk::paths_of(types, type_ref, &last).difference(&diff.changed_or_added).difference(&diff.removed))
}

/// Keeps kubectl's last-applied annotation up to date, so that a user can switch back to client-side apply.
fn sync_last_applied(merged: &mut Value, config: &Value) {
    let path = &["metadata", "annotations", LAST_APPLIED];
    if merged.str_at(path).is_empty() {
        return;
    }
    let mut config = config.clone();
    config.remove_path(path);
    crate::custom::prune::sort_recursively(&mut config);
    let mut bytes = json::to_vec(&config);
    bytes.push(b'\n');
    let Some(annotations) = merged.path_mut(&path[..2]).and_then(Value::as_map_mut) else { return };
    annotations.insert(LAST_APPLIED, Str::from(String::from_utf8_lossy(&bytes)));
    let size: usize = annotations.iter().map(|(k, v)| k.len() + v.as_str().map_or(0, str::len)).sum();
    if size > ANNOTATIONS_BYTES_MAX {
        annotations.remove(LAST_APPLIED);
    }
}
