//! Job: rules for its generated selector, the policies that end it, and lists of indexes. Source: kubernetes
//! `pkg/apis/batch/validation/validation.go`.

use std::collections::BTreeSet;

use super::labels::{NAME_LABEL, OLD_NAME_LABEL, OLD_UID_LABEL, UID_LABEL};
use crate::{list, list_at_mut, text};
use knarr_schema::error::quote;
use knarr_schema::path::Path;
use knarr_schema::rules::immutable::semantic_eq;
use knarr_schema::rules::{NULL, Scope, is_unset};
use knarr_schema::{FieldError, check_format, formats};
use knarr_value::{LabelSelector, Map, Value};

const POLICY_RULES_MAX: usize = 20;
const EXIT_CODES_MAX: usize = 255;
const CONDITION_PATTERNS_MAX: usize = 20;
const INDEXES_BYTES_MAX: usize = 64 * 1024;
const MANAGED_BY_BYTES_MAX: usize = 63;

const ACTIONS: [&str; 4] = ["Count", "FailIndex", "FailJob", "Ignore"];
const OPERATORS: [&str; 2] = ["In", "NotIn"];
const STATUSES: [&str; 3] = ["False", "True", "Unknown"];

type Errors = Vec<FieldError>;

/// The error text for an enum field that is not set. It lists the valid values in Go's format.
fn valid_values_message(values: &[&str]) -> String {
    let quoted: Vec<_> = values.iter().map(|value| quote(value)).collect();
    format!("valid values: [{}]", quoted.join(" "))
}

/// Checks that the value is one of `values`.
fn validate_enum(value: &str, values: &[&str], path: String, errors: &mut Errors) {
    if value.is_empty() {
        errors.push(FieldError::required(path, valid_values_message(values)));
    } else if !values.contains(&value) {
        errors.push(FieldError::not_supported(path, value, values));
    }
}

pub(super) fn error_without_value(path: String, detail: &str) -> FieldError {
    FieldError { value: None, ..FieldError::invalid(path, Value::Null, detail) }
}

/// Maps each JSON field to the field names of its internal Go struct.
const GO_STRUCT_FIELDS: &[(&str, &[&str])] = &[
    ("policy", &["rules"]),
    ("onExitCodes", &["containerName", "operator", "values"]),
    ("onPodConditions", &["type", "status"]),
    ("uncountedTerminatedPods", &["succeeded", "failed"]),
];
const FAILURE_RULE: &[&str] = &["action", "onExitCodes", "onPodConditions"];
const SUCCESS_RULE: &[&str] = &["succeededIndexes", "succeededCount"];

/// Formats a value for an error message as Go prints the internal struct: with Go's names and every field.
pub(super) fn to_go_struct(value: &Value, parent_field: &str) -> Value {
    match value {
        Value::List(items) => items.iter().map(|item| to_go_struct(item, parent_field)).collect(),
        Value::Map(map) => {
            let fields = match GO_STRUCT_FIELDS.iter().find(|(name, _)| *name == parent_field) {
                Some((_, fields)) => *fields,
                None if map.contains_key("action") => FAILURE_RULE,
                None => SUCCESS_RULE,
            };
            let mut out = Map::with_capacity(fields.len());
            for field in fields {
                let (first, rest) = field.split_at(1);
                let go_name = format!("{}{rest}", first.to_ascii_uppercase());
                out.insert(go_name, to_go_struct(map.get(field).unwrap_or(&NULL), field));
            }
            Value::Map(out)
        }
        other => other.clone(),
    }
}

/// Checks that an update does not change a policy.
pub fn validate_policy_unchanged(scope: &Scope<'_>, errors: &mut Errors) {
    if !semantic_eq(scope.value, scope.old.unwrap_or(&NULL)) {
        errors.push(FieldError::invalid(scope.path.text(), to_go_struct(scope.value, "policy"), "field is immutable"));
    }
}

fn without_scheduling_directives(template: &Value) -> Value {
    let mut rest = template.clone();
    for path in [
        &["spec", "affinity", "nodeAffinity"][..],
        &["spec", "nodeSelector"],
        &["spec", "tolerations"],
        &["spec", "schedulingGates"],
        &["metadata", "annotations"],
        &["metadata", "labels"],
    ] {
        rest.remove_path(path);
    }
    for path in [&["spec", "affinity"][..], &["metadata"]] {
        if rest.path(path).is_some_and(is_unset) {
            rest.remove_path(path);
        }
    }
    rest
}

/// Checks an update of a pod template: only labels, annotations and the fields that affect scheduling may change.
pub fn validate_only_scheduling_changed(scope: &Scope<'_>, errors: &mut Errors) {
    let [new, old] = [scope.value, scope.old.unwrap_or(&NULL)].map(without_scheduling_directives);
    if !semantic_eq(&new, &old) {
        errors.push(FieldError::invalid(scope.path.text(), scope.value.clone(), "field is immutable"));
    }
}

/// Whether a Job is suspended, and either has never started or has been stopped by its controller.
fn is_suspended_without_pods(job: &Value) -> bool {
    let status = job.get("status").unwrap_or(&NULL);
    job.path(&["spec", "suspend"]).and_then(Value::as_bool) == Some(true)
        && (text(status, "startTime").is_empty() || has_true_condition(status, "Suspended"))
        && status.get("active").is_none_or(Value::is_zero)
}

/// Checks an update of a Job's template. The template's metadata, scheduling directives and container resources may
/// change while the Job is suspended. The rule's parent frame (`$$`) must be the Job.
pub fn validate_template_update(scope: &Scope<'_>, errors: &mut Errors) {
    let old = scope.old.unwrap_or(&NULL);
    if semantic_eq(scope.value, old) {
        return;
    }
    if !scope.frame.parent.and_then(|job| job.old).is_some_and(is_suspended_without_pods) {
        return errors.push(FieldError::invalid(scope.path.text(), scope.value.clone(), "field is immutable"));
    }
    let fixed = |template: &Value| {
        let mut rest = without_scheduling_directives(template);
        rest.remove_path(&["metadata"]);
        for field in ["containers", "initContainers"] {
            for container in list_at_mut(&mut rest, &["spec", field]) {
                container.remove_path(&["resources"]);
            }
        }
        rest
    };
    if !semantic_eq(&fixed(scope.value), &fixed(old)) {
        errors.push(FieldError::invalid(scope.path.child("spec"), scope.get("spec").clone(), "field is immutable"));
    }
}

/// Checks a Job's generated selector and labels, so that the selector matches only this Job's pods.
pub fn validate_generated_selector(scope: &Scope<'_>, errors: &mut Errors) {
    let (metadata, spec) = (scope.get("metadata"), scope.get("spec"));
    let selector = spec.get("selector").unwrap_or(&NULL);
    if spec.get("manualSelector").and_then(Value::as_bool) == Some(true) || selector.is_null() {
        return;
    }
    let (uid, name) = (text(metadata, "uid"), text(metadata, "name"));
    if uid.is_empty() {
        errors.push(FieldError::required("metadata.uid", ""));
    }
    let labels_of = |job: &Value| job.path(&["spec", "template", "metadata", "labels"]).cloned().unwrap_or_default();
    let labels = labels_of(scope.value);
    // Allow an existing Job to lack the prefixed labels, because it may predate them.
    let prefixed =
        scope.old.map(labels_of).is_none_or(|old| [NAME_LABEL, UID_LABEL].iter().all(|l| old.get(l).is_some()));
    let mut expected = Map::new();
    let wanted = [(OLD_UID_LABEL, uid), (OLD_NAME_LABEL, name), (UID_LABEL, uid), (NAME_LABEL, name)];
    for (key, value) in wanted.into_iter().take(if prefixed { 4 } else { 2 }) {
        expected.insert(key, value);
        let path = format!("spec.template.metadata.labels[{key}]");
        let detail = format!("must be '{value}'");
        match labels.get(key) {
            None => errors.push(FieldError::required(path, detail)),
            Some(given) if given.as_str() != Some(value) => {
                errors.push(FieldError::invalid(path, labels.clone(), detail));
            }
            Some(_) => {}
        }
    }
    if LabelSelector::from_value(selector).is_ok_and(|parsed| !parsed.matches(&Value::Map(expected))) {
        errors.push(FieldError::invalid("spec.selector", selector.clone(), "`selector` not auto-generated"));
    }
}

/// Checks that an indexed Job's name plus its highest index is still a valid pod hostname.
pub fn validate_host_names(scope: &Scope<'_>, errors: &mut Errors) {
    let (name, spec) = (text(scope.get("metadata"), "name"), scope.get("spec"));
    let completions = spec.get("completions").and_then(Value::as_i64).unwrap_or(0);
    if text(spec, "completionMode") == "Indexed" && completions > 0 {
        let longest = format!("{name}-{}", completions - 1);
        if !formats::validate_dns1123_label(&longest).is_empty() {
            let detail = format!("will not able to create pod with invalid DNS label: {longest}");
            errors.push(FieldError::invalid("metadata.name", name, detail));
        }
    }
}

/// Checks that `managedBy` has the form `domain/path`.
pub fn validate_managed_by(scope: &Scope<'_>, errors: &mut Errors) {
    crate::ingress::validate_domain_prefixed_path(scope, errors);
    if scope.value.as_str().unwrap_or("").len() > MANAGED_BY_BYTES_MAX {
        errors.push(FieldError::too_long(scope.path.text(), MANAGED_BY_BYTES_MAX));
    }
}

/// Validates the `podFailurePolicy` of a JobSpec.
pub fn validate_failure_policy(scope: &Scope<'_>, errors: &mut Errors) {
    let policy = scope.path.field("podFailurePolicy");
    let rules_path = policy.field("rules");
    let rules = list(scope.get("podFailurePolicy"), "rules");
    if rules.len() > POLICY_RULES_MAX {
        errors.push(FieldError::too_many(rules_path.text(), rules.len(), POLICY_RULES_MAX));
    }
    let pod = scope.value.path(&["template", "spec"]).unwrap_or(&NULL);
    let containers: BTreeSet<&str> =
        ["containers", "initContainers"].iter().flat_map(|field| list(pod, field)).map(|c| text(c, "name")).collect();
    for (index, rule) in rules.iter().enumerate() {
        let path = rules_path.index(index);
        let action = text(rule, "action");
        if action == "FailIndex" {
            if scope.get("backoffLimitPerIndex").is_null() {
                let detail = "requires the backoffLimitPerIndex to be set";
                errors.push(FieldError::invalid(path.child("action"), action, detail));
            }
        } else {
            validate_enum(action, &ACTIONS, path.child("action"), errors);
        }
        let codes = rule.get("onExitCodes").filter(|codes| !codes.is_null());
        if let Some(codes) = codes {
            validate_exit_codes(codes, &path.field("onExitCodes"), &containers, errors);
        }
        let patterns = list(rule, "onPodConditions");
        validate_condition_patterns(patterns, &path.field("onPodConditions"), errors);
        let detail = match (codes.is_some(), !patterns.is_empty()) {
            (true, true) => "specifying both OnExitCodes and OnPodConditions is not supported",
            (false, false) => "specifying one of OnExitCodes and OnPodConditions is required",
            _ => continue,
        };
        errors.push(error_without_value(path.text(), detail));
    }
}

fn validate_condition_patterns(patterns: &[Value], path: &Path<'_>, errors: &mut Errors) {
    if patterns.len() > CONDITION_PATTERNS_MAX {
        errors.push(FieldError::too_many(path.text(), patterns.len(), CONDITION_PATTERNS_MAX));
    }
    for (index, pattern) in patterns.iter().enumerate() {
        let path = path.index(index);
        let kind = text(pattern, "type");
        check_format(formats::validate_qualified_name, kind, &path.field("type"), errors);
        validate_enum(text(pattern, "status"), &STATUSES, path.child("status"), errors);
    }
}

fn validate_exit_codes(codes: &Value, path: &Path<'_>, containers: &BTreeSet<&str>, errors: &mut Errors) {
    let operator = text(codes, "operator");
    validate_enum(operator, &OPERATORS, path.child("operator"), errors);
    if let Some(name) = codes.get("containerName").and_then(Value::as_str).filter(|name| !containers.contains(name)) {
        let detail = "must be one of the container or initContainer names in the pod template";
        errors.push(FieldError::invalid(path.child("containerName"), name, detail));
    }
    let (values, values_path) = (list(codes, "values"), path.field("values"));
    let shown = || codes.get("values").cloned().unwrap_or_default();
    if values.is_empty() {
        errors.push(FieldError::invalid(values_path.text(), shown(), "at least one value is required"));
    } else if values.len() > EXIT_CODES_MAX {
        errors.push(FieldError::too_many(values_path.text(), values.len(), EXIT_CODES_MAX));
    }
    let mut seen = BTreeSet::new();
    for (index, value) in values.iter().enumerate() {
        let path = values_path.index(index);
        if operator == "In" && value.as_i64() == Some(0) {
            errors.push(FieldError::invalid(path.text(), value.clone(), "must not be 0 for the In operator"));
        }
        if !seen.insert(value.as_i64()) {
            errors.push(FieldError::duplicate(path.text(), value.clone()));
        }
    }
    if values.array_windows().any(|[one, next]| one.as_i64() > next.as_i64()) {
        errors.push(FieldError::invalid(values_path.text(), shown(), "must be ordered"));
    }
}

/// Validates the `successPolicy` of a JobSpec.
pub fn validate_success_policy(scope: &Scope<'_>, errors: &mut Errors) {
    let policy = scope.path.field("successPolicy");
    if scope.text("completionMode") != "Indexed" {
        let shown = to_go_struct(scope.get("successPolicy"), "policy");
        return errors.push(FieldError::invalid(policy.text(), shown, "requires indexed completion mode"));
    }
    let rules_path = policy.field("rules");
    let rules = list(scope.get("successPolicy"), "rules");
    if rules.is_empty() {
        let detail = "at least one rules must be specified when the successPolicy is specified";
        errors.push(FieldError::required(rules_path.text(), detail));
    }
    if rules.len() > POLICY_RULES_MAX {
        errors.push(FieldError::too_many(rules_path.text(), rules.len(), POLICY_RULES_MAX));
    }
    let completions = scope.get("completions").as_i64().unwrap_or(0);
    for (index, rule) in rules.iter().enumerate() {
        let path = rules_path.index(index);
        let (indexes, count) = (rule.get("succeededIndexes"), rule.get("succeededCount").and_then(Value::as_i64));
        let indexes = indexes.and_then(Value::as_str);
        if indexes.is_none() && count.is_none() {
            let detail = "at least one of succeededCount or succeededIndexes must be specified";
            errors.push(FieldError::required(path.text(), detail));
        }
        let mut index_count = None;
        if let Some(indexes) = indexes {
            if indexes.len() > INDEXES_BYTES_MAX {
                errors.push(FieldError::too_long(path.child("succeededIndexes"), INDEXES_BYTES_MAX));
            }
            index_count = Some(count_indexes(indexes, completions).unwrap_or_else(|message| {
                let detail = format!("error parsing succeededIndexes: {message}");
                errors.push(FieldError::invalid(path.child("succeededIndexes"), indexes, detail));
                0
            }));
        }
        let Some(count) = count else { continue };
        let mut refuse = |detail: String| {
            errors.push(FieldError::invalid(path.child("succeededCount"), Value::Int(count), detail));
        };
        if count < 0 {
            refuse("must be greater than or equal to 0".into());
        }
        if count > completions {
            refuse(format!("must be less than or equal to {completions} (the number of specified completions)"));
        }
        if let Some(index_count) = index_count.filter(|index_count| count > *index_count) {
            refuse(format!(
                "must be less than or equal to {index_count} (the number of indexes in the specified succeededIndexes field)"
            ));
        }
    }
}

/// Counts the indexes in a list such as `1,3-5,7`. Fails if it is malformed or an index is not below `completions`.
pub(super) fn count_indexes(indexes: &str, completions: i64) -> Result<i64, String> {
    let (mut total, mut last) = (0, None);
    if indexes.is_empty() {
        return Ok(0);
    }
    for interval in indexes.split(',') {
        let (from, to) = parse_interval(interval, completions)?;
        if let Some(last) = last.filter(|last| *last >= from) {
            return Err(format!("non-increasing order, previous: {last}, current: {from}"));
        }
        total += to - from + 1;
        last = Some(to);
    }
    Ok(total)
}

/// Parses an index interval such as `3-5` or `7` into its first and last index.
pub(super) fn parse_interval(interval: &str, completions: i64) -> Result<(i64, i64), String> {
    let limits: Vec<&str> = interval.split('-').collect();
    let number = |text: &str| -> Result<i64, String> {
        let shown = quote(text);
        let number = text.parse().map_err(|_| format!("cannot convert string to integer for index: {shown}"))?;
        if number >= completions { Err(format!("too large index: {shown}")) } else { Ok(number) }
    };
    match limits[..] {
        [one] => number(one).map(|one| (one, one)),
        [from, to] => match (number(from)?, number(to)?) {
            (from, to) if from >= to => Err(format!("non-increasing order, previous: {from}, current: {to}")),
            pair => Ok(pair),
        },
        _ => Err(format!(
            "the fragment {} violates the requirement that an index interval can have at most two parts separated by '-'",
            quote(interval)
        )),
    }
}

pub(super) fn has_true_condition(status: &Value, condition: &str) -> bool {
    list(status, "conditions").iter().any(|c| text(c, "type") == condition && text(c, "status") == "True")
}
