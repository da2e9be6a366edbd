//! The `Status` object: every error that a client can get, and the `Success` of a delete, with Kubernetes' texts.
//!
//! All texts of the core are in this file; Python's `errors.py` mirrors them. The constructors correspond to those in
//! `k8s.io/apimachinery/pkg/api/errors/errors.go`. So clients work as they do with kube-apiserver, whether they check
//! `reason` and `details` or, like many scripts, match on the text.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;

use knarr_base::limits::CAUSES_MAX;
use knarr_value::Value;
use knarr_value::json;

/// One entry of `details.causes`: an error in a field.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cause {
    /// `FieldValueInvalid`, `FieldManagerConflict`, `NamespaceTerminating` ...; may be empty.
    pub reason: String,
    pub message: String,
    /// A path such as `spec.containers[0].image`; may be empty.
    pub field: String,
}

impl Cause {
    /// Creates a cause with the reason `FieldValueInvalid`.
    pub fn invalid_value(field: &str, message: impl Into<String>) -> Self {
        Self { reason: "FieldValueInvalid".to_owned(), message: message.into(), field: field.to_owned() }
    }
}

/// The `details` of a Status. In most errors, `kind` holds the resource: a lower-case plural.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Details {
    pub name: String,
    pub group: String,
    pub kind: String,
    pub uid: String,
    pub causes: Vec<Cause>,
    pub retry_after_seconds: u32,
}

/// A Status object. `code` is the HTTP code of the response.
#[derive(Clone, Debug, Default, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Status {
    pub code: u16,
    /// Whether `status` is `Success` rather than `Failure`.
    pub success: bool,
    pub reason: Cow<'static, str>,
    pub message: String,
    pub details: Option<Box<Details>>,
    /// `metadata.continue`: the token with which an expired list can continue. Empty in every other Status.
    pub continue_token: String,
    /// Warnings that were collected before the request failed. They are sent as headers.
    pub warnings: Vec<String>,
}

/// The name of a resource in errors: `pods`, `deployments.apps`.
#[derive(Clone, Copy, Debug)]
pub struct Resource<'a> {
    pub group: &'a str,
    pub plural: &'a str,
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.plural)?;
        if !self.group.is_empty() {
            write!(f, ".{}", self.group)?;
        }
        Ok(())
    }
}

impl Status {
    fn failure(code: u16, reason: &'static str, message: String, details: Option<Details>) -> Self {
        Self { code, reason: reason.into(), message, details: details.map(Box::new), ..Self::default() }
    }

    fn for_resource(code: u16, reason: &'static str, resource: Resource<'_>, name: &str, message: String) -> Self {
        let details = Details {
            name: name.to_owned(),
            group: resource.group.to_owned(),
            kind: resource.plural.to_owned(),
            ..Details::default()
        };
        Self::failure(code, reason, message, Some(details))
    }

    /// Parses a failure Status from an external source, such as a webhook.
    pub fn from_value(status: &Value) -> Self {
        let text = |at: &Value, field: &str| at.str_at(&[field]).to_owned();
        let number = |at: &Value, field: &str| at.get(field).and_then(Value::as_i64).unwrap_or(0);
        let cause = |cause: &Value| Cause {
            reason: text(cause, "reason"),
            message: text(cause, "message"),
            field: text(cause, "field"),
        };
        let details = status.get("details").filter(|details| !details.is_null()).map(|details| Details {
            name: text(details, "name"),
            group: text(details, "group"),
            kind: text(details, "kind"),
            uid: text(details, "uid"),
            causes: details.get("causes").and_then(Value::as_list).unwrap_or_default().iter().map(cause).collect(),
            retry_after_seconds: number(details, "retryAfterSeconds").try_into().unwrap_or(0),
        });
        let code = u16::try_from(number(status, "code")).ok().filter(|code| (400..600).contains(code)).unwrap_or(500);
        Self { reason: text(status, "reason").into(), ..Self::failure(code, "", text(status, "message"), details) }
    }

    /// The `Success` response to a delete that removed the object.
    pub fn deleted(resource: Resource<'_>, name: &str, uid: &str) -> Self {
        let mut status = Self::for_resource(200, "", resource, name, String::new());
        status.details.get_or_insert_default().uid = uid.to_owned();
        Self { success: true, ..status }
    }

    /// The `Success` response (201) to a Binding.
    pub fn created() -> Self {
        Self { code: 201, success: true, ..Self::default() }
    }

    pub fn not_found(resource: Resource<'_>, name: &str) -> Self {
        Self::for_resource(404, "NotFound", resource, name, format!("{resource} \"{name}\" not found"))
    }

    /// 404 for an unknown path, with kube-apiserver's text.
    pub fn no_such_path() -> Self {
        Self::failure(
            404,
            "NotFound",
            "the server could not find the requested resource".to_owned(),
            Some(Details::default()),
        )
    }

    /// 405 for a path that does not support the method.
    pub fn no_such_method() -> Self {
        let message = "the server does not allow this method on the requested resource".to_owned();
        Self::failure(405, "MethodNotAllowed", message, Some(Details::default()))
    }

    /// 406 if no accepted media type is supported. `available` lists the supported types, comma-separated.
    pub fn no_such_representation(available: &str) -> Self {
        let message = format!("406: Not Acceptable\n\nAvailable representations: {available}");
        Self::failure(406, "NotAcceptable", message, Some(Details::default()))
    }

    pub fn already_exists(resource: Resource<'_>, name: &str) -> Self {
        Self::for_resource(409, "AlreadyExists", resource, name, format!("{resource} \"{name}\" already exists"))
    }

    /// 409 if every name tried for a generateName already exists.
    pub fn generate_name_conflict(resource: Resource<'_>, name: &str) -> Self {
        let mut status = Self::already_exists(resource, name);
        status.message.push_str(", the server was not able to generate a unique name for the object");
        status.retry_after(1);
        status
    }

    pub fn unauthorized() -> Self {
        Self::failure(401, "Unauthorized", "Unauthorized".to_owned(), None)
    }

    /// 403, with `why` appended after ` is forbidden: `.
    pub fn forbidden(resource: Resource<'_>, name: &str, why: impl fmt::Display) -> Self {
        let message = if resource.plural.is_empty() {
            format!("forbidden: {why}")
        } else if name.is_empty() {
            format!("{resource} is forbidden: {why}")
        } else {
            format!("{resource} \"{name}\" is forbidden: {why}")
        };
        Self::for_resource(403, "Forbidden", resource, name, message)
    }

    /// A conflict with the stored object. `why` follows `Operation cannot be fulfilled on pods "x": `.
    pub fn conflict(resource: Resource<'_>, name: &str, why: impl fmt::Display) -> Self {
        Self::for_resource(
            409,
            "Conflict",
            resource,
            name,
            format!("Operation cannot be fulfilled on {resource} \"{name}\": {why}"),
        )
    }

    /// 409 for a write based on an outdated resourceVersion.
    pub fn stale_version_conflict(resource: Resource<'_>, name: &str) -> Self {
        Self::conflict(
            resource,
            name,
            "the object has been modified; please apply your changes to the latest version and try again",
        )
    }

    /// 409 for a write that a former leader decided on. That decision may be outdated.
    pub fn stale_leader_conflict(why: impl fmt::Display) -> Self {
        Self::failure(409, "Conflict", format!("Operation cannot be fulfilled: {why}"), Some(Details::default()))
    }

    /// 409 for a server-side apply that would change other managers' fields.
    pub fn apply_conflict(message: String, causes: Vec<Cause>) -> Self {
        Self::failure(409, "Conflict", message, Some(Details { causes, ..Details::default() }))
    }

    pub fn expired(message: impl Into<String>) -> Self {
        Self::failure(410, "Expired", message.into(), None)
    }

    /// 410 for a watch or list whose revision has been compacted.
    pub fn revision_too_old(asked: u64, oldest: u64) -> Self {
        Self::expired(format!("too old resource version: {asked} ({oldest})"))
    }

    /// 504 for a revision that does not exist yet.
    pub fn too_large_revision(asked: u64, current: u64) -> Self {
        let mut status = Self::timeout(format!("Too large resource version: {asked}, current: {current}"));
        status.retry_after(1);
        status.with_cause("ResourceVersionTooLarge", "Too large resource version", "")
    }

    /// 422 for an invalid object. `kind` is `Pod`, not `pods`. The message joins the distinct causes like Go's
    /// aggregate error, in brackets if there are several.
    pub fn invalid(group: &str, kind: &str, name: &str, mut causes: Vec<Cause>) -> Self {
        let omitted = causes.len().saturating_sub(CAUSES_MAX);
        causes.truncate(CAUSES_MAX);
        let mut seen = BTreeSet::new();
        let mut texts: Vec<String> = Vec::with_capacity(causes.len());
        for cause in &causes {
            let text = if cause.field.is_empty() {
                cause.message.clone()
            } else {
                format!("{}: {}", cause.field, cause.message)
            };
            if seen.insert(text.clone()) {
                texts.push(text);
            }
        }
        if omitted > 0 {
            texts.push(format!("and {omitted} more"));
        }
        let kind_name = if group.is_empty() { kind.to_owned() } else { format!("{kind}.{group}") };
        let message = match texts.as_slice() {
            [] => format!("{kind_name} \"{name}\" is invalid"),
            [one] => format!("{kind_name} \"{name}\" is invalid: {one}"),
            many => format!("{kind_name} \"{name}\" is invalid: [{}]", many.join(", ")),
        };
        let details = Details {
            name: name.to_owned(),
            group: group.to_owned(),
            kind: kind.to_owned(),
            causes,
            ..Details::default()
        };
        Self::failure(422, "Invalid", message, Some(details))
    }

    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::failure(400, "BadRequest", message.into(), None)
    }

    pub fn too_many_requests(message: impl Into<String>, retry_after_seconds: u32) -> Self {
        Self::failure(
            429,
            "TooManyRequests",
            message.into(),
            Some(Details { retry_after_seconds, ..Details::default() }),
        )
    }

    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::failure(503, "ServiceUnavailable", message.into(), None)
    }

    pub fn method_not_supported(resource: Resource<'_>, action: &str) -> Self {
        let message = format!("{action} is not supported on resources of kind \"{resource}\"");
        Self::for_resource(405, "MethodNotAllowed", resource, "", message)
    }

    pub fn server_timeout(resource: Resource<'_>, operation: &str, retry_after_seconds: u32) -> Self {
        let message = format!(
            "The {operation} operation against {resource} could not be completed at this time, please try again."
        );
        let mut status = Self::for_resource(500, "ServerTimeout", resource, operation, message);
        status.retry_after(retry_after_seconds);
        status
    }

    pub fn internal(why: impl fmt::Display) -> Self {
        Self::other(500, "InternalError", format!("Internal error occurred: {why}")).with_cause("", why.to_string(), "")
    }

    /// A 500 that Kubernetes does not classify: without a reason, and with only the text.
    pub fn internal_without_reason(message: impl Into<String>) -> Self {
        Self::failure(500, "", message.into(), None)
    }

    /// 500 for a value or transaction too large for the store, with etcd's text, as in Kubernetes.
    pub fn too_large_for_store() -> Self {
        Self::internal_without_reason("etcdserver: request is too large")
    }

    /// An error with any code, reason and text, for patches and admission plugins.
    pub fn other(code: u16, reason: &'static str, message: impl Into<String>) -> Self {
        Self::failure(code, reason, message.into(), None)
    }

    /// 415 for an unknown patch type.
    pub fn unsupported_patch() -> Self {
        let details = Some(Details::default());
        Self::failure(415, "UnsupportedMediaType", "415: Unsupported Media Type".to_owned(), details)
    }

    pub fn timeout(message: impl fmt::Display) -> Self {
        Self::failure(504, "Timeout", format!("Timeout: {message}"), Some(Details::default()))
    }

    pub fn too_large(message: impl fmt::Display) -> Self {
        Self::failure(413, "RequestEntityTooLarge", format!("Request entity too large: {message}"), None)
    }

    /// 413 for a body longer than `limit` bytes.
    pub fn body_too_large(limit: usize) -> Self {
        Self::too_large(format_args!("limit is {limit}"))
    }

    pub fn unsupported_media_type(accepted: &str) -> Self {
        Self::failure(
            415,
            "UnsupportedMediaType",
            format!("the body of the request was in an unknown format - accepted media types include: {accepted}"),
            None,
        )
    }

    pub fn not_acceptable(accepted: &str) -> Self {
        Self::failure(406, "NotAcceptable", format!("only the following media types are accepted: {accepted}"), None)
    }

    /// Sets `details.retryAfterSeconds` (the gateway also sends it as the header Retry-After).
    pub fn retry_after(&mut self, seconds: u32) {
        self.details.get_or_insert_default().retry_after_seconds = seconds;
    }

    /// Adds a cause, such as `NamespaceTerminating` to a 403.
    pub fn with_cause(mut self, reason: &str, message: impl Into<String>, field: &str) -> Self {
        let cause = Cause { reason: reason.to_owned(), message: message.into(), field: field.to_owned() };
        self.details.get_or_insert_default().causes.push(cause);
        self
    }

    /// Inserts the warnings of earlier steps before this Status's own warnings.
    pub fn with_warnings(mut self, earlier: &[String]) -> Self {
        let known: BTreeSet<&String> = earlier.iter().collect();
        self.warnings.retain(|own| !known.contains(own));
        self.warnings.splice(..0, earlier.iter().cloned());
        self
    }

    /// Encodes the Status as compact JSON, with the fields in Go's order.
    pub fn to_json(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(256 + self.message.len());
        out.extend_from_slice(br#"{"kind":"Status","apiVersion":"v1","metadata":{"#);
        write_members(&[("continue", &self.continue_token)], &mut out);
        close_bracket(b"},", &mut out);
        let status = if self.success { "Success" } else { "Failure" };
        write_members(&[("status", status), ("message", &self.message), ("reason", &self.reason)], &mut out);
        if let Some(details) = &self.details {
            details.write(&mut out);
        }
        // Go sends the Success of a deletion without a code, but every failure (and the result of a binding) with one.
        if !self.success || self.code != 200 {
            out.extend_from_slice(format!("\"code\":{}", self.code).as_bytes());
        }
        close_bracket(b"}", &mut out);
        out
    }

    /// The body of a response. As in Kubernetes, JSON that is not indented ends with a newline.
    #[must_use]
    pub fn to_json_line(&self) -> Vec<u8> {
        let mut line = self.to_json();
        line.push(b'\n');
        line
    }
}

impl Details {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(b"\"details\":{");
        write_members(&[("name", &self.name), ("group", &self.group), ("kind", &self.kind), ("uid", &self.uid)], out);
        if !self.causes.is_empty() {
            out.extend_from_slice(b"\"causes\":[");
            for Cause { reason, message, field } in &self.causes {
                out.push(b'{');
                write_members(&[("reason", reason), ("message", message), ("field", field)], out);
                close_bracket(b"},", out);
            }
            close_bracket(b"],", out);
        }
        if self.retry_after_seconds > 0 {
            out.extend_from_slice(format!("\"retryAfterSeconds\":{}", self.retry_after_seconds).as_bytes());
        }
        close_bracket(b"},", out);
    }
}

/// Writes the JSON members whose value is not empty, each with a trailing comma.
fn write_members(members: &[(&str, &str)], out: &mut Vec<u8>) {
    for (name, text) in members.iter().filter(|(_, text)| !text.is_empty()) {
        json::write_str(name, out);
        out.push(b':');
        json::write_str(text, out);
        out.push(b',');
    }
}

/// Appends a closing bracket in place of any trailing comma.
fn close_bracket(bracket: &[u8], out: &mut Vec<u8>) {
    out.pop_if(|last| *last == b',');
    out.extend_from_slice(bracket);
}

#[cfg(test)]
mod tests {
    use super::*;

    const PODS: Resource<'static> = Resource { group: "", plural: "pods" };

    /// Goal: each Status has the text and structure that clients depend on. Method: compare whole documents with those
    /// of kube-apiserver.
    #[test]
    fn documents_are_kubernetes() {
        let check = |status: Status, expected: &str| {
            assert_eq!(String::from_utf8_lossy(&status.to_json()), expected);
        };
        check(
            Status::not_found(PODS, "x"),
            r#"{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure","message":"pods \"x\" not found","reason":"NotFound","details":{"name":"x","kind":"pods"},"code":404}"#,
        );
        check(
            Status::stale_version_conflict(Resource { group: "apps", plural: "deployments" }, "d"),
            r#"{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure","message":"Operation cannot be fulfilled on deployments.apps \"d\": the object has been modified; please apply your changes to the latest version and try again","reason":"Conflict","details":{"name":"d","group":"apps","kind":"deployments"},"code":409}"#,
        );
        check(
            Status::deleted(PODS, "x", "u"),
            r#"{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Success","details":{"name":"x","kind":"pods","uid":"u"}}"#,
        );
        check(
            Status::revision_too_old(1, 5),
            r#"{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure","message":"too old resource version: 1 (5)","reason":"Expired","code":410}"#,
        );
    }

    #[test]
    fn invalid_joins_causes_as_gos_aggregate() {
        let cause = |field: &str| Cause {
            reason: "FieldValueRequired".to_owned(),
            message: "Required value".to_owned(),
            field: field.to_owned(),
        };
        let one = Status::invalid("", "Pod", "x", vec![cause("spec.a")]);
        assert_eq!(one.message, "Pod \"x\" is invalid: spec.a: Required value");
        let two = Status::invalid("apps", "Deployment", "x", vec![cause("spec.a"), cause("spec.b"), cause("spec.a")]);
        assert_eq!(two.message, "Deployment.apps \"x\" is invalid: [spec.a: Required value, spec.b: Required value]");
    }
}
