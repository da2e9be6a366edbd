//! authorization.k8s.io: SelfSubjectAccessReview, SubjectAccessReview and LocalSubjectAccessReview, which ask whether a
//! user may do something, and SelfSubjectRulesReview, which lists all of a user's permissions.

use knarr_authz::{Attributes, Decision, Target, node_of};
use knarr_base::User;
use knarr_machinery::{Cause, Status};
use knarr_value::{FieldSelector, Value, value};

use super::{Route, check_namespace, param, string_list};
use crate::cold::ColdRequest;
use crate::gateway::Gateway;

const GROUP: &str = "authorization.k8s.io";
const VERSION: &str = "authorization.k8s.io/v1";

pub const ROUTES: &[Route] = &[
    ("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", VERSION, "SelfSubjectAccessReview", review_self),
    ("/apis/authorization.k8s.io/v1/subjectaccessreviews", VERSION, "SubjectAccessReview", review_subject),
    (
        "/apis/authorization.k8s.io/v1/namespaces/{namespace}/localsubjectaccessreviews",
        VERSION,
        "LocalSubjectAccessReview",
        review_local_subject,
    ),
    ("/apis/authorization.k8s.io/v1/selfsubjectrulesreviews", VERSION, "SelfSubjectRulesReview", review_rules),
];

fn review_self(gateway: &Gateway, request: &ColdRequest, review: &mut Value) -> Result<(), Status> {
    fill_decision(gateway, &request.user, review)
}

fn review_subject(gateway: &Gateway, _: &ColdRequest, review: &mut Value) -> Result<(), Status> {
    fill_decision(gateway, &parse_subject(review)?, review)
}

fn review_local_subject(gateway: &Gateway, request: &ColdRequest, review: &mut Value) -> Result<(), Status> {
    let namespace = param(request, "namespace");
    check_namespace(review, namespace)?;
    validate_attributes(review)?;
    let user = parse_subject(review)?;
    if let Some(path) = review.path(&["spec", "nonResourceAttributes"]) {
        let wrong = format!("{}: disallowed on this kind of request", format_path_attributes(path));
        return Err(invalid_field_error("spec.nonResourceAttributes", &wrong));
    }
    let asked = review.str_at(&["spec", "resourceAttributes", "namespace"]);
    if asked != namespace {
        let wrong = format!("Invalid value: \"{asked}\": must match metadata.namespace");
        return Err(invalid_field_error("spec.resourceAttributes.namespace", &wrong));
    }
    review.set_path(&["metadata", "namespace"], namespace);
    fill_decision(gateway, &user, review)
}

fn invalid_field_error(field: &str, message: &str) -> Status {
    // Leave the kind empty, as in Kubernetes' message. Kubernetes clears the kind when it decodes the object.
    Status::invalid(GROUP, "", "", vec![Cause::invalid_value(field, message)])
}

/// Formats a review's non-resource attributes for an error message, with the field names of the Go struct.
fn format_path_attributes(path: &Value) -> String {
    let go = value!({ "Path": (path.str_at(&["path"])), "Verb": (path.str_at(&["verb"])) });
    format!("Invalid value: {go}")
}

/// The user in a review.
fn parse_subject(review: &Value) -> Result<User, Status> {
    let at = |field: &str| review.path(&["spec", field]);
    let text = |field: &str| review.str_at(&["spec", field]).to_owned();
    let user = User {
        name: text("user"),
        uid: text("uid"),
        groups: string_list(at("groups")),
        extra: at("extra")
            .and_then(Value::as_map)
            .into_iter()
            .flat_map(|extra| extra.iter().map(|(key, values)| (key.to_string(), string_list(Some(values)))))
            .collect(),
    };
    if user.name.is_empty() && user.groups.is_empty() {
        return Err(invalid_field_error(
            "spec.user",
            "Invalid value: \"\": at least one of user or group must be specified",
        ));
    }
    Ok(user)
}

/// Checks that the review names either a resource or a path.
fn validate_attributes(review: &Value) -> Result<(), Status> {
    let resource = review.path(&["spec", "resourceAttributes"]);
    let shown = match (resource, review.path(&["spec", "nonResourceAttributes"])) {
        (Some(_), Some(path)) => format_path_attributes(path),
        (None, None) => "Invalid value: null".to_owned(),
        _ => return Ok(()),
    };
    let wrong = format!("{shown}: exactly one of nonResourceAttributes or resourceAttributes must be specified");
    Err(invalid_field_error("spec", &wrong))
}

fn fill_decision(gateway: &Gateway, user: &User, review: &mut Value) -> Result<(), Status> {
    validate_attributes(review)?;
    let path = review.path(&["spec", "nonResourceAttributes"]);
    let asked = path.or_else(|| review.path(&["spec", "resourceAttributes"])).unwrap_or(&Value::Null);
    let text = |field: &str| asked.str_at(&[field]);
    let selected_node = asked.get("fieldSelector").and_then(selected_node);
    let target = match path {
        Some(_) => Target::Path(text("path")),
        None => Target::Resource {
            group: text("group"),
            resource: text("resource"),
            subresource: text("subresource"),
            namespace: text("namespace"),
            name: text("name"),
            node_name: selected_node.as_deref(),
        },
    };
    let attributes = Attributes { verb: text("verb"), target };
    let (allowed, reason) = match gateway.authorizer.authorize(user, &attributes) {
        Decision::Allowed => (true, gateway.authorizer.explain(user, &attributes).unwrap_or_default()),
        Decision::Denied(reason) => (false, reason),
    };
    let mut status = value!({ "allowed": allowed });
    if !reason.is_empty() {
        status.set_path(&["reason"], reason);
    }
    set_status(review, status);
    Ok(())
}

/// Returns the node name that a review's field selector requires. An invalid selector is ignored. That is safe, because
/// a selector only narrows a request.
fn selected_node(selector: &Value) -> Option<String> {
    const FIELD: &str = "spec.nodeName";
    let requirements = selector.get("requirements").and_then(Value::as_list).unwrap_or_default();
    if requirements.is_empty() {
        return FieldSelector::parse(selector.str_at(&["rawSelector"])).ok()?.required_value(FIELD).map(str::to_owned);
    }
    let of_node = requirements.iter().filter(|one| one.str_at(&["key"]) == FIELD && one.str_at(&["operator"]) == "In");
    of_node.map(|one| string_list(one.get("values"))).find(|values| values.len() == 1)?.pop()
}

pub fn set_status(review: &mut Value, status: Value) {
    if review.path(&["metadata"]).is_none() {
        review.set_path(&["metadata"], value!({}));
    }
    review.set_path(&["status"], status);
}

fn review_rules(gateway: &Gateway, request: &ColdRequest, review: &mut Value) -> Result<(), Status> {
    let namespace = review.str_at(&["spec", "namespace"]).to_owned();
    if namespace.is_empty() {
        return Err(Status::bad_request("no namespace on request"));
    }
    let (mut resources, mut paths) = (Vec::new(), Vec::new());
    for rule in gateway.authorizer.rules_for(&request.user, &namespace) {
        let rules = if rule.urls.is_empty() { &mut resources } else { &mut paths };
        rules.push(rule.to_value());
    }
    let is_node = node_of(&request.user).is_some();
    let mut status = value!({
        "resourceRules": (Value::List(resources)),
        "nonResourceRules": (Value::List(paths)),
        "incomplete": is_node
    });
    if is_node {
        status.set_path(&["evaluationError"], "node authorizer does not support user rule resolution");
    }
    set_status(review, status);
    Ok(())
}
