//! Validating and mutating admission policies and their bindings: expressions, parameters and actions.
//!
//! Source: `pkg/apis/admissionregistration/validation`.

use std::collections::BTreeSet;

use knarr_cel::activation::Variables;
use knarr_cel::admission::Environment;
use knarr_cel::patch::PatchType;
use knarr_cel::{Type, escape};
use knarr_schema::custom::jsonpath::JsonPath;
use knarr_schema::library::Rule;
use knarr_schema::path::Path;
use knarr_schema::rules::immutable::semantic_eq;
use knarr_schema::rules::selector::Selector;
use knarr_schema::rules::{NULL, Scope};
use knarr_schema::table::Row;
use knarr_schema::{FieldError, Natives, check_format, formats, metadata};
use knarr_value::Value;

use crate::match_conditions::{to_field_error, validate_expression, validate_match_conditions};
use crate::{check_enum, format_as_go_struct, list, text};

pub const NATIVES: Natives = Natives {
    rules: &[
        ("mutatingOperations", Rule::Plain(validate_mutating_operations)),
        ("paramKind", Rule::Plain(validate_param_kind)),
        ("paramRef", Rule::Plain(validate_param_ref)),
        ("policyExpressions", Rule::Plain(validate_expressions)),
        ("policyFieldRef", Rule::Plain(validate_field_ref)),
        ("policyMutations", Rule::Plain(validate_mutations)),
        ("validationActions", Rule::Plain(validate_actions)),
    ],
    cells: &[("policy.params", param_kind_cell), ("policybinding.params", param_ref_cell)],
    ..Natives::NONE
};

const REASONS: [&str; 3] = ["Forbidden", "Invalid", "RequestEntityTooLarge"];
const ACTIONS: [&str; 3] = ["Audit", "Deny", "Warn"];
const ANNOTATIONS_MAX: usize = 20;
const ANNOTATION_BYTES_MAX: usize = 5 * 1024;

/// Validates the group, version and kind in `spec.paramKind`.
fn validate_param_kind(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let (api_version, kind) = (scope.text("apiVersion"), scope.text("kind"));
    let path = scope.path.child("apiVersion");
    let (group, version) = match api_version.split_once('/') {
        None => ("", api_version),
        Some(("", "")) => ("", ""),
        Some(parts) => parts,
    };
    if api_version.is_empty() {
        errors.push(FieldError::required(path, ""));
    } else if version.contains('/') {
        errors.push(FieldError::invalid(path, api_version, format!("unexpected GroupVersion string: {api_version}")));
    } else {
        let messages = formats::validate_dns1123_subdomain(group);
        if !group.is_empty() && !messages.is_empty() {
            errors.push(FieldError::invalid(path.as_str(), group, messages.join(",")));
        }
        let messages = formats::validate_dns1035_label(version);
        if version.is_empty() {
            errors.push(FieldError::invalid(path, api_version, "version must be specified"));
        } else if !messages.is_empty() {
            errors.push(FieldError::invalid(path, version, messages.join(",")));
        }
    }
    let messages = formats::validate_dns1035_label(&kind.to_lowercase());
    if kind.is_empty() {
        errors.push(FieldError::required(scope.path.child("kind"), ""));
    } else if !messages.is_empty() {
        let detail = format!("may have mixed case, but should otherwise match: {}", messages.join(","));
        errors.push(FieldError::invalid(scope.path.child("kind"), kind, detail));
    }
}

fn field_or_null<'v>(of: &'v Value, name: &str) -> &'v Value {
    of.get(name).unwrap_or(&NULL)
}

/// Compiles a policy's conditions and variables. Returns the CEL environment for the policy's other expressions.
fn validate_conditions_and_variables(
    scope: &Scope<'_>,
    is_mutating: bool,
    errors: &mut Vec<FieldError>,
) -> Environment {
    let (spec, path) = (scope.get("spec"), scope.path.field("spec"));
    let old = scope.old.map(|old| field_or_null(old, "spec"));
    let unchanged =
        |name: &str| old.is_some_and(|old| semantic_eq(field_or_null(old, name), field_or_null(spec, name)));
    let mut environment = Environment::new(!field_or_null(spec, "paramKind").is_null());
    if !(unchanged("paramKind") && unchanged("matchConditions")) {
        let conditions = field_or_null(spec, "matchConditions");
        validate_match_conditions(conditions, &environment, &path.field("matchConditions"), errors);
    }
    let mut variables = Variables::default();
    let declared = list(spec, "variables");
    if is_mutating || !declared.is_empty() {
        environment = environment.with_variables();
    }
    let here = path.field("variables");
    for (index, variable) in declared.iter().enumerate() {
        let here = here.index(index);
        let (name, source) = (text(variable, "name"), text(variable, "expression"));
        if name.trim().is_empty() {
            errors.push(FieldError::required(here.child("name"), "name is not specified"));
        } else if !is_identifier(name) {
            errors.push(FieldError::invalid(here.child("name"), name, "must be a valid CEL identifier"));
        }
        if source.trim().is_empty() {
            errors.push(FieldError::required(here.child("expression"), "expression is not specified"));
        } else if let Err(error) = &variables.add(name, source, &mut environment).expression {
            errors.push(to_field_error(source, error, here.child("expression")));
        }
    }
    environment
}

/// Compiles all CEL expressions of a MutatingAdmissionPolicy.
fn validate_mutations(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let environment = validate_conditions_and_variables(scope, true, errors).with_patch_types();
    let (mutations, path) = (list(scope.get("spec"), "mutations"), scope.path.field("spec.mutations"));
    if mutations.is_empty() {
        errors.push(FieldError::required(path.text(), "mutations must contain at least one item"));
    }
    for (index, mutation) in mutations.iter().enumerate() {
        validate_mutation(mutation, &environment, &path.index(index), errors);
    }
}

fn validate_mutation(mutation: &Value, environment: &Environment, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let name = text(mutation, "patchType");
    check_enum(name, &PatchType::ALL.map(PatchType::name), &path.field("patchType"), errors);
    let Some(patch_type) = PatchType::parse(name) else { return };
    let (patch, here) = (field_or_null(mutation, patch_type.field()), path.field(patch_type.field()));
    match text(patch, "expression").trim() {
        _ if patch.is_null() => {
            errors.push(FieldError::required(here.text(), format!("must be specified when patchType is {name}")))
        }
        "" => errors.push(FieldError::required(here.child("expression"), "")),
        source => {
            validate_expression(source, environment, &[patch_type.result_type()], here.child("expression"), errors)
        }
    }
    for other in PatchType::ALL.map(PatchType::field) {
        if other != patch_type.field() && !field_or_null(mutation, other).is_null() {
            let detail = format!("must not be specified when patchType is {name}");
            errors.push(FieldError::invalid(path.child(other), format!("{{{other}}}"), detail));
        }
    }
}

/// Rejects DELETE in the `resourceRules` of a mutating policy or binding, because a deletion has no object to change.
fn validate_mutating_operations(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    const OPERATIONS: [&str; 4] = ["*", "CONNECT", "CREATE", "UPDATE"];
    let given = scope.value.items().iter().flat_map(|rule| list(rule, "operations")).filter_map(Value::as_str);
    for operation in given.filter(|operation| !OPERATIONS.contains(operation)) {
        errors.push(FieldError::not_supported(scope.path.child("operations"), operation, &OPERATIONS));
    }
}

/// Compiles all CEL expressions of a ValidatingAdmissionPolicy.
fn validate_expressions(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let environment = validate_conditions_and_variables(scope, false, errors);
    let (spec, path) = (scope.get("spec"), scope.path.field("spec"));
    let (validations, annotations) = (list(spec, "validations"), list(spec, "auditAnnotations"));
    if validations.is_empty() && annotations.is_empty() {
        for name in ["validations", "auditAnnotations"] {
            let detail = "validations or auditAnnotations must contain at least one item";
            errors.push(FieldError::required(path.child(name), detail));
        }
        return;
    }
    let here = path.field("validations");
    for (index, one) in validations.iter().enumerate() {
        check_validation_rule(one, &environment, &here.index(index), errors);
    }
    let here = path.field("auditAnnotations");
    if annotations.len() > ANNOTATIONS_MAX {
        let fields = [("Key", "key", "".into()), ("ValueExpression", "valueExpression", "".into())];
        let shown = annotations.iter().map(|one| format_as_go_struct(one, &fields)).collect::<Value>();
        let detail = format!("must not have more than {ANNOTATIONS_MAX} auditAnnotations");
        errors.push(FieldError::invalid(here.text(), shown, detail));
    }
    let mut keys = BTreeSet::new();
    for (index, one) in annotations.iter().enumerate() {
        let here = here.index(index);
        validate_audit_annotation(one, metadata::name(scope.value), &environment, &here, errors);
        if !keys.insert(text(one, "key")) {
            errors.push(FieldError::duplicate(here.child("key"), text(one, "key")));
        }
    }
}

fn is_identifier(name: &str) -> bool {
    !name.starts_with(|c: char| c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        && !escape::is_reserved(name)
}

fn check_validation_rule(one: &Value, environment: &Environment, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let (source, message, computed) = (text(one, "expression"), text(one, "message"), text(one, "messageExpression"));
    const EMPTY: &str = "must be non-empty if specified";
    if source.trim().is_empty() {
        errors.push(FieldError::required(path.child("expression"), "expression is not specified"));
    } else {
        validate_expression(source, environment, &[Type::Bool], path.child("expression"), errors);
    }
    if !computed.trim().is_empty() {
        // Message expressions cannot use the authorizer.
        let environment = environment.without_authorizer();
        validate_expression(computed, &environment, &[Type::Str], path.child("messageExpression"), errors);
    } else if !computed.is_empty() {
        errors.push(FieldError::invalid(path.child("messageExpression"), computed, EMPTY));
    }
    if !message.is_empty() && message.trim().is_empty() {
        errors.push(FieldError::invalid(path.child("message"), message, EMPTY));
    } else if message.trim().contains(['\n', '\r']) {
        errors.push(FieldError::invalid(path.child("message"), message, "must not contain line breaks"));
    }
    if let Some(reason) = one.get("reason").and_then(Value::as_str).filter(|reason| !REASONS.contains(reason)) {
        errors.push(FieldError::not_supported(path.child("reason"), reason, &REASONS));
    }
}

/// Validates an audit annotation. `policy` is the policy's name, which is the prefix of the annotation's full key.
fn validate_audit_annotation(
    one: &Value,
    policy: &str,
    environment: &Environment,
    path: &Path<'_>,
    errors: &mut Vec<FieldError>,
) {
    let (key, source) = (text(one, "key"), text(one, "valueExpression"));
    if policy.is_empty() {
        errors.push(FieldError::invalid(path.child("key"), key, "requires metadata.name be non-empty"));
    } else {
        let prefixed_key = format!("{policy}/{key}");
        check_format(formats::validate_qualified_name, &prefixed_key, &path.field("key"), errors);
    }
    let (here, trimmed) = (path.child("valueExpression"), source.trim());
    if trimmed.is_empty() {
        errors.push(FieldError::required(here, "valueExpression is not specified"));
    } else if trimmed.len() > ANNOTATION_BYTES_MAX {
        errors.push(FieldError::required(here, format!("must not exceed {ANNOTATION_BYTES_MAX} bytes in length")));
    } else if let Err(error) = environment.compile(trimmed, &[Type::Str, Type::Null]) {
        errors.push(to_field_error(source, &error, here));
    }
}

/// Validates a binding's `spec.paramRef`, which selects parameters either by name or by labels.
fn validate_param_ref(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let (name, path) = (scope.text("name"), scope.path);
    let selected = !scope.get("selector").is_null();
    let exclusive = "name and selector are mutually exclusive";
    check_format(formats::validate_path_segment, name, &path.field("name"), errors);
    if !name.is_empty() && selected {
        errors.push(FieldError::forbidden(path.child("name"), exclusive));
    }
    if selected {
        let selector = path.field("selector");
        let inner = Scope { value: scope.get("selector"), old: None, path: &selector, ..*scope };
        Selector::default().run(&inner, errors);
        if !name.is_empty() {
            errors.push(FieldError::forbidden(selector.text(), exclusive));
        }
    } else if name.is_empty() {
        errors.push(FieldError::required(path.text(), "one of name or selector must be specified"));
    }
    let action = scope.text("parameterNotFoundAction");
    check_enum(action, &["Deny", "Allow"], &path.field("parameterNotFoundAction"), errors);
}

/// Validates a binding's `spec.validationActions`.
fn validate_actions(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let mut seen = BTreeSet::new();
    for (index, action) in scope.value.items().iter().enumerate() {
        let (action, place) = (action.as_str().unwrap_or(""), scope.path.index(index).text());
        if !ACTIONS.contains(&action) {
            errors.push(FieldError::not_supported(place.as_str(), action, &ACTIONS));
        }
        if !seen.insert(action) {
            errors.push(FieldError::duplicate(place, action));
        }
    }
    if seen.contains("Deny") && seen.contains("Warn") {
        let detail = "must not contain both Deny and Warn (repeating the same validation failure information in the API \
                      response and headers serves no purpose)";
        errors.push(FieldError::invalid(scope.path.text(), scope.value.clone(), detail));
    }
    if seen.is_empty() {
        errors.push(FieldError::required(scope.path.text(), ""));
    }
}

/// Validates the `fieldRef` of a type checking warning.
fn validate_field_ref(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let given = scope.value.as_str().unwrap_or("").trim();
    if given.is_empty() {
        errors.push(FieldError::required(scope.path.text(), ""));
    } else if JsonPath::parse(&format!(".{}", given.trim_start_matches('.'))).is_none() {
        let open = given.rfind('[') > given.rfind(']');
        let why = if open { "unterminated array" } else { "unrecognized character in action" };
        errors.push(FieldError::invalid(scope.path.text(), given, format!("invalid JSONPath: {why}")));
    }
}

fn param_kind_cell(row: &Row<'_>) -> Value {
    match row.object.path(&["spec", "paramKind"]).filter(|kind| !kind.is_null()) {
        Some(kind) => format!("{}/{}", text(kind, "apiVersion"), text(kind, "kind")).into(),
        None => "<unset>".into(),
    }
}

fn param_ref_cell(row: &Row<'_>) -> Value {
    let Some(given) = row.object.path(&["spec", "paramRef"]).filter(|given| !given.is_null()) else {
        return "<unset>".into();
    };
    match (text(given, "name"), text(given, "namespace"), given.get("selector")) {
        ("", _, Some(selector @ Value::Map(_))) => format_selector(selector).into(),
        ("", _, _) => "<unset>".into(),
        (name, "", _) => format!("*/{name}").into(),
        (name, namespace, _) => format!("{namespace}/{name}").into(),
    }
}

/// Formats a LabelSelector like the `String` method of Go's generated protobuf code.
fn format_selector(selector: &Value) -> String {
    let labels = selector.get("matchLabels").and_then(Value::as_map).into_iter().flatten();
    let mut labels: Vec<String> =
        labels.map(|(key, value)| format!("{key}: {},", value.as_str().unwrap_or(""))).collect();
    labels.sort();
    let terms = list(selector, "matchExpressions").iter().map(|term| {
        let values: Vec<&str> = list(term, "values").iter().filter_map(Value::as_str).collect();
        let (key, operator, values) = (text(term, "key"), text(term, "operator"), values.join(" "));
        format!("LabelSelectorRequirement{{Key:{key},Operator:{operator},Values:[{values}],}},")
    });
    let (labels, terms) = (labels.concat(), terms.collect::<String>());
    format!(
        "&LabelSelector{{MatchLabels:map[string]string{{{labels}}},MatchExpressions:[]LabelSelectorRequirement{{{terms}}},}}"
    )
}
