//! Validation rules as trees of nodes. A node is built from JSON and run on a value. All node types are variants of one
//! enum, and each type has its own file.
//!
//! A node is applied to one place in an object ([`Scope`]). The node gets the value there (null if absent), the old
//! value (on an update), the path, and the calling group. It adds errors in the same order as Kubernetes, and never
//! changes anything. Groups are named lists of nodes (`PodSpec`, `Container`, `Probe` ...). Groups belong to types, and
//! kinds share groups through `apply`.
//!
//! To add a node type, add a file here, a variant of [`Node`], a line in [`Builder::build_node`], and a paragraph in
//! docs/maintainers/kinds.md.

mod altered;
mod apply;
mod at;
pub mod condition;
mod each_new;
mod enumeration;
mod fail;
mod first;
mod format;
pub mod immutable;
mod length;
pub mod meta;
mod native;
mod quantity;
mod range;
mod ratchet;
mod required;
pub mod scope;
pub mod selector;
mod text;
mod union;
mod unique;
mod when;

pub(crate) use crate::doc::{parse_node_args, to_value};
use crate::error::{CompileError, FieldError};
use crate::library::Library;
use crate::path::Path;
use crate::subresource::Subresource;
use knarr_value::{Str, Value};
pub use scope::{Apply, Frame, GroupId, NULL, Scope, is_unset};
use serde_json::Value as Json;
use std::collections::BTreeMap;

/// The compiled rule groups of a kind, indexed by `GroupId`.
#[derive(Debug, Default)]
pub struct RuleGroups(Vec<Vec<Node>>);

impl Apply for RuleGroups {
    fn apply(&self, group: GroupId, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        scope.run(&self.0[group.0], errors);
    }
}

impl Scope<'_> {
    pub fn run(&self, nodes: &[Node], errors: &mut Vec<FieldError>) {
        for node in nodes {
            match node {
                // Fast path: most nodes are `At` nodes for an absent field, so skip the call of `Node::run`.
                Node::At(node) => node.run(self, errors),
                _ => node.run(self, errors),
            }
        }
    }
}

/// A compiled rule.
#[derive(Debug)]
pub enum Node {
    At(at::AtPathRule),
    Apply(apply::Apply),
    When(when::ConditionalRule),
    First(first::FirstErrorRule),
    Required(required::Required),
    Enum(enumeration::Enumeration),
    Range(range::Range),
    Length(length::Length),
    Format(format::FormatRule),
    Unique(unique::Unique),
    Union(union::UnionRule),
    Fail(fail::FailRule),
    Quantity(quantity::QuantityNode),
    Selector(selector::Selector),
    Meta(meta::MetadataRule),
    Immutable(immutable::Immutable),
    EachNew(each_new::NewItemsRule),
    Altered(altered::TransformedValueRule),
    Ratchet(ratchet::RatchetRule),
    Native(native::NativeRule),
}

impl Node {
    /// Whether the node is known to accept a null value, regardless of the other fields and of the old object.
    fn accepts_null(&self) -> bool {
        match self {
            Node::At(node) => node.accepts_null,
            Node::When(node) => node.accepts_null(),
            Node::First(node) => node.0.iter().all(Node::accepts_null),
            Node::Enum(node) => node.optional,
            Node::Range(node) => !node.zero,
            Node::Format(node) => !node.empty,
            Node::Length(_) | Node::Unique(_) => true,
            _ => false,
        }
    }

    pub fn run(&self, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        match self {
            Node::At(node) => node.run(scope, errors),
            Node::Apply(node) => node.run(scope, errors),
            Node::When(node) => node.run(scope, errors),
            Node::First(node) => node.run(scope, errors),
            Node::Required(node) => node.run(scope, errors),
            Node::Enum(node) => node.run(scope, errors),
            Node::Range(node) => node.run(scope, errors),
            Node::Length(node) => node.run(scope, errors),
            Node::Format(node) => node.run(scope, errors),
            Node::Unique(node) => node.run(scope, errors),
            Node::Union(node) => node.run(scope, errors),
            Node::Fail(node) => node.run(scope, errors),
            Node::Quantity(node) => node.run(scope, errors),
            Node::Selector(node) => node.run(scope, errors),
            Node::Meta(node) => node.run(scope, errors),
            Node::Immutable(node) => node.run(scope, errors),
            Node::EachNew(node) => node.run(scope, errors),
            Node::Altered(node) => node.run(scope, errors),
            Node::Ratchet(node) => node.run(scope, errors),
            Node::Native(node) => node.run(scope, errors),
        }
    }
}

/// Compiles rules into nodes. Groups get their ids at first use, so that they can refer to each other.
pub struct Builder<'d> {
    docs: &'d BTreeMap<String, Vec<Json>>,
    library: &'d Library,
    names: Vec<&'d str>,
}

impl<'d> Builder<'d> {
    pub fn new(docs: &'d BTreeMap<String, Vec<Json>>, library: &'d Library) -> Self {
        Self { docs, library, names: Vec::new() }
    }

    /// Returns the id of a named group. Fails if there is no such group.
    pub fn group_id(&mut self, name: &str) -> Result<GroupId, CompileError> {
        if let Some(known) = self.names.iter().position(|n| *n == name) {
            return Ok(GroupId(known));
        }
        let (name, _) = self
            .docs
            .get_key_value(name)
            .ok_or_else(|| CompileError::new("rules", format!("no group is called {name}")))?;
        self.names.push(name);
        Ok(GroupId(self.names.len() - 1))
    }

    pub fn build_nodes(&mut self, at: &str, docs: &[Json]) -> Result<Vec<Node>, CompileError> {
        // Reserve the exact size. Most lists have one node, but `collect` would reserve four, which wastes megabytes.
        let mut nodes = Vec::with_capacity(docs.len());
        for (index, doc) in docs.iter().enumerate() {
            nodes.push(self.build_node(&format!("{at}[{index}]"), doc)?);
        }
        Ok(nodes)
    }

    /// Builds the children of a node whose only argument is `rules`.
    fn build_inner_rules(&mut self, at: &str, doc: &Json) -> Result<Vec<Node>, CompileError> {
        #[derive(serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Doc {
            rules: Vec<Json>,
        }
        self.build_nodes(at, &parse_node_args::<Doc>(at, doc)?.rules)
    }

    /// Builds one node. `at` is its place in the document, for errors.
    pub fn build_node(&mut self, at: &str, doc: &Json) -> Result<Node, CompileError> {
        let rule = doc.get("rule").and_then(Json::as_str).unwrap_or("");
        Ok(match rule {
            "at" => Node::At(at::AtPathRule::build(at, doc, self)?),
            "apply" => Node::Apply(apply::Apply::build(at, doc, self)?),
            "when" => Node::When(when::ConditionalRule::build(at, doc, self)?),
            "first" => Node::First(first::FirstErrorRule(self.build_inner_rules(at, doc)?)),
            "required" => Node::Required(parse_node_args(at, doc)?),
            "enum" => Node::Enum(parse_node_args(at, doc)?),
            "range" => Node::Range(parse_node_args(at, doc)?),
            "length" => Node::Length(parse_node_args(at, doc)?),
            "format" => Node::Format(format::FormatRule::build(at, doc)?),
            "unique" => Node::Unique(parse_node_args(at, doc)?),
            "union" => Node::Union(union::UnionRule::build(at, doc, self)?),
            "fail" => Node::Fail(fail::FailRule::build(at, doc)?),
            "quantity" => Node::Quantity(parse_node_args(at, doc)?),
            "selector" => Node::Selector(parse_node_args(at, doc)?),
            "meta" => Node::Meta(meta::MetadataRule::build(at, doc)?),
            "immutable" => Node::Immutable(parse_node_args(at, doc)?),
            "eachNew" => Node::EachNew(each_new::NewItemsRule(self.build_inner_rules(at, doc)?)),
            "altered" => Node::Altered(altered::TransformedValueRule::build(at, doc, self)?),
            "ratchet" => Node::Ratchet(ratchet::RatchetRule(self.build_inner_rules(at, doc)?)),
            "native" => Node::Native(native::NativeRule::build(at, doc, self.library)?),
            "" => return Err(CompileError::new(at, "a node needs a `rule`")),
            other => return Err(CompileError::new(at, format!("no rule is called {other}"))),
        })
    }

    /// Builds every group that is used, directly or through another group.
    pub fn finish(mut self) -> Result<RuleGroups, CompileError> {
        let mut built = Vec::new();
        while built.len() < self.names.len() {
            let name = self.names[built.len()];
            let docs = &self.docs[name];
            built.push(self.build_nodes(&format!("rules/{name}"), docs)?);
        }
        Ok(RuleGroups(built))
    }
}

/// A kind's validation rules for create, update and subresource requests.
#[derive(Debug)]
pub struct Rules {
    pub create: Vec<Node>,
    pub update: Vec<Node>,
    pub subresources: Vec<(Str, Vec<Node>)>,
    pub groups: RuleGroups,
}

impl Rules {
    pub fn validate_create(&self, value: &Value) -> Vec<FieldError> {
        run(&self.create, &self.groups, value, None)
    }

    /// Validates an update. An update through a subresource without rules is not checked, because any changes that the
    /// subresource does not allow have already been reverted.
    pub fn validate_update(&self, new: &Value, old: &Value, subresource: &Subresource) -> Vec<FieldError> {
        let nodes = match subresource {
            Subresource::None => &self.update,
            named => match self.subresources.iter().find(|(name, _)| name == named.as_str()) {
                Some((_, nodes)) => nodes,
                None => return Vec::new(),
            },
        };
        run(nodes, &self.groups, new, Some(old))
    }
}

/// Applies nodes to the root of an object. Duplicate errors are dropped, as in Kubernetes.
pub fn run(nodes: &[Node], groups: &RuleGroups, value: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let frame = Frame::new(value, old, None);
    let scope = Scope { value, old, path: &Path::ROOT, frame: &frame, groups };
    scope.run(nodes, &mut errors);
    if errors.len() > 1 {
        let mut seen = std::collections::BTreeSet::new();
        errors.retain(|e| seen.insert(e.to_string()));
    }
    errors
}
