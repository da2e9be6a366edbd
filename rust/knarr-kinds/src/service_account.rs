//! ServiceAccount: the admission plugin of the same name. It gives every pod an account, and mounts the account's token
//! unless pod or account opt out.

use knarr_pod::{MIRROR, ReferenceKind, refers_to};
use knarr_schema::Natives;
use knarr_schema::admission::{
    AdmissionRequest, Denial, ObjectQuery, Pass, Plugin, Reads, append_to_list_at, find_object,
};
use knarr_schema::error::quote;
use knarr_value::{Value, value};
use serde::Deserialize;

use crate::{build_plugin, index_by_field, text};

pub const NATIVES: Natives =
    Natives { plugins: &[("ServiceAccount", build_plugin::<ServiceAccount>)], ..Natives::NONE };

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ServiceAccount {
    /// The lifetime of a token in seconds. The kubelet renews the token long before it expires.
    #[serde(default = "default_expiration_seconds")]
    expiration_seconds: i64,
}

fn default_expiration_seconds() -> i64 {
    3607
}

const ENFORCE_ANNOTATION: &str = "kubernetes.io/enforce-mountable-secrets";
const MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const VOLUME_PREFIX: &str = "kube-api-access-";

fn account_name(pod: &Value) -> &str {
    match pod.str_at(&["spec", "serviceAccountName"]) {
        "" => match pod.str_at(&["spec", "serviceAccount"]) {
            "" => "default",
            name => name,
        },
        name => name,
    }
}

fn is_mirror(pod: &Value) -> bool {
    pod.path(&["metadata", "annotations", MIRROR]).is_some()
}

fn adds_ephemeral_containers(request: &AdmissionRequest<'_>) -> bool {
    request.subresource == "ephemeralcontainers"
}

fn find_service_account<'r>(
    request: &AdmissionRequest<'_>,
    pod: &Value,
    reads: Reads<'r>,
) -> Result<&'r Value, Denial> {
    let (namespace, name) = (request.namespace, account_name(pod));
    find_object(reads, "serviceaccounts", name).ok_or_else(|| {
        let why =
            format!("error looking up service account {namespace}/{name}: serviceaccount {} not found", quote(name));
        request.forbidden(pod, why)
    })
}

impl Plugin for ServiceAccount {
    fn reads(&self, pass: Pass, request: &AdmissionRequest<'_>, pod: &Value, reads: &mut Vec<ObjectQuery>) {
        let needed = match pass {
            Pass::Mutate => request.creates_object(),
            Pass::Validate => request.creates_object() || adds_ephemeral_containers(request),
            Pass::Warn | Pass::Count => false,
        };
        if needed && !is_mirror(pod) {
            reads.push(ObjectQuery::new("", "serviceaccounts", request.namespace, account_name(pod)));
        }
    }

    fn mutate(&self, request: &AdmissionRequest<'_>, pod: &mut Value, reads: Reads<'_>) -> Result<(), Denial> {
        if !request.creates_object() {
            return Ok(());
        }
        if is_mirror(pod) {
            return validate_mirror_pod(request, pod);
        }
        let name = account_name(pod).to_string();
        let account = find_service_account(request, pod, reads)?;
        // Set both `serviceAccountName` and its deprecated alias.
        pod.set_path(&["spec", "serviceAccountName"], name.as_str());
        pod.set_path(&["spec", "serviceAccount"], name.as_str());
        if should_automount(account, pod) {
            self.mount_token(pod, request.suffix);
        }
        if pod.list_at(&["spec", "imagePullSecrets"]).is_empty() {
            let secrets: Vec<Value> = account.list_at(&["imagePullSecrets"]).to_vec();
            if !secrets.is_empty() {
                pod.set_path(&["spec", "imagePullSecrets"], Value::List(secrets));
            }
        }
        self.validate(request, pod, reads)
    }

    /// Checks the pod's references to Secrets. The check runs again after webhooks, which may have added references.
    fn validate(&self, request: &AdmissionRequest<'_>, pod: &Value, reads: Reads<'_>) -> Result<(), Denial> {
        if !request.creates_object() && !adds_ephemeral_containers(request) {
            return Ok(());
        }
        if is_mirror(pod) {
            return validate_mirror_pod(request, pod);
        }
        let account = find_service_account(request, pod, reads)?;
        if !matches!(
            account.str_at(&["metadata", "annotations", ENFORCE_ANNOTATION]),
            "1" | "t" | "T" | "true" | "TRUE" | "True"
        ) {
            return Ok(());
        }
        let checked = if adds_ephemeral_containers(request) {
            check_env_secrets(account, pod, "ephemeralContainers", "ephemeral container")
        } else {
            check_mountable_secrets(account, pod)
        };
        checked.map_err(|why| request.forbidden(pod, why))
    }
}

impl ServiceAccount {
    fn mount_token(&self, pod: &mut Value, suffix: &str) {
        let existing =
            pod.list_at(&["spec", "volumes"]).iter().map(|v| text(v, "name")).find(|n| n.starts_with(VOLUME_PREFIX));
        let has_volume = existing.is_some();
        let name = existing.map_or_else(|| format!("{VOLUME_PREFIX}{suffix}"), str::to_string);
        let mount = value!({"name": &name, "readOnly": true, "mountPath": MOUNT_PATH});
        let mut needed = false;
        for field in ["initContainers", "containers"] {
            let containers = pod.path_mut(&["spec", field]).and_then(Value::as_list_mut);
            for container in containers.into_iter().flatten() {
                let mounted = container.list_at(&["volumeMounts"]).iter().any(|m| text(m, "mountPath") == MOUNT_PATH);
                if !mounted {
                    append_to_list_at(container, &[], "volumeMounts", mount.clone());
                    needed = true;
                }
            }
        }
        if needed && !has_volume {
            append_to_list_at(pod, &["spec"], "volumes", self.token_volume(&name));
        }
    }

    fn token_volume(&self, name: &str) -> Value {
        let token = value!({"expirationSeconds": self.expiration_seconds, "path": "token"});
        let ca = value!({"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]});
        let file = value!({"path": "namespace", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}});
        let sources = value!([{"serviceAccountToken": token}, {"configMap": ca}, {"downwardAPI": {"items": [file]}}]);
        value!({"name": name, "projected": {"sources": sources, "defaultMode": 0o644}})
    }
}

fn should_automount(account: &Value, pod: &Value) -> bool {
    let of_pod = pod.path(&["spec", "automountServiceAccountToken"]).and_then(Value::as_bool);
    of_pod.or_else(|| account.get("automountServiceAccountToken").and_then(Value::as_bool)).unwrap_or(true)
}

fn validate_mirror_pod(request: &AdmissionRequest<'_>, pod: &Value) -> Result<(), Denial> {
    if !pod.str_at(&["spec", "serviceAccountName"]).is_empty() {
        return Err(request.forbidden(pod, "a mirror pod may not reference service accounts"));
    }
    let volumes = pod.list_at(&["spec", "volumes"]);
    let projects = |key: &str| {
        volumes.iter().any(|v| v.list_at(&["projected", "sources"]).iter().any(|source| source.get(key).is_some()))
    };
    if refers_to(pod, ReferenceKind::Secret) {
        return Err(request.forbidden(pod, "a mirror pod may not reference secrets"));
    }
    if projects("serviceAccountToken") {
        return Err(request.forbidden(pod, "a mirror pod may not use ServiceAccountToken volume projections"));
    }
    Ok(())
}

/// Checks that a pod uses only the Secrets that its ServiceAccount lists.
fn check_mountable_secrets(account: &Value, pod: &Value) -> Result<(), String> {
    let account_name = account.str_at(&["metadata", "name"]);
    let allowed = index_by_field(account.list_at(&["secrets"]), "name");
    for volume in pod.list_at(&["spec", "volumes"]) {
        let Some(secret) = volume.get("secret") else { continue };
        let secret = text(secret, "secretName");
        if !allowed.contains_key(secret) {
            return Err(format!(
                "volume with secret.secretName=\"{secret}\" is not allowed because service account {account_name} does not reference that secret"
            ));
        }
    }
    check_env_secrets(account, pod, "initContainers", "init container")?;
    check_env_secrets(account, pod, "containers", "container")?;
    let allowed = index_by_field(account.list_at(&["imagePullSecrets"]), "name");
    for (index, secret) in pod.list_at(&["spec", "imagePullSecrets"]).iter().enumerate() {
        let secret = text(secret, "name");
        if !allowed.contains_key(secret) {
            return Err(format!(
                "imagePullSecrets[{index}].name=\"{secret}\" is not allowed because service account {account_name} does not reference that imagePullSecret"
            ));
        }
    }
    Ok(())
}

/// Checks that the containers in `field` use only the account's Secrets in their environment. `word` names the
/// container type in messages.
fn check_env_secrets(account: &Value, pod: &Value, field: &str, word: &str) -> Result<(), String> {
    let account_name = account.str_at(&["metadata", "name"]);
    let allowed = index_by_field(account.list_at(&["secrets"]), "name");
    for container in pod.list_at(&["spec", field]) {
        let name = text(container, "name");
        for env in container.list_at(&["env"]) {
            let Some(key) = env.path(&["valueFrom", "secretKeyRef"]) else { continue };
            let (secret, env) = (text(key, "name"), text(env, "name"));
            if !allowed.contains_key(secret) {
                return Err(format!(
                    "{word} {name} with envVar {env} referencing secret.secretName=\"{secret}\" is not allowed because service account {account_name} does not reference that secret"
                ));
            }
        }
        for source in container.list_at(&["envFrom"]) {
            let Some(secret) = source.get("secretRef").map(|s| text(s, "name")) else { continue };
            if !allowed.contains_key(secret) {
                return Err(format!(
                    "{word} {name} with envFrom referencing secret.secretName=\"{secret}\" is not allowed because service account {account_name} does not reference that secret"
                ));
            }
        }
    }
    Ok(())
}
