//! Reads the committed type table.
//!
//! ```text
//! table  {"format": 1, "types": [type...]}
//! type   {"n": name, "f": [field...], "w": [wire...], "a": 1, "k": [[group, version, kind]...]}
//! field  {"n": name, "s": shape, "p": number, "r": 1, "e": 1, "x": 1, "z": 1, "i": 1,
//!         "l": "set", "k": [key...], "ps": "merge", "pk": key, "a": 1, "d": json}
//! ```
//!
//! In a field, `r` means required, `e` elide_zero, `x` pointer, `z` always, `i` wrapped, `l` list, `k` keys,
//! `ps` patch, `pk` merge_key, `a` map_atomic and `d` default. Properties that do not apply are omitted.
//!
//! A shape is a name such as `string`, or `#<index>` for another type in the table. The prefix `[]` makes it a list,
//! and the prefix `{}` a map. A wire item is the index of a field, or `[number, [item...]]` for an embedded struct.

use super::{Field, ListType, PatchStrategy, Shape, Type, TypeId, TypeTable, WireItem};
use crate::{Error, Result, Str, Value, json};
use std::io::Read;

/// The version of the type table's file format that this loader supports.
pub const FORMAT: i64 = 1;
/// The maximum size of the decompressed table; the committed one has some 300 kB.
const TABLE_BYTES_MAX: u64 = 16 << 20;

fn table_error(what: impl Into<String>) -> Error {
    Error::Table(what.into())
}

pub(super) fn parse_table(bytes: &[u8]) -> Result<TypeTable> {
    let mut inflated = Vec::new();
    let text = if bytes.first() == Some(&b'{') {
        bytes
    } else {
        flate2::read::ZlibDecoder::new(bytes)
            .take(TABLE_BYTES_MAX)
            .read_to_end(&mut inflated)
            .map_err(|e| table_error(format!("not zlib: {e}")))?;
        &inflated
    };
    let document = json::from_slice(text).map_err(|e| table_error(e.to_string()))?;
    match document.get("format").and_then(Value::as_i64) {
        Some(FORMAT) => {}
        other => {
            return Err(table_error(format!(
                "format {other:?}, expected {FORMAT}: run `python -m tools generate schema`"
            )));
        }
    }
    let types = list_field(&document, "types")?.iter().map(parse_type).collect::<Result<Vec<_>>>()?;
    TypeTable::build(types)
}

fn list_field<'a>(v: &'a Value, key: &str) -> Result<&'a [Value]> {
    match v.get(key) {
        None => Ok(&[]),
        Some(Value::List(items)) => Ok(items),
        Some(_) => Err(table_error(format!("{key} is not a list"))),
    }
}

fn string_field<'a>(v: &'a Value, key: &str) -> Result<&'a str> {
    v.get(key).and_then(Value::as_str).ok_or_else(|| table_error(format!("{key} is not a string")))
}

fn flag_field(v: &Value, key: &str) -> bool {
    v.get(key).is_some_and(|v| !v.is_zero())
}

fn to_str(v: &Value) -> Result<Str> {
    v.as_str().map(Str::from).ok_or_else(|| table_error("a word is not a string"))
}

fn parse_type(v: &Value) -> Result<Type> {
    let mut t = Type {
        name: string_field(v, "n")?.into(),
        fields: list_field(v, "f")?.iter().map(parse_field).collect::<Result<_>>()?,
        wire: list_field(v, "w")?.iter().map(parse_wire_item).collect::<Result<_>>()?,
        atomic: flag_field(v, "a"),
        ..Type::default()
    };
    for kind in list_field(v, "k")? {
        let [group, version, kind] = kind.as_list().unwrap_or(&[]) else {
            return Err(table_error(format!("kinds of {}", t.name)));
        };
        t.kinds.push((to_str(group)?, to_str(version)?, to_str(kind)?));
    }
    Ok(t)
}

fn parse_field(v: &Value) -> Result<Field> {
    let mut f = Field::new(string_field(v, "n")?, parse_shape(string_field(v, "s")?)?);
    f.number =
        v.get("p").map_or(Some(0), |n| u32::try_from(n.as_i64()?).ok()).ok_or_else(|| table_error("field number"))?;
    f.required = flag_field(v, "r");
    f.elide_zero = flag_field(v, "e");
    f.pointer = flag_field(v, "x");
    f.always = flag_field(v, "z");
    f.wrapped = flag_field(v, "i");
    f.map_atomic = flag_field(v, "a");
    f.default = v.get("d").cloned();
    f.list = match v.get("l").map(|l| l.as_str()) {
        None => ListType::None,
        Some(Some("atomic")) => ListType::Atomic,
        Some(Some("set")) => ListType::Set,
        Some(Some("map")) => ListType::Map,
        Some(other) => return Err(table_error(format!("list type {other:?}"))),
    };
    f.keys = list_field(v, "k")?.iter().map(to_str).collect::<Result<_>>()?;
    f.patch = match v.get("ps").map(|l| l.as_str()) {
        None => PatchStrategy::Default,
        Some(Some("merge")) => PatchStrategy::Merge,
        Some(Some("replace")) => PatchStrategy::Replace,
        Some(Some("retainKeys")) => PatchStrategy::RetainKeys,
        Some(Some("merge,retainKeys")) => PatchStrategy::MergeRetainKeys,
        Some(other) => return Err(table_error(format!("patch strategy {other:?}"))),
    };
    f.merge_key = v.get("pk").map(to_str).transpose()?;
    Ok(f)
}

fn parse_shape(s: &str) -> Result<Shape> {
    let id = |s: &str| s.parse().map(TypeId).map_err(|_| table_error(format!("shape {s:?}")));
    if let Some(inner) = s.strip_prefix("[]") {
        return Ok(Shape::List(Box::new(parse_shape(inner)?)));
    }
    if let Some(inner) = s.strip_prefix("{}") {
        return Ok(Shape::Map(Box::new(parse_shape(inner)?)));
    }
    if let Some((kind, n)) = s.split_once('#') {
        return match kind {
            "" => Ok(Shape::Struct(id(n)?)),
            "OrBool" => Ok(Shape::OrBool(id(n)?)),
            "OrList" => Ok(Shape::OrList(id(n)?)),
            "OrStrings" => Ok(Shape::OrStrings(id(n)?)),
            _ => Err(table_error(format!("shape {s:?}"))),
        };
    }
    Ok(match s {
        "string" => Shape::Str,
        "int32" => Shape::Int32,
        "int64" => Shape::Int64,
        "bool" => Shape::Bool,
        "double" => Shape::Double,
        "bytes" => Shape::Bytes,
        "Time" => Shape::Time,
        "MicroTime" => Shape::MicroTime,
        "Quantity" => Shape::Quantity,
        "IntOrString" => Shape::IntOrString,
        "Fields" => Shape::Fields,
        "Raw" => Shape::Raw,
        "Any" => Shape::Any,
        _ => return Err(table_error(format!("shape {s:?}"))),
    })
}

fn parse_wire_item(v: &Value) -> Result<WireItem> {
    let number = |v: &Value| v.as_i64().and_then(|n| u32::try_from(n).ok()).ok_or_else(|| table_error("wire item"));
    match v {
        Value::List(pair) => match pair.as_slice() {
            [n, Value::List(items)] => {
                Ok(WireItem::Nested(number(n)?, items.iter().map(parse_wire_item).collect::<Result<_>>()?))
            }
            _ => Err(table_error("wire item")),
        },
        other => Ok(WireItem::Field(number(other)?)),
    }
}
