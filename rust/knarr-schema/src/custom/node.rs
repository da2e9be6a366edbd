//! [`Node`]: the schema of one value in a custom object, with the schemas of its parts.
//!
//! It is built from a `JSONSchemaProps` of a CustomResourceDefinition. The same type serves as structure (which fields
//! exist, their defaults, how lists merge) and as validation; the schemas under `allOf`, `anyOf`, `oneOf` and `not` are
//! nodes that only validate. Source: apiextensions-apiserver `pkg/apiserver/schema`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use knarr_value::{Map, Pattern, Str, Value};

use super::formats::Format;

/// The `type` of a schema.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SchemaType {
    /// No type is given.
    #[default]
    Any,
    Object,
    Array,
    String,
    Integer,
    Number,
    Boolean,
}

/// `additionalProperties`: what a map may contain beyond the named properties.
#[derive(Debug, Default)]
pub enum AdditionalProperties {
    #[default]
    Unset,
    /// The boolean form, which allows or forbids all other properties.
    Allowed(bool),
    Schema(Box<Node>),
}

/// `x-kubernetes-list-type` and its keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum List {
    #[default]
    Atomic,
    Set,
    Map(Vec<Str>),
}

/// The compiled schema of one value.
#[derive(Debug, Default)]
pub struct Node {
    pub kind: SchemaType,
    pub nullable: bool,
    /// Unknown fields are kept.
    pub preserves_unknown_fields: bool,
    /// This node or an ancestor preserves unknown fields. Only field ownership uses this.
    pub in_preserving_subtree: bool,
    /// Whether the value has its own apiVersion, kind and metadata. True for the root.
    pub embedded: bool,
    pub int_or_string: bool,
    /// Whether server-side apply treats the value as a string. True if the format is empty or `byte`.
    pub plain_text: bool,
    /// `x-kubernetes-map-type: atomic`.
    pub atomic: bool,
    /// A descendant has a default.
    pub has_defaults: bool,
    /// A descendant is an embedded object.
    pub has_embedded: bool,
    pub list: List,
    pub default: Option<Value>,
    /// The size of the default value as JSON, including nested defaults.
    pub default_bytes: usize,
    /// The named properties, sorted by name.
    pub properties: Vec<(Str, Node)>,
    pub additional: AdditionalProperties,
    pub items: Option<Box<Node>>,
    pub checks: Option<Box<Constraints>>,
}

/// The constraints on a value other than its type.
#[derive(Debug, Default)]
pub struct Constraints {
    pub format: Option<Format>,
    pub maximum: Option<f64>,
    pub exclusive_maximum: bool,
    pub minimum: Option<f64>,
    pub exclusive_minimum: bool,
    pub multiple_of: Option<f64>,
    pub max_length: Option<i64>,
    pub min_length: Option<i64>,
    pub pattern: Option<Arc<Pattern>>,
    pub max_items: Option<i64>,
    pub min_items: Option<i64>,
    pub max_properties: Option<i64>,
    pub min_properties: Option<i64>,
    pub enumeration: Vec<Value>,
    /// The string values of the enum, for fast lookup.
    pub enumerated_texts: BTreeSet<Str>,
    pub required: Vec<Str>,
    pub all_of: Vec<Node>,
    pub any_of: Vec<Node>,
    pub one_of: Vec<Node>,
    pub not: Option<Box<Node>>,
}

/// The schema of a map's entry, if it has one.
#[derive(Clone, Copy)]
pub enum ChildSchema<'a> {
    Known(&'a Node),
    /// The entry is allowed by `additionalProperties: true` and has no schema.
    Untyped,
    Unknown,
}

impl Node {
    /// Compiles a schema of a CustomResourceDefinition. `root` is set for the top-level schema.
    pub fn build(schema: &Value, root: bool) -> Node {
        let mut node = NodeBuilder::default().build_node(schema, false);
        node.embedded |= root;
        node
    }

    pub fn property(&self, name: &str) -> Option<&Node> {
        let at = self.properties.binary_search_by(|(own, _)| own.as_str().cmp(name)).ok()?;
        Some(&self.properties[at].1)
    }

    /// The schema of a map's entry.
    pub fn child(&self, name: &str) -> ChildSchema<'_> {
        match (self.property(name), &self.additional) {
            (Some(node), _) => ChildSchema::Known(node),
            (None, AdditionalProperties::Schema(node)) => ChildSchema::Known(node),
            (None, AdditionalProperties::Allowed(_)) => ChildSchema::Untyped,
            (None, AdditionalProperties::Unset) => ChildSchema::Unknown,
        }
    }

    /// Whether validating a value can take more than linear time.
    pub fn is_expensive(&self) -> bool {
        let is_expensive = |checks: &Constraints| {
            checks.pattern.is_some()
                || checks.not.is_some()
                || checks.enumeration.len() + checks.required.len() > 32
                || checks.all_of.len() + checks.any_of.len() + checks.one_of.len() > 2
                || [&checks.all_of, &checks.any_of, &checks.one_of].into_iter().flatten().any(Node::is_expensive)
        };
        self.has_defaults || self.checks.as_deref().is_some_and(is_expensive) || self.children().any(Node::is_expensive)
    }

    fn children(&self) -> impl Iterator<Item = &Node> {
        let additional = match &self.additional {
            AdditionalProperties::Schema(node) => Some(&**node),
            _ => None,
        };
        self.properties.iter().map(|(_, node)| node).chain(self.items.as_deref()).chain(additional)
    }
}

/// Limits the bytes that defaults may add to an object, because each item of a long list can get a large default.
pub const DEFAULT_BYTES_MAX: usize = 3 << 20;

pub(super) fn needs_default(value: Option<&Value>, node: &Node) -> bool {
    value.is_none_or(|value| value.is_null() && !node.nullable)
}

/// Counts the bytes that defaulting would add to a value. Stops counting once they exceed [`DEFAULT_BYTES_MAX`].
pub fn default_growth_bytes(value: &Value, node: &Node) -> usize {
    fn capped_sum(mut parts: impl Iterator<Item = usize>) -> usize {
        let add = |sum: usize, bytes| Some(sum + bytes).filter(|sum| *sum <= DEFAULT_BYTES_MAX);
        parts.try_fold(0, add).unwrap_or(DEFAULT_BYTES_MAX + 1)
    }
    let of = |inner: &Value, below| {
        if needs_default(Some(inner), below) { below.default_bytes } else { default_growth_bytes(inner, below) }
    };
    match (value, &node.items) {
        _ if !node.has_defaults => 0,
        (Value::Map(map), _) => {
            let missing =
                node.properties.iter().filter(|(name, below)| below.default.is_some() && !map.contains_key(name));
            let present = map.iter().map(|(name, inner)| match node.child(name) {
                ChildSchema::Known(below) => of(inner, below),
                _ => 0,
            });
            capped_sum(missing.map(|(name, below)| name.len() + below.default_bytes).chain(present))
        }
        (Value::List(items), Some(below)) => capped_sum(items.iter().map(|item| of(item, below))),
        _ => 0,
    }
}

/// Builds nodes. Nodes with the same `pattern` share one copy of it, because large schemas repeat a few patterns
/// thousands of times.
#[derive(Default)]
struct NodeBuilder {
    patterns: BTreeMap<Str, Arc<Pattern>>,
}

impl NodeBuilder {
    fn build_node(&mut self, schema: &Value, open: bool) -> Node {
        let flag = |name: &str| schema.get(name).and_then(Value::as_bool).unwrap_or(false);
        let text = |name: &str| schema.get(name).and_then(Value::as_str).unwrap_or("");
        let preserve = flag("x-kubernetes-preserve-unknown-fields");
        let open = open || preserve;
        let declared = schema.get("properties").and_then(Value::as_map).map_or_default(Map::sorted_entries);
        let properties =
            declared.into_iter().map(|(name, inner)| (name.clone(), self.build_node(inner, open))).collect();
        let additional = match schema.get("additionalProperties") {
            None | Some(Value::Null) => AdditionalProperties::Unset,
            Some(Value::Bool(allowed)) => AdditionalProperties::Allowed(*allowed),
            Some(inner) => AdditionalProperties::Schema(Box::new(self.build_node(inner, open))),
        };
        let items = schema.get("items").filter(|items| items.as_map().is_some());
        let mut node = Node {
            kind: match text("type") {
                "object" => SchemaType::Object,
                "array" => SchemaType::Array,
                "string" => SchemaType::String,
                "integer" => SchemaType::Integer,
                "number" => SchemaType::Number,
                "boolean" => SchemaType::Boolean,
                _ => SchemaType::Any,
            },
            nullable: flag("nullable"),
            preserves_unknown_fields: preserve,
            in_preserving_subtree: open,
            embedded: flag("x-kubernetes-embedded-resource"),
            int_or_string: flag("x-kubernetes-int-or-string"),
            plain_text: matches!(text("format"), "" | "byte"),
            atomic: text("x-kubernetes-map-type") == "atomic",
            list: match text("x-kubernetes-list-type") {
                "set" => List::Set,
                "map" => List::Map(string_list(schema.get("x-kubernetes-list-map-keys"))),
                _ => List::Atomic,
            },
            default: schema.get("default").filter(|value| !value.is_null()).cloned(),
            properties,
            additional,
            items: items.map(|items| Box::new(self.build_node(items, open))),
            checks: self.build_constraints(schema),
            ..Node::default()
        };
        let has_defaults = node.children().any(|part| part.default.is_some() || part.has_defaults);
        let has_embedded = node.children().any(|part| part.embedded || part.has_embedded);
        (node.has_defaults, node.has_embedded) = (has_defaults, has_embedded);
        if let Some(default) = &node.default {
            node.default_bytes = knarr_value::json::to_vec(default).len() + default_growth_bytes(default, &node);
        }
        node
    }

    fn build_constraints(&mut self, schema: &Value) -> Option<Box<Constraints>> {
        const VALIDATION_KEYWORDS: [&str; 18] = [
            "format",
            "maximum",
            "minimum",
            "multipleOf",
            "maxLength",
            "minLength",
            "pattern",
            "maxItems",
            "minItems",
            "maxProperties",
            "minProperties",
            "enum",
            "required",
            "allOf",
            "anyOf",
            "oneOf",
            "not",
            "uniqueItems",
        ];
        if !VALIDATION_KEYWORDS.iter().any(|name| schema.get(name).is_some()) {
            return None;
        }
        let flag = |name: &str| schema.get(name).and_then(Value::as_bool).unwrap_or(false);
        let float = |name: &str| schema.get(name).and_then(Value::as_f64);
        let count = |name: &str| schema.get(name).and_then(Value::as_i64);
        let text = |name: &str| schema.get(name).and_then(Value::as_str).unwrap_or("");
        let mut nodes = |name: &str| -> Vec<Node> {
            let all = schema.get(name).and_then(Value::as_list).unwrap_or_default();
            all.iter().map(|one| self.build_node(one, false)).collect()
        };
        let (all_of, any_of, one_of) = (nodes("allOf"), nodes("anyOf"), nodes("oneOf"));
        let not = schema.get("not").map(|inner| Box::new(self.build_node(inner, false)));
        let pattern = Some(text("pattern")).filter(|pattern| !pattern.is_empty()).map(|pattern| {
            let shared = self.patterns.entry(Str::from(pattern)).or_insert_with(|| Arc::new(Pattern::new(pattern)));
            Arc::clone(shared)
        });
        Some(Box::new(Constraints {
            format: Format::find(text("type"), text("format")),
            maximum: float("maximum"),
            exclusive_maximum: flag("exclusiveMaximum"),
            minimum: float("minimum"),
            exclusive_minimum: flag("exclusiveMinimum"),
            multiple_of: float("multipleOf"),
            max_length: count("maxLength"),
            min_length: count("minLength"),
            pattern,
            max_items: count("maxItems"),
            min_items: count("minItems"),
            max_properties: count("maxProperties"),
            min_properties: count("minProperties"),
            enumeration: schema.get("enum").and_then(Value::as_list).unwrap_or_default().to_vec(),
            enumerated_texts: string_list(schema.get("enum")).into_iter().collect(),
            required: string_list(schema.get("required")),
            all_of,
            any_of,
            one_of,
            not,
        }))
    }
}

fn string_list(list: Option<&Value>) -> Vec<Str> {
    list.and_then(Value::as_list).unwrap_or_default().iter().filter_map(Value::as_str).map(Str::from).collect()
}
