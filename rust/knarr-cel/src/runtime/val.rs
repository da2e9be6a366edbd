//! Run-time values. Lists, maps and strings borrow from the JSON without copying, and get their types from a [`Decl`]
//! on access.

use crate::compiler::types::Type;
use crate::library::formats;
pub use crate::library::formats::TimeWithOffset;
pub use crate::runtime::error::{EvalError, Result, eval_error, no_overload_error};
use crate::schema::{DYNAMIC, Decl, DeclKind, ListType};
use foldhash::fast::FixedState;
use hashbrown::HashTable;
use knarr_value::{Map as JsonMap, Quantity, Value};
use std::cmp::Ordering;
use std::fmt;
use std::hash::BuildHasher;
use std::net::IpAddr;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub enum Val<'a> {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    Str(Text<'a>),
    Bytes(Arc<[u8]>),
    /// A duration in nanoseconds.
    Duration(i64),
    Time(TimeWithOffset),
    List(List<'a>),
    Map(Map<'a>),
    Optional(Option<Arc<Val<'a>>>),
    /// The name of a type.
    Type(Text<'a>),
    Library(Arc<LibraryValue>),
    /// JSON of a type that the schema does not declare. It can only be compared.
    Json(&'a Value),
    /// The variable `variables`, whose fields the host computes (`host.rs`).
    Variables,
}

#[derive(Clone, Debug)]
pub enum Text<'a> {
    Borrowed(&'a str),
    Shared(Arc<str>),
}

impl std::ops::Deref for Text<'_> {
    type Target = str;
    fn deref(&self) -> &str {
        match self {
            Text::Borrowed(s) => s,
            Text::Shared(s) => s,
        }
    }
}

/// Values of Kubernetes' libraries.
#[derive(Debug)]
pub enum LibraryValue {
    Ip(IpAddr),
    Cidr(IpAddr, u8),
    Url(crate::library::url::Url),
    /// A quantity, and whether Kubernetes treats it as an integer (it does not for `1000m`).
    Quantity(Quantity, bool),
    Semver(crate::library::semver::Semver),
    Format(&'static str),
    Authz(crate::library::authz_values::AuthzValue),
}

impl<'a> Val<'a> {
    pub fn text(s: impl Into<Arc<str>>) -> Self {
        Val::Str(Text::Shared(s.into()))
    }

    pub fn list(items: Vec<Val<'a>>) -> Self {
        Val::List(List::Owned(Arc::new(items), None))
    }

    pub fn some(value: Val<'a>) -> Self {
        Val::Optional(Some(Arc::new(value)))
    }

    pub fn library(value: LibraryValue) -> Self {
        Val::Library(Arc::new(value))
    }

    pub fn as_library(&self) -> Option<&LibraryValue> {
        if let Val::Library(value) = self { Some(value) } else { None }
    }

    /// Converts JSON to a CEL value of the declared type.
    pub fn from_typed_json(json: &'a Value, decl: &'a Decl) -> Result<Self> {
        Ok(match (&decl.kind, json) {
            (DeclKind::Dynamic, _) => Val::from_untyped_json(json),
            (_, Value::Null) if decl.nullable => Val::Null,
            (_, Value::Null) => return eval_error("invalid data, got null for schema with nullable=false"),
            (DeclKind::Unknown, _) => Val::Json(json),
            (DeclKind::IntOrString | DeclKind::Str, Value::Str(s)) => Val::Str(Text::Borrowed(s)),
            (DeclKind::IntOrString | DeclKind::Int, Value::Int(i)) => Val::Int(*i),
            (DeclKind::Double, Value::Int(i)) => Val::Double(*i as f64),
            (DeclKind::Double, Value::Float(f)) => Val::Double(*f),
            (DeclKind::Bool, Value::Bool(b)) => Val::Bool(*b),
            (DeclKind::List(..), Value::List(items)) => Val::List(List::Json(items, decl)),
            (DeclKind::Map(_) | DeclKind::Object(_), Value::Map(map)) => Val::Map(Map::Json(map, decl)),
            (DeclKind::Bytes | DeclKind::Duration | DeclKind::Date | DeclKind::DateTime, Value::Str(s)) => {
                return parse_string_by_format(s, &decl.kind);
            }
            (DeclKind::IntOrString, _) => {
                return eval_error("invalid data, expected XIntOrString value to be either a string or integer");
            }
            (kind, _) => {
                let expected = match kind {
                    DeclKind::Bool => "bool",
                    DeclKind::Int => "int",
                    DeclKind::Double => "float",
                    DeclKind::List(..) => "an array for the provided schema with type=array",
                    DeclKind::Map(_) | DeclKind::Object(_) => "a map for the provided schema with type=object",
                    _ => "string",
                };
                return eval_error(format!("invalid data, expected {expected}, got {}", json.type_name()));
            }
        })
    }

    /// Converts JSON without a schema to a CEL value.
    pub fn from_untyped_json(json: &'a Value) -> Self {
        match json {
            Value::Null => Val::Null,
            Value::Bool(b) => Val::Bool(*b),
            Value::Int(i) => Val::Int(*i),
            Value::Float(f) => Val::Double(*f),
            Value::Str(s) => Val::Str(Text::Borrowed(s)),
            Value::List(items) => Val::List(List::Json(items, &DYNAMIC)),
            Value::Map(map) => Val::Map(Map::Json(map, &DYNAMIC)),
        }
    }

    /// Whether the value is a list or map whose type comes from a schema.
    pub fn is_schema_typed(&self) -> bool {
        match self {
            Val::List(list) => list.is_schema_typed(),
            Val::Map(map) => map.is_schema_typed(),
            _ => false,
        }
    }

    /// Borrows the value, avoiding reference counting where possible.
    pub fn borrow(&'a self) -> Val<'a> {
        match self {
            Val::Str(s) => Val::Str(Text::Borrowed(s)),
            other => other.clone(),
        }
    }

    /// The type name of a message literal, such as `Object.spec`. None for all other values.
    pub fn message_name(&self) -> Option<&'a str> {
        if let Val::Map(Map::Owned(map)) = self { map.message_name } else { None }
    }

    pub fn type_name(&self) -> &str {
        match self {
            Val::Null => "null_type",
            Val::Bool(_) => "bool",
            Val::Int(_) => "int",
            Val::Uint(_) => "uint",
            Val::Double(_) => "double",
            Val::Str(_) => "string",
            Val::Bytes(_) => "bytes",
            Val::Duration(_) => "google.protobuf.Duration",
            Val::Time(_) => "google.protobuf.Timestamp",
            Val::List(_) => "list",
            Val::Map(_) => self.message_name().unwrap_or("map"),
            Val::Optional(_) => "optional_type",
            Val::Type(_) => "type",
            Val::Json(_) => "unknown",
            Val::Variables => "kubernetes.variables",
            Val::Library(library) => match **library {
                LibraryValue::Ip(_) => "net.IP",
                LibraryValue::Cidr(..) => "net.CIDR",
                LibraryValue::Url(_) => "kubernetes.URL",
                LibraryValue::Quantity(..) => "kubernetes.Quantity",
                LibraryValue::Semver(_) => "kubernetes.Semver",
                LibraryValue::Format(_) => "kubernetes.NamedFormat",
                LibraryValue::Authz(ref authz) => authz.type_name(),
            },
        }
    }

    /// Whether the value has type `t`. As in Kubernetes, only the first entry of a list or map is checked.
    pub fn has_type(&self, t: &Type) -> bool {
        match (t, self) {
            (Type::Dyn | Type::Param(_), _) => true,
            (Type::List(element), Val::List(list)) => {
                list.get(0).is_none_or(|first| first.is_ok_and(|v| v.has_type(element)))
            }
            (Type::Map(pair), Val::Map(map)) => map
                .iter()
                .next()
                .is_none_or(|(key, value)| key.has_type(&pair.0) && value.is_ok_and(|v| v.has_type(&pair.1))),
            _ => t.name() == self.type_name(),
        }
    }

    /// The result of `size()`; None if the value has no size.
    pub fn size(&self) -> Option<u64> {
        Some(match self {
            Val::Str(s) if s.is_ascii() => s.len() as u64,
            Val::Str(s) => s.chars().count() as u64,
            Val::Bytes(b) => b.len() as u64,
            Val::List(l) => l.len() as u64,
            Val::Map(m) => m.len() as u64,
            _ => return None,
        })
    }
}

/// Parses a string according to its schema format.
fn parse_string_by_format<'a>(text: &str, kind: &DeclKind) -> Result<Val<'a>> {
    let (value, name) = match kind {
        DeclKind::Bytes => (formats::decode_base64(text).map(|b| Val::Bytes(b.into())), "byte formatted string"),
        DeclKind::Duration => (formats::parse_duration(text).map(Val::Duration), "duration"),
        DeclKind::Date => (formats::parse_time(&format!("{text}T00:00:00Z")).map(Val::Time), "date formatted string"),
        // The text may be empty or lack a time zone offset.
        _ => {
            let parsed = match text {
                "" => formats::parse_time("1970-01-01T00:00:00Z"),
                _ => formats::parse_time(text).or_else(|| formats::parse_time(&format!("{text}Z"))),
            };
            (parsed.map(Val::Time), "date-time formatted string")
        }
    };
    value.map_or_else(|| eval_error(format!("Invalid {name} {text}")), Ok)
}

/// Formats a float like Go's `%g`, with as few digits as possible.
pub fn format_go_float(value: f64) -> String {
    if value.is_nan() {
        return "NaN".to_owned();
    }
    if value.is_infinite() {
        return if value > 0.0 { "+Inf" } else { "-Inf" }.to_owned();
    }
    let scientific = format!("{value:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    if (-4..6).contains(&exponent) {
        return format!("{value}");
    }
    format!("{digits}e{}{:02}", if exponent < 0 { '-' } else { '+' }, exponent.abs())
}

/// Formats the value for errors, like Go's `%v`.
impl fmt::Display for Val<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Val::Null => f.write_str("0"),
            Val::Bool(b) => write!(f, "{b}"),
            Val::Int(i) => write!(f, "{i}"),
            Val::Uint(u) => write!(f, "{u}"),
            Val::Double(d) => f.write_str(&format_go_float(*d)),
            Val::Str(s) | Val::Type(s) => f.write_str(s),
            other => f.write_str(other.type_name()),
        }
    }
}

#[derive(Clone, Debug)]
pub enum List<'a> {
    Json(&'a [Value], &'a Decl),
    /// A computed list. It keeps the list type of the schema-typed list that it is derived from.
    Owned(Arc<Vec<Val<'a>>>, Option<&'a Decl>),
    /// A lazy concatenation of two lists, and its length.
    Concat(Arc<(List<'a>, List<'a>)>, usize),
}

impl<'a> List<'a> {
    pub fn is_schema_typed(&self) -> bool {
        matches!(self, List::Json(_, decl) if !matches!(decl.kind, DeclKind::Dynamic))
    }

    pub fn len(&self) -> usize {
        match self {
            List::Json(items, _) => items.len(),
            List::Owned(items, _) => items.len(),
            List::Concat(_, length) => *length,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn get(&self, index: usize) -> Option<Result<Val<'a>>> {
        match self {
            List::Json(items, decl) => match &decl.kind {
                DeclKind::List(item, _) => items.get(index).map(|json| Val::from_typed_json(json, item)),
                DeclKind::Dynamic => items.get(index).map(|json| Ok(Val::from_untyped_json(json))),
                _ => None,
            },
            List::Owned(items, _) => items.get(index).cloned().map(Ok),
            List::Concat(parts, _) => {
                let first = parts.0.len();
                if index < first { parts.0.get(index) } else { parts.1.get(index - first) }
            }
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = Result<Val<'a>>> + '_ {
        (0..self.len()).filter_map(|i| self.get(i))
    }

    /// The `x-kubernetes-list-type` and the declaration of a schema-typed list.
    pub fn list_type(&self) -> Option<(&'a ListType, &'a Decl)> {
        match self {
            List::Json(_, decl) | List::Owned(_, Some(decl)) => match &decl.kind {
                DeclKind::List(_, merge) => Some((merge, decl)),
                _ => None,
            },
            _ => None,
        }
    }
}

#[derive(Clone, Debug)]
pub enum Map<'a> {
    /// A JSON map or object, with its type declaration.
    Json(&'a JsonMap, &'a Decl),
    Owned(Arc<OwnedMap<'a>>),
}

impl<'a> Map<'a> {
    pub fn is_schema_typed(&self) -> bool {
        matches!(self, Map::Json(_, decl) if !matches!(decl.kind, DeclKind::Dynamic))
    }

    pub fn len(&self) -> usize {
        match self {
            Map::Json(map, _) => map.len(),
            Map::Owned(map) => map.entries.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Looks up a field or entry. A null field of an object counts as missing.
    pub fn find(&self, key: &str) -> Result<Option<Val<'a>>> {
        match self {
            Map::Json(map, decl) => {
                let (name, inner) = match &decl.kind {
                    DeclKind::Dynamic => return Ok(map.get(key).map(Val::from_untyped_json)),
                    DeclKind::Map(values) => (key, values),
                    _ => match decl.field(key) {
                        Some(field) => (field.json_name.as_str(), &field.decl),
                        None => return Ok(None),
                    },
                };
                match map.get(name) {
                    None => Ok(None),
                    Some(Value::Null) if matches!(decl.kind, DeclKind::Object(_)) => Ok(None),
                    Some(json) => Val::from_typed_json(json, inner).map(Some),
                }
            }
            Map::Owned(map) => Ok(map.find(&Val::Str(Text::Borrowed(key))).cloned()),
        }
    }

    /// The result of looking up a key that the map does not contain.
    pub fn default_value(&self) -> Option<Val<'a>> {
        matches!(self, Map::Owned(map) if map.defaults_to_empty_map).then(|| OwnedMap::default().into())
    }

    pub fn find_key(&self, key: &Val<'_>) -> Result<Option<Val<'a>>> {
        match (self, key) {
            (_, Val::Str(s)) => self.find(s),
            (Map::Json(_, decl), _) if matches!(decl.kind, DeclKind::Dynamic) => Ok(None),
            (Map::Json(..), _) => no_overload_error(),
            (Map::Owned(map), _) => Ok(map.find(key).cloned()),
        }
    }

    pub fn iter(&self) -> Box<dyn Iterator<Item = (Val<'a>, Result<Val<'a>>)> + '_> {
        match self {
            Map::Json(map, decl) => Box::new(map.iter().filter_map(move |(key, json)| {
                let (name, inner): (&'a str, &'a Decl) = match &decl.kind {
                    DeclKind::Dynamic => (key, decl),
                    DeclKind::Map(values) => (key, values),
                    _ => {
                        let field = decl.json_field(key)?;
                        (field.name.as_deref().unwrap_or(key), &field.decl)
                    }
                };
                Some((Val::Str(Text::Borrowed(name)), Val::from_typed_json(json, inner)))
            })),
            Map::Owned(map) => Box::new(map.entries.iter().map(|(k, v)| (k.clone(), Ok(v.clone())))),
        }
    }
}

/// A computed map with scalar keys, in insertion order.
#[derive(Clone, Debug, Default)]
pub struct OwnedMap<'a> {
    entries: Vec<(Val<'a>, Val<'a>)>,
    index: HashTable<usize>,
    /// The type name, if the entries are the fields of a message literal.
    pub message_name: Option<&'a str>,
    pub defaults_to_empty_map: bool,
}

impl<'a> OwnedMap<'a> {
    fn position(&self, key: &Val<'_>) -> Option<usize> {
        self.index.find(hash_scalar(key), |i| scalars_equal(&self.entries[*i].0, key)).copied()
    }

    pub fn find(&self, key: &Val<'_>) -> Option<&Val<'a>> {
        self.position(key).map(|i| &self.entries[i].1)
    }

    /// Inserts or replaces an entry. Returns whether the key is new.
    pub fn set(&mut self, key: Val<'a>, value: Val<'a>) -> bool {
        if let Some(i) = self.position(&key) {
            self.entries[i].1 = value;
            return false;
        }
        let entries = &mut self.entries;
        let at = entries.len();
        let hash = hash_scalar(&key);
        entries.push((key, value));
        self.index.insert_unique(hash, at, |i| hash_scalar(&entries[*i].0));
        true
    }
}

impl<'a> From<OwnedMap<'a>> for Val<'a> {
    fn from(map: OwnedMap<'a>) -> Self {
        Val::Map(Map::Owned(Arc::new(map)))
    }
}

/// Hashes a scalar. Equal numbers have the same hash even if their types differ.
pub fn hash_scalar(value: &Val<'_>) -> u64 {
    let state = FixedState::with_seed(0);
    match value {
        Val::Bool(b) => state.hash_one(b),
        Val::Int(i) => state.hash_one((*i as f64).to_bits()),
        Val::Uint(u) => state.hash_one((*u as f64).to_bits()),
        // Adding 0.0 turns -0.0 into 0.0, so both have the same hash.
        Val::Double(d) => state.hash_one((*d + 0.0).to_bits()),
        Val::Str(s) | Val::Type(s) => state.hash_one::<&str>(s),
        _ => 0,
    }
}

/// Whether two scalars are equal. Returns false if either value is not a scalar.
pub fn scalars_equal(a: &Val<'_>, b: &Val<'_>) -> bool {
    match (a, b) {
        (Val::Bool(a), Val::Bool(b)) => a == b,
        (Val::Str(a), Val::Str(b)) | (Val::Type(a), Val::Type(b)) => **a == **b,
        _ => compare_numbers(a, b) == Some(Ordering::Equal),
    }
}

/// Compares numbers of any type. Returns None if either value is NaN or is not a number.
pub fn compare_numbers(a: &Val<'_>, b: &Val<'_>) -> Option<Ordering> {
    match (a, b) {
        (Val::Int(a), Val::Int(b)) => Some(a.cmp(b)),
        (Val::Uint(a), Val::Uint(b)) => Some(a.cmp(b)),
        (Val::Double(a), Val::Double(b)) => a.partial_cmp(b),
        (Val::Int(a), Val::Uint(b)) => Some(i128::from(*a).cmp(&i128::from(*b))),
        (Val::Double(a), Val::Int(b)) => a.partial_cmp(&(*b as f64)),
        (Val::Double(a), Val::Uint(b)) => a.partial_cmp(&(*b as f64)),
        (Val::Uint(_), Val::Int(_)) | (Val::Int(_) | Val::Uint(_), Val::Double(_)) => {
            compare_numbers(b, a).map(Ordering::reverse)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_as_go_writes_them() {
        for (value, text) in [
            (1.0, "1"),
            (-12300.0, "-12300"),
            (0.0001, "0.0001"),
            (0.00001, "1e-05"),
            (1.5e300, "1.5e+300"),
            (f64::INFINITY, "+Inf"),
        ] {
            assert_eq!(format_go_float(value), text);
        }
    }
}
