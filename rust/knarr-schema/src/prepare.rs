//! Prepares objects for validation, as Kubernetes' registry strategies do. The steps separate status and spec, set
//! generations, and reset fields that clients may not set.

use crate::defaults::{parent_map_and_key, step_applies};
use crate::doc::{PrepareDoc, SubresourceDoc, parse_node_args, to_value};
use crate::error::CompileError;
use crate::library::{self, Library};
use crate::rules::condition::Condition;
use crate::rules::immutable::semantic_eq;
use crate::rules::scope::NULL;
use crate::subresource::Subresource;
use knarr_value::types::{TypeId, TypeTable};
use knarr_value::{Map, Str, Value};
use serde::Deserialize;
use serde_json::Value as Json;

#[derive(Debug)]
pub struct PrepareSteps {
    status: bool,
    generation: Vec<Vec<Str>>,
    create: Vec<Step>,
    update: Vec<Step>,
    status_update: Vec<Step>,
    /// The fields that each subresource may change.
    changes: Vec<(Str, Vec<Vec<Str>>)>,
    /// The extra steps of each subresource.
    subresource_steps: Vec<(Str, Vec<Step>)>,
}

/// One change to an object before validation. `Set` with null removes a field. `Keep` restores the old object's value.
#[derive(Debug)]
pub(crate) enum Step {
    Set { path: Vec<Str>, value: Value, when: Option<Condition> },
    Keep { path: Vec<Str>, when: Option<Condition> },
    Native(library::Step),
}

impl Step {
    pub(crate) fn build(at: &str, doc: &Json, library: &Library) -> Result<Self, CompileError> {
        #[derive(Default, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        struct Doc {
            path: String,
            value: Json,
            when: Option<Json>,
            name: String,
        }
        let what = doc.get("step").and_then(Json::as_str).unwrap_or("");
        let args: Doc = parse_node_args(at, doc)?;
        let path: Vec<Str> = args.path.split('.').map(Str::from).collect();
        let when = args.when.as_ref().map(|when| Condition::build(at, when)).transpose()?;
        Ok(match what {
            "set" => Step::Set { path, value: to_value(&args.value), when },
            "clear" => Step::Set { path, value: Value::Null, when },
            "keep" => Step::Keep { path, when },
            "native" => Step::Native(library.find_step(at, &args.name)?),
            other => return Err(CompileError::new(at, format!("no step is called {other:?}"))),
        })
    }

    pub(crate) fn run(&self, value: &mut Value, old: Option<&Value>) {
        match self {
            Step::Set { path, value: constant, when } => {
                if step_applies(when, value, old) {
                    set_or_remove(value, path, constant.clone());
                }
            }
            Step::Keep { path, when } => {
                if step_applies(when, value, old) {
                    let kept = old.and_then(|old| path.iter().try_fold(old, |v, s| v.get(s))).unwrap_or(&NULL).clone();
                    set_or_remove(value, path, kept);
                }
            }
            Step::Native(native) => native(value, old),
        }
    }
}

/// Sets a field, or removes it if the value is null; creates missing parent structs.
pub fn set_or_remove(value: &mut Value, path: &[Str], new: Value) {
    let make = !new.is_null();
    if let Some((parent, last)) = parent_map_and_key(value, path, make) {
        if new.is_null() {
            parent.remove(last);
        } else {
            parent.insert(last.clone(), new);
        }
    }
}

impl PrepareSteps {
    pub fn build(doc: &PrepareDoc, subresources: &[SubresourceDoc], library: &Library) -> Result<Self, CompileError> {
        // If the last key contains dots, it is written in brackets: `metadata.annotations[example.com/a]`.
        let split = |path: &str| -> Vec<Str> {
            let (fields, key) =
                path.split_once('[').map_or((path, None), |(fields, key)| (fields, key.strip_suffix(']')));
            fields.split('.').chain(key).map(Str::from).collect()
        };
        let changes = |one: &SubresourceDoc| match (one.changes.is_empty(), one.name.as_str()) {
            (true, "status") => Some((Str::from("status"), vec![split("status")])),
            (true, _) => None,
            (false, name) => Some((Str::from(name), one.changes.iter().map(|path| split(path)).collect())),
        };
        let steps = |at: &str, docs: &[Json]| -> Result<Vec<Step>, CompileError> {
            docs.iter().map(|doc| Step::build(at, doc, library)).collect()
        };
        Ok(Self {
            status: doc.status,
            generation: doc.generation.iter().map(|path| split(path)).collect(),
            create: steps("prepare/create", &doc.create)?,
            update: steps("prepare/update", &doc.update)?,
            status_update: steps("prepare/statusUpdate", &doc.status_update)?,
            changes: subresources.iter().filter_map(changes).collect(),
            subresource_steps: subresources
                .iter()
                .filter(|one| !one.prepare.is_empty())
                .map(|one| Ok((Str::from(&one.name), steps(&format!("subresource {}", one.name), &one.prepare)?)))
                .collect::<Result<_, CompileError>>()?,
        })
    }

    pub fn run_on_create(&self, types: &TypeTable, id: TypeId, value: &mut Value) {
        if self.status {
            reset_status(types, id, value);
        }
        let generation = if self.generation.is_empty() { Value::Null } else { Value::Int(1) };
        set_or_remove(value, &["metadata".into(), "generation".into()], generation);
        self.create.iter().for_each(|step| step.run(value, None));
        crate::decode::restore_field_order(types, id, value);
    }

    pub fn run_on_update(
        &self,
        types: &TypeTable,
        id: TypeId,
        new: &mut Value,
        old: &Value,
        subresource: &Subresource,
    ) {
        let steps: &[Step] = match subresource {
            Subresource::None => &self.update,
            Subresource::Status => &self.status_update,
            Subresource::Other(name) => {
                let own = self.subresource_steps.iter().find(|(one, _)| one == name);
                own.map_or(&[], |(_, steps)| steps.as_slice())
            }
        };
        match self.changes.iter().find(|(name, _)| name == subresource.as_str()) {
            Some((_, changes)) => revert_all_except(new, old, changes),
            None if self.status => set_or_remove(new, &["status".into()], old.get("status").unwrap_or(&NULL).clone()),
            None => {}
        }
        steps.iter().for_each(|step| step.run(new, Some(old)));
        let was = old.path(&["metadata", "generation"]).unwrap_or(&NULL).clone();
        // A status update never bumps the generation, even if the update also changes annotations.
        let changed = *subresource != Subresource::Status
            && self.generation.iter().any(|path| {
                if path[..] == ["*"] {
                    return non_metadata_fields(new).ne(non_metadata_fields(old));
                }
                let [new, old] =
                    [&*new, old].map(|value| path.iter().try_fold(value, |v, s| v.get(s)).unwrap_or(&NULL));
                !semantic_eq(new, old)
            });
        let now = if changed { Value::Int(was.as_i64().unwrap_or(0) + 1) } else { was };
        set_or_remove(new, &["metadata".into(), "generation".into()], now);
        crate::decode::restore_field_order(types, id, new);
    }
}

/// The top-level fields other than apiVersion, kind and metadata.
fn non_metadata_fields(object: &Value) -> impl Iterator<Item = (&Str, &Value)> {
    let fields = object.as_map().map_or_default(Map::sorted_entries);
    fields.into_iter().filter(|(name, _)| !matches!(name.as_str(), "apiVersion" | "kind" | "metadata"))
}

/// Resets the status to Go's zero value.
fn reset_status(types: &TypeTable, id: TypeId, value: &mut Value) {
    let Some(map) = value.as_map_mut() else { return };
    match types.get(id).field("status") {
        Some(field) if field.always => {
            map.insert("status", types.zero_value(field));
        }
        _ => {
            map.remove("status");
        }
    }
}

/// Reverts all fields to their old values, except metadata and the paths in `changes`.
fn revert_all_except(new: &mut Value, old: &Value, changes: &[Vec<Str>]) {
    let whole = |key: &str| changes.iter().any(|path| path.len() == 1 && path[0] == key);
    let own = |key: &str| matches!(key, "metadata" | "apiVersion" | "kind") || whole(key);
    // Save the writable nested fields, to set them again after their parents are reverted.
    let parts = changes.iter().filter(|path| path.len() > 1);
    let parts: Vec<(&Vec<Str>, Value)> =
        parts.map(|path| (path, path.iter().try_fold(&*new, |v, s| v.get(s)).unwrap_or(&NULL).clone())).collect();
    let (Some(map), Some(before)) = (new.as_map_mut(), old.as_map()) else { return };
    map.retain(|key, _| own(key));
    for (key, value) in before.iter().filter(|(key, _)| !own(key)) {
        map.insert(Str::from(&key[..]), value.clone());
    }
    parts.into_iter().for_each(|(path, value)| set_or_remove(new, path, value));
}
