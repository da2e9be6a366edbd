//! The two rules of NodeRestriction that need the authorizer: for the audiences of tokens, and for the signers of pod
//! certificates. The rule for a node's own certificates is in `signing_requests.rs`. All other rules are in
//! knarr-kinds.
//!
//! Source: kubernetes `plugin/pkg/admission/noderestriction`.

use knarr_authz::{Attributes, Authorizer, Decision, Target, node_of};
use knarr_base::User;
use knarr_machinery::{Machinery, Request};
use knarr_value::Value;

/// A node may request a pod's token only for an audience that the pod uses, or that RBAC grants. `request` is a
/// TokenRequest for the ServiceAccount. Errors: the reason for a 403.
pub fn check_audience(
    machinery: &Machinery,
    authorizer: &Authorizer,
    user: &User,
    (namespace, account): (&str, &str),
    request: &Value,
) -> Result<(), String> {
    if node_of(user).is_none() {
        return Ok(());
    }
    let audience = match list_at(request, &["spec", "audiences"]) {
        [] => "",
        [only] => only.as_str().ok_or("an audience must be a string")?,
        _ => return Err("node may only request 0 or 1 audiences".to_owned()),
    };
    let pod = machinery.read("", "pods", namespace, request.str_at(&["spec", "boundObjectRef", "name"]));
    if pod.is_some_and(|pod| uses_audience(machinery, &pod, audience)) {
        return Ok(());
    }
    let target =
        Target::Resource { group: "", resource: audience, subresource: "", namespace, name: account, node_name: None };
    match authorizer.authorize(user, &Attributes { verb: "request-serviceaccounts-token-audience", target }) {
        Decision::Allowed => Ok(()),
        Decision::Denied(_) => {
            Err(format!("{} is not authorized to request tokens for audience {audience:?}", user.name))
        }
    }
}

/// A node may request a pod's certificate only from a signer that the pod uses, or that RBAC grants. `new` is a
/// PodCertificateRequest. Errors: the reason for a 403.
pub fn check_signer(
    machinery: &Machinery,
    authorizer: &Authorizer,
    request: &Request,
    new: &Value,
) -> Result<(), String> {
    if node_of(&request.user).is_none() {
        return Ok(());
    }
    let [signer, pod, account] =
        ["signerName", "podName", "serviceAccountName"].map(|field| new.str_at(&["spec", field]));
    let namespace = request.namespace.as_str();
    let found = machinery.read("", "pods", namespace, pod).unwrap_or_default();
    let volumes = list_at(&found, &["spec", "volumes"]).iter();
    let mut sources = volumes.flat_map(|volume| list_at(volume, &["projected", "sources"]));
    if sources.any(|source| source.str_at(&["podCertificate", "signerName"]) == signer) {
        return Ok(());
    }
    // Replace the slash in the signer's name, because in an RBAC rule a slash starts a subresource.
    let (group, resource) = (&request.kind.compiled.group, &signer.replace('/', ":"));
    let target = Target::Resource { group, resource, subresource: "", namespace, name: account, node_name: None };
    let verb = "request-serviceaccounts-podcertificate-signer";
    if authorizer.authorize(&request.user, &Attributes { verb, target }) == Decision::Allowed {
        return Ok(());
    }
    Err(format!("pod \"{namespace}/{pod}\" does not mount a podCertificate projected volume for signer {signer:?}"))
}

fn uses_audience(machinery: &Machinery, pod: &Value, audience: &str) -> bool {
    let matches = |token: &Value| token.str_at(&["audience"]) == audience;
    list_at(pod, &["spec", "volumes"]).iter().any(|volume| {
        let sources = list_at(volume, &["projected", "sources"]).iter();
        sources.filter_map(|source| source.get("serviceAccountToken")).any(matches)
            || csi_driver(machinery, pod, volume)
                .is_some_and(|driver| list_at(&driver, &["spec", "tokenRequests"]).iter().any(matches))
    })
}

/// Finds the CSIDriver of an inline CSI volume, or of the PersistentVolume that the volume's claim is bound to.
fn csi_driver(machinery: &Machinery, pod: &Value, volume: &Value) -> Option<Value> {
    let driver = |source: &Value| machinery.read("storage.k8s.io", "csidrivers", "", source.str_at(&["driver"]));
    if let Some(inline) = volume.get("csi") {
        return driver(inline);
    }
    let claim = match volume.get("ephemeral") {
        Some(_) => format!("{}-{}", pod.str_at(&["metadata", "name"]), volume.str_at(&["name"])),
        None => volume.get("persistentVolumeClaim")?.str_at(&["claimName"]).to_owned(),
    };
    let claim = machinery.read("", "persistentvolumeclaims", pod.str_at(&["metadata", "namespace"]), &claim)?;
    driver(machinery.read("", "persistentvolumes", "", claim.str_at(&["spec", "volumeName"]))?.path(&["spec", "csi"])?)
}

fn list_at<'v>(value: &'v Value, path: &[&str]) -> &'v [Value] {
    value.path(path).and_then(Value::as_list).unwrap_or_default()
}
