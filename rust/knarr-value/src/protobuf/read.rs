//! Decodes a message into a canonical value.

use super::UnknownFields;
use super::wire::{self, Reader, prefix_path};
use crate::quantity;
use crate::time::Timestamp;
use crate::types::{Field, Shape, Type, WireItem};
use crate::{Error, Map, Result, Str, TypeId, TypeTable, Value, json};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

struct Decoder<'t> {
    types: &'t TypeTable,
    unknown: UnknownFields,
    depth: usize,
}

pub(super) fn decode_message(types: &TypeTable, id: TypeId, bytes: &[u8], unknown: UnknownFields) -> Result<Value> {
    Decoder { types, unknown, depth: 0 }.decode_object(id, bytes)
}

impl Decoder<'_> {
    fn decode_object(&mut self, id: TypeId, bytes: &[u8]) -> Result<Value> {
        if self.depth == json::DEPTH_MAX / 2 {
            return Err(Error::TooDeep);
        }
        self.depth += 1;
        let types = self.types;
        let t = types.get(id);
        let mut slots = vec![Value::Null; t.fields.len()];
        let mut set = vec![false; t.fields.len()];
        self.decode_fields(t, &t.wire, bytes, &mut slots, &mut set)?;
        let mut map = Map::with_capacity(set.iter().filter(|s| **s).count());
        for ((f, v), set) in t.fields.iter().zip(slots).zip(set) {
            // Drop zero values as omitempty does. An empty list is kept if it is a pointer or required.
            if set && !(f.elide_zero && !f.pointer && v.is_zero()) {
                map.insert(f.name.clone(), sort_map_keys(f, v));
            } else if f.always {
                map.insert(f.name.clone(), types.zero_value(f));
            }
        }
        self.depth -= 1;
        Ok(Value::Map(map))
    }

    fn decode_fields(
        &mut self,
        t: &Type,
        items: &[WireItem],
        bytes: &[u8],
        slots: &mut [Value],
        set: &mut [bool],
    ) -> Result<()> {
        let mut r = Reader::new(bytes);
        while let Some((number, kind)) = r.read_tag()? {
            let found = items.iter().find(|item| match item {
                WireItem::Nested(n, _) => *n == number,
                WireItem::Field(i) => t.fields[*i as usize].number == number,
            });
            match found {
                Some(WireItem::Nested(_, inner)) => {
                    let bytes = r.read_bytes(kind)?;
                    self.decode_fields(t, inner, bytes, slots, set)?;
                }
                Some(WireItem::Field(i)) => {
                    let i = *i as usize;
                    let f = &t.fields[i];
                    self.decode_field(f, kind, &mut r, &mut slots[i]).map_err(|e| prefix_path(e, &f.name))?;
                    set[i] = true;
                }
                None if self.unknown == UnknownFields::Skip => r.skip(kind)?,
                None => return Err(wire::wire_error(format!("unknown field {number} of {}", t.name))),
            }
        }
        Ok(())
    }

    fn decode_field(&mut self, f: &Field, kind: u8, r: &mut Reader<'_>, slot: &mut Value) -> Result<()> {
        match &f.shape {
            Shape::List(inner) if !f.wrapped => {
                if slot.is_null() {
                    *slot = Value::List(Vec::new());
                }
                let Value::List(items) = slot else { return Ok(()) };
                let number = matches!(**inner, Shape::Int32 | Shape::Int64 | Shape::Bool | Shape::Double);
                if number && kind == wire::LENGTH {
                    // Kubernetes never writes packed lists, but accepts them.
                    let each = if **inner == Shape::Double { wire::FIXED64 } else { wire::VARINT };
                    let mut packed = Reader::new(r.read_bytes(kind)?);
                    while !packed.is_empty() {
                        items.push(self.decode_value(inner, each, &mut packed)?);
                    }
                } else {
                    items.push(self.decode_value(inner, kind, r)?);
                }
            }
            Shape::Map(inner) => {
                let mut entry = Reader::new(r.read_bytes(kind)?);
                let (mut key, mut value) = (Str::default(), None);
                while let Some((number, kind)) = entry.read_tag()? {
                    match number {
                        1 => key = entry.read_text(kind)?.into(),
                        2 => value = Some(self.decode_value(inner, kind, &mut entry)?),
                        _ => entry.skip(kind)?,
                    }
                }
                let value = value.unwrap_or_else(|| self.types.zero_of_shape(inner));
                slot.make_map().insert(key, value);
            }
            shape => *slot = self.decode_value(shape, kind, r)?,
        }
        Ok(())
    }

    fn decode_value(&mut self, shape: &Shape, kind: u8, r: &mut Reader<'_>) -> Result<Value> {
        Ok(match shape {
            Shape::Str => Value::Str(r.read_text(kind)?.into()),
            Shape::Int64 => Value::Int(r.read_integer(kind)?),
            // Truncate to 32 bits, as Go does.
            Shape::Int32 => Value::Int(i64::from(r.read_integer(kind)? as i32)),
            Shape::Bool => Value::Bool(r.read_integer(kind)? != 0),
            Shape::Double => {
                let f = r.read_double(kind)?;
                if !f.is_finite() {
                    return Err(wire::wire_error("a number that JSON cannot say"));
                }
                // Return whole numbers as integers, as a round trip through JSON would.
                if f.fract() == 0.0 && f.abs() < 9e15 { Value::Int(f as i64) } else { Value::Float(f) }
            }
            Shape::Bytes => Value::from(STANDARD.encode(r.read_bytes(kind)?)),
            Shape::Time | Shape::MicroTime => decode_time(r.read_bytes(kind)?, *shape == Shape::MicroTime)?,
            Shape::Quantity => {
                let mut text = "0".into();
                let mut inner = Reader::new(r.read_bytes(kind)?);
                while let Some(kind) = inner.next_wrapped_field()? {
                    let given = inner.read_text(kind)?;
                    text = quantity::canonicalize(given).map_err(|e| wire::wire_error(e.to_string()))?;
                }
                Value::Str(text)
            }
            Shape::IntOrString => decode_int_or_string(r.read_bytes(kind)?)?,
            Shape::Fields | Shape::Raw | Shape::Any => {
                let mut raw: &[u8] = &[];
                let mut inner = Reader::new(r.read_bytes(kind)?);
                while let Some(kind) = inner.next_wrapped_field()? {
                    raw = inner.read_bytes(kind)?;
                }
                self.decode_raw(raw)?
            }
            Shape::Struct(id) => self.decode_object(*id, r.read_bytes(kind)?)?,
            Shape::OrBool(id) | Shape::OrList(id) | Shape::OrStrings(id) => {
                self.decode_union(shape, *id, r.read_bytes(kind)?)?
            }
            Shape::List(inner) => {
                let mut items = Vec::new();
                let mut message = Reader::new(r.read_bytes(kind)?);
                while let Some(kind) = message.next_wrapped_field()? {
                    items.push(self.decode_value(inner, kind, &mut message)?);
                }
                Value::List(items)
            }
            Shape::Map(_) => return Err(wire::wire_error("a map inside a map or list has no protobuf form")),
        })
    }

    /// Decodes a RawExtension, which holds JSON or an object in a protobuf envelope.
    fn decode_raw(&mut self, raw: &[u8]) -> Result<Value> {
        if raw.is_empty() {
            return Ok(Value::Null);
        }
        if !raw.starts_with(super::MAGIC) {
            return json::from_slice(raw).map_err(|e| wire::wire_error(e.to_string()));
        }
        let unknown = super::unwrap(raw)?;
        let (group, version) = unknown.api_version.split_once('/').unwrap_or(("", unknown.api_version));
        let Some(id) = self.types.id_of_kind(group, version, unknown.kind) else {
            return Err(wire::wire_error(format!("no kind {} of {} is known", unknown.kind, unknown.api_version)));
        };
        let mut value = self.decode_object(id, unknown.raw)?;
        let rest = std::mem::take(value.make_map());
        let head = [("kind", unknown.kind), ("apiVersion", unknown.api_version)];
        let mut map: Map = head.into_iter().collect();
        map.extend(rest);
        Ok(Value::Map(map))
    }

    /// Decodes JSONSchemaPropsOrBool, OrArray or OrStringArray. The field that is set selects the variant.
    fn decode_union(&mut self, shape: &Shape, id: TypeId, bytes: &[u8]) -> Result<Value> {
        let mut schema = None;
        let mut other = if matches!(shape, Shape::OrBool(_)) { Value::Bool(false) } else { Value::Null };
        let mut r = Reader::new(bytes);
        while let Some((number, kind)) = r.read_tag()? {
            match (shape, number) {
                (Shape::OrBool(_), 1) => other = Value::Bool(r.read_integer(kind)? != 0),
                (Shape::OrBool(_), 2) | (_, 1) => schema = Some(self.decode_object(id, r.read_bytes(kind)?)?),
                (_, 2) => {
                    let item = match shape {
                        Shape::OrStrings(_) => Value::from(r.read_text(kind)?),
                        _ => self.decode_object(id, r.read_bytes(kind)?)?,
                    };
                    match &mut other {
                        Value::List(items) => items.push(item),
                        empty => *empty = Value::List(vec![item]),
                    }
                }
                _ => r.skip(kind)?,
            }
        }
        Ok(schema.unwrap_or(other))
    }
}

/// Sorts the keys of a map field, as Go's JSON does. Struct fields are already in order.
fn sort_map_keys(f: &Field, mut v: Value) -> Value {
    if let (Shape::Map(_), Value::Map(map)) = (&f.shape, &mut v) {
        map.sort_keys();
    }
    v
}

fn decode_time(bytes: &[u8], micro: bool) -> Result<Value> {
    let mut t = Timestamp { seconds: 0, nanos: 0 };
    if bytes.is_empty() {
        return Ok(Value::Null);
    }
    let mut r = Reader::new(bytes);
    while let Some((number, kind)) = r.read_tag()? {
        match number {
            1 => t.seconds = r.read_integer(kind)?,
            2 => {
                t.nanos = u32::try_from(r.read_integer(kind)?)
                    .ok()
                    .filter(|n| *n < 1_000_000_000)
                    .ok_or_else(|| wire::wire_error("nanos"))?
            }
            _ => r.skip(kind)?,
        }
    }
    if !t.is_rfc3339() {
        return Err(wire::wire_error("year outside of range [0,9999]"));
    }
    Ok(Value::Str(if micro { t.rfc3339_micros() } else { t.rfc3339() }))
}

fn decode_int_or_string(bytes: &[u8]) -> Result<Value> {
    let (mut is_text, mut n, mut s) = (false, 0, "");
    let mut r = Reader::new(bytes);
    while let Some((number, kind)) = r.read_tag()? {
        match number {
            1 => is_text = r.read_integer(kind)? == 1,
            2 => n = r.read_integer(kind)? as i32,
            3 => s = r.read_text(kind)?,
            _ => r.skip(kind)?,
        }
    }
    Ok(if is_text { Value::from(s) } else { Value::from(n) })
}
