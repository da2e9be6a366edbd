//! Converts the result of a mutation to JSON: `Object{...}` to an apply configuration, and `[JSONPatch{...}]` to a
//! JSON patch.
//!
//! Source: apiserver `pkg/cel/mutation`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use knarr_value::{Map, Value, json, quote};

use crate::compiler::types::Type;
use crate::library::numbers;
use crate::runtime::val::{self, List, Result, Val, eval_error};

/// The maximum size of a patch, which is the same as for a request. The cost limit does not bound the size, because an
/// expression can repeat a large value at little cost.
const PATCH_BYTES_MAX: usize = 3 << 20;

/// The `patchType` of a mutation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatchType {
    ApplyConfiguration,
    JsonPatch,
}

impl PatchType {
    pub const ALL: [Self; 2] = [Self::ApplyConfiguration, Self::JsonPatch];

    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|one| one.name() == name)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::ApplyConfiguration => "ApplyConfiguration",
            Self::JsonPatch => "JSONPatch",
        }
    }

    /// The field of a mutation that holds the expression.
    pub fn field(self) -> &'static str {
        match self {
            Self::ApplyConfiguration => "applyConfiguration",
            Self::JsonPatch => "jsonPatch",
        }
    }

    /// The type that the expression must have.
    pub fn result_type(self) -> Type {
        match self {
            Self::ApplyConfiguration => Type::Message("Object".into()),
            Self::JsonPatch => Type::list(Type::Message("JSONPatch".into())),
        }
    }

    /// Converts the result of the expression. Fails if a literal is misnamed, or a value has no JSON form.
    pub fn to_json(self, result: &Val<'_>) -> Result<Value> {
        let mut converter = Converter { bytes: 0 };
        match (self, result) {
            (Self::ApplyConfiguration, _) if result.type_name() == "Object" => {
                check_literals(result, false)?;
                converter.convert(result, Some("Object"), 0)
            }
            (Self::JsonPatch, Val::List(operations)) => {
                let operations = operations.iter().map(|operation| converter.convert_operation(&operation?));
                operations.collect::<Result<Vec<_>>>().map(Value::List)
            }
            _ => eval_error(format!("unsupported return type from {} expression: {}", self.name(), result.type_name())),
        }
    }
}

/// Rejects values that Kubernetes cannot convert to an apply configuration. `is_nested` says whether `value` is an
/// element of a list or map literal.
fn check_literals(value: &Val<'_>, is_nested: bool) -> Result<()> {
    let is_object = value.message_name().is_some();
    match value {
        Val::Null => eval_error("an apply configuration cannot contain null; remove a field with a JSON patch"),
        Val::List(List::Owned(..)) | Val::Map(val::Map::Owned(_)) if is_nested && !is_object => {
            eval_error("an apply configuration cannot nest list and map literals; write objects as Object.PATH{...}")
        }
        Val::List(List::Owned(items, _)) => items.iter().try_for_each(|item| check_literals(item, true)),
        Val::Map(map @ val::Map::Owned(_)) => map.iter().try_for_each(|(_, item)| check_literals(&item?, !is_object)),
        _ => Ok(()),
    }
}

struct Converter {
    /// The approximate size of the JSON so far.
    bytes: usize,
}

impl Converter {
    fn convert_operation(&mut self, operation: &Val<'_>) -> Result<Value> {
        let (Val::Map(fields), "JSONPatch") = (operation, operation.type_name()) else {
            return eval_error("type mismatch: JSONPatchType.expression should evaluate to array of JSONPatch");
        };
        let mut converted = knarr_value::value!({"op": "", "path": ""});
        for (name, value) in fields.iter() {
            let value = value?;
            let json = self.convert(&value, value.message_name(), 0)?;
            converted.set_path(&[&name.to_string()], json);
        }
        Ok(converted)
    }

    /// Converts a value to JSON. An object literal must be named after its path, such as `Object.spec`. `expected` is
    /// that name, or None to allow any name.
    fn convert(&mut self, value: &Val<'_>, expected: Option<&str>, depth: usize) -> Result<Value> {
        self.bytes += 2 + if let Val::Str(_) | Val::Bytes(_) = value { value.size().unwrap_or(0) as usize } else { 0 };
        if self.bytes > PATCH_BYTES_MAX || depth >= json::DEPTH_MAX {
            return eval_error("the patch is too large or too deeply nested");
        }
        Ok(match value {
            Val::Null => Value::Null,
            Val::Bool(flag) => Value::Bool(*flag),
            Val::Int(number) => Value::Int(*number),
            Val::Uint(number) => i64::try_from(*number).map_or(Value::Float(*number as f64), Value::Int),
            Val::Double(number) if number.fract() == 0.0 && number.abs() < 9e15 => Value::Int(*number as i64),
            Val::Double(number) if number.is_finite() => Value::Float(*number),
            Val::Bytes(bytes) => STANDARD.encode(bytes).into(),
            Val::Str(_) | Val::Duration(_) | Val::Time(_) => numbers::to_string(value)?.as_deref().unwrap_or("").into(),
            Val::Optional(Some(inner)) => self.convert(inner, None, depth + 1)?,
            Val::List(list) => {
                // Kubernetes does not check the names of literals in concatenated lists.
                let expected = expected.filter(|_| matches!(list, List::Owned(..)));
                let items = list.iter().map(|item| self.convert(&item?, expected, depth + 1));
                Value::List(items.collect::<Result<_>>()?)
            }
            Val::Map(map) => {
                let names = value.message_name().zip(expected);
                if let Some((name, expected)) = names.filter(|(name, expected)| name != expected) {
                    return eval_error(format!(
                        "type mismatch: unexpected type name {}, expected {}, which matches field name path from root \
                         Object type",
                        quote(name),
                        quote(expected)
                    ));
                }
                let mut fields = Map::with_capacity(map.len());
                for (key, item) in map.iter() {
                    let Val::Str(key) = &key else { return eval_error(format!("map key {key} is not a string")) };
                    let key: &str = key;
                    self.bytes += key.len();
                    let path = names.map(|(name, _)| format!("{name}.{key}"));
                    fields.insert(key, self.convert(&item?, path.as_deref().or(expected), depth + 1)?);
                }
                Value::Map(fields)
            }
            other => return eval_error(format!("this value of type {} has no JSON form", other.type_name())),
        })
    }
}
