//! Defaults belong to types: they are set wherever a type occurs in an object, parents before children, as in
//! Kubernetes' generated defaulting functions.
//!
//! Compiling a kind keeps only the part of its type graph that has defaults, so defaulting visits nothing else.

use crate::doc::{parse_node_args, to_value};
use crate::error::CompileError;
use crate::library::{self, Library};
use crate::rules::condition::Condition;
use crate::rules::scope::{Frame, NoGroups, Scope};
use knarr_value::types::{Shape, TypeId, TypeTable};
use knarr_value::{Map, Str, Value};
use serde::Deserialize;
use serde_json::Value as Json;
use std::collections::BTreeMap;

/// The defaults of a kind.
#[derive(Debug)]
pub struct Defaults {
    /// The defaults by type id. Types without any defaults, even nested ones, are absent.
    types: BTreeMap<u32, TypeDefaults>,
}

#[derive(Debug, Default)]
struct TypeDefaults {
    nodes: Vec<DefaultNode>,
    children: Vec<(Str, Nesting, TypeId)>,
}

#[derive(Clone, Copy, Debug)]
enum Nesting {
    One,
    List,
    Map,
}

/// A compiled defaulting step.
#[derive(Debug)]
enum DefaultNode {
    /// Sets an absent field to a constant.
    Set { path: Vec<Str>, value: Value, when: Option<Condition>, zero: bool, make: bool },
    /// Sets an absent field to the value of another field.
    Copy { path: Vec<Str>, from: Vec<Str>, when: Option<Condition>, zero: bool },
    /// Removes a field.
    Clear { path: Vec<Str>, when: Option<Condition> },
    /// Applies defaults to each item of a list.
    Each { path: Vec<Str>, nodes: Vec<DefaultNode> },
    /// Calls a function of the library.
    Native(library::Defaulter),
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Doc {
    path: String,
    value: Json,
    from: String,
    when: Option<Json>,
    /// Treat a zero value as absent. This is for fields that Go serializes even if they are zero.
    zero: bool,
    /// Create missing parent structs.
    make: bool,
    defaults: Vec<Json>,
    name: String,
}

impl DefaultNode {
    fn build(at: &str, doc: &Json, library: &Library) -> Result<Self, CompileError> {
        let what = doc.get("default").and_then(Json::as_str).unwrap_or("");
        let args: Doc = parse_node_args(at, doc)?;
        let split = |text: &str| text.split('.').map(Str::from).collect::<Vec<_>>();
        let when = args.when.as_ref().map(|when| Condition::build(at, when)).transpose()?;
        let path = split(&args.path);
        Ok(match what {
            "set" => DefaultNode::Set { path, value: to_value(&args.value), when, zero: args.zero, make: args.make },
            "copy" => DefaultNode::Copy { path, from: split(&args.from), when, zero: args.zero },
            "clear" => DefaultNode::Clear { path, when },
            "each" => {
                let nodes =
                    args.defaults.iter().map(|d| DefaultNode::build(at, d, library)).collect::<Result<_, _>>()?;
                DefaultNode::Each { path, nodes }
            }
            "native" => DefaultNode::Native(library.find_defaulter(at, &args.name)?),
            other => return Err(CompileError::new(at, format!("no default is called {other:?}"))),
        })
    }

    fn run(&self, map: &mut Value) {
        match self {
            DefaultNode::Set { path, value, when, zero, make } => {
                if step_applies(when, map, None)
                    && let Some((parent, last)) = parent_map_and_key(map, path, *make)
                    && is_absent(parent.get(last), *zero)
                {
                    parent.insert(last.clone(), value.clone());
                }
            }
            DefaultNode::Copy { path, from, when, zero } => {
                if !step_applies(when, map, None) {
                    return;
                }
                let Some(value) = from.iter().try_fold(&*map, |v, step| v.get(step)).cloned() else { return };
                if let (false, Some((parent, last))) = (value.is_null(), parent_map_and_key(map, path, false))
                    && is_absent(parent.get(last), *zero)
                {
                    parent.insert(last.clone(), value);
                }
            }
            DefaultNode::Clear { path, when } => {
                if step_applies(when, map, None)
                    && let Some((parent, last)) = parent_map_and_key(map, path, false)
                {
                    parent.remove(last);
                }
            }
            DefaultNode::Each { path, nodes } => {
                let items = path.iter().try_fold(map, |v, step| v.get_mut(step)).and_then(|v| v.as_list_mut());
                for item in items.into_iter().flatten() {
                    nodes.iter().for_each(|node| node.run(item));
                }
            }
            DefaultNode::Native(native) => native(map),
        }
    }
}

fn is_absent(value: Option<&Value>, zero: bool) -> bool {
    value.is_none_or(|value| value.is_null() || (zero && value.is_zero()))
}

/// Returns the parent map of a path, and the path's last segment. With `make`, creates missing parents.
pub(crate) fn parent_map_and_key<'v, 'p>(
    value: &'v mut Value,
    path: &'p [Str],
    make: bool,
) -> Option<(&'v mut Map, &'p Str)> {
    let (last, parents) = path.split_last()?;
    let mut at = value;
    for step in parents {
        if make && at.get(step).is_none_or(Value::is_null) {
            at.as_map_mut()?.insert(step.clone(), Value::Map(Map::new()));
        }
        at = at.get_mut(step)?;
    }
    at.as_map_mut().map(|map| (map, last))
}

/// Whether a step's optional condition holds. It is evaluated outside any rule group.
pub(crate) fn step_applies(when: &Option<Condition>, value: &Value, old: Option<&Value>) -> bool {
    let Some(condition) = when else { return true };
    let frame = Frame::new(value, old, None);
    condition.holds(&Scope { value, old, path: &crate::path::Path::ROOT, frame: &frame, groups: &NoGroups })
}

impl Defaults {
    pub fn build(
        docs: &BTreeMap<String, Vec<Json>>,
        types: &TypeTable,
        root: TypeId,
        library: &Library,
    ) -> Result<Self, CompileError> {
        let mut nodes: BTreeMap<u32, Vec<DefaultNode>> = BTreeMap::new();
        for (name, list) in docs {
            let at = format!("defaults/{name}");
            let id = types.id(name).ok_or_else(|| CompileError::new(&at, "no such type in the table"))?;
            nodes.insert(id.0, list.iter().map(|doc| DefaultNode::build(&at, doc, library)).collect::<Result<_, _>>()?);
        }
        let mut graph = TypeGraph { types, nodes: &nodes, edges: BTreeMap::new() };
        graph.visit(root);
        let useful = graph.types_with_defaults();
        let edges = graph.edges;
        let mut built: BTreeMap<u32, TypeDefaults> = BTreeMap::new();
        for (id, children) in edges {
            if !useful.contains(&id) {
                continue;
            }
            let children = children.into_iter().filter(|(.., to)| useful.contains(&to.0)).collect();
            built.insert(id, TypeDefaults { nodes: nodes.remove(&id).unwrap_or_default(), children });
        }
        Ok(Self { types: built })
    }

    /// Applies the defaults of a type. New fields are appended, so the caller must restore the field order.
    pub fn run(&self, id: TypeId, value: &mut Value) {
        let Some(of) = self.types.get(&id.0) else { return };
        if value.as_map().is_none() {
            return;
        }
        for node in &of.nodes {
            node.run(value);
        }
        for (name, nesting, child) in &of.children {
            let Some(found) = value.get_mut(name) else { continue };
            match (nesting, found) {
                (Nesting::One, found) => self.run(*child, found),
                (Nesting::List, Value::List(items)) => items.iter_mut().for_each(|item| self.run(*child, item)),
                (Nesting::Map, Value::Map(map)) => map.iter_mut().for_each(|(_, item)| self.run(*child, item)),
                _ => {}
            }
        }
    }
}

/// The types reachable from a kind, with an edge from each struct to the types of its fields.
struct TypeGraph<'a> {
    types: &'a TypeTable,
    nodes: &'a BTreeMap<u32, Vec<DefaultNode>>,
    edges: BTreeMap<u32, Vec<(Str, Nesting, TypeId)>>,
}

impl TypeGraph<'_> {
    fn visit(&mut self, id: TypeId) {
        if self.edges.contains_key(&id.0) {
            return;
        }
        let mut children = Vec::new();
        for field in &self.types.get(id).fields {
            if let Some((nesting, child)) = nested_type(&field.shape) {
                children.push((field.name.clone(), nesting, child));
            }
        }
        self.edges.insert(id.0, children.clone());
        children.into_iter().for_each(|(.., child)| self.visit(child));
    }

    /// Returns the types that have defaults, either directly or in a nested type.
    fn types_with_defaults(&self) -> std::collections::BTreeSet<u32> {
        let mut useful = std::collections::BTreeSet::new();
        loop {
            let before = useful.len();
            for (id, children) in &self.edges {
                let has_own = self.nodes.get(id).is_some_and(|nodes| !nodes.is_empty());
                if has_own || children.iter().any(|(.., to)| useful.contains(&to.0)) {
                    useful.insert(*id);
                }
            }
            if useful.len() == before {
                return useful;
            }
        }
    }
}

fn nested_type(shape: &Shape) -> Option<(Nesting, TypeId)> {
    let (nesting, inner) = match shape {
        Shape::List(inner) => (Nesting::List, &**inner),
        Shape::Map(inner) => (Nesting::Map, &**inner),
        other => (Nesting::One, other),
    };
    if let Shape::Struct(id) = inner { Some((nesting, *id)) } else { None }
}
