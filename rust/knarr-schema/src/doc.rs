//! The JSON document that a Python `Kind` is encoded as. docs/maintainers/kinds.md describes every field and every
//! rule.
//!
//! Rules, defaults and conditions remain JSON here, because each node type parses its own form (see [`crate::rules`],
//! [`crate::defaults`]).

use crate::error::CompileError;
use knarr_value::{Str, Value};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;
use std::collections::BTreeMap;

/// The declaration of one kind. Compiling it needs only this document and the type table.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KindDoc {
    /// The API group. Empty for the core group.
    #[serde(default)]
    pub group: String,
    pub version: String,
    pub kind: String,
    /// The kind of lists; by default the kind's name followed by `List`.
    #[serde(default)]
    pub list_kind: String,
    pub plural: String,
    pub singular: String,
    #[serde(default)]
    pub short: Vec<String>,
    #[serde(default)]
    pub categories: Vec<String>,
    pub namespaced: bool,
    pub verbs: Vec<String>,
    /// The kind's name in the type table, such as `io.k8s.api.core.v1.Pod`.
    #[serde(rename = "type")]
    pub type_name: String,
    /// Set if objects are stored in the form of another kind (events.k8s.io/v1 over core v1).
    pub storage: Option<StorageDoc>,
    #[serde(default)]
    pub subresources: Vec<SubresourceDoc>,
    /// The defaults by type name. They apply wherever the type occurs, parents first.
    #[serde(default)]
    pub defaults: BTreeMap<String, Vec<Json>>,
    /// Rule groups by name. An `apply` rule calls a group.
    #[serde(default)]
    pub rules: BTreeMap<String, Vec<Json>>,
    /// Rules for a new object.
    #[serde(default)]
    pub create: Vec<Json>,
    /// Rules for an updated object. They also see the old object. Subresources have their rules in [`SubresourceDoc`].
    #[serde(default)]
    pub update: Vec<Json>,
    #[serde(default)]
    pub warnings: Vec<Json>,
    #[serde(default)]
    pub prepare: PrepareDoc,
    #[serde(default)]
    pub selectable: Vec<SelectableDoc>,
    #[serde(default)]
    pub columns: Vec<ColumnDoc>,
    /// Admission plugins in execution order.
    #[serde(default)]
    pub admission: Vec<AdmissionDoc>,
    /// The kind's write and delete hooks (see [`crate::behavior`]).
    pub behavior: Option<BehaviorDoc>,
    /// Steps with a registered Python hook: `prepareCreate`, `prepareUpdate`, `mutate`, `validateCreate`,
    /// `validateUpdate`.
    #[serde(default)]
    pub hooks: Vec<String>,
    /// Whether an update may create the object (Lease, Event, Endpoints ...).
    #[serde(default)]
    pub create_on_update: bool,
    /// Whether an update without a resourceVersion is accepted.
    #[serde(default)]
    pub unconditional_update: bool,
    /// The path of a heartbeat timestamp, such as a Lease's `spec.renewTime`. An update that changes only this field
    /// skips validation. So no rule may depend on the field, except to check its format.
    #[serde(default)]
    pub renewed: String,
    /// An object is deleted this many seconds after its last change. 0 disables expiry.
    #[serde(default)]
    pub lifetime_seconds: u64,
    /// Whether a delete returns the object instead of a Status (`ReturnDeletedObject`).
    #[serde(default)]
    pub returns_deleted: bool,
    /// Whether clients may read and write objects in protobuf.
    #[serde(default = "default_true")]
    pub protobuf: bool,
    /// If set, a create request stores nothing. Its body names another object, and the request is forwarded to a
    /// subresource of that object.
    pub creates: Option<CreatesDoc>,
    #[serde(default)]
    pub dependents: DependentsPolicy,
    /// The warning to return if a delete request has no propagation policy.
    #[serde(default)]
    pub delete_warning: String,
    /// Whether errors must not quote objects of this kind, because error messages end up in logs.
    #[serde(default)]
    pub confidential: bool,
    /// The kind is create-only and handled by a Python route. Nothing is stored.
    #[serde(default)]
    pub virtual_kind: bool,
    /// The kind is not served until all masters have this feature level.
    #[serde(default)]
    pub feature_level: u32,
    /// The schema of a custom kind. None for built-in kinds.
    pub custom: Option<CustomDoc>,
    /// The CRD that defines this kind. While it is being deleted, new objects of the kind are rejected.
    pub defined_by: Option<DefinedBy>,
    /// The deprecation warning sent to clients that use this version.
    #[serde(default)]
    pub deprecation: String,
    #[serde(default)]
    pub description: String,
}

fn default_true() -> bool {
    true
}

/// The schema of one version of a custom kind. All versions are compiled together.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CustomDoc {
    /// `openAPIV3Schema` of a CustomResourceDefinition.
    pub schema: Json,
    /// Whether this is the storage version.
    pub stored: bool,
    /// Whether clients may use this version.
    pub served: bool,
    /// The CRD's `spec.conversion.webhook`. Without a webhook, versions differ only in their schemas.
    pub webhook: Option<Json>,
}

/// Identifies the cluster-scoped object, such as a CustomResourceDefinition, that defines a kind.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DefinedBy {
    pub group: String,
    pub plural: String,
    pub name: String,
}

/// Declares that a kind is stored in the form of another kind.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct StorageDoc {
    pub group: String,
    pub version: String,
    pub plural: String,
    pub kind: String,
    /// The top-level fields that are stored under another name, as (served name, stored name).
    #[serde(default)]
    pub fields: Vec<(String, String)>,
    /// The native function for conversions other than renaming.
    #[serde(default)]
    pub conversion: String,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SubresourceDoc {
    pub name: String,
    pub verbs: Vec<String>,
    /// Group, version and kind of the request body, if they differ from the parent's (Scale, Binding, TokenRequest).
    pub group: Option<String>,
    pub version: Option<String>,
    pub kind: Option<String>,
    /// Rules on update through this subresource.
    #[serde(default)]
    pub update: Vec<Json>,
    /// Dotted paths of the fields, besides metadata, that this subresource may change. If the list is empty, `status`
    /// may change only the status, and any other subresource may change everything but the status.
    #[serde(default)]
    pub changes: Vec<String>,
    /// The steps that run before an update through this subresource is validated.
    #[serde(default)]
    pub prepare: Vec<Json>,
    /// Whether a Python route serves the subresource instead of the Rust core.
    #[serde(default)]
    pub cold: bool,
    /// For the scale subresource: the paths of the desired replicas, the selector and the observed replicas.
    pub scale: Option<ScaleDoc>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ScaleDoc {
    pub spec_replicas: String,
    pub status_replicas: String,
    /// The path of the LabelSelector, which the Scale shows as a string.
    pub selector: String,
    /// The selector is a map of labels.
    #[serde(default)]
    pub labels: bool,
}

/// The default policy for the dependents of a deleted object (rest.GarbageCollectionPolicy).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DependentsPolicy {
    /// Dependents are deleted with their owner.
    #[default]
    Delete,
    /// Dependents are orphaned, the default of legacy kinds.
    Orphan,
    /// The kind has no dependents, so the request's policy is ignored.
    None,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct PrepareDoc {
    /// `status` is removed on create and kept from the old object on update. Only a status update changes it.
    pub status: bool,
    /// The fields whose changes increment `metadata.generation`, which starts at 1. `*` means all top-level fields
    /// except metadata.
    pub generation: Vec<String>,
    /// The [`crate::prepare`] steps to run on create.
    pub create: Vec<Json>,
    pub update: Vec<Json>,
    pub status_update: Vec<Json>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SelectableDoc {
    /// The name in `--field-selector`.
    pub field: String,
    /// The paths to read the value from. The first path with a value wins. The default path is `field`.
    #[serde(default)]
    pub paths: Vec<String>,
    /// The value if no path is set.
    #[serde(default)]
    pub default: String,
    /// The field is selectable only in other versions of the kind.
    #[serde(default)]
    pub hidden: bool,
}

/// One printer column. Exactly one of `path`, `cell` and `json_path` is set.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ColumnDoc {
    pub name: String,
    /// `string`, `integer`, `number`, `boolean` or `date`.
    #[serde(rename = "type")]
    pub column_type: String,
    #[serde(default)]
    pub format: String,
    #[serde(default)]
    pub description: String,
    /// The column's priority: 0 is always shown, 1 only with `-o wide`.
    #[serde(default)]
    pub priority: i32,
    /// A dotted path to the value that the cell shows. A column of type `string` shows the value as text. A missing
    /// value is replaced by `default`.
    #[serde(default)]
    pub path: String,
    /// A named cell function (`age`, `pod.ready` ...).
    #[serde(default)]
    pub cell: String,
    /// A JSONPath, for the columns of custom kinds.
    #[serde(default)]
    pub json_path: String,
    /// Shown if the value of `path` is missing (Kubernetes uses `<none>`, `<unknown>`, `<unset>`, or an empty cell).
    #[serde(default)]
    pub default: String,
}

/// A declared admission plugin: its name in Kubernetes and its settings.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AdmissionDoc {
    pub plugin: String,
    #[serde(default)]
    pub settings: Json,
}

/// Names a kind's native behavior and holds its settings.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BehaviorDoc {
    pub name: String,
    #[serde(default)]
    pub settings: Json,
}

/// The target of a forwarded create request: a subresource of another kind.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CreatesDoc {
    #[serde(default)]
    pub group: String,
    pub plural: String,
    pub subresource: String,
}

/// Deserializes a node's arguments. Its `rule` tag is removed first, so that an unknown field is an error.
pub(crate) fn parse_node_args<T: DeserializeOwned>(at: &str, doc: &Json) -> Result<T, CompileError> {
    serde_json::from_value(without_tags(doc)).map_err(|e| CompileError::new(at, e.to_string()))
}

fn without_tags(doc: &Json) -> Json {
    let mut doc = doc.clone();
    if let Some(map) = doc.as_object_mut() {
        for tag in ["rule", "default", "step"] {
            map.remove(tag);
        }
    }
    doc
}

/// Converts a constant in a declaration to a value.
pub(crate) fn to_value(json: &Json) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(b) => Value::Bool(*b),
        Json::Number(n) => match n.as_i64() {
            Some(i) => Value::Int(i),
            None => Value::Float(n.as_f64().unwrap_or(0.0)),
        },
        Json::String(s) => Value::Str(Str::from(s)),
        Json::Array(items) => Value::List(items.iter().map(to_value).collect()),
        Json::Object(fields) => Value::Map(fields.iter().map(|(key, value)| (key, to_value(value))).collect()),
    }
}
