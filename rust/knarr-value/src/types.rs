//! The type table: the JSON and protobuf encoding of every API type, as data.
//!
//! `python -m tools generate schema` generates the committed table (`python/knarr/api/_tables/types.json.zz`, zlib over
//! JSON) from Kubernetes' Go sources; `tools/gen_schema` describes its format. Type names are those of OpenAPI:
//! `io.k8s.api.core.v1.Pod`.
//!
//! Three properties of a field in Go determine its canonical JSON and its protobuf encoding:
//!
//! | Go                              | absent in JSON   | protobuf            | here                          |
//! | ---                             | ---              | ---                 | ---                           |
//! | `T` (not omitempty)             | zero is written  | always written      | `always`                      |
//! | `T` omitempty (scalar)          | left out         | always written      | `elide_zero`                  |
//! | `[]T`, `map` omitempty          | left out         | element by element  | `elide_zero`                  |
//! | struct `T`, omitempty or not    | `{}` is written  | always written      | `always`                      |
//! | struct `T` omitzero             | left out         | always written      | `elide_zero`                  |
//! | `*T` omitempty                  | left out         | written when set    | `pointer`                     |
//! | `*T` (not omitempty)            | null is written  | written when set    | `pointer`, `always`           |

mod load;

use crate::key::{BUCKETS, bucket, same};
use crate::{Error, Map, Result, Str, Value};
use hashbrown::HashMap;

/// The position of a type in a [`TypeTable`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TypeId(pub u32);

/// The type of a field's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shape {
    Str,
    Int32,
    Int64,
    Bool,
    Double,
    /// A byte sequence, which JSON encodes as base64.
    Bytes,
    /// `metav1.Time`: RFC 3339 with whole seconds in JSON, null when zero.
    Time,
    /// `metav1.MicroTime`: RFC 3339 with microseconds.
    MicroTime,
    /// A `resource.Quantity`. It is written as a string, but a number is accepted as input.
    Quantity,
    /// `intstr.IntOrString`.
    IntOrString,
    /// A `metav1.FieldsV1` object, which protobuf carries as JSON text.
    Fields,
    /// A `runtime.RawExtension`: an arbitrary object, which protobuf carries as serialized bytes.
    Raw,
    /// Any JSON value: `apiextensions.JSON`.
    Any,
    Struct(TypeId),
    /// An object of the type, or a boolean: `JSONSchemaPropsOrBool`.
    OrBool(TypeId),
    /// An object of the type, or a list of them: `JSONSchemaPropsOrArray`.
    OrList(TypeId),
    /// An object of the type, or a list of strings: `JSONSchemaPropsOrStringArray`.
    OrStrings(TypeId),
    List(Box<Shape>),
    Map(Box<Shape>),
}

/// `+listType`; None if it is not set (then lists are atomic).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ListType {
    #[default]
    None,
    Atomic,
    Set,
    Map,
}

/// `patchStrategy`: Default means replace for lists and merge for maps. `merge` and `retainKeys` can be combined.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PatchStrategy {
    #[default]
    Default,
    Merge,
    Replace,
    RetainKeys,
    MergeRetainKeys,
}

impl PatchStrategy {
    pub fn merges(self) -> bool {
        matches!(self, PatchStrategy::Merge | PatchStrategy::MergeRetainKeys)
    }
}

/// One JSON field of a type. The fields of an embedded struct count as fields of the outer type.
#[derive(Clone, Debug, PartialEq)]
pub struct Field {
    pub name: Str,
    pub shape: Shape,
    /// The protobuf field number within its message (see [`Type::wire`]); 0 if there is none.
    pub number: u32,
    /// OpenAPI's `required`.
    pub required: bool,
    /// Whether a zero value is dropped: the field is omitempty (or omitzero) and not a pointer.
    pub elide_zero: bool,
    /// Whether the field is a pointer in Go, so that an absent value differs from zero.
    pub pointer: bool,
    /// Canonical JSON contains this field even if it was not set: see [`TypeTable::zero_value`].
    pub always: bool,
    /// Whether this is a list with a named Go type (`Verbs`), which protobuf wraps in a message with `items`.
    pub wrapped: bool,
    pub list: ListType,
    /// The fields that identify a list item (`+listMapKey`), in declaration order.
    pub keys: Vec<Str>,
    pub patch: PatchStrategy,
    /// The field by which a strategic merge patch matches list items (`patchMergeKey`).
    pub merge_key: Option<Str>,
    /// Whether the field or its type is marked `+mapType=atomic` or `+structType=atomic`.
    pub map_atomic: bool,
    /// `+default`: the value assumed for a missing list map key, such as TCP for `protocol`.
    pub default: Option<Value>,
}

impl Field {
    /// Creates a field with the given name and shape, and defaults for all other properties.
    pub fn new(name: impl Into<Str>, shape: Shape) -> Self {
        Field {
            name: name.into(),
            shape,
            number: 0,
            required: false,
            elide_zero: false,
            pointer: false,
            always: false,
            wrapped: false,
            list: ListType::None,
            keys: Vec::new(),
            patch: PatchStrategy::Default,
            merge_key: None,
            map_atomic: false,
            default: None,
        }
    }
}

/// One field of a protobuf message. Structs that JSON inlines are nested messages in protobuf.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WireItem {
    /// Index into [`Type::fields`].
    Field(u32),
    /// An embedded struct: its number and its fields. It is always written, because it is not a pointer.
    Nested(u32, Vec<WireItem>),
}

/// One API type.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Type {
    /// The OpenAPI name, such as `io.k8s.api.core.v1.Pod`.
    pub name: Str,
    /// The fields in the order of the Go struct, which is also the canonical JSON order.
    pub fields: Vec<Field>,
    /// The protobuf fields, ordered by number. Empty if the type has no protobuf form.
    pub wire: Vec<WireItem>,
    /// `+structType=atomic` or `+mapType=atomic` on the type itself.
    pub atomic: bool,
    /// The (group, version, kind) triples under which this type is a top-level object.
    pub kinds: Vec<(Str, Str, Str)>,
    /// A hash table of positions in `fields`, with a chain for each bucket. A chain ends with `u16::MAX`.
    first_in_bucket: Vec<u16>,
    next_in_bucket: Vec<u16>,
    /// The positions of the `always` fields.
    always: Vec<u16>,
}

impl Type {
    fn index_fields(&mut self) {
        let numbered = || (0..u16::MAX).zip(&self.fields);
        let mut first = vec![u16::MAX; BUCKETS];
        self.next_in_bucket =
            numbered().map(|(at, field)| std::mem::replace(&mut first[bucket(&field.name)], at)).collect();
        self.first_in_bucket = first;
        self.always = numbered().filter(|(_, field)| field.always).map(|(at, _)| at).collect();
    }

    /// The fields that canonical JSON contains even if they are not set.
    pub fn always_written(&self) -> impl Iterator<Item = &Field> {
        self.always.iter().map(|at| &self.fields[usize::from(*at)])
    }

    pub fn field(&self, name: &str) -> Option<&Field> {
        self.field_index(name).map(|i| &self.fields[i])
    }

    /// The position of a field in `fields`.
    pub fn field_index(&self, name: &str) -> Option<usize> {
        let mut position = usize::from(*self.first_in_bucket.get(bucket(name))?);
        while !same(&self.fields.get(position)?.name, name) {
            position = usize::from(*self.next_in_bucket.get(position)?);
        }
        Some(position)
    }
}

/// The table of all built-in API types. Custom kinds have schemas instead.
#[derive(Clone, Debug, Default)]
pub struct TypeTable {
    types: Vec<Type>,
    names: HashMap<Str, TypeId, foldhash::quality::FixedState>,
}

impl TypeTable {
    /// Loads the committed table (zlib over JSON, or the JSON itself).
    ///
    /// Errors: [`Error::Table`] if it is damaged or has another format.
    pub fn load(bytes: &[u8]) -> Result<Self> {
        load::parse_table(bytes)
    }

    fn build(types: Vec<Type>) -> Result<Self> {
        let mut table = TypeTable { types, names: HashMap::default() };
        for (i, t) in table.types.iter_mut().enumerate() {
            t.index_fields();
            if table.names.insert(t.name.clone(), TypeId(i as u32)).is_some() {
                return Err(Error::Table(format!("type {} twice", t.name)));
            }
        }
        table.check_references()?;
        Ok(table)
    }

    /// Checks that every type id in a shape refers to an existing type, because `get` panics otherwise. Also checks
    /// that all protobuf positions exist.
    fn check_references(&self) -> Result<()> {
        fn visit_ids(shape: &Shape, f: &mut impl FnMut(TypeId)) {
            match shape {
                Shape::Struct(id) | Shape::OrBool(id) | Shape::OrList(id) | Shape::OrStrings(id) => f(*id),
                Shape::List(inner) | Shape::Map(inner) => visit_ids(inner, f),
                _ => {}
            }
        }
        fn is_valid_wire(items: &[WireItem], len: usize) -> bool {
            items.iter().all(|item| match item {
                WireItem::Field(i) => (*i as usize) < len,
                WireItem::Nested(number, inner) => *number > 0 && is_valid_wire(inner, len),
            })
        }
        let mut good = true;
        for t in &self.types {
            for field in &t.fields {
                visit_ids(&field.shape, &mut |id| good &= (id.0 as usize) < self.len());
            }
            if !good || !is_valid_wire(&t.wire, t.fields.len()) {
                return Err(Error::Table(format!("type {} refers to what is not there", t.name)));
            }
        }
        Ok(())
    }

    pub fn len(&self) -> usize {
        self.types.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Looks up a type by its name, such as `io.k8s.api.core.v1.Pod`.
    pub fn id(&self, name: &str) -> Option<TypeId> {
        self.names.get(name).copied()
    }

    /// Looks up a type by group, version and kind. The core group is "".
    pub fn id_of_kind(&self, group: &str, version: &str, kind: &str) -> Option<TypeId> {
        let found = self.iter().find(|(_, t)| t.kinds.iter().any(|k| k.0 == group && k.1 == version && k.2 == kind));
        found.map(|(id, _)| id)
    }

    /// Returns a type by its id. Panics if the id is not in this table.
    #[inline]
    pub fn get(&self, id: TypeId) -> &Type {
        &self.types[id.0 as usize]
    }

    /// All types in order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = (TypeId, &Type)> {
        self.types.iter().enumerate().map(|(i, t)| (TypeId(i as u32), t))
    }

    /// Returns the zero value to write in canonical JSON when a field is marked `always` but is not set. The value is
    /// `""`, 0, false, null, or a struct of zero values.
    pub fn zero_value(&self, field: &Field) -> Value {
        if field.pointer { Value::Null } else { self.zero_of_shape(&field.shape) }
    }

    /// Returns Go's zero value for a shape that is not behind a pointer.
    pub fn zero_of_shape(&self, shape: &Shape) -> Value {
        match shape {
            Shape::Str => Value::from(""),
            Shape::Int32 | Shape::Int64 | Shape::Double | Shape::IntOrString => Value::Int(0),
            Shape::Bool => Value::Bool(false),
            Shape::Quantity => Value::from("0"),
            Shape::Struct(id) => Value::Map(self.zero_struct(*id)),
            _ => Value::Null,
        }
    }

    /// The fields of an empty struct of this type in canonical JSON.
    pub fn zero_struct(&self, id: TypeId) -> Map {
        self.get(id).always_written().map(|f| (f.name.clone(), self.zero_value(f))).collect()
    }
}

#[cfg(test)]
mod tests;
