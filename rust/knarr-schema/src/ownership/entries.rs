//! Reads and edits the entries of an object's `metadata.managedFields`. Entries that do not change are not touched.
//!
//! An entry is identified by manager, operation and subresource, and for updates also by its apiVersion. Entries stay
//! in their JSON form, so a field set is parsed only if an operation changes it. Source: apimachinery
//! `managedfields/internal/{managedfields,capmanagers}.go`.

use std::collections::BTreeMap;

use knarr_base::WallTime;
use knarr_value::{Map, Str, Value};

use super::set::Set;
use crate::metadata::timestamp;

/// The maximum number of Update entries per object; older ones are merged (kube-apiserver's DefaultMaxUpdateManagers).
pub const UPDATE_MANAGERS_MAX: usize = 10;
const ANCIENT_MANAGER: &str = "ancient-changes";

/// Identifies the manager of a managedFields entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ManagerIdentity {
    pub manager: Str,
    pub apply: bool,
    pub api_version: Str,
    pub subresource: Str,
}

impl ManagerIdentity {
    pub fn from_entry(entry: &Value) -> ManagerIdentity {
        let text = |name: &str| Str::from(entry.get(name).and_then(Value::as_str).unwrap_or_default());
        let apply = entry.get("operation").and_then(Value::as_str) == Some("Apply");
        ManagerIdentity {
            manager: text("manager"),
            apply,
            api_version: text("apiVersion"),
            subresource: text("subresource"),
        }
    }

    /// The fields that identify an entry, as a sortable key.
    fn key(&self) -> (&str, bool, &str, &str) {
        let version = if self.apply { "" } else { self.api_version.as_str() };
        (&self.manager, self.apply, &self.subresource, version)
    }

    pub fn matches(&self, entry: &Value) -> bool {
        let text = |name: &str| entry.get(name).and_then(Value::as_str).unwrap_or_default();
        text("manager") == self.manager
            && (text("operation") == "Apply") == self.apply
            && text("subresource") == self.subresource
            && (self.apply || text("apiVersion") == self.api_version)
    }

    /// Returns the identifying fields as JSON, which is the key that Kubernetes sorts managers by.
    pub fn sort_key(&self) -> String {
        let mut out = format!("{{\"manager\":\"{}\",\"operation\":\"{}\"", self.manager, self.operation());
        if !self.apply {
            out.push_str(&format!(",\"apiVersion\":\"{}\"", self.api_version));
        }
        if !self.subresource.is_empty() {
            out.push_str(&format!(",\"subresource\":\"{}\"", self.subresource));
        }
        out.push('}');
        out
    }

    pub fn operation(&self) -> &'static str {
        if self.apply { "Apply" } else { "Update" }
    }

    /// Describes the manager in conflict messages: `"kubectl" with subresource "scale" using apps/v1`.
    pub fn describe(&self) -> String {
        let mut out = crate::error::quote(&self.manager);
        if !self.subresource.is_empty() {
            out.push_str(&format!(" with subresource {}", crate::error::quote(&self.subresource)));
        }
        if !self.apply {
            out.push_str(&format!(" using {}", self.api_version));
        }
        out
    }

    /// Creates a managedFields entry for this manager, with its fields in canonical order.
    pub fn new_entry(&self, time: Option<WallTime>, fields: Value) -> Value {
        let mut map = Map::with_capacity(7);
        map.insert("manager", self.manager.clone());
        map.insert("operation", self.operation());
        map.insert("apiVersion", self.api_version.clone());
        if let Some(time) = time {
            map.insert("time", timestamp(time));
        }
        map.insert("fieldsType", "FieldsV1");
        map.insert("fieldsV1", fields);
        if !self.subresource.is_empty() {
            map.insert("subresource", self.subresource.clone());
        }
        Value::Map(map)
    }
}

pub(super) fn raw_field_set(entry: &Value) -> &Value {
    entry.get("fieldsV1").unwrap_or(&Value::Null)
}

pub(super) fn parse_field_set(entry: &Value) -> Result<Set, String> {
    Set::from_value(raw_field_set(entry))
}

pub(super) fn set_fields(entry: &mut Value, set: &Set) {
    if let Some(map) = entry.as_map_mut() {
        map.insert("fieldsV1", set.to_value());
    }
}

pub(super) fn set_time(entry: &mut Value, now: WallTime) {
    if entry.get("time").is_some() {
        return entry.set_path(&["time"], timestamp(now));
    }
    let fields = entry.get("fieldsV1").cloned().unwrap_or_default();
    *entry = ManagerIdentity::from_entry(entry).new_entry(Some(now), fields);
}

/// Validates entries from a client and brings them into canonical form. Errors are those of DecodeManagedFields.
pub(super) fn decode(list: &[Value]) -> Result<Vec<Value>, String> {
    let identities: Vec<ManagerIdentity> = list.iter().map(ManagerIdentity::from_entry).collect();
    let mut positions = BTreeMap::new();
    let mut out: Vec<Value> = Vec::with_capacity(list.len());
    for (i, entry) in list.iter().enumerate() {
        let text = |name: &str| entry.get(name).and_then(Value::as_str).unwrap_or_default();
        if !matches!(text("operation"), "Apply" | "Update") {
            return Err("operation must be `Apply` or `Update`".into());
        }
        if text("apiVersion").is_empty() {
            return Err("apiVersion must not be empty".into());
        }
        match text("fieldsType") {
            "FieldsV1" => {}
            "" => return Err(format!("missing fieldsType in managed fields entry {i}")),
            other => {
                return Err(format!("invalid fieldsType {} in managed fields entry {i}", crate::error::quote(other)));
            }
        }
        let set =
            parse_field_set(entry).map_err(|e| format!("error decoding versioned set: error decoding set: {e}"))?;
        let mut entry = entry.clone();
        set_fields(&mut entry, &set);
        let position = *positions.entry(identities[i].key()).or_insert(out.len());
        match out.get_mut(position) {
            Some(slot) => *slot = entry,
            None => out.push(entry),
        }
    }
    Ok(out)
}

/// Whether a client wants to reset all owners: with an empty list, or a list with one empty entry.
pub(super) fn is_reset_request(list: &[Value]) -> bool {
    match list {
        [] => true,
        [one] => one.as_map().is_some_and(|m| m.values().all(Value::is_empty)),
        _ => false,
    }
}

/// Sorts managedFields entries for storage: Apply before Update, then by time, manager, version and subresource.
pub(super) fn sort(list: &mut [Value]) {
    fn key(entry: &Value) -> [&str; 5] {
        ["operation", "time", "manager", "apiVersion", "subresource"]
            .map(|name| entry.get(name).and_then(Value::as_str).unwrap_or_default())
    }
    if !list.is_sorted_by(|a, b| key(a) <= key(b)) {
        list.sort_by(|a, b| key(a).cmp(&key(b)));
    }
}

/// Merges the oldest Update entries into one entry per version, until at most [`UPDATE_MANAGERS_MAX`] are left.
pub(super) fn cap_update_managers(list: &mut Vec<Value>) {
    let mut length = list.iter().filter(|entry| entry.str_at(&["operation"]) != "Apply").count();
    if length <= UPDATE_MANAGERS_MAX {
        return;
    }
    let time = |e: &Value| Str::from(e.get("time").and_then(Value::as_str).unwrap_or_default());
    let mut oldest: Vec<(Str, String, ManagerIdentity)> = list
        .iter()
        .filter_map(|e| Some(ManagerIdentity::from_entry(e)).filter(|i| !i.apply).map(|i| (time(e), i.sort_key(), i)))
        .collect();
    oldest.sort_by(|a, b| (&a.0, &a.1).cmp(&(&b.0, &b.1)));
    let mut slots: Vec<Option<Value>> = std::mem::take(list).into_iter().map(Some).collect();
    let identities: Vec<ManagerIdentity> = slots.iter().flatten().map(ManagerIdentity::from_entry).collect();
    let mut positions = BTreeMap::new();
    for (position, identity) in identities.iter().enumerate() {
        positions.entry(identity.key()).or_insert(position);
    }
    let mut take = |identity: &ManagerIdentity| {
        positions.get(&identity.key()).and_then(|position: &usize| slots[*position].take())
    };
    let mut first_of: BTreeMap<&str, &ManagerIdentity> = BTreeMap::new();
    let mut buckets: BTreeMap<&str, MergedUpdateEntry> = BTreeMap::new();
    for (_, _, identity) in &oldest {
        if length <= UPDATE_MANAGERS_MAX {
            break;
        }
        let version = identity.api_version.as_str();
        let Some(first) = first_of.get(version) else {
            first_of.insert(version, identity);
            continue;
        };
        let bucket = buckets.entry(version).or_insert_with(|| {
            let identity = ManagerIdentity {
                manager: ANCIENT_MANAGER.into(),
                apply: false,
                api_version: version.into(),
                subresource: Str::default(),
            };
            let older = take(&identity).or_else(|| take(first));
            MergedUpdateEntry {
                set: older.as_ref().map(parse_field_set).and_then(Result::ok).unwrap_or_default(),
                identity,
                time: None,
            }
        });
        let Some(this) = take(identity) else { continue };
        bucket.set = std::mem::take(&mut bucket.set).union(&parse_field_set(&this).unwrap_or_default());
        bucket.time = this.get("time").cloned();
        length -= 1;
    }
    list.extend(slots.into_iter().flatten());
    list.extend(buckets.into_values().map(MergedUpdateEntry::into_entry));
}

/// A managedFields entry that combines the oldest Update entries of one API version.
struct MergedUpdateEntry {
    identity: ManagerIdentity,
    set: Set,
    time: Option<Value>,
}

impl MergedUpdateEntry {
    fn into_entry(self) -> Value {
        let mut entry = self.identity.new_entry(None, self.set.to_value());
        if let (Some(map), Some(when)) = (entry.as_map_mut(), self.time) {
            // The time goes after manager, operation and apiVersion.
            map.insert_at(3, "time", when);
        }
        entry
    }
}
