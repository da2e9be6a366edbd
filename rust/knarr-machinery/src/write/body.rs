//! Decodes the body of a write, according to its Content-Type, into an object. Errors have Kubernetes' texts.

use knarr_schema::error::quote;
use knarr_schema::{CompiledKind, FieldError};
use knarr_value::types::TypeId;
use knarr_value::{Document, Str, Value};

use crate::machinery::Machinery;
use crate::registry::{KindEntry, Registry};
use crate::request::{Encoding, FieldValidation, Options, Verb};
use crate::status::{Cause, Status};

/// The maximum size of a request body: 3 MiB, like kube-apiserver's MaxRequestBodyBytes.
pub(crate) const BODY_BYTES_MAX: usize = knarr_base::limits::REQUEST_BODY_BYTES_MAX;

/// The media types of a body that contains an object.
pub(crate) const OBJECT_TYPES: &str = "application/json, application/yaml, application/vnd.kubernetes.protobuf";
/// The body media types for kinds that do not support protobuf.
const TEXT_TYPES: &str = "application/json, application/yaml";

/// The validated options of a write: dry run and field validation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteOptions {
    pub dry_run: bool,
    pub validation: FieldValidation,
}

/// A decoded body.
pub(crate) struct DecodedBody {
    pub value: Value,
    pub warnings: Vec<String>,
}

pub fn to_causes(errors: &[FieldError]) -> Vec<Cause> {
    errors
        .iter()
        .map(|error| Cause {
            reason: error.reason.cause().to_owned(),
            message: error.message(),
            field: error.path.clone(),
        })
        .collect()
}

/// Validates CreateOptions, UpdateOptions, PatchOptions or DeleteOptions. `apply` marks a server-side apply.
pub(crate) fn validate_write_options(verb: Verb, options: &Options, apply: bool) -> Result<WriteOptions, Status> {
    let kind = match verb {
        Verb::Create => "CreateOptions",
        Verb::Update => "UpdateOptions",
        Verb::Patch => "PatchOptions",
        _ => "DeleteOptions",
    };
    let mut errors = Vec::new();
    if kind == "PatchOptions" {
        if apply && options.field_manager.is_empty() {
            errors.push(FieldError::required("fieldManager", "is required for apply patch"));
        }
        if !apply && options.force.is_some() {
            errors.push(FieldError::forbidden("force", "may not be specified for non-apply patch"));
        }
    }
    if kind != "DeleteOptions" {
        if options.field_manager.len() > 128 {
            errors.push(FieldError::too_long("fieldManager", 128));
        }
        if let Some(at) = options.field_manager.char_indices().find(|(_, c)| c.is_control()) {
            errors.push(FieldError::invalid(
                "fieldManager",
                options.field_manager.as_str(),
                format!("invalid character U+{:04X} (at position {})", at.1 as u32, at.0),
            ));
        }
    }
    if options.dry_run.iter().any(|value| value != "All") {
        let given: Value = options.dry_run.iter().map(Str::as_str).collect();
        errors.push(FieldError::not_supported("dryRun", given, &["All"]));
    }
    let validation = match options.field_validation.as_str() {
        "" | "Warn" => FieldValidation::Warn,
        "Ignore" => FieldValidation::Ignore,
        "Strict" => FieldValidation::Strict,
        other => {
            if kind != "DeleteOptions" {
                errors.push(FieldError::not_supported("fieldValidation", other, &["", "Ignore", "Strict", "Warn"]));
            }
            FieldValidation::Warn
        }
    };
    if !errors.is_empty() {
        return Err(Status::invalid("meta.k8s.io", kind, "", to_causes(&errors)));
    }
    Ok(WriteOptions { dry_run: !options.dry_run.is_empty(), validation })
}

/// The media type in a Content-Type header, in lower case, without parameters.
pub(crate) fn media_type(content_type: &str) -> String {
    content_type.split(';').next().unwrap_or("").trim().to_ascii_lowercase()
}

/// The encoding of an object's body. No Content-Type means JSON, as in Kubernetes.
pub(crate) fn body_encoding(content_type: &str) -> Result<Encoding, Status> {
    match media_type(content_type).as_str() {
        "" | "application/json" => Ok(Encoding::Json),
        "application/yaml" => Ok(Encoding::Yaml),
        "application/vnd.kubernetes.protobuf" => Ok(Encoding::Protobuf),
        _ => Err(Status::unsupported_media_type(OBJECT_TYPES)),
    }
}

pub(crate) fn check_size(body: &[u8]) -> Result<(), Status> {
    if body.len() > BODY_BYTES_MAX { Err(Status::body_too_large(BODY_BYTES_MAX)) } else { Ok(()) }
}

/// Decodes the object of a create or an update. `expected` is the kind of the path.
///
/// Errors: 413 or 415. 400 if the body is not an object of that kind. With Strict validation, unknown and duplicate
/// fields also cause a 400.
pub(crate) fn decode(
    machinery: &Machinery,
    expected: &KindEntry,
    body: &[u8],
    content_type: &str,
    validation: FieldValidation,
) -> Result<DecodedBody, Status> {
    check_size(body)?;
    let encoding = body_encoding(content_type)?;
    let compiled = &expected.compiled;
    if encoding == Encoding::Protobuf {
        if !compiled.protobuf {
            return Err(Status::unsupported_media_type(TEXT_TYPES));
        }
        let value = decode_protobuf(machinery, expected, compiled.type_id, body)?;
        return compiled
            .decode(value)
            .map(|decoded| DecodedBody { value: decoded.value, warnings: Vec::new() })
            .map_err(|error| decode_failure_status(&compiled.kind, &expected.api_version, &compiled.kind, &error));
    }
    let parsed = parse_text(body, encoding, &compiled.kind)?;
    let mut strict: Vec<String> = parsed.strict_errors().collect();
    if compiled.custom.is_some() {
        check_custom_kind(expected, &parsed.value, body)?;
    } else {
        check_kind(&machinery.registry(), expected, &parsed.value)?;
    }
    let decoded = compiled
        .decode(parsed.value)
        .map_err(|error| decode_failure_status(&compiled.kind, &expected.api_version, &compiled.kind, &error))?;
    let mixed = !strict.is_empty() && !decoded.unknown.is_empty();
    strict.extend(decoded.unknown);
    // Sort the errors by position only for built-in kinds in JSON. In all other cases, Kubernetes reports duplicate
    // fields before unknown fields.
    if mixed && encoding == Encoding::Json && compiled.custom.is_none() && validation != FieldValidation::Ignore {
        super::strict_order::sort_by_position(body, &mut strict);
    }
    let warnings = apply_field_validation(compiled, strict, validation)?;
    Ok(DecodedBody { value: decoded.value, warnings })
}

/// Handles unknown and duplicate fields as `validation` says: ignores them, warns about them, or rejects the request.
pub(crate) fn apply_field_validation(
    compiled: &CompiledKind,
    errors: Vec<String>,
    validation: FieldValidation,
) -> Result<Vec<String>, Status> {
    match validation {
        FieldValidation::Ignore => Ok(Vec::new()),
        FieldValidation::Warn => Ok(errors),
        FieldValidation::Strict if errors.is_empty() => Ok(errors),
        FieldValidation::Strict => {
            let kind = &compiled.kind;
            let version = quote(&compiled.version);
            Err(Status::bad_request(format!(
                "{kind} in version {version} cannot be handled as a {kind}: strict decoding error: {}",
                errors.join(", ")
            )))
        }
    }
}

/// The prefix of the error message for invalid JSON. Invalid YAML gets only the YAML parser's message.
const NO_KIND: &str = "couldn't get version/kind; json parse error: ";

/// Parses JSON or YAML. Errors: 400, with kube-apiserver's text for a body whose apiVersion and kind cannot be read.
pub(crate) fn parse_text(body: &[u8], encoding: Encoding, kind: &str) -> Result<Document, Status> {
    let unrecognized = |why: String| unrecognized_body_error(kind, &why, body);
    let parsed = match encoding {
        Encoding::Yaml => {
            let mut documents = knarr_value::yaml::parse_all(body).map_err(|error| unrecognized(error.to_string()))?;
            if documents.is_empty() { Document::default() } else { documents.swap_remove(0) }
        }
        _ => knarr_value::json::parse(body).map_err(|error| unrecognized(format!("{NO_KIND}{error}")))?,
    };
    match parsed.value {
        Value::Map(_) | Value::Null => Ok(parsed),
        ref other => Err(unrecognized(format!(
            "{NO_KIND}json: cannot unmarshal {} into Go value of type struct {{ APIVersion string \
             \"json:\\\"apiVersion,omitempty\\\"\"; Kind string \"json:\\\"kind,omitempty\\\"\" }}",
            other.type_name()
        ))),
    }
}

fn unrecognized_body_error(kind: &str, why: &str, body: &[u8]) -> Status {
    let preview = body_preview(body);
    Status::bad_request(format!("the object provided is unrecognized (must be of type {kind}): {why} ({preview})"))
}

/// The first bytes of a body, as kube-apiserver shows them: as text if it starts with `{`, otherwise as hex.
fn body_preview(body: &[u8]) -> String {
    const SHOWN: usize = 30;
    if body.is_empty() {
        return "<empty>".to_owned();
    }
    let shown = &body[..body.len().min(SHOWN)];
    let text = match body[0] {
        b'{' => String::from_utf8_lossy(shown).into_owned(),
        _ => shown.iter().map(|byte| format!("{byte:02x}")).collect(),
    };
    if body.len() > SHOWN { format!("{text} ...") } else { text }
}

pub(crate) fn decode_failure_status(
    kind: &str,
    api_version: &str,
    expected: &str,
    why: &dyn std::fmt::Display,
) -> Status {
    let version = api_version.rsplit('/').next().unwrap_or("");
    Status::bad_request(format!("{kind} in version {} cannot be handled as a {expected}: {why}", quote(version)))
}

/// Checks that a custom object has an apiVersion and kind, and that they match the path.
fn check_custom_kind(expected: &KindEntry, value: &Value, body: &[u8]) -> Result<(), Status> {
    let of = |key: &str| value.get(key).and_then(Value::as_str).unwrap_or("");
    let (kind, api_version, wanted) = (of("kind"), of("apiVersion"), &expected.compiled);
    if kind.is_empty() {
        let why = format!("Object 'Kind' is missing in '{}'", String::from_utf8_lossy(body));
        return Err(unrecognized_body_error(&wanted.kind, &why, body));
    }
    if api_version != expected.api_version.as_str() {
        return Err(Status::bad_request(format!(
            "the API version in the data ({api_version}) does not match the expected API version ({})",
            expected.api_version
        )));
    }
    if kind != wanted.kind {
        let error = FieldError::invalid("kind", kind, format!("must be {}", wanted.kind));
        return Err(Status::invalid(&wanted.group, kind, value.str_at(&["metadata", "name"]), to_causes(&[error])));
    }
    Ok(())
}

/// The body's apiVersion and kind, if set, must match the path.
fn check_kind(registry: &Registry, expected: &KindEntry, value: &Value) -> Result<(), Status> {
    let Some(why) = kind_mismatch(registry, expected, value) else { return Ok(()) };
    let (kind, api_version) = declared_kind_and_version(expected, value);
    let (group, version) = split_api_version(api_version);
    let wanted = &expected.compiled;
    if kind == wanted.kind && group == wanted.group && registry.by_kind(group, version, kind).is_some() {
        return Err(Status::bad_request(format!(
            "the API version in the data ({api_version}) does not match the expected API version ({})",
            expected.api_version
        )));
    }
    Err(decode_failure_status(kind, api_version, &wanted.kind, &why))
}

/// Kind and apiVersion of an object, or those of `expected` if missing.
fn declared_kind_and_version<'v>(expected: &'v KindEntry, value: &'v Value) -> (&'v str, &'v str) {
    let of = |key: &str| value.get(key).and_then(Value::as_str).filter(|text| !text.is_empty());
    (of("kind").unwrap_or(&expected.compiled.kind), of("apiVersion").unwrap_or(&expected.api_version))
}

/// Explains why the object's kind or apiVersion does not match `expected`. None if they match.
pub(crate) fn kind_mismatch(registry: &Registry, expected: &KindEntry, value: &Value) -> Option<String> {
    let (kind, api_version) = declared_kind_and_version(expected, value);
    let wanted = &expected.compiled;
    if kind == wanted.kind && api_version == expected.api_version {
        return None;
    }
    let (group, version) = split_api_version(api_version);
    if registry.by_kind(group, version, kind).is_none() {
        let (kind, version) = (quote(kind), quote(api_version));
        return Some(format!(
            "no kind {kind} is registered for version {version} in scheme \"pkg/runtime/scheme.go:111\""
        ));
    }
    let package = wanted.group.split('.').next().filter(|group| !group.is_empty()).unwrap_or("core");
    Some(format!("converting ({version}.{kind}) to ({package}.{}): unknown conversion", wanted.kind))
}

/// Splits an apiVersion into group and version. The core group is empty.
pub(crate) fn split_api_version(api_version: &str) -> (&str, &str) {
    api_version.split_once('/').unwrap_or(("", api_version))
}

fn decode_protobuf(machinery: &Machinery, expected: &KindEntry, type_id: TypeId, body: &[u8]) -> Result<Value, Status> {
    let compiled = &expected.compiled;
    let unknown = knarr_value::protobuf::unwrap(body)
        .map_err(|error| unrecognized_body_error(&compiled.kind, &error.to_string(), body))?;
    let mut head = Value::default();
    head.set_path(&["apiVersion"], unknown.api_version.to_string());
    head.set_path(&["kind"], unknown.kind.to_string());
    check_kind(&machinery.registry(), expected, &head)?;
    knarr_value::protobuf::decode(&compiled.types, type_id, unknown.raw)
        .map_err(|error| decode_failure_status(&compiled.kind, &expected.api_version, &compiled.kind, &error))
}

/// Decodes a body of a fixed type that is not stored as a kind of its own, such as DeleteOptions, Binding or Scale.
pub(crate) fn decode_typed(
    machinery: &Machinery,
    type_name: &str,
    kind: &str,
    body: &[u8],
    content_type: &str,
) -> Result<Value, Status> {
    check_size(body)?;
    let types = &machinery.types;
    let type_id =
        types.id(type_name).ok_or_else(|| Status::internal(format_args!("{type_name} is not in the type table")))?;
    match body_encoding(content_type)? {
        Encoding::Protobuf => {
            let unknown = knarr_value::protobuf::unwrap(body)
                .map_err(|error| Status::bad_request(format!("{error} ({})", body_preview(body))))?;
            knarr_value::protobuf::decode(types, type_id, unknown.raw)
                .map_err(|error| Status::bad_request(error.to_string()))
        }
        text => {
            let value = parse_text(body, text, kind)?.value;
            if value.is_null() {
                return Ok(value);
            }
            // Decode against the type, so that callers never see a value of the wrong type, or a null in a list. A
            // caller that ignored such a value could skip a precondition or a dry run.
            let decoded = knarr_schema::decode::decode(types, type_id, kind, value).map_err(|error| match kind {
                "DeleteOptions" => Status::bad_request(error.to_string()),
                _ => decode_failure_status(kind, "v1", kind, &error),
            })?;
            Ok(decoded.value)
        }
    }
}
