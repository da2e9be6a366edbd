//! How structured-merge-diff treats a field: as scalar, list or map; atomic, granular, set or associative.
//!
//! Source: kube-openapi `schemaconv` (how OpenAPI's extensions are converted) and structured-merge-diff
//! `typed/helpers.go`.

use knarr_value::types::ListType;
use knarr_value::{Field, Shape, Str, Type, TypeId, TypeTable, Value};

use super::set::Element;
use crate::custom::node::{Additional, Kind, List, Node};

/// A reference to a part of the schema.
#[derive(Clone, Copy)]
pub(super) enum Place<'a> {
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
pub(super) enum Atom<'a> {
    Scalar(Scalar),
    List { relation: Relation<'a>, element: Place<'a> },
    Map { atomic: bool, fields: Fields<'a>, values: Place<'a> },
}

/// The declared entries of a map.
#[derive(Clone, Copy)]
pub(super) enum Fields<'a> {
    /// A plain map without declared fields.
    None,
    Type(&'a Type),
    Node(&'a Node, TypeId),
}

impl<'a> Fields<'a> {
    /// Whether an entry is a declared field.
    pub fn declare(self, key: &str) -> bool {
        match self {
            Fields::None => false,
            Fields::Type(ty) => ty.field(key).is_some(),
            Fields::Node(node, _) => node.property(key).is_some() || typical(node, key),
        }
    }

    /// The default of an optional key field in an item of an associative list: the declared one (the protocol of a
    /// port), or else the zero value if Go always writes the field, because OpenAPI declares that as its default.
    fn key_default(self, types: &TypeTable, key: &str) -> Option<Value> {
        match self {
            Fields::None => None,
            Fields::Type(ty) => {
                let field = ty.field(key)?;
                field.default.clone().or_else(|| (field.always && !field.pointer).then(|| types.zero(field)))
            }
            Fields::Node(node, _) => node.property(key)?.default.clone(),
        }
    }
}

/// Whether the key is apiVersion, kind or metadata of a resource.
fn typical(node: &Node, key: &str) -> bool {
    node.embedded && crate::custom::prune::is_typical(key)
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scalar {
    Text,
    Number,
    Boolean,
    Untyped,
}

#[derive(Clone, Copy)]
pub(super) enum Relation<'a> {
    Atomic,
    Set,
    Keys(&'a [Str]),
}

impl<'a> Place<'a> {
    /// Resolves the type. Without a schema, it is deduced from the value.
    pub fn atom(self, types: &'a TypeTable, value: Option<&Value>) -> Atom<'a> {
        match self {
            Place::Field(field) => match &field.shape {
                Shape::List(inner) => {
                    let relation = match field.list {
                        ListType::None | ListType::Atomic => Relation::Atomic,
                        ListType::Set => Relation::Set,
                        ListType::Map => Relation::Keys(&field.keys),
                    };
                    Atom::List { relation, element: Place::Shape(inner) }
                }
                Shape::Map(inner) => {
                    Atom::Map { atomic: field.map_atomic, fields: Fields::None, values: Place::Shape(inner) }
                }
                Shape::Struct(id) => of_type(types, *id, field.map_atomic),
                other => Place::Shape(other).atom(types, value),
            },
            Place::Type(id) => of_type(types, id, false),
            Place::Shape(shape) => match shape {
                Shape::Str | Shape::Bytes => Atom::Scalar(Scalar::Text),
                Shape::Int32 | Shape::Int64 | Shape::Double => Atom::Scalar(Scalar::Number),
                Shape::Bool => Atom::Scalar(Scalar::Boolean),
                Shape::Time | Shape::MicroTime | Shape::Quantity | Shape::IntOrString => Atom::Scalar(Scalar::Untyped),
                Shape::Struct(id) => of_type(types, *id, false),
                Shape::List(inner) => Atom::List { relation: Relation::Atomic, element: Place::Shape(inner) },
                Shape::Map(inner) => Atom::Map { atomic: false, fields: Fields::None, values: Place::Shape(inner) },
                _ => Place::Deduced.atom(types, value),
            },
            Place::Node(node, meta) => of_node(node, meta, value),
            Place::Deduced => match value {
                Some(Value::List(_)) => Atom::List { relation: Relation::Atomic, element: Place::Deduced },
                Some(Value::Map(_)) | None | Some(Value::Null) => {
                    Atom::Map { atomic: false, fields: Fields::None, values: Place::Deduced }
                }
                Some(_) => Atom::Scalar(Scalar::Untyped),
            },
        }
    }

    pub fn deduced(self) -> bool {
        let shape = match self {
            Place::Deduced => return true,
            Place::Type(_) => return false,
            Place::Node(node, _) => return node.kind == Kind::Any,
            Place::Field(f) => &f.shape,
            Place::Shape(s) => s,
        };
        matches!(
            shape,
            Shape::Fields | Shape::Raw | Shape::Any | Shape::OrBool(_) | Shape::OrList(_) | Shape::OrStrings(_)
        )
    }
}

fn of_type(types: &TypeTable, id: TypeId, atomic: bool) -> Atom<'_> {
    let ty = types.get(id);
    Atom::Map { atomic: atomic || ty.atomic, fields: Fields::Type(ty), values: Place::Deduced }
}

/// A part of a custom object. Source: kube-openapi `schemaconv`.
fn of_node<'a>(node: &'a Node, meta: TypeId, value: Option<&Value>) -> Atom<'a> {
    let element = node.items.as_deref().map_or(Place::Deduced, |items| Place::Node(items, meta));
    let list = || {
        let relation = match &node.list {
            List::Atomic => Relation::Atomic,
            List::Set => Relation::Set,
            List::Map(keys) => Relation::Keys(keys),
        };
        Atom::List { relation, element }
    };
    match node.kind {
        Kind::Any => match value {
            Some(Value::List(_)) => list(),
            Some(Value::Map(_) | Value::Null) | None => of_object(node, meta),
            Some(_) => Atom::Scalar(Scalar::Untyped),
        },
        Kind::Object => of_object(node, meta),
        Kind::Array => list(),
        Kind::String if node.plain_text => Atom::Scalar(Scalar::Text),
        Kind::String => Atom::Scalar(Scalar::Untyped),
        Kind::Integer | Kind::Number => Atom::Scalar(Scalar::Number),
        Kind::Boolean => Atom::Scalar(Scalar::Boolean),
    }
}

fn of_object(node: &Node, meta: TypeId) -> Atom<'_> {
    Atom::Map { atomic: node.atomic, fields: Fields::Node(node, meta), values: Place::Deduced }
}

/// The schema of a map's entry; `None` if there is no such field.
pub(super) fn entry<'a>(fields: Fields<'a>, values: Place<'a>, key: &str) -> Option<Place<'a>> {
    match fields {
        Fields::None => Some(values),
        Fields::Type(ty) => ty.field(key).map(Place::Field),
        Fields::Node(node, meta) if typical(node, key) => {
            Some(if key == "metadata" { Place::Type(meta) } else { Place::Shape(&Shape::Str) })
        }
        Fields::Node(node, meta) => match (node.property(key), &node.additional) {
            (Some(below), _) => Some(Place::Node(below, meta)),
            (None, Additional::Schema(below)) => Some(Place::Node(below, meta)),
            (None, Additional::Allowed(true)) => Some(Place::Deduced),
            (None, Additional::Allowed(false)) => None,
            (None, Additional::Unset) => (node.open || node.properties.is_empty()).then_some(Place::Deduced),
        },
    }
}

/// The path element of a list's item. Errors have structured-merge-diff's texts.
pub(super) fn item(
    types: &TypeTable,
    relation: Relation<'_>,
    element: Place<'_>,
    value: &Value,
) -> Result<Element, String> {
    match relation {
        Relation::Atomic => Err("invalid indexing of non-associative list".into()),
        Relation::Set => match value {
            Value::Map(_) => Err("associative list without keys has an element that's a map type".into()),
            Value::List(_) => Err("not supported: associative list with lists as elements".into()),
            Value::Null => Err("associative list without keys has an element that's an explicit null".into()),
            scalar => Ok(Element::Value(scalar.clone())),
        },
        Relation::Keys(keys) => {
            let Value::Map(map) = value else {
                let what = if value.is_null() { "a null element" } else { "non-map elements" };
                return Err(format!("associative list with keys may not have {what}"));
            };
            let mut fields = Vec::with_capacity(keys.len());
            for key in keys {
                if let Some(have) = map.get(key) {
                    fields.push((key.clone(), have.clone()));
                } else if let Atom::Map { fields: declared, .. } = element.atom(types, None)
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
            Ok(Element::Key(fields))
        }
    }
}
