//! Gated fields: fields that exist in a type but may not be stored. Either their feature gate is off, or a master does
//! not know them yet. A gated field stays writable in an object that already has it.
//!
//! Compiling a kind collects the paths that lead to its gated fields, so the check visits nothing else.

use std::collections::BTreeMap;

use knarr_value::types::{Shape, TypeId, TypeTable};
use knarr_value::{Str, Value};

use crate::error::FieldError;
use crate::path::Path;

/// The end of an error message about something that needs a higher feature level.
pub const NEEDS_UPGRADE: &str =
    "cannot be used until all masters have been upgraded and `knarr upgrade finish` has been run";

/// The feature level of a field whose feature gate is off. No cluster reaches this level.
const NEVER: u32 = u32::MAX;

/// What happens to a write of a gated field.
#[derive(Clone, Copy, Debug)]
pub enum Action {
    Drop,
    /// Drops the field, and also the enclosing struct if that struct is then empty.
    DropWithEmptyParent,
    Reject,
    /// Rejects a gated value in a field that is otherwise allowed. The text describes the value in the error.
    RejectValue(&'static str),
}

/// A gated field of a type. The gate applies wherever that type occurs.
#[derive(Clone, Copy, Debug)]
pub struct GatedField {
    pub type_name: &'static str,
    pub field: &'static str,
    level: u32,
    action: Action,
    applies: fn(&Value) -> bool,
}

impl GatedField {
    /// A field whose feature gate is off.
    pub const fn disabled(type_name: &'static str, field: &'static str, action: Action) -> Self {
        Self::below_level(NEVER, type_name, field, action)
    }

    /// A field that is gated until the cluster has reached a feature level.
    pub const fn below_level(level: u32, type_name: &'static str, field: &'static str, action: Action) -> Self {
        Self { type_name, field, level, action, applies: |_| true }
    }

    /// Restricts the gate to some values.
    pub const fn when(self, applies: fn(&Value) -> bool) -> Self {
        Self { applies, ..self }
    }
}

/// The gated fields of one kind.
#[derive(Debug)]
pub struct Gates {
    fields: Vec<GatedField>,
    roots: Vec<Node>,
}

/// A field that is gated or contains a gated field.
#[derive(Debug)]
struct Node {
    name: Str,
    /// Whether the field is a map of structs.
    is_map: bool,
    /// Indexes into [`Gates::fields`].
    gates: Vec<usize>,
    children: Vec<Node>,
    /// At this feature level or higher, neither the node nor any of its descendants is gated.
    level: u32,
}

/// The path of the first occurrence of each gated field, by the field's index.
type Occurrences = BTreeMap<usize, String>;

impl Gates {
    pub(crate) fn build(fields: &[GatedField], types: &TypeTable, root: TypeId) -> Self {
        let roots = build_nodes(fields, types, root, &mut Vec::new());
        Self { fields: if roots.is_empty() { Vec::new() } else { fields.to_vec() }, roots }
    }

    /// Drops or rejects the fields that are gated at this feature level, unless `old` already has them.
    pub fn enforce(&self, level: u32, new: &mut Value, old: Option<&Value>) -> Vec<FieldError> {
        let mut found = Occurrences::new();
        self.find(&self.roots, level, new, &Path::ROOT, &mut found);
        if found.is_empty() {
            return Vec::new();
        }
        if let Some(old) = old {
            let mut stored = Occurrences::new();
            self.find(&self.roots, level, old, &Path::ROOT, &mut stored);
            found.retain(|index, _| !stored.contains_key(index));
        }
        // A workload that was stored with a gated field must keep running. So in the objects that the workload
        // controls, only `RejectValue` causes an error. Other gated fields are dropped from pods, but are kept under
        // `spec.template`, as in a Deployment's ReplicaSet. The ReplicaSet's template must stay equal to the
        // Deployment's, because the controller recognizes the ReplicaSet by comparing the two templates.
        let is_copy = is_controlled_by_workload(new);
        let mut errors = Vec::new();
        found.retain(|index, path| {
            let detail = match self.fields[*index].action {
                Action::RejectValue(what) => format!("{what} {NEEDS_UPGRADE}"),
                _ if is_copy => return !path.starts_with("spec.template."),
                Action::Drop | Action::DropWithEmptyParent => return true,
                Action::Reject => NEEDS_UPGRADE.to_owned(),
            };
            errors.push(FieldError::forbidden(path.as_str(), detail));
            false
        });
        self.remove(&self.roots, new, &found);
        errors
    }

    fn find(&self, nodes: &[Node], level: u32, parent: &Value, path: &Path<'_>, found: &mut Occurrences) {
        for node in nodes.iter().filter(|node| level < node.level) {
            let Some(value) = parent.get(&node.name) else { continue };
            let path = path.field(&node.name);
            for &index in &node.gates {
                let gate = &self.fields[index];
                if level < gate.level && (gate.applies)(value) {
                    found.entry(index).or_insert_with(|| path.text());
                }
            }
            let mut descend = |item: &Value, path: Path<'_>| self.find(&node.children, level, item, &path, found);
            match value {
                Value::List(items) => items.iter().enumerate().for_each(|(at, item)| descend(item, path.index(at))),
                Value::Map(map) if node.is_map => map.iter().for_each(|(key, item)| descend(item, path.key(key))),
                _ => descend(value, path),
            }
        }
    }

    /// Removes the fields in `dropped`. Returns whether `parent` must be removed too.
    fn remove(&self, nodes: &[Node], parent: &mut Value, dropped: &Occurrences) -> bool {
        let Some(map) = parent.as_map_mut() else { return false };
        let mut with_parent = false;
        for node in nodes {
            let Some(value) = map.get_mut(&node.name) else { continue };
            let mut gates = node.gates.iter().filter(|index| dropped.contains_key(*index)).map(|at| &self.fields[*at]);
            let gate = gates.find(|gate| (gate.applies)(value));
            with_parent |= gate.is_some_and(|gate| matches!(gate.action, Action::DropWithEmptyParent));
            if gate.is_some() || self.remove_below(node, value, dropped) {
                map.remove(&node.name);
            }
        }
        with_parent && map.is_empty()
    }

    fn remove_below(&self, node: &Node, value: &mut Value, dropped: &Occurrences) -> bool {
        match value {
            Value::List(items) => items.retain_mut(|item| !self.remove(&node.children, item, dropped)),
            Value::Map(map) if node.is_map => map.retain(|_, item| !self.remove(&node.children, item, dropped)),
            _ => return self.remove(&node.children, value, dropped),
        }
        false
    }
}

fn is_controlled_by_workload(object: &Value) -> bool {
    object.list_at(&["metadata", "ownerReferences"]).iter().any(|owner| {
        owner.get("controller").and_then(Value::as_bool) == Some(true)
            && matches!(owner.str_at(&["apiVersion"]), "apps/v1" | "batch/v1" | "v1")
    })
}

/// Builds the nodes for the fields of type `id` that are gated or lead to a gated field. `enclosing` lists the types on
/// the path from the root, to stop at recursive types.
fn build_nodes(fields: &[GatedField], types: &TypeTable, id: TypeId, enclosing: &mut Vec<TypeId>) -> Vec<Node> {
    if enclosing.contains(&id) {
        return Vec::new();
    }
    enclosing.push(id);
    let owner = types.get(id);
    let own: Vec<usize> = (0..fields.len()).filter(|at| fields[*at].type_name == owner.name.as_str()).collect();
    let mut nodes = Vec::new();
    for field in &owner.fields {
        let gates: Vec<usize> = own.iter().copied().filter(|at| fields[*at].field == field.name.as_str()).collect();
        let item = match &field.shape {
            Shape::List(item) | Shape::Map(item) => &**item,
            other => other,
        };
        let children = match item {
            Shape::Struct(inner) => build_nodes(fields, types, *inner, enclosing),
            _ => Vec::new(),
        };
        let level = gates.iter().map(|at| fields[*at].level).chain(children.iter().map(|child| child.level)).max();
        if let Some(level) = level {
            let is_map = matches!(field.shape, Shape::Map(_));
            nodes.push(Node { name: field.name.clone(), is_map, gates, children, level });
        }
    }
    enclosing.pop();
    nodes
}

#[cfg(test)]
mod tests {
    use knarr_value::value;

    use super::*;

    #[test]
    fn fields_are_held_back_until_their_level_unless_they_are_stored() {
        const SPEC: &str = "io.k8s.api.core.v1.PodSpec";
        let fields = [
            GatedField::below_level(8, SPEC, "hostname", Action::Reject),
            GatedField::below_level(8, SPEC, "subdomain", Action::Drop),
            GatedField::below_level(8, SPEC, "priority", Action::RejectValue("0")).when(Value::is_zero),
        ];
        let types = TypeTable::load(include_bytes!("../../../python/knarr/api/_tables/types.json.zz")).unwrap();
        let gates = Gates::build(&fields, &types, types.id("io.k8s.api.core.v1.Pod").unwrap());
        let enforce = |level, mut pod: Value, old| {
            let rejected = gates.enforce(level, &mut pod, old).len();
            (rejected, pod.get("spec").cloned().unwrap())
        };
        let spec = value!({"hostname": "h", "subdomain": "s", "priority": 0});
        let pod = value!({"spec": (spec.clone())});
        assert_eq!(enforce(7, pod.clone(), None), (2, value!({"hostname": "h", "priority": 0})));
        assert_eq!(enforce(7, value!({"spec": {"priority": 1}}), None), (0, value!({"priority": 1})));
        assert_eq!(enforce(7, pod.clone(), Some(&pod)), (0, spec.clone()));
        assert_eq!(enforce(8, pod.clone(), None), (0, spec));

        // A workload that was stored with a gated field must still get its pods.
        let owner = value!({"apiVersion": "apps/v1", "controller": true});
        let owned = value!({"metadata": {"ownerReferences": [owner]}, "spec": {"hostname": "h", "priority": 1}});
        assert_eq!(enforce(7, owned, None), (0, value!({"priority": 1})));
    }
}
