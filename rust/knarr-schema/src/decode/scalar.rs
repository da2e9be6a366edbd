//! Decodes quantities, times, bytes and int-or-string values like Go's custom decoders. Also lists Go's named string
//! types, for error messages.

use crate::error::quote;
use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use knarr_value::types::Shape;
use knarr_value::{Quantity, Str, Value};

/// A base64 codec that ignores trailing bits after the last byte, as Go's does.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::RequireCanonical),
);

/// Canonicalizes a quantity, time, byte string or int-or-string. Returns None for any other shape, and for a byte
/// string that has the wrong JSON type.
pub fn decode_special_scalar(shape: &Shape, value: &Value) -> Option<Result<Value, String>> {
    match (shape, value) {
        (Shape::Quantity, Value::Str(s)) => Some(decode_quantity(s)),
        (Shape::Quantity, Value::Int(_) | Value::Float(_)) => Some(decode_quantity(&value.to_string())),
        (Shape::Quantity, _) => Some(Err(QUANTITY_ERROR.into())),
        (Shape::Time | Shape::MicroTime, Value::Str(s)) => Some(decode_time(shape, s)),
        (Shape::Time | Shape::MicroTime, other) => {
            Some(Err(format!("json: cannot unmarshal {} into Go value of type string", other.type_name())))
        }
        (Shape::IntOrString, Value::Str(s)) => Some(Ok(Value::Str(s.clone()))),
        (Shape::IntOrString, Value::Int(n)) if i32::try_from(*n).is_ok() => Some(Ok(Value::Int(*n))),
        (Shape::IntOrString, other) => {
            let found = match other {
                Value::Int(_) | Value::Float(_) => format!("number {other}"),
                other => other.type_name().into(),
            };
            Some(Err(format!("json: cannot unmarshal {found} into Go value of type int32")))
        }
        (Shape::Bytes, Value::Str(s)) => Some(decode_bytes(s)),
        _ => None,
    }
}

const QUANTITY_ERROR: &str =
    "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'";

fn decode_quantity(text: &str) -> Result<Value, String> {
    match Quantity::parse(text) {
        Ok(quantity) => Ok(Value::Str(Str::from(quantity.canonical()))),
        Err(error) => Err(error.to_string()),
    }
}

/// Canonicalizes a time to UTC, with whole seconds or microseconds.
fn decode_time(shape: &Shape, text: &str) -> Result<Value, String> {
    const MICROS: &str = "2006-01-02T15:04:05.000000Z07:00";
    let parsed = knarr_value::time::Timestamp::parse(text);
    if parsed.as_ref().is_ok_and(|time| !time.is_rfc3339()) {
        return Err(format!("parsing time {}: year outside of range [0,9999] in UTC", quote(text)));
    }
    if matches!(shape, Shape::MicroTime) {
        let words = |e: String| e.replace("2006-01-02T15:04:05Z07:00", MICROS);
        let parsed = parsed.map_err(|e| words(e.to_string()))?;
        // Date and time have 19 bytes, followed by a point and exactly six digits.
        let rest = text.get(19..).unwrap_or("");
        let digits = rest.bytes().skip(1).take_while(u8::is_ascii_digit).count();
        if !rest.starts_with('.') || digits != 6 {
            let (given, rest, layout) = (quote(text), quote(rest), quote(MICROS));
            return Err(format!("parsing time {given} as {layout}: cannot parse {rest} as \".000000\""));
        }
        return Ok(Value::Str(parsed.rfc3339_micros()));
    }
    let parsed = parsed.map_err(|e| e.to_string())?;
    Ok(Value::Str(parsed.rfc3339()))
}

fn decode_bytes(text: &str) -> Result<Value, String> {
    let given: Vec<u8> = text.bytes().filter(|b| *b != b'\n' && *b != b'\r').collect();
    match BASE64.decode(&given) {
        // Encode the bytes again to get the canonical text.
        Ok(decoded) => Ok(Value::Str(Str::from(BASE64.encode(decoded)))),
        Err(error) => {
            let offset = match error {
                base64::DecodeError::InvalidByte(offset, _) | base64::DecodeError::InvalidLastSymbol { offset, .. } => {
                    offset
                }
                base64::DecodeError::InvalidLength(_) | base64::DecodeError::InvalidPadding => given.len() / 4 * 4,
            };
            Err(format!("illegal base64 data at input byte {offset}"))
        }
    }
}

/// Returns the `reflect.Kind` that Go gives this value when it decodes untyped JSON.
pub fn go_kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "invalid",
        Value::Bool(_) => "bool",
        Value::Int(_) => "int64",
        Value::Float(_) => "float64",
        Value::Str(_) => "string",
        Value::List(_) => "slice",
        Value::Map(_) => "map",
    }
}

/// Builds the error of apimachinery's unstructured converter for a value that is not of Go type `wanted`. The text
/// depends on whether Go could convert between the two types. Source: `pkg/runtime/converter.go`, fromUnstructured.
pub fn converter_error(shape: &Shape, value: &Value, wanted: &str) -> String {
    let found = go_kind(value);
    let kind = match shape {
        Shape::List(_) | Shape::Bytes => return format!("cannot restore slice from {found}"),
        Shape::Map(_) => return format!("cannot restore map from {found}"),
        Shape::Struct(_) | Shape::OrBool(_) | Shape::OrList(_) | Shape::OrStrings(_) => {
            return format!("cannot restore struct from: {found}");
        }
        Shape::Str => "string",
        Shape::Bool => "bool",
        _ => wanted,
    };
    match (shape, value) {
        (Shape::Str, Value::Int(_)) | (Shape::Int32 | Shape::Int64, Value::Int(_) | Value::Float(_)) => {
            format!("cannot convert {found} to {wanted}")
        }
        _ => format!("unrecognized type: {kind}"),
    }
}

/// The named Go type of a string field, which Go's errors mention.
pub fn go_string_type(owner: &str, field: &str) -> Option<&'static str> {
    GO_STRING_TYPES.iter().find(|(o, f, _)| *o == owner && *f == field).map(|(.., name)| *name)
}

/// Maps a struct and field to its named Go string type. Covers only structs that occur in manifests.
const GO_STRING_TYPES: &[(&str, &str, &str)] = &[
    ("ObjectMeta", "uid", "types.UID"),
    ("OwnerReference", "uid", "types.UID"),
    ("ObjectReference", "uid", "types.UID"),
    ("PodSpec", "restartPolicy", "v1.RestartPolicy"),
    ("PodSpec", "dnsPolicy", "v1.DNSPolicy"),
    ("PodSpec", "preemptionPolicy", "v1.PreemptionPolicy"),
    ("Container", "imagePullPolicy", "v1.PullPolicy"),
    ("Container", "terminationMessagePolicy", "v1.TerminationMessagePolicy"),
    ("Container", "restartPolicy", "v1.ContainerRestartPolicy"),
    ("ContainerPort", "protocol", "v1.Protocol"),
    ("ServicePort", "protocol", "v1.Protocol"),
    ("EndpointPort", "protocol", "v1.Protocol"),
    ("ServiceSpec", "type", "v1.ServiceType"),
    ("ServiceSpec", "sessionAffinity", "v1.ServiceAffinity"),
    ("ServiceSpec", "externalTrafficPolicy", "v1.ServiceExternalTrafficPolicy"),
    ("ServiceSpec", "internalTrafficPolicy", "v1.ServiceInternalTrafficPolicy"),
    ("ServiceSpec", "ipFamilyPolicy", "v1.IPFamilyPolicy"),
    ("Secret", "type", "v1.SecretType"),
    ("DeploymentStrategy", "type", "v1.DeploymentStrategyType"),
    ("Toleration", "operator", "v1.TolerationOperator"),
    ("Toleration", "effect", "v1.TaintEffect"),
    ("Taint", "effect", "v1.TaintEffect"),
    ("LabelSelectorRequirement", "operator", "v1.LabelSelectorOperator"),
    ("NodeSelectorRequirement", "operator", "v1.NodeSelectorOperator"),
    ("HTTPGetAction", "scheme", "v1.URIScheme"),
    ("EmptyDirVolumeSource", "medium", "v1.StorageMedium"),
    ("HostPathVolumeSource", "type", "v1.HostPathType"),
    ("TopologySpreadConstraint", "whenUnsatisfiable", "v1.UnsatisfiableConstraintAction"),
    ("SeccompProfile", "type", "v1.SeccompProfileType"),
    ("PodStatus", "phase", "v1.PodPhase"),
    ("PodStatus", "qosClass", "v1.PodQOSClass"),
    ("PodCondition", "type", "v1.PodConditionType"),
    ("PodCondition", "status", "v1.ConditionStatus"),
    ("NodeCondition", "type", "v1.NodeConditionType"),
    ("NodeCondition", "status", "v1.ConditionStatus"),
    ("NamespaceStatus", "phase", "v1.NamespacePhase"),
    ("EndpointSlice", "addressType", "v1.AddressType"),
];
