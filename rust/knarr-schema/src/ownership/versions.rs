//! The managers of one object may use different API versions, so a write's changes are computed in each manager's
//! version.

use std::collections::BTreeMap;

use knarr_value::{Map, Str, TypeId, TypeTable, Value};

use super::compare_objects;
use super::reset::{self, WritableFields};
use super::set::Set;
use super::shape::TypeRef;
use crate::custom::CustomKind;

/// The served versions of a kind.
pub trait Versions {
    /// Returns a version's schema, or None if the version is not served. If a manager's version is not served, its
    /// fields are read in the request's version.
    fn schema(&self, api_version: &str) -> Option<Schema<'_>>;
    /// Convert an object from one served version to another.
    fn convert(&self, object: &Value, from: &str, to: &str) -> Value;
}

/// The schema of an object's version, and the other versions of its kind.
#[derive(Clone, Copy)]
pub struct Schema<'a> {
    pub types: &'a TypeTable,
    root: RootSchema<'a>,
    versions: Option<&'a dyn Versions>,
}

#[derive(Clone, Copy)]
enum RootSchema<'a> {
    Type(TypeId),
    /// A custom kind and its name.
    Custom(&'a CustomKind, &'a str),
}

impl<'a> Schema<'a> {
    /// Creates the schema of a built-in type, without other versions.
    pub fn new(types: &'a TypeTable, id: TypeId) -> Self {
        Self { types, root: RootSchema::Type(id), versions: None }
    }

    /// Creates the schema of the custom kind named `kind`.
    pub fn custom(types: &'a TypeTable, custom: &'a CustomKind, kind: &'a str) -> Self {
        Self { types, root: RootSchema::Custom(custom, kind), versions: None }
    }

    /// The type of the whole object.
    pub(super) fn root_type(&self) -> TypeRef<'a> {
        match self.root {
            RootSchema::Type(id) => TypeRef::Type(id),
            RootSchema::Custom(custom, _) => TypeRef::Node(custom.root_schema(), custom.metadata_type()),
        }
    }

    /// The name of the kind.
    pub(super) fn kind(&self) -> &'a str {
        match self.root {
            RootSchema::Type(id) => self.types.get(id).name.rsplit('.').next().unwrap_or_default(),
            RootSchema::Custom(_, kind) => kind,
        }
    }

    /// The empty object that a new object is compared with.
    pub(super) fn zero_object(&self) -> Value {
        Value::Map(match self.root {
            RootSchema::Type(id) => self.types.zero_struct(id),
            RootSchema::Custom(..) => Map::new(),
        })
    }

    /// The fields that a write through a subresource can change.
    pub(super) fn writable_fields(&self, subresource: &str) -> WritableFields {
        match self.root {
            RootSchema::Type(id) => reset::writable_fields(self.types.get(id), subresource),
            RootSchema::Custom(custom, _) => reset::writable_custom_fields(custom.status, subresource),
        }
    }

    pub fn with_versions(self, versions: &'a dyn Versions) -> Self {
        Self { versions: Some(versions), ..self }
    }

    /// Returns the schema of `version`, and the converter between versions. Returns None if `version` equals `own` or
    /// is not served.
    pub(super) fn other_version(&self, own: &str, version: &str) -> Option<(Schema<'a>, &'a dyn Versions)> {
        let versions = self.versions.filter(|_| own != version)?;
        let schema = versions.schema(version)?;
        Some((Self { versions: self.versions, ..schema }, versions))
    }

    /// Convert an object from version `from` to version `to`.
    pub(super) fn convert(&self, object: Value, from: &str, to: &str) -> Value {
        match self.other_version(from, to) {
            Some((_, versions)) => versions.convert(&object, from, to),
            None => object,
        }
    }
}

/// The fields that a write removes or sets. Only fields that the write is allowed to change are included.
#[derive(Debug, Default)]
pub(super) struct FieldChanges {
    pub removed: Set,
    pub taken: Set,
}

/// The changes between an old and a new object, computed on demand for each API version.
pub(super) struct ChangesByVersion<'a> {
    schema: Schema<'a>,
    version: &'a str,
    subresource: &'a str,
    old: &'a Value,
    new: &'a Value,
    pub own: FieldChanges,
    others: BTreeMap<Str, FieldChanges>,
}

impl<'a> ChangesByVersion<'a> {
    /// Compares two objects, both in the API version `version`.
    pub fn new(schema: Schema<'a>, version: &'a str, subresource: &'a str, old: &'a Value, new: &'a Value) -> Self {
        let own = compute_change(schema, subresource, old, new);
        Self { schema, version, subresource, old, new, own, others: BTreeMap::new() }
    }

    /// Returns the change as a manager of this API version sees it.
    pub fn in_version(&mut self, version: &str) -> &FieldChanges {
        let Some((schema, versions)) = self.schema.other_version(self.version, version) else { return &self.own };
        self.others.entry(version.into()).or_insert_with(|| {
            let convert_to_version = |object: &Value| versions.convert(object, self.version, version);
            compute_change(schema, self.subresource, &convert_to_version(self.old), &convert_to_version(self.new))
        })
    }
}

fn compute_change(schema: Schema<'_>, subresource: &str, old: &Value, new: &Value) -> FieldChanges {
    let writable = schema.writable_fields(subresource);
    let diff = compare_objects(schema, old, new);
    FieldChanges { removed: writable.filter(diff.removed), taken: writable.filter(diff.changed_or_added) }
}
