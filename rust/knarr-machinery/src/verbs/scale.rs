//! scale: an object's number of replicas, as an autoscaling/v1 Scale.
//!
//! Writing the Scale writes the object's replicas field. For server-side apply, the owners of that field are shown as
//! owners of the Scale's field, and converted back afterwards. Source: apiserver `managedfields/scalehandler.go`.

use std::sync::Arc;

use knarr_base::Clock;
use knarr_schema::doc::ScaleDoc;
use knarr_schema::ownership::{self, Manager, Schema};
use knarr_value::types::TypeTable;
use knarr_value::{Map, Str, TypeId, Value, value};

use crate::encode::answer;
use crate::encode::object;
use crate::encode::scale::scale_of;
use crate::machinery::Machinery;
use crate::request::{Encoding, Request, Response, Verb};
use crate::status::{Cause, Status};
use crate::verbs::update::{self, UpdateSource};
use crate::write::body::{self, WriteOptions};
use crate::write::meta;
use crate::write::patch;

const SCALE: &str = "io.k8s.api.autoscaling.v1.Scale";
const SCALE_VERSION: &str = "autoscaling/v1";

fn scale_response(
    machinery: &Machinery,
    request: &Request,
    scale: &Value,
    warnings: Vec<String>,
) -> Result<Response, Status> {
    if request.accept.encoding == Encoding::Protobuf {
        let message =
            knarr_value::protobuf::encode(&machinery.types, type_id(machinery)?, scale).map_err(Status::internal)?;
        let body = knarr_value::protobuf::wrap(SCALE_VERSION, "Scale", &message);
        return Ok(answer::complete_response(200, object::PROTOBUF, body, warnings));
    }
    let body = object::encode_text(scale, request.accept.encoding, request.options.pretty);
    Ok(answer::complete_response(200, object::content_type(request.accept.encoding), body, warnings))
}

pub(crate) async fn get(machinery: &Machinery, request: &Request, scale: &ScaleDoc) -> Result<Response, Status> {
    machinery.barrier().await?;
    let entry = &request.kind;
    let record = machinery
        .get_record(&entry.key(&request.namespace, &request.name))?
        .ok_or_else(|| Status::not_found(entry.name(), &request.name))?;
    let object = machinery.decode_record(entry, &record).await?;
    let replicas: Vec<&str> = scale.spec_replicas.split('.').collect();
    if entry.compiled.custom.is_some() && object.path(&replicas).is_none() {
        let path = knarr_schema::error::quote(&format!(".{}", scale.spec_replicas));
        return Err(Status::internal(format_args!("the spec replicas field {path} does not exist")));
    }
    scale_response(machinery, request, &scale_of(scale, &object), Vec::new())
}

pub(crate) async fn update(machinery: &Machinery, request: &Request, scale: &ScaleDoc) -> Result<Response, Status> {
    let options = body::validate_write_options(Verb::Update, &request.options, false)?;
    let body = body::decode_typed(machinery, SCALE, "Scale", &request.body, &request.content_type)?;
    machinery.audit_body(crate::RequestBody::Object { api_version: "autoscaling/v1", kind: "Scale", object: &body });
    meta::check_name(&body, &request.name)?;
    let tracked = ScaleUpdate::new(machinery, request, scale)?;
    let change = move |old: &Value| tracked.apply_change(old, |_| Ok(body.clone()));
    write(machinery, request, scale, UpdateSource::Applied(Box::new(change)), options).await
}

pub(crate) async fn patch(machinery: &Machinery, request: &Request, scale: &ScaleDoc) -> Result<Response, Status> {
    let (patch, options) = patch::parse(machinery, request)?;
    let update = ScaleUpdate::new(machinery, request, scale)?;
    let force = request.options.force.unwrap_or(false);
    let change = move |old: &Value| {
        let ScaleUpdate { types, id, paths, manager, api_version, clock } = &update;
        if !patch.is_apply() {
            let strategic = |doc, patch| knarr_schema::patch::strategic(types, *id, doc, patch);
            return update.apply_change(old, |live| update.check_types(patch.patch_document(live, strategic)?.0));
        }
        let mut live = scale_of(paths, old);
        copy_owners_to_scale(paths, old, &mut live);
        let applied =
            update.check_types(patch.apply(Schema::new(types, *id), &live, manager, force, clock.wall())?)?;
        let mut new = with_replicas_from(paths, old, &applied)?;
        copy_owners_to_parent(paths, api_version, &applied, &mut new);
        Ok(new)
    };
    write(machinery, request, scale, UpdateSource::Applied(Box::new(change)), options).await
}

/// A write of a Scale that also tracks field ownership. If no manager owns the replicas field, the field stays unowned.
/// As for any object without managedFields, tracking starts only with the first apply (SkipNonAppliedManager).
struct ScaleUpdate {
    types: Arc<TypeTable>,
    id: TypeId,
    paths: ScaleDoc,
    manager: Manager,
    api_version: Str,
    clock: Arc<dyn Clock>,
}

impl ScaleUpdate {
    fn new(machinery: &Machinery, request: &Request, paths: &ScaleDoc) -> Result<Self, Status> {
        Ok(Self {
            types: Arc::clone(&machinery.types),
            id: type_id(machinery)?,
            paths: paths.clone(),
            manager: Manager::new(request.options.manager(), "scale", SCALE_VERSION),
            api_version: request.kind.api_version.as_str().into(),
            clock: Arc::clone(&machinery.clock),
        })
    }

    /// Rejects a patched Scale if a value has the wrong type. Such a value would otherwise be read as zero replicas.
    fn check_types(&self, patched: Value) -> Result<Value, Status> {
        match knarr_schema::decode::decode(&self.types, self.id, "Scale", patched.clone()) {
            Ok(_) => Ok(patched),
            Err(error) => Err(patch::decode_error(&patched.to_string(), &error.to_string())),
        }
    }

    /// Applies `change` to the object's Scale, and returns the object with the new replicas and owners.
    fn apply_change(&self, old: &Value, change: impl Fn(&Value) -> Result<Value, Status>) -> Result<Value, Status> {
        let mut live = scale_of(&self.paths, old);
        copy_owners_to_scale(&self.paths, old, &mut live);
        let wanted = change(&live)?;
        let mut new = with_replicas_from(&self.paths, old, &wanted)?;
        if live.path(&["metadata", "managedFields"]).is_some() {
            let mut after = live.clone();
            after.set_path(&["spec"], wanted.get("spec").cloned().unwrap_or_default());
            let now = self.clock.wall();
            let after = ownership::update(Schema::new(&self.types, self.id), Some(&live), after, &self.manager, now);
            copy_owners_to_parent(&self.paths, &self.api_version, &after, &mut new);
        }
        Ok(new)
    }
}

/// Returns the object with the Scale's replicas. The Scale's uid and resourceVersion are copied too, as preconditions.
fn with_replicas_from(paths: &ScaleDoc, old: &Value, scale: &Value) -> Result<Value, Status> {
    let name = meta::name(old);
    let replicas = scale.path(&["spec", "replicas"]).and_then(Value::as_i64).unwrap_or(0);
    if replicas < 0 {
        let cause = Cause::invalid_value(
            "spec.replicas",
            format!("Invalid value: {replicas}: must be greater than or equal to 0"),
        );
        return Err(Status::invalid("autoscaling", "Scale", name, vec![cause]));
    }
    let mut new = old.clone();
    new.set_path(&paths.spec_replicas.split('.').collect::<Vec<_>>(), replicas);
    for field in ["uid", "resourceVersion"] {
        let given = scale.str_at(&["metadata", field]);
        if !given.is_empty() {
            meta::set(&mut new, field, given);
        }
    }
    Ok(new)
}

/// Copies the managedFields entries that own the replicas to the Scale (ScaleHandler.ToSubresource).
fn copy_owners_to_scale(paths: &ScaleDoc, object: &Value, scale: &mut Value) {
    let at = fields_path(paths);
    let at: Vec<&str> = at.iter().map(String::as_str).collect();
    let entries = object.path(&["metadata", "managedFields"]).and_then(Value::as_list).unwrap_or_default();
    let owners = entries.iter().filter(|entry| entry.path(&at).is_some()).map(|entry| {
        let mut entry = entry.clone();
        entry.set_path(&["apiVersion"], SCALE_VERSION);
        entry.set_path(&["fieldsV1"], value!({ "f:spec": { "f:replicas": {} } }));
        entry
    });
    let owners: Vec<Value> = owners.collect();
    if !owners.is_empty() {
        scale.set_path(&["metadata", "managedFields"], Value::List(owners));
    }
}

/// Makes the owners of the Scale's replicas the only owners of the object's replicas (ScaleHandler.ToParent).
fn copy_owners_to_parent(paths: &ScaleDoc, api_version: &str, scale: &Value, object: &mut Value) {
    let at = fields_path(paths);
    let at: Vec<&str> = at.iter().map(String::as_str).collect();
    let owner = |entry: &Value| -> [Str; 3] {
        ["manager", "operation", "subresource"].map(|field| Str::from(entry.str_at(&[field])))
    };
    let of_scale = scale.path(&["metadata", "managedFields"]).and_then(Value::as_list).unwrap_or_default();
    // Count every manager of the Scale as an owner of the replicas. Even applying `spec: {}` sets the replicas to zero.
    let mut left: Vec<&Value> = of_scale.iter().collect();
    let mut entries = match object.remove_path(&["metadata", "managedFields"]) {
        Some(Value::List(entries)) => entries,
        _ => Vec::new(),
    };
    entries.retain_mut(|entry| {
        if entry.path(&at).is_none() {
            return true;
        }
        let who = owner(entry);
        let before = left.len();
        left.retain(|other| owner(other) != who);
        if left.len() < before {
            return true;
        }
        for end in (2..=at.len()).rev() {
            if end == at.len() || entry.path(&at[..end]).and_then(Value::as_map).is_some_and(Map::is_empty) {
                entry.remove_path(&at[..end]);
            }
        }
        entry.get("fieldsV1").is_some_and(|fields| !fields.is_empty())
    });
    let has_replicas = |entry: &&Value| entry.path(&["fieldsV1", "f:spec", "f:replicas"]).is_some();
    for entry in left.into_iter().filter(has_replicas) {
        let mut entry = entry.clone();
        let mut owned = Value::Map(Map::new());
        owned.set_path(&at[1..], Value::Map(Map::new()));
        entry.set_path(&["apiVersion"], api_version);
        entry.set_path(&["fieldsV1"], owned);
        entry.remove_path(&["time"]); // lost in the conversion through the Scale, as in Kubernetes
        entries.push(entry);
    }
    // Put `Apply` entries before `Update` entries, and older entries first.
    entries.sort_by_key(|entry| ["operation", "time"].map(|field| Str::from(entry.str_at(&[field]))));
    if !entries.is_empty() {
        object.set_path(&["metadata", "managedFields"], Value::List(entries));
    }
}

/// The path of the replicas in a managedFields entry, such as `fieldsV1`, `f:spec`, `f:replicas`.
fn fields_path(paths: &ScaleDoc) -> Vec<String> {
    let fields = paths.spec_replicas.split('.').map(|field| format!("f:{field}"));
    std::iter::once("fieldsV1".to_owned()).chain(fields).collect()
}

fn type_id(machinery: &Machinery) -> Result<TypeId, Status> {
    machinery.types.id(SCALE).ok_or_else(|| Status::internal("Scale is not in the type table"))
}

async fn write(
    machinery: &Machinery,
    request: &Request,
    scale: &ScaleDoc,
    source: UpdateSource,
    options: WriteOptions,
) -> Result<Response, Status> {
    let mut warnings = Vec::new();
    let written = update::write(machinery, request, &source, options, &mut warnings).await?;
    let stored = machinery.to_request_version(request, written.stored).await?;
    let object = object::decode_object(&request.kind, &stored, written.revision)?;
    scale_response(machinery, request, &scale_of(scale, &object), warnings)
}
