//! How structured-merge-diff treats a field: as scalar, list or map; atomic, granular, set or associative.
//!
//! Source: kube-openapi `schemaconv` (how OpenAPI's extensions are converted) and structured-merge-diff
//! `typed/helpers.go`.

use knarr_value::types::ListType;
use knarr_value::{Field, Shape, Str, Type, TypeId, TypeTable, Value};

use super::set::PathElement;
use crate::custom::node::{AdditionalProperties, List, Node, SchemaType};

/// A reference to a part of the schema.
#[derive(Clone, Copy)]
pub(super) enum TypeRef<'a> {
    Field(&'a Field),
    Shape(&'a Shape),
    Type(TypeId),
    /// A node of a custom schema, and the metadata type for embedded objects.
    Node(&'a Node, TypeId),
    /// No schema: maps are granular and lists atomic, depending on the value.
    Deduced,
}

/// The resolved type of a value: scalar, list or map.
#[derive(Clone, Copy)]
pub(super) enum ResolvedType<'a> {
    Scalar(Scalar),
    List { relation: ListMergeStrategy<'a>, element: TypeRef<'a> },
    Map { atomic: bool, fields: DeclaredFields<'a>, values: TypeRef<'a> },
}

/// The declared entries of a map.
#[derive(Clone, Copy)]
pub(super) enum DeclaredFields<'a> {
    /// A map without declared fields.
    None,
    Type(&'a Type),
    Node(&'a Node, TypeId),
}

impl<'a> DeclaredFields<'a> {
    /// Whether an entry is a declared field.
    pub fn contains(self, key: &str) -> bool {
        match self {
            DeclaredFields::None => false,
            DeclaredFields::Type(ty) => ty.field(key).is_some(),
            DeclaredFields::Node(node, _) => node.property(key).is_some() || is_resource_field(node, key),
        }
    }

    /// Returns the default of an optional key field in an associative list, such as a port's `protocol`. If the field
    /// has no declared default but Go always writes it, returns the zero value, as the OpenAPI schema does.
    fn key_default(self, types: &TypeTable, key: &str) -> Option<Value> {
        match self {
            DeclaredFields::None => None,
            DeclaredFields::Type(ty) => {
                let field = ty.field(key)?;
                field.default.clone().or_else(|| (field.always && !field.pointer).then(|| types.zero_value(field)))
            }
            DeclaredFields::Node(node, _) => node.property(key)?.default.clone(),
        }
    }
}

/// Whether the key is apiVersion, kind or metadata of a resource.
fn is_resource_field(node: &Node, key: &str) -> bool {
    node.embedded && crate::custom::prune::is_resource_field(key)
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scalar {
    Text,
    Number,
    Boolean,
    Untyped,
}

#[derive(Clone, Copy)]
pub(super) enum ListMergeStrategy<'a> {
    Atomic,
    Set,
    Keys(&'a [Str]),
}

impl<'a> TypeRef<'a> {
    /// Resolves the type. If there is no schema, the type is deduced from the value.
    pub fn resolve(self, types: &'a TypeTable, value: Option<&Value>) -> ResolvedType<'a> {
        match self {
            TypeRef::Field(field) => match &field.shape {
                Shape::List(inner) => {
                    let relation = match field.list {
                        ListType::None | ListType::Atomic => ListMergeStrategy::Atomic,
                        ListType::Set => ListMergeStrategy::Set,
                        ListType::Map => ListMergeStrategy::Keys(&field.keys),
                    };
                    ResolvedType::List { relation, element: TypeRef::Shape(inner) }
                }
                Shape::Map(inner) => ResolvedType::Map {
                    atomic: field.map_atomic,
                    fields: DeclaredFields::None,
                    values: TypeRef::Shape(inner),
                },
                Shape::Struct(id) => resolve_type(types, *id, field.map_atomic),
                other => TypeRef::Shape(other).resolve(types, value),
            },
            TypeRef::Type(id) => resolve_type(types, id, false),
            TypeRef::Shape(shape) => match shape {
                Shape::Str | Shape::Bytes => ResolvedType::Scalar(Scalar::Text),
                Shape::Int32 | Shape::Int64 | Shape::Double => ResolvedType::Scalar(Scalar::Number),
                Shape::Bool => ResolvedType::Scalar(Scalar::Boolean),
                Shape::Time | Shape::MicroTime | Shape::Quantity | Shape::IntOrString => {
                    ResolvedType::Scalar(Scalar::Untyped)
                }
                Shape::Struct(id) => resolve_type(types, *id, false),
                Shape::List(inner) => {
                    ResolvedType::List { relation: ListMergeStrategy::Atomic, element: TypeRef::Shape(inner) }
                }
                Shape::Map(inner) => {
                    ResolvedType::Map { atomic: false, fields: DeclaredFields::None, values: TypeRef::Shape(inner) }
                }
                _ => TypeRef::Deduced.resolve(types, value),
            },
            TypeRef::Node(node, meta) => resolve_node(node, meta, value),
            TypeRef::Deduced => match value {
                Some(Value::List(_)) => {
                    ResolvedType::List { relation: ListMergeStrategy::Atomic, element: TypeRef::Deduced }
                }
                Some(Value::Map(_)) | None | Some(Value::Null) => {
                    ResolvedType::Map { atomic: false, fields: DeclaredFields::None, values: TypeRef::Deduced }
                }
                Some(_) => ResolvedType::Scalar(Scalar::Untyped),
            },
        }
    }

    pub fn is_deduced(self) -> bool {
        let shape = match self {
            TypeRef::Deduced => return true,
            TypeRef::Type(_) => return false,
            TypeRef::Node(node, _) => return node.kind == SchemaType::Any,
            TypeRef::Field(f) => &f.shape,
            TypeRef::Shape(s) => s,
        };
        matches!(
            shape,
            Shape::Fields | Shape::Raw | Shape::Any | Shape::OrBool(_) | Shape::OrList(_) | Shape::OrStrings(_)
        )
    }
}

fn resolve_type(types: &TypeTable, id: TypeId, atomic: bool) -> ResolvedType<'_> {
    let ty = types.get(id);
    ResolvedType::Map { atomic: atomic || ty.atomic, fields: DeclaredFields::Type(ty), values: TypeRef::Deduced }
}

/// Resolves the type of a custom schema node. Source: kube-openapi `schemaconv`.
fn resolve_node<'a>(node: &'a Node, meta: TypeId, value: Option<&Value>) -> ResolvedType<'a> {
    let element = node.items.as_deref().map_or(TypeRef::Deduced, |items| TypeRef::Node(items, meta));
    let list = || {
        let relation = match &node.list {
            List::Atomic => ListMergeStrategy::Atomic,
            List::Set => ListMergeStrategy::Set,
            List::Map(keys) => ListMergeStrategy::Keys(keys),
        };
        ResolvedType::List { relation, element }
    };
    match node.kind {
        SchemaType::Any => match value {
            Some(Value::List(_)) => list(),
            Some(Value::Map(_) | Value::Null) | None => resolve_object(node, meta),
            Some(_) => ResolvedType::Scalar(Scalar::Untyped),
        },
        SchemaType::Object => resolve_object(node, meta),
        SchemaType::Array => list(),
        SchemaType::String if node.plain_text => ResolvedType::Scalar(Scalar::Text),
        SchemaType::String => ResolvedType::Scalar(Scalar::Untyped),
        SchemaType::Integer | SchemaType::Number => ResolvedType::Scalar(Scalar::Number),
        SchemaType::Boolean => ResolvedType::Scalar(Scalar::Boolean),
    }
}

fn resolve_object(node: &Node, meta: TypeId) -> ResolvedType<'_> {
    ResolvedType::Map { atomic: node.atomic, fields: DeclaredFields::Node(node, meta), values: TypeRef::Deduced }
}

/// The schema of a map's entry; `None` if there is no such field.
pub(super) fn entry_type<'a>(fields: DeclaredFields<'a>, values: TypeRef<'a>, key: &str) -> Option<TypeRef<'a>> {
    match fields {
        DeclaredFields::None => Some(values),
        DeclaredFields::Type(ty) => ty.field(key).map(TypeRef::Field),
        DeclaredFields::Node(node, meta) if is_resource_field(node, key) => {
            Some(if key == "metadata" { TypeRef::Type(meta) } else { TypeRef::Shape(&Shape::Str) })
        }
        DeclaredFields::Node(node, meta) => match (node.property(key), &node.additional) {
            (Some(below), _) => Some(TypeRef::Node(below, meta)),
            (None, AdditionalProperties::Schema(below)) => Some(TypeRef::Node(below, meta)),
            (None, AdditionalProperties::Allowed(true)) => Some(TypeRef::Deduced),
            (None, AdditionalProperties::Allowed(false)) => None,
            (None, AdditionalProperties::Unset) => {
                (node.in_preserving_subtree || node.properties.is_empty()).then_some(TypeRef::Deduced)
            }
        },
    }
}

/// Returns the path element that identifies a list item. Error messages match structured-merge-diff's.
pub(super) fn path_element_for_item(
    types: &TypeTable,
    relation: ListMergeStrategy<'_>,
    element: TypeRef<'_>,
    value: &Value,
) -> Result<PathElement, String> {
    match relation {
        ListMergeStrategy::Atomic => Err("invalid indexing of non-associative list".into()),
        ListMergeStrategy::Set => match value {
            Value::Map(_) => Err("associative list without keys has an element that's a map type".into()),
            Value::List(_) => Err("not supported: associative list with lists as elements".into()),
            Value::Null => Err("associative list without keys has an element that's an explicit null".into()),
            scalar => Ok(PathElement::Value(scalar.clone())),
        },
        ListMergeStrategy::Keys(keys) => {
            let Value::Map(map) = value else {
                let what = if value.is_null() { "a null element" } else { "non-map elements" };
                return Err(format!("associative list with keys may not have {what}"));
            };
            let mut fields = Vec::with_capacity(keys.len());
            for key in keys {
                if let Some(have) = map.get(key) {
                    fields.push((key.clone(), have.clone()));
                } else if let ResolvedType::Map { fields: declared, .. } = element.resolve(types, None)
                    && let Some(default) = declared.key_default(types, key)
                {
                    fields.push((key.clone(), default));
                }
            }
            if fields.is_empty() {
                let names: Vec<String> = keys.iter().map(|k| crate::error::quote(k)).collect();
                return Err(format!(
                    "associative list with keys has an element that omits all key fields [{}] (and doesn't have default values for \
                     any key fields)",
                    names.join(" ")
                ));
            }
            fields.sort_by(|a, b| a.0.cmp(&b.0));
            Ok(PathElement::Key(fields))
        }
    }
}
