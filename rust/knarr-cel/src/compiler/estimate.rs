//! Estimates the worst-case cost of an expression from the size limits of its data. Kubernetes rejects rules whose
//! estimate is too high, so this module follows Kubernetes' algorithm exactly, quirks included.

use crate::Dialect;
use crate::compiler::check::TypeInfo;
use crate::compiler::types::Type;
use crate::library::signatures::{CostRule, LIST_CALL_COST, READ_COST, REGEX_COST};
use crate::schema::{Decl, DeclKind};
use crate::syntax::ast::{Ast, Fold, Literal, MacroForm, Node, NodeId};
use knarr_value::Str;

/// The lower and upper bound of a size or a cost. Arithmetic saturates.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Bounds {
    pub min: u64,
    pub max: u64,
}

const UNKNOWN: Bounds = Bounds { min: 0, max: u64::MAX };

impl Bounds {
    const fn exactly(n: u64) -> Self {
        Bounds { min: n, max: n }
    }

    fn plus(self, other: Self) -> Self {
        Bounds { min: self.min.saturating_add(other.min), max: self.max.saturating_add(other.max) }
    }

    fn times(self, other: Self) -> Self {
        Bounds { min: self.min.saturating_mul(other.min), max: self.max.saturating_mul(other.max) }
    }

    fn scaled(self, factor: f64) -> Self {
        // Converting from a float saturates, too.
        let scale = |n: u64| (n as f64 * factor).ceil() as u64;
        Bounds { min: scale(self.min), max: scale(self.max) }
    }

    fn union(self, other: Self) -> Self {
        Bounds { min: self.min.min(other.min), max: self.max.max(other.max) }
    }
}

/// One step of a path into a variable. A path starts with `Root`, the variable itself.
#[derive(Clone, Debug, PartialEq)]
enum PathStep {
    Root,
    Field(Str),
    /// Elements of a list, or values of a map.
    Items,
    Keys,
    Indices,
}

type Path = Vec<PathStep>;

/// The size bounds of the entries of a list or map.
#[derive(Clone, Copy, Debug)]
struct EntrySizeBounds {
    list: bool,
    keys: Bounds,
    values: Bounds,
}

struct LocalVariable {
    name: Str,
    path: Path,
    size: Option<Bounds>,
    entries: Option<EntrySizeBounds>,
}

struct Estimator<'a> {
    ast: &'a Ast,
    checked: &'a TypeInfo,
    root: &'a Decl,
    dialect: Dialect,
    locals: Vec<LocalVariable>,
    costs: Vec<Option<Bounds>>,
    paths: Vec<Path>,
    sizes: Vec<Option<Bounds>>,
    entries: Vec<Option<EntrySizeBounds>>,
}

/// Estimates the cost of the expression at `root`. `decl` has the size limits of its variables.
pub fn estimate(ast: &Ast, root: NodeId, checked: &TypeInfo, decl: &Decl, dialect: Dialect) -> Bounds {
    let n = ast.len();
    let mut estimate = Estimator {
        ast,
        checked,
        root: decl,
        dialect,
        locals: Vec::new(),
        costs: vec![None; n],
        paths: vec![Vec::new(); n],
        sizes: vec![None; n],
        entries: vec![None; n],
    };
    estimate.estimate_cost(root)
}

impl Estimator<'_> {
    fn estimate_cost(&mut self, id: NodeId) -> Bounds {
        if let Some(cost) = self.costs[id.index()] {
            return cost;
        }
        let cost = match self.ast.node(id).clone() {
            Node::Invalid | Node::Message(..) | Node::Literal(_) => Bounds::exactly(0),
            Node::TypeName(_) => {
                self.paths[id.index()] = vec![PathStep::Root];
                Bounds::exactly(1)
            }
            Node::Ident(name) => {
                self.paths[id.index()] = match self.find_local(&name) {
                    Some(local) => local.path.clone(),
                    None => vec![PathStep::Root],
                };
                Bounds::exactly(1)
            }
            Node::Select { operand, test: true, .. } => self.estimate_cost(operand),
            Node::Select { operand, field, .. } => {
                let cost = self.estimate_cost(operand);
                let lookup = matches!(
                    self.checked.type_of(operand),
                    Type::Map(_) | Type::Object(..) | Type::Struct(_) | Type::Param(_)
                );
                self.paths[id.index()] = self.child_path(operand, PathStep::Field(field));
                cost.plus(Bounds::exactly(lookup.into()))
            }
            Node::List(elements) => {
                let mut values = Bounds { min: if elements.is_empty() { 0 } else { u64::MAX }, max: 0 };
                let mut cost = Bounds::exactly(10);
                for element in elements {
                    cost = cost.plus(self.estimate_cost(element.value));
                    values = values.union(self.estimate_size(element.value));
                }
                self.entries[id.index()] = Some(EntrySizeBounds { list: true, keys: Bounds::exactly(1), values });
                cost
            }
            Node::Map(entries) => {
                let none = Bounds { min: if entries.is_empty() { 0 } else { u64::MAX }, max: 0 };
                let (mut keys, mut values) = (none, none);
                let mut cost = Bounds::exactly(30);
                for entry in entries {
                    cost = cost.plus(self.estimate_cost(entry.key)).plus(self.estimate_cost(entry.value));
                    keys = keys.union(self.estimate_size(entry.key));
                    values = values.union(self.estimate_size(entry.value));
                }
                self.entries[id.index()] = Some(EntrySizeBounds { list: false, keys, values });
                cost
            }
            Node::Call { function, target, args } => self.estimate_call(id, &function, target, &args),
            Node::Fold(fold) if matches!(fold.form, MacroForm::Bind { .. } | MacroForm::Let) => {
                self.estimate_bind(id, &fold)
            }
            Node::Fold(fold) => self.estimate_fold(id, &fold),
        };
        self.costs[id.index()] = Some(cost);
        cost
    }

    fn find_local(&self, name: &str) -> Option<&LocalVariable> {
        self.locals.iter().rev().find(|local| local.name == name)
    }

    fn path(&self, id: NodeId) -> Path {
        match self.ast.node(id) {
            Node::Ident(name) if self.find_local(name).is_some() => {
                self.find_local(name).map_or_default(|local| local.path.clone())
            }
            _ => self.paths[id.index()].clone(),
        }
    }

    fn child_path(&self, id: NodeId, step: PathStep) -> Path {
        let mut path = self.path(id);
        path.push(step);
        path
    }

    /// The size that the schema allows at a path.
    fn declared_size(&self, path: &[PathStep]) -> Option<Bounds> {
        if self.dialect == Dialect::Device {
            return device_size_max(path).map(|max| Bounds { min: 0, max });
        }
        let (_, steps) = path.split_first()?;
        let mut decl = self.root;
        for step in steps {
            decl = match (step, &decl.kind) {
                (PathStep::Items, DeclKind::List(inner, _) | DeclKind::Map(inner)) => inner,
                // Kubernetes estimates the size of a map key as 0, because schemas cannot limit it.
                (PathStep::Keys, DeclKind::Map(_)) => return Some(Bounds::exactly(0)),
                (PathStep::Field(name), _) => &decl.field(name).filter(|field| field.name.as_ref() == Some(name))?.decl,
                _ => return None,
            };
        }
        Some(Bounds { min: 0, max: decl.size_max })
    }

    fn known_size(&mut self, id: NodeId) -> Option<Bounds> {
        if let Some(size) = self.sizes[id.index()] {
            return Some(size);
        }
        match self.ast.node(id) {
            Node::Literal(literal) => {
                return Some(Bounds::exactly(match literal {
                    Literal::Str(s) => s.chars().count() as u64,
                    Literal::Bytes(b) => b.len() as u64,
                    _ => 1,
                }));
            }
            Node::List(elements) => return Some(Bounds::exactly(elements.len() as u64)),
            Node::Map(entries) => return Some(Bounds::exactly(entries.len() as u64)),
            _ => {}
        }
        if let Some(size) = self.declared_size(&self.path(id)) {
            self.sizes[id.index()] = Some(size);
            return Some(size);
        }
        if is_scalar(self.checked.type_of(id)) {
            return Some(Bounds::exactly(1));
        }
        match self.ast.node(id) {
            Node::Ident(name) => self.find_local(name).and_then(|local| local.size),
            _ => None,
        }
    }

    fn estimate_size(&mut self, id: NodeId) -> Bounds {
        self.known_size(id).unwrap_or(UNKNOWN)
    }

    fn entry_sizes_of(&self, id: NodeId) -> Option<EntrySizeBounds> {
        self.entries[id.index()].or_else(|| match self.ast.node(id) {
            Node::Ident(name) => self.find_local(name).and_then(|local| local.entries),
            _ => None,
        })
    }

    fn estimate_call(&mut self, id: NodeId, function: &str, target: Option<NodeId>, args: &[NodeId]) -> Bounds {
        if function == "dyn" {
            let cost = self.estimate_cost(args[0]).plus(Bounds::exactly(1));
            self.sizes[id.index()] = self.known_size(args[0]);
            self.entries[id.index()] = self.entry_sizes_of(args[0]);
            return cost;
        }
        let costs: Vec<Bounds> = args
            .iter()
            .map(|arg| {
                let cost = self.estimate_cost(*arg);
                self.known_size(*arg);
                cost
            })
            .collect();
        let of_args = costs.iter().fold(Bounds::exactly(0), |sum, cost| sum.plus(*cost));
        let of_target = target.map_or(Bounds::exactly(0), |target| self.estimate_cost(target));
        let mut rules: Vec<CostRule> = self.checked.overloads(id).iter().map(|o| o.rule).collect();
        if function == "_?._" {
            rules.push(CostRule::Unit);
        }
        let mut cost = Bounds { min: u64::MAX, max: 0 };
        let mut size: Option<Bounds> = None;
        for rule in rules {
            let (own, result) = match rule {
                CostRule::And | CostRule::Or => (Bounds { min: costs[0].min, max: of_args.max }, None),
                CostRule::If => {
                    let result = self.estimate_size(args[1]).union(self.estimate_size(args[2]));
                    self.entries[id.index()] =
                        union_entries(self.entry_sizes_of(args[1]), self.entry_sizes_of(args[2]));
                    (costs[0].plus(costs[1].union(costs[2])), Some(result))
                }
                rule => {
                    let (own, result) = self.call_cost(id, function, rule, target, args);
                    (own.plus(of_args), result)
                }
            };
            cost = cost.union(own);
            size = match (size, result) {
                (Some(size), Some(result)) => Some(size.union(result)),
                (size, result) => size.or(result),
            };
            if matches!(rule, CostRule::IndexList | CostRule::IndexMap) {
                size = self.entry_sizes_of(args[0]).map(|entries| entries.values);
                self.paths[id.index()] = self.child_path(args[0], PathStep::Items);
            }
            if size.is_none() {
                size = self.known_size(id);
            }
        }
        if size.is_some() {
            self.sizes[id.index()] = size;
        }
        of_target.plus(cost)
    }

    /// Returns the cost of a call, excluding its arguments, and the size of its result.
    fn call_cost(
        &mut self,
        id: NodeId,
        function: &str,
        rule: CostRule,
        target: Option<NodeId>,
        args: &[NodeId],
    ) -> (Bounds, Option<Bounds>) {
        let mut size = |at: usize| args.get(at).map_or(Bounds::exactly(0), |arg| self.estimate_size(*arg));
        let (first, second) = (size(0), size(1));
        let of_target = target.map_or(UNKNOWN, |target| self.estimate_size(target));
        let one = Bounds::exactly(1);
        let constant = |at: usize| match self.ast.node(*args.get(at)?) {
            Node::Literal(Literal::Int(n)) => Some(u64::try_from(*n).unwrap_or(0)),
            _ => None,
        };
        let new_list = |size: Bounds, factor| (size.scaled(factor).plus(Bounds::exactly(LIST_CALL_COST)), Some(size));
        match rule {
            CostRule::Range => new_list(Bounds::exactly(constant(0).unwrap_or(u64::MAX)), 1.0),
            CostRule::Slice => {
                let size = constant(1).unwrap_or(of_target.max).wrapping_sub(constant(0).unwrap_or(0));
                new_list(Bounds::exactly(size), 1.0)
            }
            CostRule::Reverse => new_list(of_target, 1.0),
            CostRule::Flatten if args.is_empty() => new_list(of_target, 1.0),
            CostRule::Flatten => new_list(of_target, constant(0).unwrap_or(u64::MAX) as f64),
            CostRule::Pairs { of_text } => {
                let keys = if args.is_empty() { of_target } else { first };
                new_list(keys.times(keys), if of_text { 2.0 + READ_COST } else { 2.0 })
            }
            CostRule::Equals if function == "_==_" && is_fixed_size(self.checked.type_of(args[0])) => (one, None),
            CostRule::Equals | CostRule::Order => {
                let max = first.max.min(second.max);
                (Bounds { min: u64::from(max > 0), max }.scaled(READ_COST), None)
            }
            CostRule::Add | CostRule::Concat => {
                let size = first.plus(second);
                if let Some(entries) = union_entries(self.entry_sizes_of(args[0]), self.entry_sizes_of(args[1])) {
                    self.entries[id.index()] = Some(entries);
                }
                (if rule == CostRule::Add { one } else { size.scaled(READ_COST) }, Some(size))
            }
            CostRule::InList => (second.scaled(1.0), None),
            CostRule::Affix | CostRule::Parse => (first.scaled(READ_COST), None),
            CostRule::ParseUrl => (first.scaled(READ_COST), Some(first)),
            CostRule::ParseTarget => (of_target.scaled(READ_COST), Some(of_target)),
            CostRule::Canonical => (first.scaled(2.0 * READ_COST), None),
            CostRule::Contains => (of_target.scaled(READ_COST).times(first.scaled(READ_COST)), None),
            CostRule::Matches | CostRule::GlobalMatches => {
                let (text, pattern) = if target.is_some() { (of_target, first) } else { (first, second) };
                (text.plus(one).scaled(READ_COST).times(pattern.scaled(REGEX_COST)), None)
            }
            CostRule::Find => {
                let cost = of_target.plus(one).scaled(READ_COST).times(first.scaled(REGEX_COST));
                (cost, Some(Bounds { min: 0, max: of_target.max }))
            }
            CostRule::BytesOfString => {
                (first.scaled(READ_COST), Some(Bounds { min: first.min, max: first.max.wrapping_mul(4) }))
            }
            CostRule::StringOfBytes => (first.scaled(READ_COST), Some(Bounds { min: first.min / 4, max: first.max })),
            CostRule::Quote => {
                let max = first.max.wrapping_mul(2).wrapping_add(2);
                (first.scaled(READ_COST), Some(Bounds { min: first.min + 2, max }))
            }
            CostRule::Format => (of_target.scaled(READ_COST), None),
            CostRule::Traverse => (self.traversal_cost(target, of_target), None),
            CostRule::Replace => {
                (of_target.scaled(2.0 * READ_COST), Some(size_after_replace(of_target, first, second)))
            }
            CostRule::Split => {
                let limit = match args.get(1).map(|arg| self.ast.node(*arg)) {
                    Some(Node::Literal(Literal::Int(n))) => *n as u64,
                    _ => of_target.max,
                };
                (of_target.scaled(2.0 * READ_COST), Some(Bounds { min: 0, max: limit }))
            }
            CostRule::Join => {
                let items = match target.map(|target| self.checked.type_of(target)) {
                    Some(Type::List(_)) => of_target.times(self.item_size(target)),
                    _ => Bounds::exactly(0),
                };
                let between = Bounds { min: of_target.min.saturating_sub(1), max: of_target.max.saturating_sub(1) };
                let size = if args.is_empty() { items } else { items.plus(first.times(between)) };
                (size.scaled(READ_COST), Some(size))
            }
            // The cost is that of reading two addresses of 4 to 16 bytes each.
            CostRule::ContainsIp => (Bounds { min: 1, max: 4 }, None),
            CostRule::ContainsIpString => (Bounds { min: 1, max: 4 }.plus(first.scaled(READ_COST)), None),
            CostRule::ContainsCidr => (Bounds { min: 3, max: 7 }, None),
            CostRule::ContainsCidrString => (Bounds { min: 3, max: 7 }.plus(first.scaled(READ_COST)), None),
            CostRule::Validate => (first.scaled(READ_COST).scaled(128.0 * REGEX_COST), None),
            CostRule::Sets(times) => (first.times(second).scaled(times as f64).plus(one), None),
            // Only policies use the authorizer, and their costs are never estimated.
            CostRule::Authorize | CostRule::Selector => (UNKNOWN, None),
            CostRule::Unit | CostRule::IndexList | CostRule::IndexMap | CostRule::And | CostRule::Or | CostRule::If => {
                (one, None)
            }
        }
    }

    /// The size bounds of each element of a list.
    fn item_size(&self, list: Option<NodeId>) -> Bounds {
        let path = list.map_or_default(|list| self.path(list));
        // Only values that are read from a variable have a path.
        let declared = if path.is_empty() { None } else { self.declared_size(&[path, vec![PathStep::Items]].concat()) };
        declared.unwrap_or(UNKNOWN)
    }

    fn traversal_cost(&self, target: Option<NodeId>, size: Bounds) -> Bounds {
        match target.map(|target| self.checked.type_of(target)) {
            Some(Type::List(element)) => {
                let mut each = Bounds::exactly(1);
                if matches!(**element, Type::Str | Type::Bytes) {
                    each = each.plus(self.item_size(target).scaled(READ_COST));
                }
                size.times(each)
            }
            _ => size.scaled(READ_COST),
        }
    }

    fn estimate_bind(&mut self, id: NodeId, fold: &Fold) -> Bounds {
        let before = self.estimate_cost(fold.range).plus(self.estimate_cost(fold.init));
        self.push_local(&fold.accumulator, fold.init);
        let cost = before.plus(self.estimate_cost(fold.result));
        self.sizes[id.index()] = self.known_size(fold.result);
        self.entries[id.index()] = self.entry_sizes_of(fold.result);
        self.locals.pop();
        cost
    }

    fn push_local(&mut self, name: &Str, value: NodeId) {
        let local = LocalVariable {
            name: name.clone(),
            path: self.path(value),
            size: self.known_size(value),
            entries: self.entry_sizes_of(value),
        };
        self.locals.push(local);
    }

    fn estimate_fold(&mut self, id: NodeId, fold: &Fold) -> Bounds {
        let before = self.estimate_cost(fold.range).plus(self.estimate_cost(fold.init));
        self.push_local(&fold.accumulator, fold.init);
        let inside = self.entry_sizes_of(fold.range);
        let list = inside.map_or(matches!(self.checked.type_of(fold.range), Type::List(_)), |entries| entries.list);
        let keys = (if list { PathStep::Indices } else { PathStep::Keys }, inside.map(|entries| entries.keys));
        let values = (PathStep::Items, inside.map(|entries| entries.values));
        // Kubernetes quirk: the paths of the two loop variables share a Go slice. So the second path overwrites the
        // first, unless the slice is at its capacity and `append` copies it.
        let overwritten = !self.path(fold.range).len().is_power_of_two();
        let variables = match &fold.second {
            Some(second) if overwritten => vec![(&fold.first, (PathStep::Items, keys.1)), (second, values)],
            Some(second) => vec![(&fold.first, keys), (second, values)],
            None if list => vec![(&fold.first, values)],
            None => vec![(&fold.first, keys)],
        };
        let outside = self.locals.len();
        for (name, (step, size)) in variables {
            let path = self.child_path(fold.range, step);
            self.locals.push(LocalVariable { name: name.clone(), path, size, entries: None });
        }
        let round = self.estimate_cost(fold.condition).plus(self.estimate_cost(fold.step));
        self.locals.truncate(outside);
        let after = self.estimate_cost(fold.result);
        self.locals.truncate(outside - 1);
        let count = self.estimate_size(fold.range);
        if let Node::Literal(_) = self.ast.node(fold.init) {
            self.sizes[id.index()] = self.known_size(fold.init);
        } else {
            self.sizes[id.index()] = Some(count);
            self.entries[id.index()] = self.entry_sizes_of(fold.step);
        }
        before.plus(after).plus(count.times(round))
    }
}

/// The maximum size that the API allows for the device field at `path`. None if Kubernetes' cost estimate has no size
/// for that field.
fn device_size_max(path: &[PathStep]) -> Option<u64> {
    use PathStep::{Field, Items, Keys, Root};
    let [Root, Field(field), rest @ ..] = path else { return (path == [Root]).then_some(0) };
    match (field.as_str(), rest) {
        ("allowMultipleAllocations", []) => Some(1),
        ("driver", []) | ("attributes" | "capacity", [Keys]) => Some(63),
        ("attributes" | "capacity", [] | [Items] | [Items, Keys]) => Some(32),
        ("attributes", [Items, Items | Field(_)]) => Some(64),
        ("capacity", [Items, Items]) => Some(0),
        _ => None,
    }
}

fn union_entries(a: Option<EntrySizeBounds>, b: Option<EntrySizeBounds>) -> Option<EntrySizeBounds> {
    let (a, b) = (a?, b?);
    Some(EntrySizeBounds { list: a.list, keys: a.keys.union(b.keys), values: a.values.union(b.values) })
}

fn is_scalar(t: &Type) -> bool {
    match t {
        Type::Bool | Type::Double | Type::Duration | Type::Int | Type::Timestamp | Type::Uint => true,
        Type::Optional(inner) => is_scalar(inner),
        _ => false,
    }
}

/// Whether this is a library type whose values are compared in constant time.
fn is_fixed_size(t: &Type) -> bool {
    matches!(t, Type::Library(_))
}

/// The size of a string after `replace(old, new)`.
fn size_after_replace(text: Bounds, old: Bounds, new: Bounds) -> Bounds {
    let (count, kept) = if old.min == 0 {
        (text.max.saturating_add(1), text.max)
    } else if new.max <= old.min {
        (0, text.max)
    } else {
        ((text.max as f64 / old.min as f64).ceil() as u64, 0)
    };
    let max = count.saturating_mul(new.max).saturating_add(kept);
    let (count, kept) = if old.max == 0 {
        (text.min.saturating_add(1), text.min)
    } else if old.max <= new.min {
        (0, text.min)
    } else {
        ((text.min as f64 / old.max as f64).ceil() as u64, 0)
    };
    Bounds { min: count.saturating_mul(new.min).saturating_add(kept), max }
}
