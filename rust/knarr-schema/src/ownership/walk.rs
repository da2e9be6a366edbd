//! Schema-guided operations on values: listing paths, comparing, merging, removing paths, and validating.
//!
//! Source: structured-merge-diff v6 `typed/{tofieldset,compare,merge,remove,validate}.go`.

use std::collections::{BTreeMap, BTreeSet};

use knarr_value::{Map, Str, TypeTable, Value};

use super::LISTED_BYTES_MAX;
use super::set::{Node, PathElement, Set};
use super::shape::{
    DeclaredFields, ListMergeStrategy, ResolvedType, Scalar, TypeRef, entry_type, path_element_for_item,
};

/// All paths in `value`: leaves, list items, map entries and empty structs.
pub(super) fn paths_of(types: &TypeTable, type_ref: TypeRef<'_>, value: &Value) -> Set {
    let mut set = Set::default();
    collect_paths(types, type_ref, value, &mut Vec::new(), &mut set);
    set
}

fn collect_paths(types: &TypeTable, type_ref: TypeRef<'_>, value: &Value, path: &mut Vec<PathElement>, set: &mut Set) {
    match type_ref.resolve(types, Some(value)) {
        ResolvedType::Scalar(_)
        | ResolvedType::List { relation: ListMergeStrategy::Atomic, .. }
        | ResolvedType::Map { atomic: true, .. } => set.insert(path),
        ResolvedType::List { relation, element } => {
            let items = value.items();
            for (pe, positions) in item_positions(types, relation, element, items) {
                path.push(pe);
                // If an item occurs twice, a manager owns only the whole item, not the item's fields.
                if let [only] = positions[..] {
                    collect_paths(types, element, &items[only], path, set);
                }
                set.insert(path);
                path.pop();
            }
        }
        ResolvedType::Map { fields, values, .. } => {
            let Some(map) = value.as_map() else { return };
            for (key, value) in map {
                let Some(type_ref) = entry_type(fields, values, key) else { continue };
                path.push(PathElement::Field(key.clone()));
                collect_paths(types, type_ref, value, path, set);
                if !fields.contains(key) || value.is_null() || value.as_map().is_some_and(Map::is_empty) {
                    set.insert(path);
                }
                path.pop();
            }
        }
    }
}

/// Maps the path element of each item in an associative list to its indexes. Invalid items are skipped.
fn item_positions(
    types: &TypeTable,
    relation: ListMergeStrategy<'_>,
    element: TypeRef<'_>,
    items: &[Value],
) -> BTreeMap<PathElement, Vec<usize>> {
    let mut positions: BTreeMap<PathElement, Vec<usize>> = BTreeMap::new();
    for (i, value) in items.iter().enumerate() {
        if let Ok(pe) = path_element_for_item(types, relation, element, value) {
            positions.entry(pe).or_default().push(i);
        }
    }
    positions
}

/// The differences between two values. Each path is in at most one set.
#[derive(Default)]
pub(super) struct Difference {
    pub removed: Set,
    /// The changed or added paths, which the writer now owns.
    pub changed_or_added: Set,
}

/// Compares two values of one type. Equal parts are skipped after a simple comparison, so the cost depends on the
/// changed part.
pub(super) fn compare(types: &TypeTable, type_ref: TypeRef<'_>, old: &Value, new: &Value) -> Difference {
    let mut root = Comparison::new(types);
    root.visit_unless_equal(type_ref, Some(old), Some(new));
    Difference { removed: root.removed.below, changed_or_added: root.changed_or_added.below }
}

/// The differences at and below one path. The sets are built from the leaves up, so each path is inserted only once.
struct Comparison<'a> {
    types: &'a TypeTable,
    removed: Node,
    changed_or_added: Node,
}

impl<'a> Comparison<'a> {
    fn new(types: &'a TypeTable) -> Self {
        Self { types, removed: Node::default(), changed_or_added: Node::default() }
    }

    fn add_child(&mut self, element: PathElement, child: Self) {
        if child.removed.is_used() {
            self.removed.below.0.insert(element.clone(), child.removed);
        }
        if child.changed_or_added.is_used() {
            self.changed_or_added.below.0.insert(element, child.changed_or_added);
        }
    }

    fn visit_unless_equal(&mut self, type_ref: TypeRef<'a>, old: Option<&Value>, new: Option<&Value>) {
        if old != new {
            self.visit(type_ref, old, new);
        }
    }

    fn visit(&mut self, type_ref: TypeRef<'a>, old: Option<&Value>, new: Option<&Value>) {
        let leaf = match (old, new) {
            (Some(a), Some(b))
                if type_ref.is_deduced() && container_kind(a) != container_kind(b) && !a.is_null() && !b.is_null() =>
            {
                let first = self.compare_atom(type_ref, a, Some(a), Some(b));
                let second = self.compare_atom(type_ref, b, Some(a), Some(b));
                first && second
            }
            (_, Some(b)) if !b.is_null() || old.is_none() => self.compare_atom(type_ref, b, old, new),
            (Some(a), _) => self.compare_atom(type_ref, a, old, new),
            _ => return,
        };
        if !leaf {
            if old.is_none() {
                self.changed_or_added.member = true;
            } else if new.is_none() {
                self.removed.member = true;
            }
        }
    }

    /// Compares `old` and `new`, using `sample` to resolve their type. Returns true if they were treated as a leaf.
    fn compare_atom(
        &mut self,
        type_ref: TypeRef<'a>,
        sample: &Value,
        old: Option<&Value>,
        new: Option<&Value>,
    ) -> bool {
        let empty_list = |v: Option<&Value>| v.and_then(Value::as_list).is_none_or(<[Value]>::is_empty);
        let empty_map = |v: Option<&Value>| v.and_then(Value::as_map).is_none_or(Map::is_empty);
        // Compare empty lists and maps as leaves, so that a change between empty and null is detected.
        let (empty_lists, empty_maps) = (empty_list(old) && empty_list(new), empty_map(old) && empty_map(new));
        match type_ref.resolve(self.types, Some(sample)) {
            ResolvedType::List {
                relation: relation @ (ListMergeStrategy::Set | ListMergeStrategy::Keys(_)),
                element,
            } if !empty_lists => {
                self.compare_lists(relation, element, old.map_or(&[], Value::items), new.map_or(&[], Value::items));
                false
            }
            ResolvedType::Map { atomic: false, fields, values } if !empty_maps => {
                let empty = Map::default();
                let (old, new) =
                    (old.and_then(Value::as_map).unwrap_or(&empty), new.and_then(Value::as_map).unwrap_or(&empty));
                for (key, value) in old {
                    self.compare_entry(fields, values, key, Some(value), new.get(key));
                }
                for (key, value) in new {
                    if !old.contains_key(key) {
                        self.compare_entry(fields, values, key, None, Some(value));
                    }
                }
                false
            }
            _ => {
                match (old, new) {
                    (Some(_), None) => self.removed.member = true,
                    _ => self.changed_or_added.member = true,
                }
                true
            }
        }
    }

    fn compare_entry(
        &mut self,
        fields: DeclaredFields<'a>,
        values: TypeRef<'a>,
        key: &Str,
        old: Option<&Value>,
        new: Option<&Value>,
    ) {
        if old == new {
            return;
        }
        let Some(type_ref) = entry_type(fields, values, key) else { return };
        let mut entry = Self::new(self.types);
        entry.visit(type_ref, old, new);
        self.add_child(PathElement::Field(key.clone()), entry);
    }

    fn compare_lists(&mut self, relation: ListMergeStrategy<'a>, element: TypeRef<'a>, old: &[Value], new: &[Value]) {
        let mut lefts = item_positions(self.types, relation, element, old);
        let rights = item_positions(self.types, relation, element, new);
        let mut compare_item = |pe: PathElement, left: &[usize], right: &[usize]| {
            let (first_left, first_right) = (left.first().map(|i| &old[*i]), right.first().map(|i| &new[*i]));
            let mut item = Self::new(self.types);
            match (left.len() > 1, right.len() > 1) {
                (false, false) => item.visit_unless_equal(element, first_left, first_right),
                (true, true) => {
                    item.changed_or_added.member = left.iter().map(|i| &old[*i]).ne(right.iter().map(|i| &new[*i]));
                }
                (true, false) => {
                    item.visit(element, None, first_right);
                    item.removed.member = true;
                }
                (false, true) => {
                    item.visit(element, first_left, None);
                    item.changed_or_added.member = true;
                }
            }
            self.add_child(pe, item);
        };
        for (pe, right) in rights {
            let (pe, left) = lefts.remove_entry(&pe).unwrap_or((pe, Vec::new()));
            compare_item(pe, &left, &right);
        }
        for (pe, left) in lefts {
            compare_item(pe, &left, &[]);
        }
    }
}

fn container_kind(value: &Value) -> u8 {
    match value {
        Value::List(_) => 1,
        Value::Map(_) => 2,
        _ => 0,
    }
}

/// Merges `new` into `old`. For a leaf, the value in `new` wins. Granular maps and associative lists are merged. List
/// items follow the order of `new`, and items found only in `old` go between them. Returns `None` if nothing remains.
pub(super) fn merge(
    types: &TypeTable,
    type_ref: TypeRef<'_>,
    old: Option<&Value>,
    new: Option<&Value>,
) -> Option<Value> {
    let sample = match (old, new) {
        (None, None) => return None,
        (_, Some(b)) if !b.is_null() => b,
        (Some(a), _) => a,
        (None, Some(b)) => b,
    };
    let leaf = || new.or(old).cloned();
    match type_ref.resolve(types, Some(sample)) {
        ResolvedType::List { relation, element } if !matches!(relation, ListMergeStrategy::Atomic) => {
            let (l, r) =
                (old.and_then(Value::as_list).unwrap_or_default(), new.and_then(Value::as_list).unwrap_or_default());
            if l.is_empty() && r.is_empty() { leaf() } else { merge_lists(types, relation, element, l, r) }
        }
        ResolvedType::Map { atomic: false, fields, values } => {
            let empty = Map::default();
            let (l, r) = (old.and_then(Value::as_map).unwrap_or(&empty), new.and_then(Value::as_map).unwrap_or(&empty));
            if l.is_empty() && r.is_empty() {
                return leaf();
            }
            let mut out = Map::with_capacity(l.len() + r.len());
            for key in l.keys().chain(r.keys().filter(|k| !l.contains_key(k))) {
                let merged = match entry_type(fields, values, key) {
                    Some(type_ref) => merge(types, type_ref, l.get(key), r.get(key)),
                    None => r.get(key).or(l.get(key)).cloned(),
                };
                if let Some(value) = merged {
                    out.insert(key.clone(), value);
                }
            }
            (!out.is_empty()).then_some(Value::Map(out))
        }
        _ => leaf(),
    }
}

fn merge_lists(
    types: &TypeTable,
    relation: ListMergeStrategy<'_>,
    element: TypeRef<'_>,
    old: &[Value],
    new: &[Value],
) -> Option<Value> {
    let index = |items: &[Value]| -> Vec<PathElement> {
        items.iter().filter_map(|v| path_element_for_item(types, relation, element, v).ok()).collect()
    };
    let (lefts, rights) = (index(old), index(new));
    let left_places = item_positions(types, relation, element, old);
    let right_places = item_positions(types, relation, element, new);
    // Items that occur twice are replaced, not merged.
    let in_old = |pe: &PathElement| match left_places.get(pe).map(Vec::as_slice) {
        Some([only]) => Some(&old[*only]),
        _ => None,
    };
    let in_new = |pe: &PathElement| right_places.get(pe).and_then(|positions| positions.first()).map(|i| &new[*i]);
    let mut shared = rights.iter().filter(|pe| left_places.contains_key(pe));
    let mut next_shared = shared.next();
    let mut done: BTreeSet<&PathElement> = BTreeSet::new();
    let mut out = Vec::with_capacity(old.len().max(new.len()));
    let (mut l, mut r) = (0, 0);
    while l < lefts.len() || r < rights.len() {
        if l < lefts.len() && r < rights.len() {
            let pe = &lefts[l];
            if *pe == rights[r] {
                done.insert(pe);
                out.extend(merge(types, element, in_old(pe), in_new(pe)));
                l += 1;
                r += 1;
                next_shared = shared.next();
                continue;
            }
            if in_new(pe).is_some() && next_shared.is_some_and(|s| s != pe) {
                l += 1;
                continue;
            }
        }
        if l < lefts.len() {
            let pe = &lefts[l];
            if in_new(pe).is_none() {
                out.extend(merge(types, element, Some(&old[l]), None));
                l += 1;
                continue;
            } else if done.contains(&pe) {
                l += 1;
            }
        }
        if r < rights.len() {
            let pe = &rights[r];
            done.insert(pe);
            out.extend(merge(types, element, in_old(pe), in_new(pe)));
            r += 1;
            if next_shared == Some(pe) {
                next_shared = shared.next();
            }
        }
    }
    (!out.is_empty()).then_some(Value::List(out))
}

/// Returns `value` without the paths in `gone`, or None if nothing remains.
pub(super) fn remove(types: &TypeTable, type_ref: TypeRef<'_>, value: &Value, gone: &Set) -> Option<Value> {
    match type_ref.resolve(types, Some(value)) {
        ResolvedType::Scalar(_) => Some(value.clone()),
        ResolvedType::List { relation: ListMergeStrategy::Atomic, .. } | ResolvedType::Map { atomic: true, .. } => None,
        ResolvedType::List { relation, element } => {
            let mut out = Vec::new();
            for child in value.items() {
                let Ok(pe) = path_element_for_item(types, relation, element, child) else {
                    out.push(child.clone());
                    continue;
                };
                match gone.get(&pe) {
                    Some(node) if node.member => {}
                    Some(node) if !node.below.is_empty() => out.extend(remove(types, element, child, &node.below)),
                    _ => out.push(child.clone()),
                }
            }
            (!out.is_empty()).then_some(Value::List(out))
        }
        ResolvedType::Map { fields, values, .. } => {
            let mut out = Map::default();
            for (key, child) in value.as_map()? {
                match gone.get(&PathElement::Field(key.clone())) {
                    Some(node) if node.member => {}
                    Some(node) if !node.below.is_empty() => {
                        let type_ref = entry_type(fields, values, key).unwrap_or(TypeRef::Deduced);
                        let left = remove(types, type_ref, child, &node.below);
                        out.insert(key.clone(), left.unwrap_or_else(|| empty_value(type_ref, child)));
                    }
                    _ => {
                        out.insert(key.clone(), child.clone());
                    }
                }
            }
            (!out.is_empty()).then_some(Value::Map(out))
        }
    }
}

/// The value of a field whose contents were all removed. Kubernetes leaves null, which built-in kinds decode as unset.
/// In a custom object, validation would reject that null, so the field gets an empty map or list instead.
fn empty_value(type_ref: TypeRef<'_>, value: &Value) -> Value {
    match (type_ref, value) {
        (TypeRef::Node(..) | TypeRef::Deduced, Value::Map(_)) => Value::Map(Map::default()),
        (TypeRef::Node(..) | TypeRef::Deduced, Value::List(_)) => Value::List(Vec::new()),
        _ => Value::Null,
    }
}

/// Returns `set`, extended with each declared field that is an ancestor of a path in `set`. With the extended set,
/// removing the last path below a field also removes the field.
pub(super) fn with_named_fields(types: &TypeTable, type_ref: TypeRef<'_>, set: &Set) -> Set {
    let atom = type_ref.resolve(types, None);
    let nodes = set.0.iter().map(|(pe, node)| {
        let mut node = node.clone();
        if !node.below.0.is_empty() {
            let (below, named) = match (pe, atom) {
                (PathElement::Field(name), ResolvedType::Map { fields, values, .. }) => {
                    (entry_type(fields, values, name).unwrap_or(TypeRef::Deduced), fields.contains(name))
                }
                (PathElement::Key(_), ResolvedType::List { element, .. }) => (element, false),
                _ => (TypeRef::Deduced, false),
            };
            node.member |= named;
            node.below = with_named_fields(types, below, &node.below);
        }
        (pe.clone(), node)
    });
    Set(nodes.collect())
}

/// Checks the apply configuration `value` against the schema, and returns the errors.
pub(super) fn schema_errors(types: &TypeTable, type_ref: TypeRef<'_>, value: &Value) -> Vec<String> {
    let mut errors = BoundedErrors::default();
    validate(types, type_ref, value, &mut Vec::new(), &mut errors);
    errors.found
}

/// Validation errors of the form `path: message`, up to [`LISTED_BYTES_MAX`].
#[derive(Default)]
struct BoundedErrors {
    found: Vec<String>,
    bytes: usize,
}

impl BoundedErrors {
    fn add(&mut self, path: &[String], message: String) {
        if self.bytes < LISTED_BYTES_MAX {
            let path = path.concat();
            self.bytes += path.len() + message.len();
            self.found.push(if path.is_empty() { message } else { format!("{path}: {message}") });
        }
    }
}

fn validate(
    types: &TypeTable,
    type_ref: TypeRef<'_>,
    value: &Value,
    path: &mut Vec<String>,
    errors: &mut BoundedErrors,
) {
    if value.is_null() {
        return;
    }
    let mut report = |text: String| errors.add(path, text);
    let go = crate::patch::format_go_value;
    match type_ref.resolve(types, Some(value)) {
        ResolvedType::Scalar(scalar) => {
            let number = matches!(value, Value::Int(_) | Value::Float(_));
            match scalar {
                Scalar::Number if !number => {
                    report(format!("expected numeric (int or float), got {}", crate::patch::go_type_name(value)));
                }
                Scalar::Text if value.as_str().is_none() => {
                    report(format!(
                        "expected string, got &value.valueUnstructured{{Value:{}}}",
                        crate::patch::format_go_syntax(value)
                    ));
                }
                Scalar::Boolean if value.as_bool().is_none() => {
                    report(format!("expected boolean, got &{{{}}}", go(value)))
                }
                Scalar::Untyped if matches!(value, Value::List(_) | Value::Map(_)) => {
                    report(format!("expected any scalar, got &{{{}}}", go(value)));
                }
                _ => {}
            }
        }
        ResolvedType::List { relation, element } => {
            let Some(items) = value.as_list() else { return report(format!("expected list, got &{{{}}}", go(value))) };
            let mut seen: BTreeSet<PathElement> = BTreeSet::new();
            for (i, child) in items.iter().enumerate() {
                let pe = match relation {
                    ListMergeStrategy::Atomic => PathElement::Index(i as i64),
                    _ => match path_element_for_item(types, relation, element, child) {
                        Ok(pe) => pe,
                        Err(why) => return errors.add(path, format!("element {i}: {why}")),
                    },
                };
                path.push(pe.describe());
                if !matches!(relation, ListMergeStrategy::Atomic) && !seen.insert(pe) {
                    errors.add(&path[..path.len() - 1], format!("duplicate entries for key {}", path[path.len() - 1]));
                }
                validate(types, element, child, path, errors);
                path.pop();
            }
        }
        ResolvedType::Map { fields, values, .. } => {
            let Some(map) = value.as_map() else { return report(format!("expected map, got &{{{}}}", go(value))) };
            for (key, child) in map {
                path.push(format!(".{key}"));
                match entry_type(fields, values, key) {
                    Some(type_ref) => validate(types, type_ref, child, path, errors),
                    None => {
                        errors.add(path, "field not declared in schema".into());
                        path.pop();
                        return;
                    }
                }
                path.pop();
            }
        }
    }
}
