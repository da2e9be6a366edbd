//! Turns a parsed body into the canonical value of a kind. Fields get the order of the type table. Unknown fields are
//! removed and reported. Zero values are omitted as by Go's omitempty. Quantities, times and bytes get their canonical
//! form. Wrong types are refused with the texts of Go's decoder.
//!
//! Field names are case-sensitive, as in Kubernetes' JSON decoder, and unlike in Go's own.

mod scalar;

use knarr_value::types::{Field, Shape, Type, TypeId, TypeTable};
use knarr_value::{Map, Value};

/// At most this many unknown fields are reported. Any others are removed silently, as in Kubernetes.
const UNKNOWN_FIELDS_MAX: usize = 100;

/// The maximum nesting depth of an object. It is below the parser's limit ([`knarr_value::json::DEPTH_MAX`]), so that
/// the object can still be parsed with its managedFields, or when it is wrapped in a list or a review.
pub const OBJECT_DEPTH_MAX: usize = 500;
/// The number of nesting levels that managedFields add to a field's own depth.
const MANAGED_FIELDS_DEPTH: usize = 5;

/// An object in canonical form, with the errors about its unknown fields.
#[derive(Clone, Debug, PartialEq)]
pub struct DecodedObject {
    pub value: Value,
    /// Strict errors in document order: `unknown field "spec.x"`.
    pub unknown: Vec<String>,
}

/// The error for the first value that has the wrong type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{decoder}")]
pub struct DecodeError {
    /// The text of Go's decoder; the machinery adds the prefix `Pod in version "v1" cannot be handled as a Pod: `.
    decoder: String,
    /// The text of apimachinery's unstructured converter, which is used for strategic merge patches.
    converter: String,
}

impl DecodeError {
    /// Creates an error whose decoder and converter messages are the same.
    pub(crate) fn from_message(text: String) -> Self {
        Self { decoder: text.clone(), converter: text }
    }

    /// The unstructured converter's text, which contains no path.
    pub fn converter_message(&self) -> &str {
        &self.converter
    }
}

/// Decodes a body as a type. `kind` is the name of the root in errors.
pub fn decode(types: &TypeTable, id: TypeId, kind: &str, value: Value) -> Result<DecodedObject, DecodeError> {
    let mut decoder = Decoder { types, unknown: Vec::new(), error: None };
    let value = match value {
        Value::Map(map) => decoder.decode_struct(id, map, &Location::ROOT),
        other => {
            let found = other.type_name();
            return Err(DecodeError {
                decoder: format!(
                    "json: cannot unmarshal {found} into Go value of type {}",
                    go_name(types.get(id), kind)
                ),
                converter: format!("cannot restore struct from: {}", scalar::go_kind(&other)),
            });
        }
    };
    match decoder.error {
        Some(error) => Err(error),
        None => Ok(DecodedObject { value: Value::Map(value), unknown: decoder.unknown }),
    }
}

/// Fails if a decoded object nests deeper than [`OBJECT_DEPTH_MAX`].
pub(crate) fn check_depth(object: &Value) -> Result<(), DecodeError> {
    let levels = |name: &str| OBJECT_DEPTH_MAX - 1 + if name == "metadata" { MANAGED_FIELDS_DEPTH } else { 0 };
    if object.entries().all(|(name, value)| value.nests_within(levels(name))) {
        return Ok(());
    }
    Err(DecodeError::from_message(format!("the object exceeds the maximum depth of {OBJECT_DEPTH_MAX} levels")))
}

/// The decoder's position in the object. It is formatted as a path only for errors.
struct Location<'a> {
    parent: Option<&'a Location<'a>>,
    step: Step<'a>,
    /// The enclosing struct, for error messages. List items and map values inherit it.
    owner: Option<&'a Type>,
}

#[derive(Clone, Copy)]
enum Step<'a> {
    Root,
    Name(&'a str),
    /// A map key. Go's type errors omit keys and list indexes.
    Key(&'a str),
    Index(usize),
}

impl Location<'_> {
    const ROOT: Location<'static> = Location { parent: None, step: Step::Root, owner: None };

    fn owner_name(&self) -> &str {
        self.owner.map_or("", short_name)
    }

    /// Writes the path as `spec.containers[0].name` if `indexed`, else as Go's type errors do: `spec.containers.name`.
    fn write(&self, indexed: bool, out: &mut String) {
        if let Some(parent) = self.parent {
            parent.write(indexed, out);
        }
        match self.step {
            Step::Root => {}
            Step::Key(_) if !indexed => {}
            Step::Name(name) | Step::Key(name) => {
                if !out.is_empty() {
                    out.push('.');
                }
                out.push_str(name);
            }
            Step::Index(index) if indexed => {
                out.push_str(&format!("[{index}]"));
            }
            Step::Index(_) => {}
        }
    }
}

struct Decoder<'t> {
    types: &'t TypeTable,
    unknown: Vec<String>,
    error: Option<DecodeError>,
}

impl Decoder<'_> {
    fn decode_struct(&mut self, id: TypeId, mut map: Map, location: &Location<'_>) -> Map {
        let types = self.types;
        let struct_type = types.get(id);
        let (mut last, mut ordered) = (0, true);
        map.retain(|name, value| {
            let here = Location { parent: Some(location), step: Step::Name(name), owner: Some(struct_type) };
            let Some(position) = struct_type.field_index(name) else {
                self.report_unknown(&here);
                return false;
            };
            ordered &= position >= last;
            last = position;
            let field = &struct_type.fields[position];
            // Fast path: most fields are non-empty strings, which need no decoding.
            matches!((&field.shape, &*value), (Shape::Str, Value::Str(text)) if !text.is_empty())
                || self.decode_field(field, value.take(), &here).map(|decoded| *value = decoded).is_some()
        });
        for field in struct_type.always_written() {
            if !map.contains_key(&field.name) {
                map.insert(field.name.clone(), types.zero_value(field));
                ordered &= struct_type.field_index(&field.name) >= Some(last);
            }
        }
        if !ordered {
            sort_fields(struct_type, &mut map);
        }
        map
    }

    #[cold]
    fn report_unknown(&mut self, location: &Location<'_>) {
        if self.unknown.len() < UNKNOWN_FIELDS_MAX {
            let mut path = String::new();
            location.write(true, &mut path);
            self.unknown.push(format!("unknown field {}", crate::error::quote(&path)));
        }
    }

    /// Decodes a field. Returns None for a zero value that Go would omit.
    fn decode_field(&mut self, field: &Field, value: Value, location: &Location<'_>) -> Option<Value> {
        if value.is_null() {
            return None;
        }
        let value = self.decode_value(&field.shape, value, location);
        if field.elide_zero && !field.always && value.is_zero() {
            return None;
        }
        // Turn an empty list or map into null, as Kubernetes' round trip through protobuf storage does.
        let emptied = field.always && matches!(field.shape, Shape::List(_) | Shape::Map(_)) && value.is_empty();
        Some(if emptied { Value::Null } else { value })
    }

    fn decode_value(&mut self, shape: &Shape, value: Value, location: &Location<'_>) -> Value {
        match (shape, value) {
            (Shape::Raw | Shape::Any | Shape::Fields, value) => value,
            // Inside lists and maps, null is the zero value of the item's type.
            (Shape::Bytes, Value::Null) => Value::from(""),
            (shape, Value::Null) => self.types.zero_of_shape(shape),
            (Shape::Struct(id), Value::Map(map)) => Value::Map(self.decode_struct(*id, map, location)),
            (Shape::List(inner), Value::List(items)) => {
                let mut out = Vec::with_capacity(items.len());
                for (index, item) in items.into_iter().enumerate() {
                    let here = Location { parent: Some(location), step: Step::Index(index), owner: location.owner };
                    out.push(self.decode_value(inner, item, &here));
                }
                Value::List(out)
            }
            (Shape::Map(inner), Value::Map(mut map)) => {
                for (key, value) in map.iter_mut() {
                    let here = Location { parent: Some(location), step: Step::Key(&key[..]), owner: location.owner };
                    *value = self.decode_value(inner, value.take(), &here);
                }
                map.sort_keys();
                Value::Map(map)
            }
            (Shape::OrBool(_), Value::Bool(b)) => Value::Bool(b),
            (Shape::OrBool(id) | Shape::OrList(id) | Shape::OrStrings(id), Value::Map(map)) => {
                Value::Map(self.decode_struct(*id, map, location))
            }
            (Shape::OrList(id), Value::List(items)) => {
                self.decode_value(&Shape::List(Box::new(Shape::Struct(*id))), Value::List(items), location)
            }
            (Shape::OrStrings(_), Value::List(items)) => {
                self.decode_value(&Shape::List(Box::new(Shape::Str)), Value::List(items), location)
            }
            (Shape::Str, Value::Str(s)) => Value::Str(s),
            (Shape::Bool, Value::Bool(b)) => Value::Bool(b),
            (Shape::Int64, Value::Int(n)) => Value::Int(n),
            (Shape::Int32, Value::Int(n)) if i32::try_from(n).is_ok() => Value::Int(n),
            (Shape::Double, Value::Int(n)) => Value::Int(n),
            (Shape::Double, Value::Float(f)) => Value::Float(f),
            (shape, value) => match scalar::decode_special_scalar(shape, &value) {
                Some(Ok(value)) => value,
                Some(Err(error)) => {
                    self.error.get_or_insert_with(|| DecodeError::from_message(error));
                    Value::Null
                }
                None => {
                    self.report_mismatch(shape, &value, location);
                    Value::Null
                }
            },
        }
    }

    fn report_mismatch(&mut self, shape: &Shape, value: &Value, location: &Location<'_>) {
        if self.error.is_some() {
            return;
        }
        let mut path = String::new();
        location.write(false, &mut path);
        let found = match value {
            Value::Int(n) if matches!(shape, Shape::Int32) => format!("number {n}"),
            Value::Float(_) if matches!(shape, Shape::Int32 | Shape::Int64) => format!("number {value}"),
            other => other.type_name().to_string(),
        };
        let wanted = self.go_type(shape, location);
        self.error = Some(DecodeError {
            decoder: format!(
                "json: cannot unmarshal {found} into Go struct field {}.{path} of type {wanted}",
                location.owner_name()
            ),
            converter: scalar::converter_error(shape, value, &wanted),
        });
    }

    /// The Go type of a shape. Named string types are looked up by field ([`scalar::go_string_type`]).
    fn go_type(&self, shape: &Shape, location: &Location<'_>) -> String {
        match shape {
            Shape::Str => match location.step {
                Step::Name(field) => scalar::go_string_type(location.owner_name(), field).unwrap_or("string").into(),
                _ => "string".into(),
            },
            Shape::Int32 => "int32".into(),
            Shape::Int64 => "int64".into(),
            Shape::Bool => "bool".into(),
            Shape::Double => "float64".into(),
            Shape::Bytes => "[]uint8".into(),
            Shape::Struct(id) | Shape::OrBool(id) | Shape::OrList(id) | Shape::OrStrings(id) => {
                let struct_type = self.types.get(*id);
                go_name(struct_type, short_name(struct_type))
            }
            Shape::List(inner) => format!("[]{}", self.go_type(inner, &Location::ROOT)),
            Shape::Map(inner) if matches!(**inner, Shape::Quantity) => "v1.ResourceList".into(),
            Shape::Map(inner) => format!("map[string]{}", self.go_type(inner, &Location::ROOT)),
            Shape::Time => "v1.Time".into(),
            Shape::MicroTime => "v1.MicroTime".into(),
            Shape::Quantity => "resource.Quantity".into(),
            Shape::IntOrString => "intstr.IntOrString".into(),
            Shape::Fields => "v1.FieldsV1".into(),
            Shape::Raw => "runtime.RawExtension".into(),
            Shape::Any => "interface {}".into(),
        }
    }
}

/// The last part of a type name: `PodSpec` for `io.k8s.api.core.v1.PodSpec`.
fn short_name(struct_type: &Type) -> &str {
    struct_type.name.rsplit('.').next().unwrap_or("")
}

/// The Go name of a type, such as `v1.PodSpec`.
fn go_name(struct_type: &Type, kind: &str) -> String {
    match struct_type.name.rsplit('.').nth(1) {
        Some(version) => format!("{version}.{kind}"),
        None => kind.into(),
    }
}

/// Puts fields back in the type table's order, and sorts map keys. Call it after adding fields or keys. Parts that are
/// already in order are not touched.
pub fn restore_field_order(types: &TypeTable, id: TypeId, value: &mut Value) {
    let Value::Map(map) = value else { return };
    let struct_type = types.get(id);
    let mut last = 0;
    let mut ordered = true;
    for (name, value) in map.iter_mut() {
        let Some(position) = struct_type.field_index(name) else { continue };
        ordered &= position >= last;
        last = position;
        if matches!(value, Value::Map(_) | Value::List(_)) {
            restore_nested_field_order(types, &struct_type.fields[position].shape, value);
        }
    }
    if !ordered {
        sort_fields(struct_type, map);
    }
}

fn sort_fields(struct_type: &Type, map: &mut Map) {
    map.sort_by_key(|name| struct_type.field_index(name).unwrap_or(usize::MAX));
}

fn restore_nested_field_order(types: &TypeTable, shape: &Shape, value: &mut Value) {
    match (shape, value) {
        (Shape::Struct(id), value) => restore_field_order(types, *id, value),
        (Shape::List(inner), Value::List(items)) if !is_scalar(inner) => {
            items.iter_mut().for_each(|item| restore_nested_field_order(types, inner, item));
        }
        (Shape::Map(inner), Value::Map(map)) => {
            map.sort_keys();
            if !is_scalar(inner) {
                map.iter_mut().for_each(|(_, value)| restore_nested_field_order(types, inner, value));
            }
        }
        _ => {}
    }
}

fn is_scalar(shape: &Shape) -> bool {
    !matches!(shape, Shape::Struct(_) | Shape::List(_) | Shape::Map(_))
}
