//! RuntimeClass: the admission plugin of the same name. It adds the overhead, node selector and tolerations of a pod's
//! class to the pod, and refuses pods whose class does not exist.

use std::collections::{BTreeMap, BTreeSet};

use knarr_schema::admission::{AdmissionRequest, Denial, ObjectQuery, Pass, Plugin, Reads, find_object};
use knarr_schema::error::quote;
use knarr_schema::library::Rule;
use knarr_schema::rules::immutable::semantic_eq;
use knarr_schema::rules::{NULL, Scope};
use knarr_schema::{FieldError, Natives};
use knarr_value::{Map, Quantity, Value, value};

use crate::pod::{deprecated_label_warning, validate_as_container_resources};
use crate::{format_as_go_struct, plugin_without_settings, text};

pub const NATIVES: Natives = Natives {
    rules: &[
        ("podOverhead", Rule::Plain(validate_overhead)),
        ("classTolerations", Rule::Plain(validate_tolerations)),
        ("nodeLabelWarnings", Rule::Plain(warn_about_deprecated_labels)),
    ],
    plugins: &[("RuntimeClass", |settings| plugin_without_settings(settings, RuntimeClass))],
    ..Natives::NONE
};

/// Checks `overhead`: its amounts are validated like the limits of a container.
fn validate_overhead(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let resources = value!({"limits": scope.get("podFixed").clone()});
    validate_as_container_resources(&Scope { value: &resources, old: None, ..*scope }, errors);
}

/// Rejects duplicate tolerations in a RuntimeClass, ignoring `tolerationSeconds`.
fn validate_tolerations(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let list = scope.value.items();
    let key = |one: &Value| ["key", "operator", "value", "effect"].map(|field| text(one, field).to_owned());
    let mut seen = BTreeSet::new();
    for (index, one) in list.iter().enumerate() {
        if !seen.insert(key(one)) {
            let shown = format_as_go_struct(
                one,
                &[
                    ("Key", "key", "".into()),
                    ("Operator", "operator", "".into()),
                    ("Value", "value", "".into()),
                    ("Effect", "effect", "".into()),
                    ("TolerationSeconds", "tolerationSeconds", Value::Null),
                ],
            );
            errors.push(FieldError::duplicate(scope.path.index(index).text(), shown));
        }
    }
}

fn warn_about_deprecated_labels(scope: &Scope<'_>, warnings: &mut Vec<FieldError>) {
    for (key, _) in scope.value.entries() {
        if let Some(message) = deprecated_label_warning(key) {
            warnings.push(FieldError::invalid(scope.path.text(), &key[..], message));
        }
    }
}

struct RuntimeClass;

const CLASSES: &str = "runtimeclasses";

impl Plugin for RuntimeClass {
    fn reads(&self, pass: Pass, request: &AdmissionRequest<'_>, pod: &Value, reads: &mut Vec<ObjectQuery>) {
        let name = pod.str_at(&["spec", "runtimeClassName"]);
        if pass == Pass::Mutate && request.creates_object() && !name.is_empty() {
            reads.push(ObjectQuery::new("node.k8s.io", CLASSES, "", name));
        }
    }

    fn mutate(&self, request: &AdmissionRequest<'_>, pod: &mut Value, reads: Reads<'_>) -> Result<(), Denial> {
        if !request.creates_object() {
            return Ok(());
        }
        let name = pod.str_at(&["spec", "runtimeClassName"]).to_owned();
        let class = find_object(reads, CLASSES, &name);
        if class.is_none() && !name.is_empty() {
            let why = format!("pod rejected: RuntimeClass {} not found", quote(&name));
            return Err(request.forbidden(pod, why));
        }
        let class = class.unwrap_or(&NULL);
        add_overhead(class, pod).map_err(|why| request.forbidden(pod, why))?;
        add_scheduling_constraints(class, pod).map_err(|why| request.forbidden(pod, why))
    }
}

fn non_empty_map_at<'v>(value: &'v Value, path: &[&str]) -> Option<&'v Map> {
    value.path(path).and_then(Value::as_map).filter(|map| !map.is_empty())
}

fn add_overhead(class: &Value, pod: &mut Value) -> Result<(), String> {
    let given = non_empty_map_at(pod, &["spec", "overhead"]);
    if class.get("overhead").is_none_or(Value::is_null) {
        return match given {
            Some(_) => Err("pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead".into()),
            None => Ok(()),
        };
    }
    let fixed = non_empty_map_at(class, &["overhead", "podFixed"]);
    if given.is_some_and(|given| fixed.is_none_or(|fixed| !same_amounts(given, fixed))) {
        return Err("pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead".into());
    }
    if let Some(fixed) = fixed {
        pod.set_path(&["spec", "overhead"], Value::Map(fixed.clone()));
    }
    Ok(())
}

fn same_amounts(a: &Map, b: &Map) -> bool {
    let amount = |value: &Value| value.as_str().and_then(|text| Quantity::parse(text).ok());
    a.len() == b.len() && a.iter().all(|(key, value)| b.get(key).is_some_and(|other| amount(value) == amount(other)))
}

fn add_scheduling_constraints(class: &Value, pod: &mut Value) -> Result<(), String> {
    let Some(scheduling) = class.get("scheduling").filter(|value| !value.is_null()) else { return Ok(()) };
    if let Some(wanted) = non_empty_map_at(scheduling, &["nodeSelector"]) {
        let mut selector = non_empty_map_at(pod, &["spec", "nodeSelector"]).cloned().unwrap_or_default();
        for (key, value) in wanted.iter() {
            match selector.get(key) {
                Some(other) if other != value => {
                    let (value, other) = (value.as_str().unwrap_or(""), other.as_str().unwrap_or(""));
                    return Err(format!(
                        "conflict: runtimeClass.scheduling.nodeSelector[{key}] = {value}; pod.spec.nodeSelector[{key}] = {other}"
                    ));
                }
                _ => selector.insert(key.clone(), value.clone()),
            };
        }
        selector.sort_keys();
        pod.set_path(&["spec", "nodeSelector"], Value::Map(selector));
    }
    let list = |value: &Value, path: &[&str]| value.list_at(path).to_vec();
    let merged = merge_tolerations([list(pod, &["spec", "tolerations"]), list(scheduling, &["tolerations"])].concat());
    if !merged.is_empty() {
        pod.set_path(&["spec", "tolerations"], Value::List(merged));
    }
    Ok(())
}

/// Removes each toleration that another toleration covers. If several are equal, the first is kept.
fn merge_tolerations(all: Vec<Value>) -> Vec<Value> {
    fn key_and_value(one: &Value) -> (&str, &str) {
        (text(one, "key"), if text(one, "operator") == "Exists" { "" } else { text(one, "value") })
    }
    let mut by_key_and_value: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (index, one) in all.iter().enumerate() {
        by_key_and_value.entry(key_and_value(one)).or_default().push(index);
    }
    let mut kept = vec![false; all.len()];
    for (index, one) in all.iter().enumerate() {
        knarr_cel::interrupt::check();
        // Only a toleration with the same key and value, or with a wildcard, can cover this one.
        let candidates = [key_and_value(one), (text(one, "key"), ""), ("", "")];
        let mut others = candidates.iter().filter_map(|place| by_key_and_value.get(place)).flatten();
        kept[index] = !others.any(|&at| {
            (if at <= index { kept[at] } else { !semantic_eq(&all[at], one) }) && toleration_covers(&all[at], one)
        });
    }
    all.into_iter().zip(kept).filter_map(|(one, kept)| kept.then_some(one)).collect()
}

/// Whether a toleration covers everything that another one tolerates.
fn toleration_covers(wide: &Value, narrow: &Value) -> bool {
    if semantic_eq(wide, narrow) {
        return true;
    }
    let every_key = text(wide, "key").is_empty() && text(wide, "operator") == "Exists";
    if text(wide, "key") != text(narrow, "key") && !every_key {
        return false;
    }
    if !text(wide, "effect").is_empty() && text(wide, "effect") != text(narrow, "effect") {
        return false;
    }
    let seconds = |one: &Value| one.get("tolerationSeconds").and_then(Value::as_i64);
    if text(wide, "effect") == "NoExecute"
        && let Some(most) = seconds(wide)
        && seconds(narrow).is_none_or(|seconds| seconds > most)
    {
        return false;
    }
    text(wide, "operator") == "Exists"
        || (text(narrow, "operator") == "Equal" && text(wide, "value") == text(narrow, "value"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use knarr_value::value;

    fn tolerates(key: &str, operator: &str, effect: &str, seconds: Option<i64>) -> Value {
        let mut one = value!({ "key": key, "operator": operator, "effect": effect });
        if let Some(seconds) = seconds {
            one.set_path(&["tolerationSeconds"], seconds);
        }
        one
    }

    #[test]
    fn covered_tolerations_are_dropped() {
        let all = tolerates("", "Exists", "", None);
        let short = tolerates("a", "Exists", "NoExecute", Some(5));
        let long = tolerates("a", "Exists", "NoExecute", None);
        let other = tolerates("b", "Equal", "NoSchedule", None);
        assert_eq!(merge_tolerations(vec![short.clone(), other.clone(), all.clone()]), [all]);
        assert_eq!(merge_tolerations(vec![short.clone(), long.clone(), other.clone()]), [long.clone(), other.clone()]);
        assert_eq!(merge_tolerations(vec![other.clone(), short.clone(), other.clone()]), [other, short]);
    }
}
