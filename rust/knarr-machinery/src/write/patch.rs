//! The four types of patches. Applying a patch yields a decoded object, which is then written like an update.

use knarr_base::WallTime;
use knarr_schema::error::quote;
use knarr_schema::ownership::{self, ApplyError, Manager, Schema};
use knarr_schema::patch::{self, PatchError, format_go_value};
use knarr_value::{Map, Str, Value};

use crate::machinery::Machinery;
use crate::request::{FieldValidation, Request, Verb};
use crate::status::{Cause, Status};
use crate::write::body::{self, WriteOptions};

/// The errors about duplicate fields in a patch.
type DuplicateErrors = Vec<String>;

/// A parsed patch. It is reapplied to the current object when a write is retried.
pub(crate) enum Patch {
    Json(Value, DuplicateErrors),
    Merge(Value, DuplicateErrors),
    Strategic(Value, DuplicateErrors),
    Apply(Value, DuplicateErrors),
    /// The document is not a valid patch. As in Kubernetes, the error is returned only after the object has been found.
    Invalid(Status),
}

/// The patch types that custom objects support. Strategic merge patch is left out, because custom objects lack the
/// merge keys that it needs.
const CUSTOM_TYPES: &str = "application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml";

/// The paths that a status-only patch can read or change.
const STATUS_PART: [&[&str]; 5] =
    [&["kind"], &["apiVersion"], &["metadata", "uid"], &["metadata", "resourceVersion"], &["status"]];

fn copy_status_part(from: &Value, to: &mut Value) {
    for path in STATUS_PART {
        match from.path(path) {
            Some(value) => to.set_path(path, value.clone()),
            None => drop(to.remove_path(path)),
        }
    }
}

/// Parses a patch and its options. Errors: 413, 415 for an unknown media type, 422 for invalid options.
pub(crate) fn parse(machinery: &Machinery, request: &Request) -> Result<(Patch, WriteOptions), Status> {
    body::check_size(&request.body)?;
    let media_type = body::media_type(&request.content_type);
    let media_type = media_type.as_str();
    let apply = media_type == "application/apply-patch+yaml";
    let custom = request.kind.compiled.custom.is_some() && request.subresource != "scale";
    let is_common_type = CUSTOM_TYPES.split(", ").any(|accepted| accepted == media_type);
    if custom && !is_common_type {
        return Err(Status::unsupported_media_type(CUSTOM_TYPES));
    }
    if !is_common_type && media_type != "application/strategic-merge-patch+json" {
        return Err(Status::unsupported_patch());
    }
    let options = body::validate_write_options(Verb::Patch, &request.options, apply)?;
    let parsed = if apply {
        match knarr_value::yaml::parse_all(&request.body) {
            Ok(documents) => documents.into_iter().next().unwrap_or_default(),
            // Defer the error, because Kubernetes treats text that starts with `{` as JSON, and parses it only later.
            Err(error) if request.body.trim_ascii_start().starts_with(b"{") => {
                return Ok((Patch::Invalid(Status::bad_request(format!("error decoding patch: {error}"))), options));
            }
            Err(error) => {
                let why = error.to_string().replace("error converting YAML to JSON: ", "");
                return Err(Status::bad_request(format!("error encoding patch: {why}")));
            }
        }
    } else {
        knarr_value::json::parse(&request.body).map_err(|_| Status::bad_request("invalid JSON patch"))?
    };
    let strict: Vec<String> = parsed.strict_errors().collect();
    let value = parsed.value;
    machinery.audit_body(crate::RequestBody::Patch(&value));
    let expects = |wanted: &str| {
        let go = if wanted == "array" { "[]handlers.jsonPatchOp" } else { "map[string]interface {}" };
        let found = value.type_name();
        Status::bad_request(match media_type {
            "application/strategic-merge-patch+json" => {
                format!("json: cannot unmarshal {found} into Go value of type {go}")
            }
            _ => format!("error decoding patch: json: cannot unmarshal {found} into Go value of type {go}"),
        })
    };
    let patch = match media_type {
        "application/json-patch+json" if value.as_list().is_none() => Patch::Invalid(expects("array")),
        "application/json-patch+json" => Patch::Json(value, strict),
        "application/apply-patch+yaml" => {
            let describe =
                |(line, key): &(usize, String)| format!("\n  line {line}: key {} already set in map", quote(key));
            let lines: String = parsed.repeated.iter().map(describe).collect();
            let strict = if lines.is_empty() { Vec::new() } else { vec![format!("yaml: unmarshal errors:{lines}")] };
            Patch::Apply(value, strict)
        }
        _ if value.as_map().is_none() => Patch::Invalid(expects("object")),
        "application/merge-patch+json" => Patch::Merge(value, strict),
        _ => Patch::Strategic(value, strict),
    };
    Ok((patch, options))
}

impl Patch {
    pub fn is_apply(&self) -> bool {
        matches!(self, Patch::Apply(..))
    }

    /// Applies the patch to `old`, then decodes and defaults the result. Does not update managedFields.
    pub fn patch_and_decode(
        &self,
        machinery: &Machinery,
        request: &Request,
        old: &Value,
        options: WriteOptions,
        warnings: &mut Vec<String>,
    ) -> Result<Value, Status> {
        let compiled = &request.kind.compiled;
        // Fast path for the frequent status-only patches: leave out spec and managedFields, the bulk of an object.
        let part = (compiled.custom.is_none() && self.changes_only_status()).then(|| {
            let mut part = Value::default();
            copy_status_part(old, &mut part);
            part
        });
        let (value, strict) = self.patch_document(part.as_ref().unwrap_or(old), |doc, patch| {
            patch::strategic(&compiled.types, compiled.type_id, doc, patch)
        })?;
        // An error quotes a strategic patch itself, as Go prints it. For other patches, it quotes the patched document.
        let shown = || match self {
            _ if compiled.confidential => "<redacted>".to_owned(),
            Patch::Strategic(patch, ..) => format_go_value(patch),
            _ => render_patched_document(request, old, self),
        };
        if !matches!(self, Patch::Strategic(..))
            && let Some(why) = body::kind_mismatch(&machinery.registry(), &request.kind, &value)
        {
            return Err(decode_error(&shown(), &why));
        }
        let decoded = compiled.decode(value).map_err(|error| match self {
            // Match Kubernetes, which reports its converter's error for a strategic patch, and its decoder's error for
            // other patches.
            Patch::Strategic(..) => decode_error(&shown(), error.converter_message()),
            _ => decode_error(&shown(), &error.to_string()),
        })?;
        warnings.extend(validate_patch_fields(strict, decoded.unknown, options.validation, shown)?);
        let mut value = decoded.value;
        if part.is_some() {
            copy_status_part(&std::mem::replace(&mut value, old.clone()), &mut value);
        }
        compiled.apply_defaults(&mut value);
        Ok(value)
    }

    /// Whether the patch touches only [`STATUS_PART`].
    fn changes_only_status(&self) -> bool {
        let (Patch::Merge(patch, ..) | Patch::Strategic(patch, ..)) = self else { return false };
        let is_precondition = |name: &Str| name == "uid" || name == "resourceVersion";
        patch.as_map().into_iter().flatten().all(|(name, value)| match name.as_str() {
            "metadata" => value.as_map().is_some_and(|metadata| metadata.keys().all(is_precondition)),
            name => name == "status",
        })
    }

    /// Applies the patch to `old`. Also returns the duplicate-field errors of the patch itself.
    pub fn patch_document(
        &self,
        old: &Value,
        strategic: impl Fn(Value, Value) -> Result<Value, PatchError>,
    ) -> Result<(Value, Vec<String>), Status> {
        match self {
            Patch::Json(ops, strict) => {
                let strict = strict.iter().map(|error| format!("json patch {error}")).collect();
                Ok((patch::json_patch(old.clone(), ops).map_err(patch_error)?, strict))
            }
            Patch::Merge(patch, strict) => {
                let merged = patch::merge_patch_checked(old.clone(), patch.clone()).map_err(patch_error)?;
                Ok((merged, strict.clone()))
            }
            Patch::Strategic(patch, strict) => {
                Ok((strategic(old.clone(), patch.clone()).map_err(patch_error)?, strict.clone()))
            }
            Patch::Apply(..) => Err(Status::internal("an apply is no difference")),
            Patch::Invalid(status) => Err(status.clone()),
        }
    }

    /// Merges an apply configuration into `live` and updates managedFields. The result is not decoded yet.
    pub fn apply(
        &self,
        schema: Schema<'_>,
        live: &Value,
        manager: &Manager,
        force: bool,
        now: WallTime,
    ) -> Result<Value, Status> {
        match self {
            Patch::Apply(config, ..) => {
                ownership::apply(schema, live, config, manager, force, now).map_err(apply_error)
            }
            _ => Err(Status::internal("not an apply")),
        }
    }

    /// Runs server-side apply on `live` (Null for a new object), then decodes and defaults the result.
    pub async fn apply_and_decode(
        &self,
        machinery: &Machinery,
        request: &Request,
        live: &Value,
        options: WriteOptions,
        warnings: &mut Vec<String>,
    ) -> Result<Value, Status> {
        let compiled = &request.kind.compiled;
        let manager = Manager::new(
            request.options.field_manager.clone(),
            request.subresource.clone(),
            request.kind.api_version.clone(),
        );
        let force = request.options.force.unwrap_or(false);
        let now = machinery.clock.wall();
        let merged =
            machinery.with_versions(&request.kind, |schema| self.apply(schema, live, &manager, force, now)).await;
        let merged = merged.map_err(|mut status| {
            status.message = format!("failed to convert old object: {}", status.message);
            status
        })??;
        if let Patch::Apply(_, strict) = self
            && !strict.is_empty()
        {
            let text = format!("error converting YAML to JSON: {}", strict.join(", "));
            match options.validation {
                FieldValidation::Strict => {
                    return Err(Status::bad_request(format!("error strict decoding patch: {text}")));
                }
                FieldValidation::Warn => warnings.push(text),
                FieldValidation::Ignore => {}
            }
        }
        let decoded = compiled.decode(merged).map_err(|error| {
            body::decode_failure_status(&compiled.kind, &request.kind.api_version, &compiled.kind, &error)
        })?;
        let mut value = decoded.value;
        compiled.apply_defaults(&mut value);
        Ok(value)
    }
}

fn validate_patch_fields(
    mut duplicates: Vec<String>,
    unknown: Vec<String>,
    validation: FieldValidation,
    shown: impl Fn() -> String,
) -> Result<Vec<String>, Status> {
    duplicates.extend(unknown);
    match validation {
        FieldValidation::Ignore => Ok(Vec::new()),
        FieldValidation::Strict if !duplicates.is_empty() => {
            Err(decode_error(&shown(), &format!("strict decoding error: {}", duplicates.join(", "))))
        }
        _ => Ok(duplicates),
    }
}

/// Returns the error for a patch whose result is not an object of the kind.
pub(crate) fn decode_error(shown: &str, why: &str) -> Status {
    let cause = Cause::invalid_value("patch", format!("Invalid value: {}: {why}", quote(shown)));
    Status::invalid("", "", "", vec![cause])
}

/// Renders the patched document with apiVersion and kind, for an error message. It reapplies the patch, so that
/// successful patches need not keep a copy.
fn render_patched_document(request: &Request, old: &Value, patch: &Patch) -> String {
    let strategic = |doc, _| Ok(doc);
    let value = patch.patch_document(old, strategic).map_or_default(|(value, _)| value);
    let mut whole = Map::new();
    whole.insert("apiVersion", request.kind.api_version.as_str());
    whole.insert("kind", request.kind.compiled.kind.as_str());
    for (name, field) in value.as_map().into_iter().flat_map(Map::iter) {
        whole.insert(name.clone(), field.clone());
    }
    String::from_utf8_lossy_owned(knarr_value::json::to_vec(&Value::Map(whole)))
}

fn patch_error(error: PatchError) -> Status {
    match &error {
        PatchError::TooLarge(message) => Status::too_large(message),
        PatchError::Unprocessable(_) => {
            let mut status = Status::other(422, "Invalid", error.status_message());
            status.details = Some(Box::default());
            status
        }
        _ => Status::other(error.code(), error.reason(), error.status_message()),
    }
}

fn apply_error(error: ApplyError) -> Status {
    match error {
        ApplyError::Conflicts { message, causes } => {
            let causes = causes
                .into_iter()
                .map(|conflict| Cause {
                    reason: "FieldManagerConflict".to_owned(),
                    message: conflict.message,
                    field: conflict.field,
                })
                .collect();
            Status::apply_conflict(message, causes)
        }
        ApplyError::BadRequest(message) => Status::bad_request(message),
        ApplyError::Internal(message) => Status::internal_without_reason(message),
    }
}
