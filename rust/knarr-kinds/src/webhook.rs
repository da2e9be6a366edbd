//! Validates webhook configurations: names, rules and client configuration.

use std::collections::BTreeSet;

use knarr_cel::url;
use knarr_schema::library::Rule;
use knarr_schema::path::Path;
use knarr_schema::rules::Scope;
use knarr_schema::{FieldError, Natives, check_format, formats};
use knarr_value::Value;

use crate::{list, text};

pub const NATIVES: Natives = Natives {
    rules: &[
        ("admissionRule", Rule::Plain(validate_admission_rule)),
        ("reviewVersions", Rule::Plain(validate_review_versions)),
        ("webhookClient", Rule::Plain(validate_client_config)),
        ("webhookExclusions", Rule::Plain(warn_about_reviews)),
        ("webhookName", Rule::Plain(validate_webhook_name)),
    ],
    ..Natives::NONE
};

const OPERATIONS: [&str; 5] = ["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];
const REVIEW_VERSIONS: &str = "v1, v1beta1";

/// Checks that a webhook's name is a domain with at least three segments.
fn validate_webhook_name(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let (path, name) = (scope.path.text(), scope.value.as_str().unwrap_or(""));
    let invalid = formats::validate_dns1123_subdomain(name);
    if name.is_empty() {
        errors.push(FieldError::required(path, ""));
    } else if !invalid.is_empty() {
        errors.push(FieldError::invalid(path, name, invalid.join(",")));
    } else if name.split('.').count() < 3 {
        let detail = "should be a domain with at least three segments separated by dots";
        errors.push(FieldError::invalid(path, name, detail));
    }
}

fn string_list<'v>(value: &'v Value, field: &str) -> Vec<&'v str> {
    list(value, field).iter().map(|one| one.as_str().unwrap_or("")).collect()
}

/// Warns about a rule that names token or access reviews, because reviews are never sent to webhooks.
fn warn_about_reviews(scope: &Scope<'_>, warnings: &mut Vec<FieldError>) {
    let (groups, mut seen) = (string_list(scope.value, "apiGroups"), BTreeSet::new());
    for resource in string_list(scope.value, "resources") {
        let group = match resource {
            "selfsubjectreviews" | "tokenreviews" => "authentication.k8s.io",
            "localsubjectaccessreviews"
            | "selfsubjectaccessreviews"
            | "selfsubjectrulesreviews"
            | "subjectaccessreviews" => "authorization.k8s.io",
            _ => continue,
        };
        if seen.insert(resource) && groups.contains(&group) {
            let detail =
                format!("{resource}.{group} is excluded from admission webhooks; this rule will have no effect");
            warnings.push(FieldError::forbidden(scope.path.text(), detail));
        }
    }
}

/// Validates an item of a webhook's `rules` or a policy's `resourceRules`.
fn validate_admission_rule(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let (rule, path) = (scope.value, scope.path);
    validate_wildcard(rule, "operations", "operations", path, errors);
    for (index, operation) in string_list(rule, "operations").into_iter().enumerate() {
        if !OPERATIONS.contains(&operation) {
            let place = path.field("operations").index(index).text();
            errors.push(FieldError::not_supported(place, operation, &OPERATIONS));
        }
    }
    validate_wildcard(rule, "apiGroups", "API groups", path, errors);
    validate_wildcard(rule, "apiVersions", "API versions", path, errors);
    for (index, version) in string_list(rule, "apiVersions").into_iter().enumerate() {
        if version.is_empty() {
            errors.push(FieldError::required(path.field("apiVersions").index(index).text(), ""));
        }
    }
    validate_resource_patterns(rule, &path.field("resources"), errors);
    let scopes = ["*", "Cluster", "Namespaced"];
    if !scopes.contains(&text(rule, "scope")) {
        errors.push(FieldError::not_supported(path.child("scope"), text(rule, "scope"), &scopes));
    }
}

/// Checks that a list is not empty, and that `*`, if present, is its only item.
fn validate_wildcard(rule: &Value, field: &str, others: &str, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let given = string_list(rule, field);
    if given.is_empty() {
        errors.push(FieldError::required(path.child(field), ""));
    }
    if given.len() > 1 && given.contains(&"*") {
        let detail = format!("if '*' is present, must not specify other {others}");
        errors.push(FieldError::invalid(path.child(field), Value::List(list(rule, field).to_vec()), detail));
    }
}

/// Checks that no resource pattern (`pods`, `pods/log`, `pods/*`, `*/scale`, `*`, `*/*`) covers another.
fn validate_resource_patterns(rule: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let given = string_list(rule, "resources");
    if given.is_empty() {
        errors.push(FieldError::required(path.text(), ""));
    }
    let (mut with_any_subresource, mut of_any_resource) = (BTreeSet::new(), BTreeSet::new());
    // Among the patterns without a subresource, whether the last one is a name rather than `*`. As in Kubernetes, only
    // that last pattern is checked for an overlap with `*`.
    let mut names_resource = false;
    for (index, one) in given.iter().enumerate() {
        let place = || path.index(index).text();
        if one.is_empty() {
            errors.push(FieldError::required(place(), ""));
            continue;
        }
        let Some((resource, subresource)) = one.split_once('/') else {
            names_resource = *one != "*";
            continue;
        };
        if with_any_subresource.contains(resource) {
            let detail = format!("if '{resource}/*' is present, must not specify {one}");
            errors.push(FieldError::invalid(place(), *one, detail));
        }
        if of_any_resource.contains(subresource) {
            let detail = format!("if '*/{subresource}' is present, must not specify {one}");
            errors.push(FieldError::invalid(place(), *one, detail));
        }
        if subresource == "*" {
            with_any_subresource.insert(resource);
        }
        if resource == "*" {
            of_any_resource.insert(subresource);
        }
    }
    let mut overlap = |detail: &str| {
        errors.push(FieldError::invalid(path.text(), Value::List(list(rule, "resources").to_vec()), detail));
    };
    if given.len() > 1 && given.contains(&"*/*") {
        overlap("if '*/*' is present, must not specify other resources");
    }
    if given.contains(&"*") && names_resource {
        overlap("if '*' is present, must not specify other resources without subresources");
    }
}

/// Checks that a webhook accepts at least one AdmissionReview version that knarr supports.
fn validate_review_versions(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let (given, path) = (scope.value.items(), scope.path);
    if given.is_empty() {
        errors.push(FieldError::required(path.text(), format!("must specify one of {REVIEW_VERSIONS}")));
        return;
    }
    check_review_versions(scope.value, path, true, errors);
}

/// Validates review versions. If `known` is set, this server must support at least one of them.
pub(crate) fn check_review_versions(versions: &Value, path: &Path<'_>, known: bool, errors: &mut Vec<FieldError>) {
    let mut seen = BTreeSet::new();
    for (index, version) in versions.items().iter().enumerate() {
        let (version, place) = (version.as_str().unwrap_or(""), path.index(index).text());
        if !seen.insert(version) {
            errors.push(FieldError::invalid(place, version, "duplicate version"));
            continue;
        }
        check_format(formats::validate_dns1035_label, version, &path.index(index), errors);
    }
    if known && !has_known_version(versions) {
        let detail = format!("must include at least one of {REVIEW_VERSIONS}");
        errors.push(FieldError::invalid(path.text(), versions.clone(), detail));
    }
}

pub(crate) fn has_known_version(versions: &Value) -> bool {
    let mut given = versions.items().iter().filter_map(Value::as_str);
    given.any(|version| REVIEW_VERSIONS.split(", ").any(|known| known == version))
}

/// Checks that `clientConfig` has either a valid URL or a valid Service.
fn validate_client_config(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    check_client_config(scope.value, scope.path, errors);
}

pub(crate) fn check_client_config(config: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let service = config.get("service").filter(|service| !service.is_null());
    match (config.get("url").and_then(Value::as_str), service) {
        (Some(url), None) => check_url(url, &path.child("url"), errors),
        (None, Some(service)) => check_service_reference(service, &path.field("service"), errors),
        _ => errors.push(FieldError::required(path.text(), "exactly one of url or service is required")),
    }
}

fn check_url(given: &str, path: &str, errors: &mut Vec<FieldError>) {
    const FORMAT_HINT: &str = "; desired format: https://host[/path]";
    let url = match url::parse_reference(given) {
        Ok(url) => url,
        Err(why) => {
            errors.push(FieldError::required(path, format!("url must be a valid URL: {why}{FORMAT_HINT}")));
            return;
        }
    };
    let mut invalid = |value: &str, detail: String| errors.push(FieldError::invalid(path, value, detail));
    if url.scheme != "https" {
        invalid(&url.scheme, format!("'https' is the only allowed URL scheme{FORMAT_HINT}"));
    }
    if url.host.is_empty() {
        invalid("", format!("host must be specified{FORMAT_HINT}"));
    }
    if let Some(user) = &url.user {
        invalid(user, "user information is not permitted in the URL".to_owned());
    }
    if !url.fragment.is_empty() {
        invalid(&url.fragment, "fragments are not permitted in the URL".to_owned());
    }
    if let Some(query) = url.query.as_ref().filter(|query| !query.is_empty()) {
        invalid(query, "query parameters are not permitted in the URL".to_owned());
    }
}

fn check_service_reference(service: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    // Kubernetes swaps the field paths of a missing name and a missing namespace.
    for (missing, reported) in [("namespace", "name"), ("name", "namespace")] {
        if text(service, missing).is_empty() {
            errors.push(FieldError::required(path.child(reported), ""));
        }
    }
    let port = service.get("port").and_then(Value::as_i64).unwrap_or(0);
    if !(1..=65535).contains(&port) {
        let detail = "port is not valid: must be between 1 and 65535, inclusive";
        errors.push(FieldError::invalid(path.child("port"), port, detail));
    }
    let given = text(service, "path");
    if given.is_empty() || given == "/" {
        return;
    }
    let mut invalid = |detail: String| errors.push(FieldError::invalid(path.child("path"), given, detail));
    if given == "//" {
        return invalid("segment[0] may not be empty".to_owned());
    }
    if !given.starts_with('/') {
        invalid("must start with a '/'".to_owned());
    }
    // Skip the first character even if it is not a slash, as Kubernetes does.
    let mut rest = given.chars();
    rest.next();
    let rest = rest.as_str();
    for (index, segment) in rest.trim_suffix('/').split('/').enumerate() {
        if segment.is_empty() {
            invalid(format!("segment[{index}] may not be empty"));
            continue;
        }
        for why in formats::validate_dns1123_subdomain(segment) {
            invalid(format!("segment[{index}]: {why}"));
        }
    }
}
