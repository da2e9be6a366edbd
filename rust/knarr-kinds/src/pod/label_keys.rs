//! matchLabelKeys and mismatchLabelKeys: the values of the new pod's own labels become part of its label selectors.
//!
//! ```text
//!   labels {app: x, version: 7}    matchLabelKeys [version]    -->    labelSelector ... version In (7)
//! ```
//! Source: the Pod strategy of kube-apiserver.

use std::collections::{BTreeMap, BTreeSet};

use knarr_schema::admission::append_to_list_at;
use knarr_schema::rules::Scope;
use knarr_schema::{FieldError, check_format, formats};
use knarr_value::{Map, Value, value};

use crate::list_at_mut;

/// The two lists of affinity terms. Preferred terms are nested under `podAffinityTerm`.
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

/// Merges matchLabelKeys and mismatchLabelKeys into the selectors of affinity terms and spread constraints.
pub fn merge_into_selectors(pod: &mut Value, _old: Option<&Value>) {
    let Some(labels) = pod.path(&["metadata", "labels"]).and_then(Value::as_map).cloned() else { return };
    let Some(spec) = pod.get_mut("spec") else { return };
    for constraint in list_at_mut(spec, &["topologySpreadConstraints"]) {
        add_requirements(constraint, &labels, "matchLabelKeys", "In");
    }
    let Some(affinity) = spec.get_mut("affinity") else { return };
    for kind in ["podAffinity", "podAntiAffinity"] {
        let Some(terms) = affinity.get_mut(kind) else { continue };
        list_at_mut(terms, &[REQUIRED]).iter_mut().for_each(|term| merge_label_keys_into_term(term, &labels));
        for weighted in list_at_mut(terms, &[PREFERRED]) {
            if let Some(term) = weighted.get_mut("podAffinityTerm") {
                merge_label_keys_into_term(term, &labels);
            }
        }
    }
}

fn merge_label_keys_into_term(term: &mut Value, labels: &Map) {
    add_requirements(term, labels, "matchLabelKeys", "In");
    add_requirements(term, labels, "mismatchLabelKeys", "NotIn");
}

/// Adds a selector requirement for each label key in `field`. A term without a selector stays unchanged, so it still
/// matches nothing.
fn add_requirements(term: &mut Value, labels: &Map, field: &str, operator: &str) {
    let keys = term.list_at(&[field]).to_vec();
    for key in keys.iter().filter_map(Value::as_str) {
        let Some(label) = labels.get(key).and_then(Value::as_str) else { continue };
        let requirement = value!({ "key": key, "operator": operator, "values": [label] });
        append_to_list_at(term, &["labelSelector"], "matchExpressions", requirement);
    }
}

/// Validates the label keys of an affinity term or spread constraint. A pod's selector already contains the merged
/// keys, so a key conflicts only if the selector has it twice.
pub fn validate_label_keys(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let keys = |field: &str| crate::list(scope.value, field).iter().map(|key| key.as_str().unwrap_or(""));
    let selector = scope.get("labelSelector");
    for field in ["matchLabelKeys", "mismatchLabelKeys"].into_iter().filter(|field| keys(field).len() > 0) {
        let path = scope.path.field(field);
        if selector.is_null() {
            errors.push(FieldError::forbidden(path.text(), "must not be specified when labelSelector is not set"));
            continue;
        }
        for (index, key) in keys(field).enumerate() {
            check_format(formats::validate_qualified_name, key, &path.index(index), errors);
        }
    }
    let positions: BTreeMap<&str, usize> = keys("matchLabelKeys").zip(0..).collect();
    if positions.is_empty() {
        return;
    }
    let labels = selector.get("matchLabels").and_then(Value::as_map).into_iter().flatten();
    let mut selected: BTreeSet<&str> = labels.map(|(key, _)| key.as_str()).collect();
    for key in crate::list(selector, "matchExpressions").iter().map(|expression| crate::text(expression, "key")) {
        if let (false, Some(index)) = (selected.insert(key), positions.get(key)) {
            let detail = "exists in both matchLabelKeys and labelSelector";
            errors.push(FieldError::invalid(scope.path.index(*index).text(), key, detail));
        }
    }
    let mismatched: BTreeSet<&str> = keys("mismatchLabelKeys").collect();
    for (index, key) in keys("matchLabelKeys").enumerate().filter(|(_, key)| mismatched.contains(key)) {
        let detail = "exists in both matchLabelKeys and mismatchLabelKeys";
        errors.push(FieldError::invalid(scope.path.field("matchLabelKeys").index(index).text(), key, detail));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_labels_become_requirements() {
        let term = || value!({ "labelSelector": { "matchLabels": { "app": "x" } }, "matchLabelKeys": ["version", "none"], "mismatchLabelKeys": ["tenant"] });
        let mut pod = value!({
            "metadata": { "labels": { "version": "7", "tenant": "a" } },
            "spec": { "affinity": { "podAntiAffinity": { (REQUIRED): [(term())], (PREFERRED): [{ "podAffinityTerm": (term()) }] } },
                "topologySpreadConstraints": [{ "matchLabelKeys": ["version"], "labelSelector": {} }, { "matchLabelKeys": ["version"] }] }
        });
        merge_into_selectors(&mut pod, None);
        let expressions = |at: &Value| at.path(&["labelSelector", "matchExpressions"]).cloned();
        let version = value!({ "key": "version", "operator": "In", "values": ["7"] });
        let tenant = value!({ "key": "tenant", "operator": "NotIn", "values": ["a"] });
        let affinity = pod.path(&["spec", "affinity", "podAntiAffinity"]).expect("is there");
        let first = |field: &str| affinity.get(field).and_then(Value::as_list).map(|terms| terms[0].clone());
        let both = Some(Value::List(vec![version.clone(), tenant]));
        assert_eq!(first(REQUIRED).and_then(|term| expressions(&term)), both);
        assert_eq!(first(PREFERRED).and_then(|term| expressions(term.get("podAffinityTerm")?)), both);
        let spread = pod.path(&["spec", "topologySpreadConstraints"]).and_then(Value::as_list).expect("is there");
        assert_eq!(expressions(&spread[0]), Some(Value::List(vec![version])));
        assert_eq!(expressions(&spread[1]), None, "without a selector, nothing is selected");
    }
}
