//! Converts objects between their storage version and their served versions.
//!
//! Each served version declares its renamed fields, and a conversion for the rest. A record names the version that it
//! was written in. When the storage version changes, older records are converted on read, and rewritten by the next
//! update.

use std::sync::Arc;

use arc_swap::ArcSwap;
use knarr_schema::CompiledKind;
use knarr_schema::ownership::{Schema, Versions};
use knarr_value::{Map, Str, Value};

/// The served versions of one stored resource. The registry entries of these versions all share this list. The list
/// changes when a version is added or removed.
#[derive(Debug, Default)]
pub(crate) struct ServedVersions(ArcSwap<Vec<Arc<CompiledKind>>>);

impl ServedVersions {
    pub fn set(&self, kinds: Vec<Arc<CompiledKind>>) {
        self.0.store(Arc::new(kinds));
    }

    pub fn kinds(&self) -> Arc<Vec<Arc<CompiledKind>>> {
        self.0.load_full()
    }

    /// Converts the fields of a record to the form of `kind`. The record was written in `version` (empty: the stored
    /// version).
    pub fn convert_stored_fields(&self, kind: &CompiledKind, version: &str, fields: Map) -> Map {
        if let Some(custom) = &kind.custom {
            return custom.convert_record(version, fields);
        }
        let now = kind.storage.as_ref().map_or(kind.version.as_str(), |storage| &storage.version);
        if version.is_empty() || version == now {
            return from_stored(kind, fields);
        }
        from_stored(kind, self.to_storage_version(version, fields))
    }

    /// Converts the fields of a record to the current storage version.
    pub fn to_storage_version(&self, version: &str, fields: Map) -> Map {
        let kinds = self.0.load();
        let stored = kinds.iter().find(|kind| kind.storage.is_none());
        let then =
            stored.and_then(|stored| kinds.iter().find(|kind| kind.group == stored.group && kind.version == version));
        let (Some(stored), Some(then)) = (stored, then) else { return fields };
        match to_stored(then, &Value::Map(fields), stored) {
            Value::Map(fields) => fields,
            _ => Map::new(),
        }
    }

    /// Converts an object from the apiVersion `from` to the version of `kind`.
    pub fn convert(&self, kind: &CompiledKind, object: &Value, from: &str) -> Value {
        if let (Some(custom), Value::Map(fields)) = (&kind.custom, object) {
            let version = from.rsplit('/').next().unwrap_or(from);
            return Value::Map(custom.convert_record(version, fields.clone()));
        }
        VersionList(&self.0.load()).convert(object, from, &kind.api_version())
    }

    /// Calls `with` with the kind's schema. That schema can convert objects to the kind's other versions.
    pub fn with_schema<T>(&self, kind: &CompiledKind, with: impl FnOnce(Schema<'_>) -> T) -> T {
        let schema = schema_of(kind);
        let kinds = self.0.load();
        if kinds.len() < 2 {
            return with(schema);
        }
        with(schema.with_versions(&VersionList(&kinds)))
    }
}

pub(crate) fn schema_of(kind: &CompiledKind) -> Schema<'_> {
    match &kind.custom {
        Some(custom) => Schema::custom(&kind.types, custom, &kind.kind),
        None => Schema::new(&kind.types, kind.type_id),
    }
}

pub(crate) struct VersionList<'k>(pub &'k [Arc<CompiledKind>]);

impl<'k> VersionList<'k> {
    pub fn find(&self, api_version: &str) -> Option<&'k CompiledKind> {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        self.0.iter().find(|kind| kind.group == group && kind.version == version).map(|kind| &**kind)
    }
}

impl Versions for VersionList<'_> {
    fn schema(&self, api_version: &str) -> Option<Schema<'_>> {
        self.find(api_version).map(schema_of)
    }

    fn convert(&self, object: &Value, from: &str, to: &str) -> Value {
        let stored = self.0.iter().find(|kind| kind.storage.is_none());
        let (Some(from), Some(to), Some(stored)) = (self.find(from), self.find(to), stored) else {
            return object.clone();
        };
        match to_stored(from, object, stored) {
            Value::Map(fields) => Value::Map(from_stored(to, fields)),
            other => other,
        }
    }
}

/// Converts stored fields to the form of `kind`.
fn from_stored(kind: &CompiledKind, stored: Map) -> Map {
    let Some(storage) = &kind.storage else { return stored };
    let name = |stored_name: Str| {
        let renamed = storage.fields.iter().find(|(_, stored)| *stored == stored_name.as_str());
        renamed.map_or(stored_name.clone(), |(served_name, _)| Str::from(served_name))
    };
    let mut value = Value::Map(stored.into_iter().map(|(stored_name, field)| (name(stored_name), field)).collect());
    if let Some(conversion) = &kind.conversion {
        (conversion.from_stored)(&mut value);
    }
    match value {
        Value::Map(fields) => normalize_fields(kind, fields),
        _ => Map::new(),
    }
}

/// Converts an object of `kind` to the storage version `stored`.
pub(crate) fn to_stored(kind: &CompiledKind, value: &Value, stored: &CompiledKind) -> Value {
    let Some(storage) = &kind.storage else { return value.clone() };
    let name = |served_name: &Str| {
        let renamed = storage.fields.iter().find(|(own, _)| *own == served_name.as_str());
        renamed.map_or(served_name.clone(), |(_, stored_name)| Str::from(stored_name))
    };
    let fields = value.as_map().into_iter().flat_map(Map::iter);
    let mut value = Value::Map(fields.map(|(served_name, field)| (name(served_name), field.clone())).collect());
    if let Some(conversion) = &kind.conversion {
        (conversion.to_stored)(&mut value);
    }
    let Value::Map(fields) = value else { return value };
    let mut value = Value::Map(normalize_fields(stored, fields));
    if kind.conversion.is_some() {
        stored.apply_defaults(&mut value);
    }
    value
}

/// Sorts the fields into the order of the kind's type. Adds the zero values that the type always encodes, and removes
/// the zero values that the type omits.
fn normalize_fields(kind: &CompiledKind, mut fields: Map) -> Map {
    let types = &kind.types;
    let mut out = Map::with_capacity(fields.len() + 2);
    for field in &types.get(kind.type_id).fields {
        let zero = |value: &Value| value.is_empty() || *value == Value::Int(0);
        match fields.remove(&field.name) {
            Some(value) if field.elide_zero && zero(&value) => {}
            Some(value) => drop(out.insert(field.name.clone(), value)),
            None if field.always && !matches!(field.name.as_str(), "kind" | "apiVersion" | "metadata") => {
                out.insert(field.name.clone(), types.zero_value(field));
            }
            None => {}
        }
    }
    out
}
