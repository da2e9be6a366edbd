//! Custom kinds, compiled from CustomResourceDefinitions.
//!
//! A built-in kind has a type in the table; a custom one has a schema ([`Node`]) for each version. A schema says which
//! fields an object has, what their defaults are, what is valid, and how server-side apply merges lists and maps.
//! Everything else (metadata, subresources, admission, columns) works as for built-in kinds.
//!
//! Objects are pruned and stored in one version. Each stored record has a schema tag. The tag names the version and the
//! schema in use when the record was written. On a read, the object is pruned and defaulted again if the schema has
//! changed or another version is requested. If the CRD names a webhook, only the webhook converts between versions
//! ([`conversion`]).
//!
//! Start reading at [`CustomKind`], then [`node`].

pub mod cel_types;
pub mod check;
pub mod conversion;
pub mod formats;
pub mod jsonpath;
pub mod lists;
pub mod node;
mod old_items;
pub mod prune;
pub mod rules;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use knarr_value::types::{TypeId, TypeTable};
use knarr_value::{Map, Str, Value};

use crate::decode::{DecodeError, DecodedObject};
use crate::doc::{CustomDoc, to_value};
use crate::error::{CompileError, FieldError};
use crate::path::Path;
use crate::subresource::Subresource;
pub use node::Node;
use rules::Rules;

/// The type that all custom objects have in common.
pub const TYPE: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.PartialObjectMetadata";
const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";

/// The schema of one version.
#[derive(Debug)]
pub struct VersionSchema {
    name: Str,
    /// The tag of records written with this schema: the version, `@`, and a hash of the schema.
    tag: Str,
    root: Node,
    rules: Option<Rules>,
    /// Whether the status has a default. A create drops the status, so that default must be applied again afterwards.
    defaults_status: bool,
    expensive: bool,
}

/// The schemas and version settings of a compiled custom kind.
#[derive(Debug)]
pub struct CustomKind {
    own: Arc<VersionSchema>,
    /// All versions of the kind, served or not.
    versions: Vec<Arc<VersionSchema>>,
    /// The index of the storage version in `versions`.
    stored: usize,
    /// Whether the declaration marks this version as the storage version.
    is_storage: bool,
    is_served: bool,
    /// The CRD's `spec.conversion.webhook`.
    webhook: Option<Value>,
    meta: TypeId,
    /// Whether the kind has a `status` subresource.
    pub status: bool,
    /// specReplicasPath, statusReplicasPath and labelSelectorPath.
    scale: Option<[Vec<Str>; 3]>,
}

impl CustomKind {
    /// Compiles one version. Fails if the type table lacks ObjectMeta.
    pub fn build(
        doc: &CustomDoc,
        version: &str,
        types: &TypeTable,
        status: bool,
        scale: Option<[&str; 3]>,
    ) -> Result<Self, CompileError> {
        let schema = to_value(&doc.schema);
        let meta = types.id(META).ok_or_else(|| CompileError::new("custom", format!("{META} is not in the table")))?;
        let (root, rules) = (Node::build(&schema, true), Rules::build(&schema));
        let defaults_status = status && root.property("status").is_some_and(|status| status.default.is_some());
        // Older records may lack the default status. The suffix makes their schema tag differ from the current tag, so
        // they get their defaults when they are read.
        let suffix = if defaults_status { "s" } else { "" };
        let own = Arc::new(VersionSchema {
            defaults_status,
            name: Str::from(version),
            tag: Str::from(format!("{version}@{:x}{suffix}", hash_schema(&schema, 0xcbf2_9ce4_8422_2325))),
            expensive: rules.is_some() || root.is_expensive(),
            root,
            rules,
        });
        let split = |path: &str| path.split('.').filter(|name| !name.is_empty()).map(Str::from).collect::<Vec<_>>();
        Ok(Self {
            versions: vec![Arc::clone(&own)],
            own,
            stored: 0,
            is_storage: doc.stored,
            is_served: doc.served,
            webhook: doc.webhook.as_ref().map(to_value),
            meta,
            status,
            scale: scale.map(|paths| paths.map(split)),
        })
    }

    /// Gives each version of a kind access to the schemas of all versions. Returns, for each version, whether it is
    /// served. Fails if there is no storage version.
    pub fn link_versions(versions: &mut [&mut CustomKind]) -> Result<Vec<bool>, CompileError> {
        let all: Vec<Arc<VersionSchema>> = versions.iter().map(|one| Arc::clone(&one.own)).collect();
        let stored = versions.iter().position(|one| one.is_storage);
        let stored = stored.ok_or_else(|| CompileError::new("custom", "no version is stored"))?;
        for one in versions.iter_mut() {
            one.versions.clone_from(&all);
            one.stored = stored;
            one.webhook = one.webhook.take().filter(|_| all.len() > 1);
        }
        Ok(versions.iter().map(|one| one.is_served).collect())
    }

    pub fn root_schema(&self) -> &Node {
        &self.own.root
    }

    /// Whether defaulting or validation can be slow even for a small object.
    pub fn is_expensive(&self) -> bool {
        self.own.expensive || self.storage_version().expensive
    }

    pub fn metadata_type(&self) -> TypeId {
        self.meta
    }

    fn storage_version(&self) -> &Arc<VersionSchema> {
        &self.versions[self.stored]
    }

    /// Whether objects are stored in this version.
    pub fn is_storage_version(&self) -> bool {
        Arc::ptr_eq(&self.own, self.storage_version())
    }

    /// The schema tag of new records.
    pub fn schema_tag(&self) -> &Str {
        &self.storage_version().tag
    }

    /// Whether a record with the schema tag `form` can be served in this version unchanged.
    pub fn can_serve_unchanged(&self, form: &str) -> bool {
        form == self.own.tag || (form.is_empty() && self.is_storage_version() && !self.own.defaults_status)
    }

    /// Decodes the metadata of a body and prunes the other fields. A wrong type in the metadata is an error here. Wrong
    /// types in other fields are found later, by validation.
    pub fn decode(&self, types: &TypeTable, kind: &str, value: Value) -> Result<DecodedObject, DecodeError> {
        let Value::Map(mut map) = value else {
            return crate::decode::decode(types, types.id(TYPE).unwrap_or(self.meta), kind, value);
        };
        for name in ["kind", "apiVersion"] {
            if let Some(other) = map.get(name).filter(|value| value.as_str().is_none()) {
                let found = other.type_name();
                return Err(DecodeError::from_message(format!(
                    "json: cannot unmarshal {found} into Go struct field {kind}.{name} of type string"
                )));
            }
        }
        let mut unknown = Vec::new();
        if let Some(metadata) = map.get_mut("metadata") {
            *metadata = prune::decode_metadata(types, self.meta, metadata.take(), "metadata", &mut unknown)?;
        }
        let mut value = Value::Map(map);
        let mut pruned = Vec::new();
        prune_to_schema(&mut value, &self.own.root, &mut pruned);
        if node::default_growth_bytes(&value, &self.own.root) > node::DEFAULT_BYTES_MAX {
            let max = node::DEFAULT_BYTES_MAX;
            return Err(DecodeError::from_message(format!("the schema's defaults would add more than {max} bytes")));
        }
        pruned.sort();
        unknown.append(&mut pruned);
        prune::decode_embedded(types, self.meta, &mut value, &self.own.root, &Path::ROOT, &mut unknown)?;
        Ok(DecodedObject { value, unknown: unknown.iter().map(|path| prune::unknown_field_message(path)).collect() })
    }

    pub fn apply_schema_defaults(&self, value: &mut Value) {
        prune::apply_defaults(value, &self.own.root);
    }

    /// Applies the default status to a new object. This runs after validation, because Kubernetes applies that default
    /// only when the object is read.
    pub fn apply_status_default(&self, value: &mut Value) {
        if self.own.defaults_status && self.is_storage_version() {
            self.apply_schema_defaults(value);
            prune::sort_fields(value);
        }
    }

    /// Converts a record's fields to this version. `form` is the record's schema tag.
    pub fn convert_record(&self, form: &str, fields: Map) -> Map {
        if self.can_serve_unchanged(form) {
            return fields;
        }
        let mut value = Value::Map(self.read_in_written_version(form, fields));
        if !Arc::ptr_eq(self.version_of_tag(form), &self.own) {
            prune_to_schema(&mut value, &self.own.root, &mut Vec::new());
        }
        prune::sort_fields(&mut value);
        std::mem::take(value.make_map())
    }

    /// The version that a record was written in.
    fn version_of_tag(&self, form: &str) -> &Arc<VersionSchema> {
        let name = form.split('@').next().unwrap_or("");
        self.versions.iter().find(|one| one.name == name).unwrap_or_else(|| self.storage_version())
    }

    /// Converts an object to the storage version.
    pub fn to_stored<'v>(&self, value: &'v Value) -> Cow<'v, Value> {
        if self.is_storage_version() {
            return Cow::Borrowed(value);
        }
        let mut value = value.clone();
        prune_to_schema(&mut value, &self.storage_version().root, &mut Vec::new());
        prune::apply_defaults(&mut value, &self.storage_version().root);
        Cow::Owned(value)
    }

    /// Validates everything but the metadata. On an update, `old` is the stored object.
    pub fn validate(&self, value: &Value, old: Option<&Value>, subresource: &Subresource) -> Vec<FieldError> {
        let root = &self.own.root;
        let status = *subresource == Subresource::Status;
        let mut errors = if status {
            // Validate only the status, since nothing else can have changed.
            match (value.get("status"), root.property("status")) {
                (Some(status), Some(node)) => {
                    check::check(node, status, "status", old.and_then(|old| old.get("status")))
                }
                _ => Vec::new(),
            }
        } else {
            check::check(root, value, "", old)
        };
        self.validate_scale(value, status, &mut errors);
        if !status {
            lists::validate_embedded(value, root, &Path::ROOT, &mut errors);
        }
        let duplicates = |value: &Value| {
            let mut found = Vec::new();
            lists::validate_unique(value, root, &Path::ROOT, &mut found);
            found
        };
        let found = duplicates(value);
        // Report duplicates only if the old object had none.
        if !found.is_empty() && old.is_none_or(|old| duplicates(old).is_empty()) {
            errors.extend(found);
        }
        if let Some(rules) = &self.own.rules {
            rules.append_violations(value, old, &mut errors);
        }
        errors
    }

    fn validate_scale(&self, value: &Value, status: bool, errors: &mut Vec<FieldError>) {
        let Some([spec, replicas, selector]) = &self.scale else { return };
        let find = |path: &[Str]| path.iter().try_fold(value, |at, name| at.get(name));
        let shown = |path: &[Str]| format!(".{}", path.join("."));
        let numbers = if status { vec![replicas] } else { vec![spec, replicas] };
        for path in numbers {
            match find(path) {
                None => {}
                Some(Value::Int(count)) if *count < 0 => {
                    errors.push(FieldError::invalid(shown(path), *count, "should be a non-negative integer"));
                }
                Some(Value::Int(count)) if *count > i64::from(i32::MAX) => {
                    let detail = format!("should be less than or equal to {}", i32::MAX);
                    errors.push(FieldError::invalid(shown(path), *count, detail));
                }
                Some(Value::Int(_)) => {}
                Some(other) => errors.push(FieldError::invalid(shown(path), 0, accessor_error(path, other, "int64"))),
            }
        }
        if let Some(other) = find(selector).filter(|found| !selector.is_empty() && found.as_str().is_none()) {
            errors.push(FieldError::invalid(shown(selector), "", accessor_error(selector, other, "string")));
        }
    }

    /// Warns about unqualified finalizers, and about rules that fail for unchanged parts of the object.
    pub fn warnings(&self, value: &Value, old: Option<&Value>) -> Vec<String> {
        const STANDARD: [&str; 3] = ["orphan", "foregroundDeletion", "kubernetes"];
        let before: BTreeSet<&str> = old.into_iter().flat_map(crate::metadata::finalizers).collect();
        let added: BTreeSet<&str> = crate::metadata::finalizers(value).filter(|name| !before.contains(name)).collect();
        let mut warnings = match (&self.own.rules, old) {
            (Some(rules), Some(old)) => rules.check(value, Some(old)).1.iter().map(FieldError::to_string).collect(),
            _ => Vec::new(),
        };
        for name in added {
            let begin = format!("metadata.finalizers: {}: ", crate::error::quote(name));
            warnings.extend(crate::formats::validate_qualified_name(name).iter().map(|why| format!("{begin}{why}")));
            if !name.contains('/') && !STANDARD.contains(&name) {
                let path = if name.contains('.') { " including a path (/)" } else { "" };
                warnings.push(format!(
                    "{begin}prefer a domain-qualified finalizer name{path} to avoid accidental conflicts with other finalizer \
                     writers"
                ));
            }
        }
        warnings
    }
}

/// The error text of apimachinery's accessors for a type mismatch.
fn accessor_error(path: &[Str], found: &Value, wanted: &str) -> String {
    let (path, text, found) = (path.join("."), crate::patch::format_go_value(found), go_type(found));
    format!(".{path} accessor error: {text} is of the type {found}, expected {wanted}")
}

/// The type of a decoded value as Go prints it.
pub fn go_type(value: &Value) -> &'static str {
    if value.is_null() { "<nil>" } else { crate::patch::go_type_name(value) }
}

/// Removes unknown fields and disallowed nulls. The paths of unknown fields are added to `unknown`.
fn prune_to_schema(value: &mut Value, root: &Node, unknown: &mut Vec<String>) {
    prune::prune(value, Some(root), false, &Path::ROOT, unknown);
    prune::drop_nulls(value, root);
}

/// A hash (FNV-1a) of a schema, without its descriptions.
fn hash_schema(schema: &Value, hash: u64) -> u64 {
    let text = |hash: u64, text: &str| {
        text.bytes().chain([0]).fold(hash, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3))
    };
    match schema {
        Value::Map(map) => {
            let parts = map.iter().filter(|(name, inner)| name.as_str() != "description" || inner.as_str().is_none());
            text(parts.fold(text(hash, "{"), |hash, (name, inner)| hash_schema(inner, text(hash, name))), "}")
        }
        Value::List(items) => text(items.iter().fold(text(hash, "["), |hash, item| hash_schema(item, hash)), "]"),
        scalar => text(hash, &scalar.to_string()),
    }
}

#[cfg(test)]
mod tests;
