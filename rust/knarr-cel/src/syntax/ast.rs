//! The syntax tree, stored in an arena. Each node has a source offset for errors. `optMap` and `optFlatMap` use their
//! target twice. Both uses share one node, so that a chain of these macros yields a small tree.

use crate::syntax::issues::Issue;
use knarr_value::Str;

/// A node's index in its [`Ast`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeId(u32);

impl NodeId {
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Literal {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    Str(Str),
    Bytes(Vec<u8>),
}

/// A syntax node. Operators are calls named `_+_`, `!_`, `_?_:_`, `_[_]` and so on, as in the specification.
#[derive(Clone, Debug, PartialEq)]
pub enum Node {
    /// A placeholder for invalid source, for which an issue has been recorded.
    Invalid,
    Literal(Literal),
    Ident(Str),
    /// A type name used as a value, such as `int` in `type(1) == int`. Created by the type checker.
    TypeName(Str),
    /// `operand.field`, or `has(operand.field)` if `test`.
    Select {
        operand: NodeId,
        field: Str,
        test: bool,
    },
    /// `function(args)`, or `target.function(args)`.
    Call {
        function: Str,
        target: Option<NodeId>,
        args: Vec<NodeId>,
    },
    /// A list literal. Elements marked with `?` are left out if they have no value.
    List(Vec<ListElement>),
    Map(Vec<MapEntry>),
    /// A message literal, `name{field: value}`. Its keys are string literals.
    Message(Str, Vec<MapEntry>),
    Fold(Box<Fold>),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ListElement {
    pub value: NodeId,
    pub optional: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct MapEntry {
    pub key: NodeId,
    pub value: NodeId,
    pub optional: bool,
}

/// A macro such as `all` in its general form, which the specification calls a comprehension:
///
/// ```text
/// accumulator = init
/// for (first, second) in range: while condition: accumulator = step
/// result
/// ```
///
/// The checker and the cost estimate read this expansion. The planner reads `form`, an equivalent that needs no
/// accumulator variable.
#[derive(Clone, Debug, PartialEq)]
pub struct Fold {
    pub range: NodeId,
    pub first: Str,
    pub second: Option<Str>,
    pub accumulator: Str,
    pub init: NodeId,
    pub condition: NodeId,
    pub step: NodeId,
    pub result: NodeId,
    pub form: MacroForm,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum MacroForm {
    All(NodeId),
    Exists(NodeId),
    ExistsOne(NodeId),
    /// Builds a list from the elements that match the filter.
    List {
        filter: Option<NodeId>,
        value: NodeId,
    },
    /// Builds a map with the same keys as the range, and new values.
    Map {
        filter: Option<NodeId>,
        value: NodeId,
    },
    /// Merges the maps that `value` yields.
    Entries {
        filter: Option<NodeId>,
        value: NodeId,
    },
    /// Binds a variable for `result` without looping. `used` says whether `result` reads the variable.
    Bind {
        used: bool,
    },
    /// Like `Bind`, for `cel.bind` and the target of `sortBy`.
    Let,
}

/// The maximum height of a tree. Later stages recurse this deep, with up to 3 kB of stack per level. The parser's depth
/// limit does not bound the height, because each nesting level may add a whole chain of selections:
/// `((a.b.c).d.e).f.g`.
const HEIGHT_MAX: usize = 300;

/// The accumulator's name. It is not a valid identifier, so it cannot clash with a variable in the source.
pub const ACCUMULATOR: &str = "@result";

#[derive(Clone, Debug, Default)]
pub struct Ast {
    nodes: Vec<(Node, u32)>,
}

impl Ast {
    pub fn add(&mut self, at: u32, node: Node) -> NodeId {
        self.nodes.push((node, at));
        NodeId(self.nodes.len() as u32 - 1)
    }

    pub fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id.index()].0
    }

    pub fn replace(&mut self, id: NodeId, node: Node) {
        self.nodes[id.index()].0 = node;
    }

    /// The source offset of a node, in code points.
    pub fn offset(&self, id: NodeId) -> u32 {
        self.nodes[id.index()].1
    }

    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    pub fn add_call(&mut self, at: u32, function: &str, args: &[NodeId]) -> NodeId {
        self.add(at, Node::Call { function: function.into(), target: None, args: args.to_vec() })
    }

    /// Returns the dotted name `a.b.c`, if the node is only an identifier with field selections.
    pub fn qualified_name(&self, id: NodeId) -> Option<String> {
        match self.node(id) {
            Node::Ident(name) => Some(name.to_string()),
            Node::Select { operand, field, test: false } => Some(format!("{}.{field}", self.qualified_name(*operand)?)),
            _ => None,
        }
    }

    /// Whether the expression contains an identifier with this name, even one that refers to a macro's variable.
    pub fn has_identifier(&self, name: &str) -> bool {
        self.nodes.iter().any(|(node, _)| matches!(node, Node::Ident(ident) if ident == name))
    }

    /// Returns each `field` for which the expression contains `variable.field`.
    pub fn selected_fields_of(&self, variable: &str) -> Vec<Str> {
        let is_it = |id: NodeId| matches!(self.node(id), Node::Ident(ident) if ident == variable);
        let selected = self.nodes.iter().filter_map(|(node, _)| match node {
            Node::Select { operand, field, .. } if is_it(*operand) => Some(field.clone()),
            _ => None,
        });
        selected.collect()
    }

    /// Whether the identifier `name` occurs in the nodes after `first`, up to and including `last`.
    pub fn has_identifier_between(&self, name: &str, first: NodeId, last: NodeId) -> bool {
        let part = self.nodes.get(first.index() + 1..=last.index()).unwrap_or_default();
        part.iter().any(|(node, _)| matches!(node, Node::Ident(ident) if ident == name))
    }

    /// Whether the tree is within [`HEIGHT_MAX`]; adds an issue if not.
    pub fn check_height(&self, root: NodeId, issues: &mut Vec<Issue>) -> bool {
        // One pass is enough, because every node comes after its children.
        let mut heights: Vec<usize> = Vec::with_capacity(self.len());
        for id in 0..=root.0 {
            heights.push(1 + self.children(NodeId(id)).iter().map(|child| heights[child.index()]).max().unwrap_or(0));
        }
        let fits = heights[root.index()] <= HEIGHT_MAX;
        issues.extend((!fits).then(|| Issue { at: None, message: "max recursion depth exceeded".to_owned() }));
        fits
    }

    /// The nodes directly below a node.
    pub fn children(&self, id: NodeId) -> Vec<NodeId> {
        match self.node(id) {
            Node::Invalid | Node::Literal(_) | Node::Ident(_) | Node::TypeName(_) => Vec::new(),
            Node::Select { operand, .. } => vec![*operand],
            Node::Call { target, args, .. } => target.iter().chain(args).copied().collect(),
            Node::List(elements) => elements.iter().map(|e| e.value).collect(),
            Node::Map(entries) | Node::Message(_, entries) => entries.iter().flat_map(|e| [e.key, e.value]).collect(),
            Node::Fold(f) => vec![f.range, f.init, f.condition, f.step, f.result],
        }
    }
}
