//! One admission webhook: matches requests, builds the AdmissionReview, and interprets the response.
//!
//! Source: apiserver `pkg/admission/plugin/webhook/{mutating,validating}/dispatcher.go`, `.../webhook/request`.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use knarr_schema::admission::{Denial, not_found};
use knarr_value::{Value, json, quote, value};

use crate::attributes::{Attributes, Cluster};
use crate::conditions::Conditions;
use crate::matching::{GROUP, MatchError, MatchedVersion, Matcher, is_review};
use crate::variables::request_fields;

/// The address of a webhook and the CAs that verify it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub endpoint: Endpoint,
    /// CAs in PEM; empty for the system's CAs.
    pub ca: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Endpoint {
    Url(String),
    Service { namespace: String, name: String, port: u16, path: String },
}

impl Target {
    /// Reads the `clientConfig` of an admission or conversion webhook.
    pub fn new(of: &Value) -> Self {
        let ca = STANDARD.decode(of.str_at(&["caBundle"])).unwrap_or_default();
        let place = match of.get("service").filter(|service| !service.is_null()) {
            None => Endpoint::Url(of.str_at(&["url"]).to_owned()),
            Some(service) => Endpoint::Service {
                namespace: service.str_at(&["namespace"]).to_owned(),
                name: service.str_at(&["name"]).to_owned(),
                port: service.get("port").and_then(Value::as_i64).and_then(|port| port.try_into().ok()).unwrap_or(443),
                path: service.str_at(&["path"]).to_owned(),
            },
        };
        Self { endpoint: place, ca }
    }
}

#[derive(Debug)]
pub struct Webhook {
    pub name: String,
    /// The name of the webhook configuration that defines this webhook.
    pub configuration: String,
    pub is_from_manifest: bool,
    pub target: Arc<Target>,
    pub timeout: Duration,
    /// `failurePolicy: Ignore`: the request proceeds if the call fails.
    pub fails_open: bool,
    /// `reinvocationPolicy: IfNeeded`.
    pub reinvoke_if_needed: bool,
    supports_dry_run: bool,
    pub(crate) matching: Matcher,
    conditions: Conditions,
    /// The first supported entry of `admissionReviewVersions`.
    version: &'static str,
}

/// Why a request is not admitted.
#[derive(Clone, Debug, PartialEq)]
pub enum Rejection {
    /// The namespace does not exist.
    NoNamespace(Box<Denial>),
    /// 400 with this message.
    BadRequest(String),
    /// 403, with a message about the request's object.
    Forbidden(String),
    /// 500 with the prefix "Internal error occurred".
    Internal(String),
    /// Like `Internal`, for a failed call or an invalid response. `failurePolicy: Ignore` suppresses it.
    Failed(String),
    /// The webhook's own error Status, and its warnings.
    Status(Value, Vec<String>),
}

/// The response of a webhook that allowed the request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WebhookResponse {
    pub warnings: Vec<String>,
    /// A JSON patch for the object.
    pub patch: Option<Value>,
}

impl Webhook {
    /// Compiles an element of `webhooks`.
    pub fn new(of: &Value) -> Self {
        let versions = of.get("admissionReviewVersions").and_then(Value::as_list).unwrap_or_default();
        let known = versions.iter().find_map(|version| match version.as_str() {
            Some("v1") => Some("v1"),
            Some("v1beta1") => Some("v1beta1"),
            _ => None,
        });
        Self {
            name: of.str_at(&["name"]).to_owned(),
            configuration: String::new(),
            is_from_manifest: false,
            target: Arc::new(Target::new(of.get("clientConfig").unwrap_or(&Value::Null))),
            timeout: Duration::from_secs(of.get("timeoutSeconds").and_then(Value::as_i64).unwrap_or(10).max(1) as u64),
            fails_open: of.str_at(&["failurePolicy"]) == "Ignore",
            reinvoke_if_needed: of.str_at(&["reinvocationPolicy"]) == "IfNeeded",
            supports_dry_run: matches!(of.str_at(&["sideEffects"]), "None" | "NoneOnDryRun"),
            matching: Matcher::from_webhook(of),
            conditions: Conditions::compile(of.get("matchConditions").unwrap_or(&Value::Null)),
            version: known.unwrap_or("v1"),
        }
    }

    /// Whether any rule names the resource, ignoring all other criteria.
    pub fn may_match(&self, group: &str, plural: &str) -> bool {
        // Stored webhooks do not apply to the objects that configure admission, so that a broken webhook can be fixed.
        let is_exempt = is_review(group, plural) || (group == GROUP && !self.is_from_manifest);
        !is_exempt && self.matching.may_match(group, plural)
    }

    pub fn has_conditions(&self) -> bool {
        !self.conditions.is_empty()
    }

    /// Returns the version in which the webhook gets the object, or None if the request does not match.
    pub fn match_request(
        &self,
        request: &Attributes<'_>,
        cluster: &dyn Cluster,
    ) -> Result<Option<MatchedVersion>, Rejection> {
        let found = self.matching.matches(request, cluster).map_err(|error| match error {
            MatchError::NoNamespace(name) => Rejection::NoNamespace(Box::new(not_found("namespaces", &name))),
            MatchError::Selector(why) => Rejection::Internal(why),
        })?;
        let Some(found) = found else { return Ok(None) };
        let matches = match self.conditions.matches(request, &found, cluster) {
            Err(_) if self.fails_open => false,
            matches => matches.map_err(Rejection::Forbidden)?,
        };
        if matches && request.dry_run && !self.supports_dry_run {
            let why = format!("admission webhook {} does not support dry run", quote(&self.name));
            return Err(Rejection::BadRequest(why));
        }
        Ok(matches.then_some(found))
    }

    /// The AdmissionReview to send. The request's objects are already in the version `found`.
    pub fn build_review(&self, uid: &str, request: &Attributes<'_>, found: &MatchedVersion) -> Vec<u8> {
        let mut fields = request_fields(uid, request, &found.kind, &found.resource);
        fields.insert("object", request.object.cloned().unwrap_or_default());
        fields.insert("oldObject", request.old.cloned().unwrap_or_default());
        fields.insert("dryRun", request.dry_run);
        fields.insert("options", request.options.clone());
        json::to_vec(&value!({
            "kind": "AdmissionReview",
            "apiVersion": (format!("admission.k8s.io/{}", self.version)),
            "request": (Value::Map(fields)),
        }))
    }

    /// Parses the response. Fails if the webhook denied the request or the response is invalid.
    pub fn decode_response(&self, uid: &str, mutating: bool, answer: &[u8]) -> Result<WebhookResponse, Rejection> {
        let invalid = |why: String| self.call_error(&format!("received invalid webhook response: {why}"));
        let review =
            json::from_slice(answer).map_err(|error| self.call_error(&format!("failed to call webhook: {error}")))?;
        let Some(response) = review.get("response").filter(|response| !response.is_null()) else {
            return Err(invalid("webhook response was absent".to_owned()));
        };
        let text = |field: &str| response.get(field).and_then(Value::as_str);
        let patch = patch_bytes(response.get("patch"));
        let patch = patch.map_err(|why| self.call_error(&format!("failed to call webhook: response.patch: {why}")))?;
        let (patch, kind) = (Some(&patch[..]).filter(|patch| !patch.is_empty()), text("patchType"));
        if self.version == "v1" {
            let given = text("uid").unwrap_or("");
            if given != uid {
                return Err(invalid(format!("expected response.uid={}, got {}", quote(uid), quote(given))));
            }
            let (version, of) = (review.str_at(&["apiVersion"]), review.str_at(&["kind"]));
            if (version, of) != ("admission.k8s.io/v1", "AdmissionReview") {
                let wanted = "admission.k8s.io/v1, Kind=AdmissionReview";
                return Err(invalid(format!("expected webhook response of {wanted}, got {version}, Kind={of}")));
            }
            check_patch(mutating, patch, kind).map_err(|why| invalid(why.to_owned()))?;
        }
        let warnings = response.get("warnings").and_then(Value::as_list).unwrap_or_default();
        let warnings = warnings.iter().filter_map(Value::as_str).map(str::to_owned).collect();
        if response.get("allowed") != Some(&Value::Bool(true)) {
            return Err(Rejection::Status(self.denial_status(response.get("status")), warnings));
        }
        let mut admitted = WebhookResponse { warnings, patch: None };
        let Some(patch) = patch.filter(|_| mutating) else { return Ok(admitted) };
        if let Some(kind) = kind.filter(|kind| *kind != "JSONPatch" && self.version == "v1") {
            return Err(self.call_error(&format!("unsupported patch type {}", quote(kind))));
        }
        admitted.patch = parse_patch(patch)
            .map_err(|why| self.call_error(&format!("received undecodable patch in webhook response: {why}")))?;
        Ok(admitted)
    }

    /// Returns the audit annotations of a valid response. Annotations with an invalid key are skipped.
    pub fn audit_annotations(&self, answer: &[u8]) -> Vec<(String, String)> {
        let review = json::from_slice(answer).unwrap_or_default();
        let given = review.path(&["response", "auditAnnotations"]).and_then(Value::as_map).into_iter().flatten();
        let named = given.filter_map(|(key, value)| Some((format!("{}/{key}", self.name), value.as_str()?.to_owned())));
        named.filter(|(key, _)| knarr_value::formats::validate_qualified_name(key).is_empty()).collect()
    }

    /// The error for a failed call or an invalid response.
    pub fn call_error(&self, why: &str) -> Rejection {
        Rejection::Failed(format!("failed calling webhook {}: {why}", quote(&self.name)))
    }

    /// The Status of a refusal, which names the webhook and is always an error.
    fn denial_status(&self, given: Option<&Value>) -> Value {
        let mut status = given.filter(|status| status.as_map().is_some()).cloned().unwrap_or_else(|| value!({}));
        let by = format!("admission webhook {} denied the request", quote(&self.name));
        let message = match (status.str_at(&["message"]), status.str_at(&["reason"])) {
            ("", "") => format!("{by} without explanation"),
            ("", reason) => format!("{by}: {reason}"),
            (message, _) => format!("{by}: {message}"),
        };
        if status.get("code").and_then(Value::as_i64).unwrap_or(0) < 400 {
            status.set_path(&["code"], 400);
        }
        status.set_path(&["message"], message);
        status
    }
}

/// The bytes of `response.patch`, in the forms that Go reads: base64, which may have line breaks, or a list of numbers.
fn patch_bytes(given: Option<&Value>) -> Result<Vec<u8>, String> {
    let byte = |number: &Value| u8::try_from(number.as_i64()?).ok();
    match given {
        None | Some(Value::Null) => Ok(Vec::new()),
        Some(Value::Str(text)) => {
            STANDARD.decode(text.replace(['\r', '\n'], "")).map_err(|error| format!("illegal base64 data: {error}"))
        }
        Some(other) => {
            let bytes = other.as_list().and_then(|numbers| numbers.iter().map(byte).collect::<Option<Vec<u8>>>());
            bytes.ok_or_else(|| "must be base64 or a list of bytes".to_owned())
        }
    }
}

/// The operations of a JSON patch; None if it has none.
fn parse_patch(patch: &[u8]) -> Result<Option<Value>, String> {
    let patch = json::from_slice(patch).map_err(|error| error.to_string())?;
    let is_list = patch.as_list().is_some_and(|all| all.iter().all(|one| one.as_map().is_some()));
    if !is_list && !patch.is_null() {
        return Err("a JSON patch must be a list of operations".to_owned());
    }
    Ok(Some(patch).filter(|patch| !patch.is_empty()))
}

fn check_patch(mutating: bool, patch: Option<&[u8]>, kind: Option<&str>) -> Result<(), &'static str> {
    match (mutating, patch, kind) {
        (true, Some(_), None) => Err("webhook returned response.patch but not response.patchType"),
        (true, None, Some(_)) => Err("webhook returned response.patchType but not response.patch"),
        (true, _, Some("")) => Err("webhook returned invalid response.patchType of \"\""),
        (false, Some(_), _) => Err("validating webhook may not return response.patch"),
        (false, _, Some(_)) => Err("validating webhook may not return response.patchType"),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{FakeCluster, attributes, json as parsed};

    fn webhook(more: &str) -> Webhook {
        Webhook::new(&parsed(&format!(
            r#"{{"name":"a.b.c","admissionReviewVersions":["v2","v1"],"sideEffects":"None",
                "rules":[{{"operations":["*"],"apiGroups":["*"],"apiVersions":["*"],"resources":["*"]}}]{more}}}"#
        )))
    }

    fn parse_response(mutating: bool, response: &str) -> Result<WebhookResponse, Rejection> {
        let review =
            format!(r#"{{"apiVersion":"admission.k8s.io/v1","kind":"AdmissionReview","response":{response}}}"#);
        webhook("").decode_response("1", mutating, review.as_bytes())
    }

    #[test]
    fn a_review_has_the_request_and_its_objects() {
        let pod = parsed(r#"{"kind":"Pod","apiVersion":"v1","metadata":{"name":"a"}}"#);
        let (request, webhook) = (attributes(&pod), webhook(""));
        let found = webhook.match_request(&request, &FakeCluster::default()).expect("clear").expect("it is asked");
        let review = parsed(std::str::from_utf8(&webhook.build_review("1", &request, &found)).expect("text"));
        assert_eq!(review.str_at(&["apiVersion"]), "admission.k8s.io/v1");
        let fields = review.get("request").expect("a request");
        assert_eq!(fields.get("object"), Some(&pod));
        assert_eq!(fields.get("oldObject"), Some(&Value::Null));
        assert_eq!(fields.str_at(&["resource", "resource"]), "pods");
        assert_eq!(fields.str_at(&["operation"]), "CREATE");
        assert_eq!(fields.str_at(&["userInfo", "username"]), "anna");
        assert_eq!(fields.get("subResource"), None);
    }

    #[test]
    fn answers_allow_refuse_or_change() {
        assert_eq!(parse_response(false, r#"{"uid":"1","allowed":true}"#), Ok(WebhookResponse::default()));
        let patch = STANDARD.encode(r#"[{"op":"remove","path":"/a"}]"#);
        let changed =
            parse_response(true, &format!(r#"{{"uid":"1","allowed":true,"patch":"{patch}","patchType":"JSONPatch"}}"#));
        assert!(changed.is_ok_and(|admitted| admitted.patch.is_some()));
        let Err(Rejection::Status(status, _)) =
            parse_response(true, r#"{"uid":"1","allowed":false,"status":{"message":"no"}}"#)
        else {
            panic!("it was refused")
        };
        assert_eq!(status.str_at(&["message"]), r#"admission webhook "a.b.c" denied the request: no"#);
        assert_eq!(status.get("code"), Some(&Value::Int(400)));
    }

    #[test]
    fn invalid_responses_are_failures() {
        for (mutating, response, why) in [
            (true, "null", "webhook response was absent"),
            (true, r#"{"uid":"2","allowed":true}"#, r#"expected response.uid="1", got "2""#),
            (true, r#"{"uid":"1","patch":"W10="}"#, "webhook returned response.patch but not response.patchType"),
            (false, r#"{"uid":"1","patch":"W10="}"#, "validating webhook may not return response.patch"),
        ] {
            let text = format!("failed calling webhook \"a.b.c\": received invalid webhook response: {why}");
            assert_eq!(parse_response(mutating, response), Err(Rejection::Failed(text)));
        }
    }

    #[test]
    fn a_dry_run_is_refused_if_the_webhook_has_side_effects() {
        let pod = parsed(r#"{"metadata":{"name":"a"}}"#);
        let mut request = attributes(&pod);
        request.dry_run = true;
        let careless = Webhook::new(&parsed(
            r#"{"name":"a.b.c","rules":[{"operations":["*"],"apiGroups":["*"],"apiVersions":["*"],"resources":["*"]}]}"#,
        ));
        let why = "admission webhook \"a.b.c\" does not support dry run".to_owned();
        assert_eq!(careless.match_request(&request, &FakeCluster::default()), Err(Rejection::BadRequest(why)));
        assert!(webhook("").match_request(&request, &FakeCluster::default()).is_ok_and(|found| found.is_some()));
    }
}
