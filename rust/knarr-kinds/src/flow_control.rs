//! Rules for FlowSchemas and priority levels that a declaration cannot express.

use knarr_schema::library::Rule;
use knarr_schema::path::Path;
use knarr_schema::rules::Scope;
use knarr_schema::rules::immutable::semantic_eq;
use knarr_schema::table::Row;
use knarr_schema::{FieldError, Natives, formats};
use knarr_value::{Value, value};

use crate::{list, text};

pub const NATIVES: Natives = Natives {
    rules: &[
        ("distinguisherMethod", Rule::Plain(validate_distinguisher)),
        ("flowRule", Rule::Plain(validate_rule)),
        ("handSize", Rule::Plain(validate_hand_size)),
        ("mandatoryFlowSchema", Rule::Plain(validate_mandatory_flow_schema)),
        ("mandatoryPriorityLevel", Rule::Plain(validate_mandatory_priority_level)),
    ],
    cells: &[("flowschema.dangling", missing_priority_level_cell)],
    ..Natives::NONE
};

const VERBS: [&str; 9] = ["create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch"];
/// The number of hash bits available for choosing a request's queues.
const HASH_BITS: u32 = 60;

/// Validates `distinguisherMethod`. The error prints Go's internal struct.
fn validate_distinguisher(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let given = scope.text("type");
    if !matches!(given, "ByNamespace" | "ByUser") {
        let shown = value!({ "Type": given });
        errors.push(FieldError::not_supported(scope.path.child("type"), shown, &["ByNamespace", "ByUser"]));
    }
}

/// Validates one rule of a FlowSchema.
fn validate_rule(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let (resources, others) = (list(scope.value, "resourceRules"), list(scope.value, "nonResourceRules"));
    if resources.is_empty() && others.is_empty() {
        let detail = "at least one of resourceRules and nonResourceRules has to be non-empty";
        errors.push(FieldError::required(scope.path.text(), detail));
    }
    let place = scope.path.field("resourceRules");
    for (index, rule) in resources.iter().enumerate() {
        validate_resource_rule(rule, &place.index(index), errors);
    }
    let place = scope.path.field("nonResourceRules");
    for (index, rule) in others.iter().enumerate() {
        let at = place.index(index);
        validate_verbs(rule, &at, errors);
        let missing = "nonResourceURLs must contain at least one value";
        if !validate_wildcard_list(rule, &at, "nonResourceURLs", "non-resource URLs", Some(missing), errors) {
            let urls = at.field("nonResourceURLs");
            for (index, url) in list(rule, "nonResourceURLs").iter().enumerate() {
                let url = url.as_str().unwrap_or("");
                if let Some(detail) = non_resource_url_error(url) {
                    errors.push(FieldError::invalid(urls.index(index).text(), url, detail));
                }
            }
        }
    }
}

fn validate_resource_rule(rule: &Value, at: &Path<'_>, errors: &mut Vec<FieldError>) {
    validate_verbs(rule, at, errors);
    let missing = "resource rules must supply at least one api group";
    validate_wildcard_list(rule, at, "apiGroups", "api groups", Some(missing), errors);
    let missing = "resource rules must supply at least one resource";
    validate_wildcard_list(rule, at, "resources", "resources", Some(missing), errors);
    let in_cluster = rule.get("clusterScope").and_then(Value::as_bool) == Some(true);
    let missing = "resource rules that are not cluster scoped must supply at least one namespace";
    if !validate_wildcard_list(rule, at, "namespaces", "namespaces", (!in_cluster).then_some(missing), errors) {
        let place = at.field("namespaces");
        for (index, namespace) in list(rule, "namespaces").iter().enumerate() {
            let name = namespace.as_str().unwrap_or("");
            for message in formats::validate_dns1123_label(name) {
                let detail = format!("each member of this list must be '*' or a DNS-1123 label; {message}");
                errors.push(FieldError::invalid(place.index(index).text(), name, detail));
            }
        }
    }
}

fn validate_verbs(rule: &Value, at: &Path<'_>, errors: &mut Vec<FieldError>) {
    if !validate_wildcard_list(rule, at, "verbs", "verbs", Some("verbs must contain at least one value"), errors) {
        let known = |verb: &Value| verb.as_str().is_some_and(|verb| VERBS.contains(&verb));
        if !list(rule, "verbs").iter().all(known) {
            let given = rule.get("verbs").cloned().unwrap_or_default();
            errors.push(FieldError::not_supported(at.child("verbs"), given, &VERBS));
        }
    }
}

/// Checks that a list with `*` has no other items. Returns true if the list is empty or has `*`, in which case its
/// items need no further checks. `missing` is the error detail for an empty list.
fn validate_wildcard_list(
    rule: &Value,
    at: &Path<'_>,
    field: &str,
    others: &str,
    missing: Option<&str>,
    errors: &mut Vec<FieldError>,
) -> bool {
    let given = list(rule, field);
    if given.is_empty() {
        errors.extend(missing.map(|detail| FieldError::required(at.child(field), detail)));
        return true;
    }
    let all = given.iter().any(|each| each.as_str() == Some("*"));
    if all && given.len() > 1 {
        let detail = format!("if '*' is present, must not specify other {others}");
        errors.push(FieldError::invalid(at.child(field), Value::List(given.to_vec()), detail));
    }
    all
}

fn non_resource_url_error(url: &str) -> Option<&'static str> {
    match url {
        "" => Some("must not be empty"),
        "/" => None,
        _ if !url.starts_with('/') => Some("must start with slash"),
        _ if url.contains(' ') => Some("must not contain white-space"),
        _ if url.contains("//") => Some("must not contain double slash"),
        _ => match url.matches('*').count() {
            0 => None,
            1 if url.ends_with("/*") => None,
            _ => Some("wildcard can only do suffix matching"),
        },
    }
}

/// Checks that `handSize` fits the number of queues and the bits of the hash.
fn validate_hand_size(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let number = |field: &str| scope.get(field).as_i64().unwrap_or(0);
    let (hand, queues) = (number("handSize"), number("queues"));
    if hand <= 0 || queues <= 0 {
        return;
    }
    let bits = ((queues as f64).log2() * hand as f64).ceil() as u32;
    let detail = if hand > queues {
        format!("should not be greater than queues ({queues})")
    } else if bits > HASH_BITS {
        format!("required entropy bits of deckSize {queues} and handSize {hand} should not be greater than {HASH_BITS}")
    } else {
        return;
    };
    errors.push(FieldError::invalid(scope.path.child("handSize"), hand, detail));
}

/// Checks that the mandatory FlowSchemas `exempt` and `catch-all` keep their fixed specs.
fn validate_mandatory_flow_schema(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let mut rule = value!({
        "resourceRules": [{ "verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "clusterScope": true, "namespaces": ["*"] }],
        "nonResourceRules": [{ "verbs": ["*"], "nonResourceURLs": ["*"] }]
    });
    let group = |name: &str| value!({ "kind": "Group", "group": { "name": name } });
    let fixed = match scope.value.str_at(&["metadata", "name"]) {
        "exempt" => {
            rule.set_path(&["subjects"], Value::List(vec![group("system:masters")]));
            value!({ "priorityLevelConfiguration": { "name": "exempt" }, "matchingPrecedence": 1, "rules": [(rule)] })
        }
        "catch-all" => {
            let everybody = ["system:unauthenticated", "system:authenticated"].map(group);
            rule.set_path(&["subjects"], Value::List(everybody.to_vec()));
            value!({
                "priorityLevelConfiguration": { "name": "catch-all" }, "matchingPrecedence": 10000,
                "distinguisherMethod": { "type": "ByUser" }, "rules": [(rule)]
            })
        }
        _ => return,
    };
    validate_fixed_spec(scope, &fixed, "", errors);
}

fn validate_mandatory_priority_level(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    match scope.value.str_at(&["metadata", "name"]) {
        "exempt" => {
            let mut fixed = value!({ "type": "Exempt" });
            if let Some(own) = scope.value.path(&["spec", "exempt"]) {
                fixed.set_path(&["exempt"], own.clone());
            }
            validate_fixed_spec(scope, &fixed, " except the 'spec.exempt' field", errors);
        }
        "catch-all" => {
            let fixed = value!({ "type": "Limited", "limited": {
                "nominalConcurrencyShares": 5, "limitResponse": { "type": "Reject" }, "lendablePercent": 0
            } });
            validate_fixed_spec(scope, &fixed, "", errors);
        }
        _ => {}
    }
}

fn validate_fixed_spec(scope: &Scope<'_>, fixed: &Value, exception: &str, errors: &mut Vec<FieldError>) {
    let spec = scope.get("spec");
    if !semantic_eq(spec, fixed) {
        let name = scope.value.str_at(&["metadata", "name"]);
        let detail = format!("spec of '{name}'{exception} must equal the fixed value");
        errors.push(FieldError::invalid(scope.path.child("spec"), spec.clone(), detail));
    }
}

fn missing_priority_level_cell(row: &Row<'_>) -> Value {
    let conditions = list(row.object.get("status").unwrap_or(&Value::Null), "conditions");
    let dangling = conditions.iter().find(|condition| text(condition, "type") == "Dangling");
    dangling.map_or("?", |condition| text(condition, "status")).into()
}
