//! Type declarations for data. They drive type checking and the conversion of JSON to CEL values.
//!
//! Callers translate a schema into a [`Decl`] once. The cost estimate uses the sizes in a `Decl` as upper limits. If
//! the schema sets no limit, the size is derived from the largest request that Kubernetes accepts.

use knarr_value::Str;
use std::sync::Arc;

/// The largest request that Kubernetes accepts. Cost estimates depend on it, so it must match Kubernetes.
const REQUEST_BYTES_MAX: u64 = 3 * 1024 * 1024;

#[derive(Clone, Debug)]
pub struct Decl {
    pub kind: DeclKind,
    pub nullable: bool,
    /// The maximum number of characters, bytes, elements or entries.
    pub size_max: u64,
    /// The minimum size of a value as JSON.
    pub bytes_min: u64,
}

#[derive(Clone, Debug)]
pub enum DeclKind {
    /// The type is unknown. Expressions cannot select such a field, but comparisons of whole objects include it.
    Unknown,
    /// The type follows from the JSON value at run time.
    Dynamic,
    IntOrString,
    Bool,
    Int,
    Double,
    Str,
    /// A byte sequence, which JSON encodes as base64.
    Bytes,
    Duration,
    Date,
    DateTime,
    List(Arc<Decl>, ListType),
    Map(Arc<Decl>),
    /// An object's fields, sorted by [`Field::name`].
    Object(Vec<Field>),
}

/// `x-kubernetes-list-type`, which determines how lists are compared and concatenated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListType {
    Atomic,
    Set,
    /// Items are identified by these key fields.
    Keys(Vec<Str>),
}

#[derive(Clone, Debug)]
pub struct Field {
    /// The escaped name for expressions; `None` if it cannot be escaped ([`crate::escape`]).
    pub name: Option<Str>,
    pub json_name: Str,
    pub decl: Arc<Decl>,
}

/// A schema property, as passed to [`Decl::object`].
pub struct Property<'a> {
    pub name: &'a str,
    pub decl: Arc<Decl>,
    /// Whether every object must contain the property. True if the property is required and has no default.
    pub always_present: bool,
}

/// JSON without a schema, such as the objects that policies see.
pub static DYNAMIC: Decl = Decl { kind: DeclKind::Dynamic, nullable: true, size_max: 0, bytes_min: 1 };

impl Decl {
    fn new(kind: DeclKind, size_max: u64, bytes_min: u64) -> Self {
        Self { kind, nullable: false, size_max, bytes_min }
    }

    pub fn unknown() -> Self {
        Self::new(DeclKind::Unknown, 0, 0)
    }

    pub fn bool() -> Self {
        Self::new(DeclKind::Bool, 0, 4)
    }

    pub fn int() -> Self {
        Self::new(DeclKind::Int, 0, 1)
    }

    pub fn double() -> Self {
        Self::new(DeclKind::Double, 0, 1)
    }

    pub fn int_or_string(length_max: Option<u64>) -> Self {
        Self::new(DeclKind::IntOrString, length_max.map_or(REQUEST_BYTES_MAX - 2, |n| n.saturating_mul(4)), 1)
    }

    /// Declares a string of the given `format`. For an enum, `longest` is the length of the longest value.
    pub fn string(format: &str, length_max: Option<u64>, longest: Option<u64>) -> Self {
        match format {
            "byte" => Self::new(DeclKind::Bytes, length_max.unwrap_or(REQUEST_BYTES_MAX - 2), 2),
            "duration" => Self::new(DeclKind::Duration, 32, 3),
            "date" => Self::new(DeclKind::Date, 12, 12),
            "date-time" => Self::new(DeclKind::DateTime, 32, 21),
            // Convert the length limit to bytes, at up to four bytes per character.
            _ => Self::new(
                DeclKind::Str,
                length_max.map(|n| n.saturating_mul(4)).or(longest).unwrap_or(REQUEST_BYTES_MAX - 2),
                2,
            ),
        }
    }

    pub fn list(items: Arc<Decl>, items_max: Option<u64>, merge: ListType) -> Self {
        let size = items_max.unwrap_or((REQUEST_BYTES_MAX - 2) / (items.bytes_min + 1));
        Self::new(DeclKind::List(items, merge), size, 2)
    }

    pub fn map(values: Arc<Decl>, properties_max: Option<u64>) -> Self {
        // Assume six bytes of overhead per entry for the key, quotes, colon and comma.
        let size = properties_max.unwrap_or((REQUEST_BYTES_MAX - 2) / (values.bytes_min + 6));
        Self::new(DeclKind::Map(values), size, 2)
    }

    pub fn object<'a>(properties: impl IntoIterator<Item = Property<'a>>) -> Self {
        let mut bytes_min = 2;
        let mut fields = Vec::new();
        for Property { name, decl, always_present: always } in properties {
            if always && decl.has_known_type() {
                bytes_min += name.len() as u64 + decl.bytes_min + 4;
            }
            let escaped = crate::escape::escape(name).filter(|_| decl.has_known_type());
            fields.push(Field { name: escaped, json_name: name.into(), decl });
        }
        fields.sort_by(|a, b| a.name.cmp(&b.name));
        Self::new(DeclKind::Object(fields), 0, bytes_min)
    }

    pub fn nullable(mut self, nullable: bool) -> Self {
        self.nullable = nullable;
        self
    }

    /// Whether expressions can use the value: everything in it must have a type.
    pub fn has_known_type(&self) -> bool {
        match &self.kind {
            DeclKind::Unknown => false,
            DeclKind::List(inner, _) | DeclKind::Map(inner) => inner.has_known_type(),
            _ => true,
        }
    }

    /// Looks up a field by its escaped name, as expressions write it.
    pub fn field(&self, name: &str) -> Option<&Field> {
        let DeclKind::Object(fields) = &self.kind else { return None };
        let find = |name: &str| fields.binary_search_by(|f| f.name.as_deref().cmp(&Some(name))).ok();
        let at =
            find(name).or_else(|| find(&crate::escape::escape(name).filter(|_| crate::escape::is_reserved(name))?));
        fields.get(at?)
    }

    pub fn json_field(&self, name: &str) -> Option<&Field> {
        let DeclKind::Object(fields) = &self.kind else { return None };
        fields.iter().find(|f| f.json_name == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_max_length_does_not_overflow() {
        let length = Some(i64::MAX as u64);
        assert_eq!(Decl::string("", length, None).size_max, u64::MAX);
        assert_eq!(Decl::int_or_string(length).size_max, u64::MAX);
    }

    #[test]
    fn fields_are_found_by_their_escaped_name() {
        let property = |name, decl: Decl| Property { name, decl: Arc::new(decl), always_present: true };
        let list = Decl::list(Arc::new(Decl::unknown()), None, ListType::Atomic);
        let decl = Decl::object([
            property("replicas", Decl::int()),
            property("a-b", Decl::bool()),
            property("9", Decl::int()),
            property("any", list),
        ]);
        assert_eq!(decl.field("a__dash__b").map(|f| f.json_name.as_str()), Some("a-b"));
        assert!(decl.field("9").is_none() && decl.field("any").is_none() && decl.json_field("any").is_some());
        // The smallest JSON has the braces, plus `"replicas":1,`, `"a-b":true,` and `"9":1,`.
        assert_eq!(decl.bytes_min, 2 + (8 + 1 + 4) + (3 + 4 + 4) + (1 + 1 + 4));
    }
}
