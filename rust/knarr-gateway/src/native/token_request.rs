//! serviceaccounts/token: creates a signed token for a ServiceAccount. The token expires, and may be bound to an
//! object.
//!
//! Source: kube-apiserver, TokenRequest (KEP-1205) and its claims (KEP-4193).

use knarr_machinery::{Cause, Resource, Status};
use knarr_value::time::Timestamp;
use knarr_value::{Value, value};

use super::{Route, check_namespace, param, string_list};
use crate::authz::node_restriction::check_audience;
use crate::cold::ColdRequest;
use crate::gateway::Gateway;
use crate::proxy::locate::read_core_object;

const GROUP: &str = "authentication.k8s.io";

pub const ROUTES: &[Route] = &[(
    "/api/v1/namespaces/{namespace}/serviceaccounts/{name}/token",
    "authentication.k8s.io/v1",
    "TokenRequest",
    create_token,
)];

const SECONDS_MIN: i64 = 600;
const SECONDS_MAX: i64 = 1 << 32;
/// The token lifetime that every pod's projected volume requests. Such a token actually stays valid for a year, because
/// old clients read their token only once.
const PROJECTED_SECONDS: i64 = 3607;
const EXTENDED_SECONDS: i64 = 365 * 24 * 3600;
/// Kinds that a token can be bound to, and their plurals.
const BINDABLE_KINDS: [(&str, &str); 3] = [("Pod", "pods"), ("Secret", "secrets"), ("Node", "nodes")];

fn create_token(gateway: &Gateway, request: &ColdRequest, wanted: &mut Value) -> Result<(), Status> {
    let (namespace, account) = (param(request, "namespace"), param(request, "name"));
    check_namespace(wanted, namespace)?;
    let parent = (("", "serviceaccounts"), "token", namespace, account);
    gateway.machinery.admit_unstored(&request.user, parent, wanted)?;
    check_audience(&gateway.machinery, &gateway.authorizer, &request.user, (namespace, account), wanted)
        .map_err(|why| Status::forbidden(Resource { group: "", plural: "serviceaccounts" }, account, why))?;
    check_name(wanted, account)?;
    let seconds = match wanted.path(&["spec", "expirationSeconds"]) {
        None | Some(Value::Null) => 3600,
        Some(given) => {
            given.as_i64().ok_or_else(|| Status::bad_request("spec.expirationSeconds must be an integer"))?
        }
    };
    let issuer = gateway.tokens.issuer();
    let mut audiences = string_list(wanted.path(&["spec", "audiences"]));
    if audiences.is_empty() {
        audiences = gateway.tokens.audiences().to_vec();
    }
    let reference = wanted.path(&["spec", "boundObjectRef"]).filter(|given| !given.is_null()).cloned();
    let found = read_core_object(&gateway.machinery, "serviceaccounts", namespace, account)?;
    let (uid, given) = (found.str_at(&["metadata", "uid"]), wanted.str_at(&["metadata", "uid"]));
    if !given.is_empty() && given != uid {
        let why =
            format!("the UID in the token request ({given}) does not match the UID of the service account ({uid})");
        return Err(Status::conflict(Resource { group: GROUP, plural: "TokenRequest" }, account, why));
    }
    reject_attestations(wanted)?;
    check_expiration_seconds(seconds)?;
    let issued = gateway.now();
    let mut bound = value!({
        "namespace": namespace,
        "serviceaccount": { "name": account, "uid": uid }
    });
    if let Some(reference) = &reference {
        add_bound_claims(gateway, namespace, account, reference, &mut bound)?;
    }
    let is_for_api = audiences.iter().all(|each| gateway.tokens.audiences().contains(each));
    let mut lifetime = seconds;
    if seconds == PROJECTED_SECONDS && bound.path(&["pod"]).is_some() && is_for_api {
        lifetime = EXTENDED_SECONDS;
        bound.set_path(&["warnafter"], issued + seconds);
    }
    let list = || audiences.iter().map(String::as_str).collect::<Value>();
    let id = gateway.request_ids.next();
    crate::audit::with_current(|trail| {
        trail.annotate("authentication.kubernetes.io/issued-credential-id", format!("JTI={id}"))
    });
    let claims = value!({
        "aud": (list()),
        "exp": (issued + lifetime),
        "iat": issued,
        "iss": issuer,
        "jti": id,
        "kubernetes.io": bound,
        "nbf": issued,
        "sub": (format!("system:serviceaccount:{namespace}:{account}"))
    });
    let token = gateway.signer.load().sign(&knarr_value::json::to_vec(&claims)).map_err(Status::internal)?;
    let time = |seconds: i64| Timestamp { seconds, nanos: 0 }.rfc3339();
    let metadata = value!({ "name": account, "namespace": namespace, "uid": uid, "creationTimestamp": (time(issued)) });
    wanted.set_path(&["metadata"], metadata);
    let spec = value!({
        "audiences": (list()),
        "expirationSeconds": seconds,
        "boundObjectRef": (reference.unwrap_or_default())
    });
    wanted.set_path(&["spec"], spec);
    wanted.set_path(&["status"], value!({ "token": token, "expirationTimestamp": (time(issued + seconds)) }));
    Ok(())
}

fn invalid_request_error(name: &str, field: &str, message: String) -> Status {
    Status::invalid(GROUP, "TokenRequest", name, vec![Cause::invalid_value(field, message)])
}

fn check_name(wanted: &Value, name: &str) -> Result<(), Status> {
    let given = wanted.str_at(&["metadata", "name"]);
    if !given.is_empty() && given != name {
        let message = format!("Invalid value: \"{given}\": must match the service account name if specified");
        return Err(invalid_request_error(name, "metadata.name", message));
    }
    Ok(())
}

/// Rejects `spec.attestations`. Only tokens for admission webhooks may have them, and that feature gate is off.
fn reject_attestations(wanted: &Value) -> Result<(), Status> {
    let Some(given) = wanted.path(&["spec", "attestations"]).filter(|given| !given.is_empty()) else { return Ok(()) };
    if wanted.str_at(&["spec", "boundObjectRef", "kind"]).ends_with("WebhookConfiguration") {
        return Ok(()); // A later check rejects the `boundObjectRef` itself.
    }
    let message =
        format!("Invalid value: {given}: attestations may only be specified with a webhook bound object reference");
    Err(invalid_request_error("", "spec.attestations", message))
}

fn check_expiration_seconds(seconds: i64) -> Result<(), Status> {
    let message = match seconds {
        ..SECONDS_MIN => "less than 10 minutes",
        seconds if seconds > SECONDS_MAX => "larger than 2^32 seconds",
        _ => return Ok(()),
    };
    let message = format!("Invalid value: {seconds}: may not specify a duration {message}");
    Err(invalid_request_error("", "spec.expirationSeconds", message))
}

/// Adds the claims about the object that a token is bound to. The object must exist. If it is a pod, it must run as
/// `account`.
fn add_bound_claims(
    gateway: &Gateway,
    namespace: &str,
    account: &str,
    reference: &Value,
    bound: &mut Value,
) -> Result<(), Status> {
    let (kind, name) = (reference.str_at(&["kind"]), reference.str_at(&["name"]));
    let api_version = reference.str_at(&["apiVersion"]);
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let Some((_, plural)) = BINDABLE_KINDS.iter().find(|(known, _)| group.is_empty() && *known == kind) else {
        let what = format!("{group}/{version}, Kind={kind}");
        return Err(Status::bad_request(format!("cannot bind token to object of type {what}")));
    };
    if name.is_empty() {
        return Err(Status::bad_request("Name parameter required."));
    }
    let found = read_core_object(&gateway.machinery, plural, if kind == "Node" { "" } else { namespace }, name)?;
    if kind == "Pod" && found.str_at(&["spec", "serviceAccountName"]) != account {
        return Err(Status::bad_request(format!(
            "cannot bind token for serviceaccount \"{account}\" to pod running with different serviceaccount name."
        )));
    }
    let uid = found.str_at(&["metadata", "uid"]);
    let wanted = reference.str_at(&["uid"]);
    if !wanted.is_empty() && wanted != uid {
        let why = format!(
            "the UID in the bound object reference ({wanted}) does not match the UID in record. The object might have been \
             deleted and then recreated"
        );
        return Err(Status::conflict(Resource { group: "", plural }, name, why));
    }
    bound.set_path(&[&kind.to_lowercase()], value!({ "name": name, "uid": uid }));
    if kind == "Pod" {
        let node = found.str_at(&["spec", "nodeName"]);
        if !node.is_empty() {
            let mut claim = value!({ "name": node });
            if let Some(object) = gateway.machinery.read("", "nodes", "", node) {
                claim.set_path(&["uid"], object.str_at(&["metadata", "uid"]));
            }
            bound.set_path(&["node"], claim);
        }
    }
    Ok(())
}
