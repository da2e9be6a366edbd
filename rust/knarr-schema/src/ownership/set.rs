//! Field sets: the fields of an object that a manager owns, and their encoding (FieldsV1).
//!
//! For example, the set of `.spec.replicas` and the list element `.spec.ports[port=80]` itself is encoded as
//!
//! ```text
//! {"f:spec":{"f:ports":{"k:{\"port\":80}":{".":{}}},"f:replicas":{}}}
//! ```
//!
//! An owned path without owned descendants is encoded as `{}`. An owned path with owned descendants is marked by the
//! key `.`. Elements are in canonical order: fields, keys, values, indices. Source: structured-merge-diff v6
//! `fieldpath/{element,set,serialize}.go`.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use knarr_value::{Map, Str, Value, json};

/// One element of a field path. Elements sort in FieldsV1's canonical order.
#[derive(Clone, Debug)]
pub enum PathElement {
    /// `f:`: a field of a struct or a key of a map.
    Field(Str),
    /// `k:`: the element of a list with these key fields, sorted by name.
    Key(Vec<(Str, Value)>),
    /// `v:`: this value in a set.
    Value(Value),
    /// `i:`: a position. Kubernetes' own lists never use it, but a client's managedFields may.
    Index(i64),
}

impl Ord for PathElement {
    fn cmp(&self, other: &PathElement) -> Ordering {
        match (self, other) {
            (PathElement::Field(a), PathElement::Field(b)) => {
                // Fast path: the first bytes usually differ, which saves a call of `memcmp`.
                a.as_bytes().first().cmp(&b.as_bytes().first()).then_with(|| a.cmp(b))
            }
            (PathElement::Key(a), PathElement::Key(b)) => compare_keys(a, b),
            (PathElement::Value(a), PathElement::Value(b)) => compare_values(a, b),
            (PathElement::Index(a), PathElement::Index(b)) => a.cmp(b),
            (a, b) => a.variant_rank().cmp(&b.variant_rank()),
        }
    }
}

impl PartialOrd for PathElement {
    fn partial_cmp(&self, other: &PathElement) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for PathElement {
    fn eq(&self, other: &PathElement) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for PathElement {}

impl PathElement {
    pub fn field(name: &str) -> PathElement {
        PathElement::Field(name.into())
    }

    fn variant_rank(&self) -> u8 {
        match self {
            PathElement::Field(_) => 0,
            PathElement::Key(_) => 1,
            PathElement::Value(_) => 2,
            PathElement::Index(_) => 3,
        }
    }

    /// Encodes the element as a FieldsV1 key: `f:replicas`, `k:{"port":80}`, `v:"x"`, `i:0`.
    pub fn encode(&self) -> Str {
        let with_json = |prefix: &[u8], value: &Value| {
            let mut text = Vec::with_capacity(64);
            text.extend_from_slice(prefix);
            json::write(value, &mut text);
            Str::from_utf8(text).expect("JSON is UTF-8")
        };
        match self {
            PathElement::Field(name) => {
                let mut out = const { Str::const_new("f:") };
                out.push_str(name);
                out
            }
            PathElement::Key(fields) => with_json(b"k:", &Value::Map(fields.iter().cloned().collect())),
            PathElement::Value(value) => with_json(b"v:", value),
            PathElement::Index(i) => with_json(b"i:", &Value::Int(*i)),
        }
    }

    /// The inverse of [`PathElement::encode`]. Returns `Ok(None)` for an unknown prefix, which Kubernetes skips too.
    pub fn parse(wire: &str) -> Result<Option<PathElement>, String> {
        let Some((prefix, rest)) = wire.split_at_checked(2) else {
            return Err("key must be 2 characters long".into());
        };
        let value = |text: &str| json::parse(text.as_bytes()).map(|p| p.value).map_err(|e| e.to_string());
        Ok(Some(match prefix {
            "f:" => PathElement::field(rest),
            "v:" => PathElement::Value(value(rest)?),
            "k:" => match value(rest)? {
                Value::Map(mut map) => {
                    map.sort_keys();
                    PathElement::Key(map.into_iter().collect())
                }
                _ => return Err(format!("key is not an object: {rest}")),
            },
            "i:" => PathElement::Index(rest.parse().map_err(|_| format!("invalid index: {rest}"))?),
            _ => return Ok(None),
        }))
    }

    /// Formats the element for messages: `.replicas`, `[port=80]`, `[="x"]`, `[0]`.
    pub fn describe(&self) -> String {
        match self {
            PathElement::Field(name) => format!(".{name}"),
            PathElement::Key(fields) => {
                let fields: Vec<String> = fields.iter().map(|(k, v)| format!("{k}={}", format_value(v))).collect();
                format!("[{}]", fields.join(","))
            }
            PathElement::Value(value) => format!("[={}]", format_value(value)),
            PathElement::Index(i) => format!("[{i}]"),
        }
    }
}

fn format_value(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), crate::error::quote)
}

fn compare_keys(a: &[(Str, Value)], b: &[(Str, Value)]) -> Ordering {
    for (x, y) in a.iter().zip(b) {
        let by = x.0.cmp(&y.0).then_with(|| compare_values(&x.1, &y.1));
        if by != Ordering::Equal {
            return by;
        }
    }
    a.len().cmp(&b.len())
}

/// Orders values by type first: numbers, strings, booleans, lists, maps, null.
fn compare_values(a: &Value, b: &Value) -> Ordering {
    let rank = |v: &Value| match v {
        Value::Int(_) | Value::Float(_) => 0,
        Value::Str(_) => 1,
        Value::Bool(_) => 2,
        Value::List(_) => 3,
        Value::Map(_) => 4,
        Value::Null => 5,
    };
    match (a, b) {
        (Value::Int(x), Value::Int(y)) => x.cmp(y),
        (Value::Int(_) | Value::Float(_), Value::Int(_) | Value::Float(_)) => {
            let f = |v: &Value| v.as_f64().unwrap_or_default();
            f(a).total_cmp(&f(b))
        }
        (Value::Str(x), Value::Str(y)) => x.cmp(y),
        (Value::Bool(x), Value::Bool(y)) => x.cmp(y),
        (Value::List(x), Value::List(y)) => {
            let by = x.iter().zip(y).map(|(x, y)| compare_values(x, y)).find(|o| *o != Ordering::Equal);
            by.unwrap_or_else(|| x.len().cmp(&y.len()))
        }
        (Value::Map(_), Value::Map(_)) => a.to_string().cmp(&b.to_string()),
        _ => rank(a).cmp(&rank(b)),
    }
}

/// A node of the set's tree: whether its own path is a member, and its child paths.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Node {
    pub member: bool,
    pub below: Set,
}

impl Node {
    /// Whether the node is a member or has children.
    pub(super) fn is_used(&self) -> bool {
        self.member || !self.below.0.is_empty()
    }
}

/// A set of paths, as a tree in canonical order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Set(pub(super) BTreeMap<PathElement, Node>);

impl Set {
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|(_, n)| !n.member && n.below.is_empty())
    }

    pub fn get(&self, element: &PathElement) -> Option<&Node> {
        self.0.get(element)
    }

    pub(super) fn get_or_insert(&mut self, element: &PathElement) -> &mut Node {
        self.0.entry(element.clone()).or_default()
    }

    /// Inserts one path. The empty path is the object itself and never a member.
    pub fn insert(&mut self, path: &[PathElement]) {
        let Some((first, rest)) = path.split_first() else { return };
        let node = self.get_or_insert(first);
        if rest.is_empty() { node.member = true } else { node.below.insert(rest) }
    }

    pub fn has(&self, path: &[PathElement]) -> bool {
        let Some((first, rest)) = path.split_first() else { return false };
        self.get(first).is_some_and(|n| if rest.is_empty() { n.member } else { n.below.has(rest) })
    }

    pub fn union(mut self, other: &Set) -> Set {
        self.add(other);
        self
    }

    fn add(&mut self, other: &Set) {
        for (element, node) in &other.0 {
            let slot = self.get_or_insert(element);
            slot.member |= node.member;
            slot.below.add(&node.below);
        }
    }

    fn map_nodes(&self, keep: &dyn Fn(&PathElement, &Node) -> Node) -> Set {
        let nodes = self.0.iter().map(|(e, n)| (e.clone(), keep(e, n)));
        Set(nodes.filter(|(_, n)| n.is_used()).collect())
    }

    pub fn intersection(&self, other: &Set) -> Set {
        self.map_nodes(&|e, n| match other.get(e) {
            Some(o) => Node { member: n.member && o.member, below: n.below.intersection(&o.below) },
            None => Node::default(),
        })
    }

    /// Returns a copy without the members of `other`. Their descendants are kept.
    pub fn difference(&self, other: &Set) -> Set {
        let mut left = self.clone();
        left.subtract(other);
        left
    }

    /// Removes the members of `other`, but keeps what is below them.
    pub(super) fn subtract(&mut self, other: &Set) {
        self.update_shared_nodes(other, |node, gone| {
            node.member &= !gone.member;
            node.below.subtract(&gone.below);
        });
    }

    /// Removes the members of `other` and everything below them.
    pub fn without_subtrees(mut self, other: &Set) -> Set {
        self.remove_subtrees(other);
        self
    }

    fn remove_subtrees(&mut self, other: &Set) {
        self.update_shared_nodes(other, |node, gone| match gone.member {
            true => *node = Node::default(),
            false => node.below.remove_subtrees(&gone.below),
        });
    }

    /// Calls `change` on each node that is in both sets. Removes the nodes that become empty.
    fn update_shared_nodes(&mut self, other: &Set, change: impl Fn(&mut Node, &Node)) {
        for (element, theirs) in &other.0 {
            let Some(node) = self.0.get_mut(element) else { continue };
            change(node, theirs);
            if !node.is_used() {
                self.0.remove(element);
            }
        }
    }

    /// Keeps only members of `other` and what is below them.
    pub fn restrict_to(&self, other: &Set) -> Set {
        self.map_nodes(&|e, n| match other.get(e) {
            Some(o) if o.member => n.clone(),
            Some(o) => Node { member: false, below: n.below.restrict_to(&o.below) },
            None => Node::default(),
        })
    }

    /// Calls `each` with every path. Each level's members come before their descendants, as in Go's Set.Iterate.
    pub fn for_each_path(&self, each: &mut impl FnMut(&[&PathElement])) {
        fn walk<'s>(set: &'s Set, path: &mut Vec<&'s PathElement>, each: &mut impl FnMut(&[&PathElement])) {
            for (element, _) in set.0.iter().filter(|(_, node)| node.member) {
                path.push(element);
                each(path);
                path.pop();
            }
            for (element, node) in &set.0 {
                path.push(element);
                walk(&node.below, path, each);
                path.pop();
            }
        }
        walk(self, &mut Vec::new(), each);
    }

    /// Encodes the set as FieldsV1.
    pub fn to_value(&self) -> Value {
        Value::Map(self.encode(false))
    }

    /// Encodes this subtree as FieldsV1. `is_member` says whether the path that leads to the subtree is a member too.
    fn encode(&self, is_member: bool) -> Map {
        let mut map = Map::with_capacity(self.0.len() + usize::from(is_member));
        if is_member {
            map.insert(const { Str::const_new(".") }, Map::new());
        }
        for (element, node) in self.0.iter().filter(|(_, node)| node.is_used()) {
            let below = if node.below.0.is_empty() { Map::new() } else { node.below.encode(node.member) };
            map.insert(element.encode(), below);
        }
        map
    }

    /// Parses FieldsV1. Errors name the invalid path element.
    pub fn from_value(value: &Value) -> Result<Set, String> {
        let mut set = Set::default();
        let Some(map) = value.as_map() else {
            return if value.is_null() { Ok(set) } else { Err("expected map".into()) };
        };
        for (key, below) in map {
            if key == "." {
                continue;
            }
            let Some(element) = PathElement::parse(key)? else { continue };
            let below_map = below.as_map();
            let node = Node {
                member: below_map.is_none_or(|m| m.is_empty() || m.contains_key(".")),
                below: Set::from_value(below)?,
            };
            set.0.entry(element).or_insert(node);
        }
        Ok(set)
    }

    /// Whether any path of this set is in `raw` (FieldsV1). Avoids parsing all of `raw`.
    pub fn intersects(&self, raw: &Value) -> bool {
        let hit = |node: &Node, r: &Value| (node.member && is_member(r)) || node.below.intersects(r);
        match raw.as_map() {
            // Iterate over the shorter side: with a thousand owners of one field each, this avoids a thousand look-ups
            // per owner.
            Some(map) if map.len() < self.0.len() => map.iter().any(|(wire, r)| {
                let element = PathElement::parse(wire).ok().flatten();
                element.and_then(|element| self.get(&element)).is_some_and(|node| hit(node, r))
            }),
            _ => self.0.iter().any(|(element, node)| raw.get(&element.encode()).is_some_and(|r| hit(node, r))),
        }
    }

    /// Whether every path of this set is in `raw` (FieldsV1). Avoids parsing all of `raw`.
    pub fn is_subset_of(&self, raw: &Value) -> bool {
        self.0.iter().all(|(element, node)| {
            raw.get(&element.encode()).is_some_and(|r| (!node.member || is_member(r)) && node.below.is_subset_of(r))
        })
    }
}

fn is_member(raw: &Value) -> bool {
    raw.as_map().is_some_and(|m| m.is_empty() || m.contains_key("."))
}

/// Formats a field path for error messages.
pub fn format_path(path: &[&PathElement]) -> String {
    path.iter().map(|element| element.describe()).collect()
}
