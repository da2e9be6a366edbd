//! The nodes that a pod's own spec allows: by node name, node selector, required affinity and tolerated taints.

use knarr_value::{Str, Value};

use crate::list_field;

/// A taint of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Taint {
    pub key: Str,
    pub value: Str,
    pub effect: Str,
}

/// A toleration. An empty `operator` means Equal; an empty `key` with Exists tolerates everything; an empty `effect`
/// matches all effects.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Toleration {
    pub key: Str,
    pub operator: Str,
    pub value: Str,
    pub effect: Str,
}

impl Toleration {
    pub fn from_value(value: &Value) -> Self {
        let text = |field: &str| Str::from(value.str_at(&[field]));
        Self { key: text("key"), operator: text("operator"), value: text("value"), effect: text("effect") }
    }

    /// Whether this toleration covers a taint. Source: core/v1 Toleration.ToleratesTaint.
    pub fn tolerates(&self, key: &str, value: &str, effect: &str) -> bool {
        if !self.effect.is_empty() && self.effect != effect {
            return false;
        }
        if !self.key.is_empty() && self.key != key {
            return false;
        }
        match self.operator.as_str() {
            "" | "Equal" => self.value == value,
            "Exists" => true,
            _ => false,
        }
    }
}

/// A requirement on a label or on metadata.name.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Requirement {
    pub key: Str,
    pub operator: Str,
    pub values: Vec<Str>,
}

impl Requirement {
    fn from_value(value: &Value) -> Self {
        Self {
            key: Str::from(value.str_at(&["key"])),
            operator: Str::from(value.str_at(&["operator"])),
            values: list_field(value, "values").iter().filter_map(Value::as_str).map(Str::from).collect(),
        }
    }

    /// Whether a label's value meets the requirement. Source: labels.Requirement.Matches.
    fn matches(&self, value: Option<&str>) -> bool {
        let among = |value: &str| self.values.iter().any(|each| each == value);
        let number = |text: &str| text.parse::<i64>().ok();
        let wanted = || self.values.first().filter(|_| self.values.len() == 1).and_then(|v| number(v));
        match self.operator.as_str() {
            "In" => value.is_some_and(among),
            "NotIn" => !value.is_some_and(among),
            "Exists" => value.is_some(),
            "DoesNotExist" => value.is_none(),
            "Gt" => matches!((value.and_then(number), wanted()), (Some(have), Some(want)) if have > want),
            "Lt" => matches!((value.and_then(number), wanted()), (Some(have), Some(want)) if have < want),
            _ => false,
        }
    }
}

/// One term of node affinity: all of its requirements must match. An empty term matches no node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct NodeSelectorTerm {
    pub labels: Vec<Requirement>,
    pub fields: Vec<Requirement>,
}

impl NodeSelectorTerm {
    pub fn from_value(value: &Value) -> Self {
        let requirements = |field: &str| list_field(value, field).iter().map(Requirement::from_value).collect();
        Self { labels: requirements("matchExpressions"), fields: requirements("matchFields") }
    }

    /// A term that matches the node with this name.
    pub fn for_node(node: &str) -> Self {
        let name = Requirement { key: "metadata.name".into(), operator: "In".into(), values: vec![node.into()] };
        Self { labels: Vec::new(), fields: vec![name] }
    }

    /// Whether the term matches a node. `labels` must be sorted by key. Source: component-helpers nodeaffinity.
    pub fn matches(&self, name: &str, labels: &[(Str, Str)]) -> bool {
        let field = |requirement: &Requirement| {
            requirement.key == "metadata.name" && requirement.values.len() == 1 && requirement.matches(Some(name))
        };
        !(self.labels.is_empty() && self.fields.is_empty())
            && self.labels.iter().all(|requirement| requirement.matches(find_label(labels, &requirement.key)))
            && self.fields.iter().all(field)
    }
}

/// The constraints that determine which nodes a pod may run on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Placement {
    /// The only node on which the pod may run; empty allows any node.
    pub node_name: Str,
    /// The labels that the node must have, sorted by key.
    pub selector: Vec<(Str, Str)>,
    /// The terms of the required node affinity, if any. At least one must match.
    pub required: Option<Vec<NodeSelectorTerm>>,
    pub tolerations: Vec<Toleration>,
}

impl Placement {
    /// Reads a PodSpec.
    pub fn from_spec(spec: &Value) -> Self {
        let required =
            ["affinity", "nodeAffinity", "requiredDuringSchedulingIgnoredDuringExecution", "nodeSelectorTerms"];
        let terms = spec.path(&required).and_then(Value::as_list);
        Self {
            node_name: Str::from(spec.str_at(&["nodeName"])),
            selector: labels_of(spec.get("nodeSelector")),
            required: terms.map(|terms| terms.iter().map(NodeSelectorTerm::from_value).collect()),
            tolerations: list_field(spec, "tolerations").iter().map(Toleration::from_value).collect(),
        }
    }

    /// Whether the node matches selector and required affinity. `labels` must be sorted by key.
    pub fn selects(&self, name: &str, labels: &[(Str, Str)]) -> bool {
        self.selector.iter().all(|(key, value)| find_label(labels, key) == Some(value.as_str()))
            && self.required.as_ref().is_none_or(|terms| terms.iter().any(|term| term.matches(name, labels)))
    }

    /// Whether the pod's `nodeName` is empty or equals `node`.
    pub fn allows_node_name(&self, node: &str) -> bool {
        self.node_name.is_empty() || self.node_name == node
    }

    /// Whether one of the tolerations covers a taint.
    pub fn tolerates(&self, key: &str, value: &str, effect: &str) -> bool {
        self.tolerations.iter().any(|toleration| toleration.tolerates(key, value, effect))
    }

    /// Whether all taints with one of these effects are tolerated.
    pub fn tolerates_all(&self, taints: &[Taint], effects: &[&str]) -> bool {
        let mut concerned = taints.iter().filter(|taint| effects.contains(&taint.effect.as_str()));
        concerned.all(|taint| self.tolerates(&taint.key, &taint.value, &taint.effect))
    }
}

fn find_label<'a>(labels: &'a [(Str, Str)], key: &str) -> Option<&'a str> {
    labels.binary_search_by(|(k, _)| k.as_str().cmp(key)).ok().map(|at| labels[at].1.as_str())
}

/// A map of labels as pairs, sorted by key; empty if it is not a map.
pub fn labels_of(map: Option<&Value>) -> Vec<(Str, Str)> {
    let pairs = map.and_then(Value::as_map).into_iter().flat_map(|map| map.iter());
    let mut found: Vec<(Str, Str)> =
        pairs.map(|(key, value)| (key.clone(), Str::from(value.as_str().unwrap_or_default()))).collect();
    found.sort();
    found
}

/// A node's list of taints.
pub fn taints_of(list: Option<&Value>) -> Vec<Taint> {
    let text = |taint: &Value, field: &str| Str::from(taint.str_at(&[field]));
    let taints = list.and_then(Value::as_list).unwrap_or_default().iter();
    taints
        .map(|taint| Taint { key: text(taint, "key"), value: text(taint, "value"), effect: text(taint, "effect") })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use knarr_value::value;

    #[test]
    fn a_pod_says_by_selector_and_affinity_where_it_may_run() {
        let labels = labels_of(Some(&value!({ "zone": "a", "cores": "8" })));
        let selects = |spec: Value| Placement::from_spec(&spec).selects("n1", &labels);
        let requires = |terms: Value| {
            let mut spec = Value::Null;
            let way = "requiredDuringSchedulingIgnoredDuringExecution";
            spec.set_path(&["affinity", "nodeAffinity", way, "nodeSelectorTerms"], terms);
            selects(spec)
        };
        assert!(selects(value!({})));
        assert!(selects(value!({ "nodeSelector": { "zone": "a" } })));
        assert!(!selects(value!({ "nodeSelector": { "zone": "a", "cores": "4" } })));
        let term = |key: &str, operator: &str, values: Value| value!([{ "matchExpressions": [{ "key": key, "operator": operator, "values": values }] }]);
        assert!(requires(term("zone", "In", value!(["a", "b"]))));
        assert!(!requires(term("zone", "NotIn", value!(["a", "b"]))));
        assert!(requires(term("cores", "Gt", value!(["7"]))));
        assert!(!requires(term("cores", "Lt", value!(["8"]))));
        assert!(requires(term("gpu", "DoesNotExist", value!([]))));
        assert!(!requires(value!([{}])), "an empty term matches nothing");
        assert!(!requires(value!([])), "and neither does no term at all");
        let named =
            |name: &str| value!([{ "matchFields": [{ "key": "metadata.name", "operator": "In", "values": [name] }] }]);
        assert!(requires(named("n1")) && !requires(named("n2")));
    }

    #[test]
    fn tolerations_cover_taints() {
        let taint = |effect: &str| Taint { key: "k".into(), value: "v".into(), effect: effect.into() };
        let tolerates = |tolerations: Value, effects: &[&str]| {
            let placement = Placement::from_spec(&value!({ "tolerations": tolerations }));
            placement.tolerates_all(&[taint("NoSchedule"), taint("PreferNoSchedule")], effects)
        };
        assert!(tolerates(value!([]), &["NoExecute"]), "there is no such taint");
        assert!(!tolerates(value!([]), &["NoSchedule"]));
        assert!(tolerates(value!([{ "operator": "Exists" }]), &["NoSchedule", "PreferNoSchedule"]));
        let one = || value!([{ "key": "k", "value": "v", "effect": "NoSchedule" }]);
        assert!(tolerates(one(), &["NoSchedule"]) && !tolerates(one(), &["PreferNoSchedule"]));
        assert!(!tolerates(value!([{ "key": "k", "value": "w" }]), &["NoSchedule"]));
    }
}
