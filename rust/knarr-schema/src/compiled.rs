//! A compiled kind: its identity for routing and discovery, and a tree of nodes for each step of a request.

use crate::admission::{AdmissionRequest, Denial, ObjectQuery, Pass, Plugin, Reads};
use crate::behavior::Behavior;
use crate::custom::{self, CustomKind};
use crate::decode::{DecodeError, DecodedObject};
use crate::defaults::Defaults;
use crate::doc::{CreatesDoc, DefinedBy, DependentsPolicy, KindDoc, ScaleDoc, SelectableDoc, StorageDoc};
use crate::error::{CompileError, FieldError};
use crate::gates::Gates;
use crate::library::{Conversion, Library};
use crate::prepare::PrepareSteps;
use crate::rules::{Builder, Rules};
use crate::subresource::Subresource;
use crate::table::Columns;
use crate::warnings::Warnings;
use knarr_value::types::{TypeId, TypeTable};
use knarr_value::{Str, Value};
use std::sync::Arc;

/// The set of request steps that have a Python hook. All other steps run entirely in Rust.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HookSteps(u8);

impl HookSteps {
    pub const PREPARE_CREATE: HookSteps = HookSteps(1);
    pub const PREPARE_UPDATE: HookSteps = HookSteps(2);
    pub const MUTATE: HookSteps = HookSteps(4);
    pub const VALIDATE_CREATE: HookSteps = HookSteps(8);
    pub const VALIDATE_UPDATE: HookSteps = HookSteps(16);

    const NAMES: [(&'static str, HookSteps); 5] = [
        ("prepareCreate", Self::PREPARE_CREATE),
        ("prepareUpdate", Self::PREPARE_UPDATE),
        ("mutate", Self::MUTATE),
        ("validateCreate", Self::VALIDATE_CREATE),
        ("validateUpdate", Self::VALIDATE_UPDATE),
    ];

    pub fn contains(self, step: HookSteps) -> bool {
        self.0 & step.0 == step.0
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The names of the steps, as Python registers them.
    pub fn names(self) -> Vec<&'static str> {
        Self::NAMES.iter().filter(|(_, step)| self.contains(*step)).map(|(name, _)| *name).collect()
    }

    fn from_names(names: &[String]) -> Result<Self, CompileError> {
        names.iter().try_fold(HookSteps(0), |all, name| {
            Self::NAMES
                .iter()
                .find(|(known, _)| known == name)
                .map(|(_, step)| HookSteps(all.0 | step.0))
                .ok_or_else(|| CompileError::new("hooks", format!("no step is called {name}")))
        })
    }
}

/// A subresource, for discovery and routing.
#[derive(Clone, Debug)]
pub struct SubresourceInfo {
    pub name: Str,
    pub verbs: Vec<Str>,
    /// Group, version and kind of the body; by default the parent's.
    pub group: Str,
    pub version: Str,
    pub kind: Str,
    /// Whether a Python route serves the subresource.
    pub cold: bool,
    pub scale: Option<ScaleDoc>,
}

/// A kind that is ready to serve. It is immutable; the machinery replaces it as a whole.
pub struct CompiledKind {
    pub group: Str,
    pub version: Str,
    pub kind: Str,
    pub list_kind: Str,
    pub plural: Str,
    pub singular: Str,
    pub short: Vec<Str>,
    pub categories: Vec<Str>,
    pub namespaced: bool,
    pub verbs: Vec<Str>,
    pub type_id: TypeId,
    pub types: Arc<TypeTable>,
    pub storage: Option<StorageDoc>,
    pub conversion: Option<Conversion>,
    pub subresources: Vec<SubresourceInfo>,
    pub columns: Columns,
    pub hooks: HookSteps,
    pub create_on_update: bool,
    pub unconditional_update: bool,
    /// The path of the heartbeat field, such as a Lease's `spec.renewTime`; empty if there is none.
    pub heartbeat_path: Vec<Str>,
    pub lifetime_seconds: u64,
    pub returns_deleted: bool,
    pub protobuf: bool,
    pub creates: Option<CreatesDoc>,
    pub dependents: DependentsPolicy,
    pub delete_warning: String,
    pub confidential: bool,
    pub virtual_kind: bool,
    pub feature_level: u32,
    pub gates: Gates,
    /// The schema, if this is a custom kind. A custom kind has no type of its own in the type table.
    pub custom: Option<CustomKind>,
    pub defined_by: Option<DefinedBy>,
    pub deprecation: String,
    pub description: String,
    behavior: Option<Box<dyn Behavior>>,
    selectable: Vec<SelectableField>,
    defaults: Defaults,
    prepare: PrepareSteps,
    /// The admission plugins, in execution order.
    plugins: Vec<Box<dyn Plugin>>,
    rules: Rules,
    warnings: Warnings,
}

/// A field that field selectors can use.
struct SelectableField {
    field: Str,
    /// The paths to read the value from. The first path with a value wins.
    paths: Vec<Vec<Str>>,
    default: Str,
    /// The field is selectable only in other versions of the kind.
    hidden: bool,
}

impl std::fmt::Debug for CompiledKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "CompiledKind({}, {})", self.kind, self.api_version())
    }
}

impl CompiledKind {
    /// Compiles the document of one kind, taking native functions from `library`. Fails if the declaration is invalid.
    pub fn compile(doc: &[u8], types: &Arc<TypeTable>, library: &Library) -> Result<Self, CompileError> {
        let doc: KindDoc = serde_json::from_slice(doc).map_err(|e| CompileError::new("document", e.to_string()))?;
        let type_id = types
            .id(&doc.type_name)
            .ok_or_else(|| CompileError::new("type", format!("{} is not in the type table", doc.type_name)))?;
        let mut builder = Builder::new(&doc.rules, library);
        let create = builder.build_nodes("create", &doc.create)?;
        let update = builder.build_nodes("update", &doc.update)?;
        let mut subresource_updates = Vec::new();
        let mut subresources = Vec::new();
        for sub in &doc.subresources {
            if !sub.update.is_empty() {
                subresource_updates.push((Str::from(&sub.name), builder.build_nodes(&sub.name, &sub.update)?));
            }
            subresources.push(SubresourceInfo {
                name: Str::from(&sub.name),
                verbs: to_strs(&sub.verbs),
                group: Str::from(sub.group.as_ref().unwrap_or(&doc.group)),
                version: Str::from(sub.version.as_ref().unwrap_or(&doc.version)),
                kind: Str::from(sub.kind.as_ref().unwrap_or(&doc.kind)),
                cold: sub.cold,
                scale: sub.scale.clone(),
            });
        }
        let find_subresource = |name: &str| doc.subresources.iter().find(|sub| sub.name == name);
        let scale = find_subresource("scale").and_then(|sub| sub.scale.as_ref());
        let scale = scale.map(|paths| [&*paths.spec_replicas, &*paths.status_replicas, &*paths.selector]);
        let custom = doc.custom.as_ref();
        let custom =
            custom.map(|own| CustomKind::build(own, &doc.version, types, find_subresource("status").is_some(), scale));
        let plugins = doc.admission.iter().map(|one| library.build_plugin(&one.plugin, one.settings.clone()));
        let warnings = Warnings::build(&doc.warnings, &mut builder)?;
        let rules = Rules { create, update, subresources: subresource_updates, groups: builder.finish()? };
        Ok(Self {
            prepare: PrepareSteps::build(&doc.prepare, &doc.subresources, library)?,
            defaults: Defaults::build(&doc.defaults, types, type_id, library)?,
            plugins: plugins.collect::<Result<_, _>>()?,
            hooks: HookSteps::from_names(&doc.hooks)?,
            selectable: doc.selectable.iter().map(compile_selectable_field).collect(),
            rules,
            warnings,
            group: Str::from(&doc.group),
            version: Str::from(&doc.version),
            kind: Str::from(&doc.kind),
            list_kind: match doc.list_kind.as_str() {
                "" => Str::from(format!("{}List", doc.kind)),
                given => Str::from(given),
            },
            plural: Str::from(&doc.plural),
            singular: Str::from(&doc.singular),
            short: to_strs(&doc.short),
            categories: to_strs(&doc.categories),
            namespaced: doc.namespaced,
            verbs: to_strs(&doc.verbs),
            type_id,
            types: Arc::clone(types),
            conversion: match &doc.storage {
                Some(storage) if !storage.conversion.is_empty() => Some(library.find_conversion(&storage.conversion)?),
                _ => None,
            },
            storage: doc.storage,
            subresources,
            columns: Columns::build(doc.columns, |at, name| library.find_cell(at, name))?,
            create_on_update: doc.create_on_update,
            unconditional_update: doc.unconditional_update,
            heartbeat_path: doc.renewed.split('.').filter(|name| !name.is_empty()).map(Str::from).collect(),
            lifetime_seconds: doc.lifetime_seconds,
            returns_deleted: doc.returns_deleted,
            protobuf: doc.protobuf,
            creates: doc.creates,
            behavior: doc.behavior.map(|one| library.build_behavior(&one.name, one.settings)).transpose()?,
            dependents: doc.dependents,
            delete_warning: doc.delete_warning,
            confidential: doc.confidential,
            virtual_kind: doc.virtual_kind,
            feature_level: doc.feature_level,
            gates: Gates::build(&library.gates, types, type_id),
            custom: custom.transpose()?,
            defined_by: doc.defined_by,
            deprecation: doc.deprecation,
            description: doc.description,
        })
    }

    /// Returns the apiVersion, such as `v1` or `apps/v1`.
    pub fn api_version(&self) -> Str {
        if self.group.is_empty() { self.version.clone() } else { Str::from(format!("{}/{}", self.group, self.version)) }
    }

    /// The kind's write and delete hooks, if any.
    pub fn behavior(&self) -> Option<&dyn Behavior> {
        self.behavior.as_deref()
    }

    pub fn subresource(&self, name: &str) -> Option<&SubresourceInfo> {
        self.subresources.iter().find(|sub| sub.name == name)
    }

    /// Links the versions of each custom kind to each other, then drops the versions that are not served. Fails if a
    /// kind has no storage version.
    pub fn link_versions(kinds: Vec<Self>) -> Result<Vec<Self>, CompileError> {
        let mut left = Vec::with_capacity(kinds.len());
        let mut rest = kinds;
        while let Some(first) = rest.first() {
            let (group, plural) = (first.group.clone(), first.plural.clone());
            let same = |kind: &Self| kind.group == group && kind.plural == plural;
            let (mut versions, others): (Vec<Self>, Vec<Self>) = rest.into_iter().partition(same);
            rest = others;
            let mut customs: Vec<&mut CustomKind> =
                versions.iter_mut().filter_map(|kind| kind.custom.as_mut()).collect();
            if customs.is_empty() {
                left.extend(versions);
                continue;
            }
            let served = CustomKind::link_versions(&mut customs)?;
            left.extend(versions.into_iter().zip(served).filter(|(_, served)| *served).map(|(kind, _)| kind));
        }
        Ok(left)
    }

    /// Whether this is the storage version, whose records can be served without conversion.
    pub fn is_storage_version(&self) -> bool {
        self.storage.is_none() && self.custom.as_ref().is_none_or(CustomKind::is_storage_version)
    }

    /// Whether a record with the schema tag `tag` can be served in this version unchanged.
    pub fn can_serve_unchanged(&self, tag: &str) -> bool {
        match &self.custom {
            Some(custom) => custom.can_serve_unchanged(tag),
            None => self.storage.is_none() && (tag.is_empty() || tag == self.version),
        }
    }

    /// The schema tag of new records.
    pub fn schema_tag(&self) -> &Str {
        self.custom.as_ref().map_or(&self.version, CustomKind::schema_tag)
    }

    /// Converts a parsed body to canonical form, and reports unknown fields. Fails at the first value of a wrong type.
    /// An empty managedFields list is kept, because that list means "remove all owners" ([`crate::ownership::update`]).
    pub fn decode(&self, value: Value) -> Result<DecodedObject, DecodeError> {
        let resets_owners =
            value.path(&["metadata", "managedFields"]).and_then(Value::as_list).is_some_and(<[_]>::is_empty);
        let mut decoded = match &self.custom {
            Some(custom) => custom.decode(&self.types, &self.kind, value)?,
            None => crate::decode::decode(&self.types, self.type_id, &self.kind, value)?,
        };
        crate::decode::check_depth(&decoded.value)?;
        if resets_owners {
            decoded.value.set_path(&["metadata", "managedFields"], Value::List(Vec::new()));
        }
        Ok(decoded)
    }

    /// Fill in defaults. `value` is the result of [`Self::decode`].
    pub fn apply_defaults(&self, value: &mut Value) {
        if let Some(custom) = &self.custom {
            return custom.apply_schema_defaults(value);
        }
        self.defaults.run(self.type_id, value);
        crate::decode::restore_field_order(&self.types, self.type_id, value);
    }

    /// Prepares a new object, like Kubernetes' strategies: drops the status, sets the generation, and clears fields
    /// that clients may not set.
    pub fn prepare_create(&self, value: &mut Value) {
        self.prepare.run_on_create(&self.types, self.type_id, value);
        self.sort_custom_fields(value);
    }

    /// Prepares an update: `new` keeps the fields of `old` that the request may not change, and the generation
    /// increases if a relevant field changed.
    pub fn prepare_update(&self, new: &mut Value, old: &Value, subresource: Subresource) {
        self.prepare.run_on_update(&self.types, self.type_id, new, old, &subresource);
        self.sort_custom_fields(new);
    }

    /// Sorts the fields of a custom object by name.
    fn sort_custom_fields(&self, value: &mut Value) {
        if self.custom.is_some() {
            custom::prune::sort_fields(value);
        }
    }

    /// Lists the objects that the admission plugins need to read in this pass.
    pub fn admission_reads(&self, pass: Pass, request: &AdmissionRequest<'_>, value: &Value) -> Vec<ObjectQuery> {
        let mut reads = Vec::new();
        self.plugins().for_each(|plugin| plugin.reads(pass, request, value, &mut reads));
        reads.dedup();
        reads
    }

    /// Runs the mutating plugins in order, and stops at the first denial. `reads` has the objects that
    /// [`Self::admission_reads`] asked for. The prepare step later restores the order of the fields.
    #[allow(clippy::result_large_err, reason = "a refusal is rare")]
    pub fn admit_mutating(
        &self,
        request: &AdmissionRequest<'_>,
        value: &mut Value,
        reads: Reads<'_>,
    ) -> Result<(), Denial> {
        self.plugins().try_for_each(|plugin| plugin.mutate(request, value, reads))
    }

    /// Runs the validating plugins on a valid object, and stops at the first denial.
    #[allow(clippy::result_large_err, reason = "a refusal is rare")]
    pub fn admit_validating(
        &self,
        request: &AdmissionRequest<'_>,
        value: &Value,
        reads: Reads<'_>,
    ) -> Result<(), Denial> {
        self.plugins().try_for_each(|plugin| plugin.validate(request, value, reads))
    }

    /// The admission plugins, each of which may count objects ([`crate::admission::Plugin::counts`]).
    pub fn plugins(&self) -> impl Iterator<Item = &dyn Plugin> {
        self.plugins.iter().map(|plugin| &**plugin)
    }

    /// Returns the validation errors of a new object, in Kubernetes' order.
    pub fn validate_create(&self, value: &Value) -> Vec<FieldError> {
        let mut errors = self.rules.validate_create(value);
        if let Some(custom) = &self.custom {
            errors.extend(custom.validate(value, None, &Subresource::None));
        }
        errors
    }

    pub fn validate_update(&self, new: &Value, old: &Value, subresource: Subresource) -> Vec<FieldError> {
        let mut errors = self.rules.validate_update(new, old, &subresource);
        if let Some(custom) = &self.custom {
            errors.extend(custom.validate(new, Some(old), &subresource));
        }
        errors
    }

    /// Warnings for the client. `old` is None on create.
    pub fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        let mut warnings = self.warnings.run(&self.rules.groups, new, old);
        warnings.extend(self.custom.iter().flat_map(|custom| custom.warnings(new, old)));
        warnings
    }

    /// The values of the selectable fields: the metadata fields first, then the others in declared order.
    pub fn selectable_values(&self, value: &Value) -> Vec<(Str, Str)> {
        self.selectable
            .iter()
            .map(|one| (one.field.clone(), read_selectable_value(value, &one.paths, &one.default)))
            .collect()
    }

    /// The names that a field selector may use.
    pub fn selectable_names(&self) -> impl Iterator<Item = &Str> {
        self.selectable.iter().filter(|one| !one.hidden).map(|one| &one.field)
    }
}

fn to_strs(all: &[String]) -> Vec<Str> {
    all.iter().map(Str::from).collect()
}

fn compile_selectable_field(doc: &SelectableDoc) -> SelectableField {
    let paths = if doc.paths.is_empty() { std::slice::from_ref(&doc.field) } else { &doc.paths };
    let paths = paths.iter().map(|path| path.split('.').map(Str::from).collect()).collect();
    SelectableField { field: Str::from(&doc.field), paths, default: Str::from(&doc.default), hidden: doc.hidden }
}

fn read_selectable_value(value: &Value, paths: &[Vec<Str>], default: &Str) -> Str {
    for path in paths {
        let found = path.iter().try_fold(value, |at, name| at.get(name));
        match found {
            Some(Value::Str(s)) if !s.is_empty() => return s.clone(),
            Some(Value::Bool(b)) => return Str::from(if *b { "true" } else { "false" }),
            Some(Value::Int(n)) => return Str::from(n.to_string()),
            _ => {}
        }
    }
    default.clone()
}
