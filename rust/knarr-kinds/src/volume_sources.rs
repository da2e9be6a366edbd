//! Rules for the names and options of volume sources that pods and PersistentVolumes share.

use std::sync::LazyLock;

use knarr_schema::library::{Rule, rule_with_args};
use knarr_schema::rules::Scope;
use knarr_schema::{FieldError, Natives, formats};
use regex::Regex;
use serde::Deserialize;

pub const NATIVES: Natives = Natives {
    rules: &[
        ("iscsiName", Rule::With(|given| rule_with_args(given, validate_iscsi_name))),
        ("iscsiLength", Rule::With(|given| rule_with_args(given, validate_iscsi_length))),
        ("quobyteRegistry", Rule::Plain(validate_quobyte_registry)),
        ("csiSecretName", Rule::Plain(validate_csi_secret_name)),
        ("flexOption", Rule::Plain(validate_flex_option)),
    ],
    ..Natives::NONE
};

/// The maximum length of `VOLUME:PORTAL`, which becomes the name of an iSCSI interface.
const INTERFACE_BYTES_MAX: usize = 64;

/// Matches the iqn, eui and naa name formats of RFC 3720 and RFC 3980, as Kubernetes checks them.
#[allow(clippy::expect_used, reason = "the pattern is a constant")]
static ISCSI_NAME: LazyLock<Regex> = LazyLock::new(|| {
    let forms =
        r"iqn\.[0-9]{4}-[0-9]{2}\.[[:alnum:].-]+:[^,;*&$|[:space:]]+$|^eui.[[:alnum:]]{16}$|^naa.[[:alnum:]]{32}$";
    Regex::new(forms).expect("a valid pattern")
});

/// Options of the iSCSI rules. Kubernetes' errors differ between pods and PersistentVolumes.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SourceOptions {
    /// Whether the source is in a PersistentVolume rather than a pod.
    persistent: bool,
}

fn validate_iscsi_name(of: &SourceOptions, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let Some(name) = scope.value.as_str() else { return };
    let is_known = ["iqn", "eui", "naa"].iter().any(|form| name.starts_with(form));
    if !is_known || !ISCSI_NAME.is_match(name) {
        let hint = if is_known || of.persistent { "" } else { " starting with iqn, eui, or naa" };
        errors.push(FieldError::invalid(scope.path.text(), name, format!("must be valid format{hint}")));
    }
}

/// Checks the length of `VOLUME:PORTAL` in a pod's volume or a PersistentVolume's spec.
fn validate_iscsi_length(of: &SourceOptions, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let portal = scope.value.str_at(&["iscsi", "targetPortal"]);
    let name = match scope.frame.parent {
        Some(volume) if of.persistent => volume.value.str_at(&["metadata", "name"]),
        _ => scope.text("name"),
    };
    if name.len() + 1 + portal.len() > INTERFACE_BYTES_MAX {
        let (field, shown) = if of.persistent { ("iscsi.targetportal", portal) } else { ("name", name) };
        let detail = format!(
            "Total length of <volume name>:<iscsi.targetPortal> must be under {INTERFACE_BYTES_MAX} characters if \
             iscsi.initiatorName is specified."
        );
        errors.push(FieldError::invalid(scope.path.child(field), shown, detail));
    }
}

/// Checks the length of a Quobyte `tenant`, and that `registry` consists of `host:port` pairs.
fn validate_quobyte_registry(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let has_port = |address: &str| {
        address.rsplit_once(':').is_some_and(|(host, _)| match host.strip_prefix('[') {
            Some(rest) => rest.ends_with(']'),
            None => !host.contains([':', '[', ']']),
        })
    };
    let registry = scope.text("registry");
    if scope.text("tenant").len() > 64 {
        let detail = "must be a UUID and may not exceed a length of 64 characters";
        errors.push(FieldError::required(scope.path.child("tenant"), detail));
    } else if !registry.split(',').all(has_port) {
        let detail = "must be a host:port pair or multiple pairs separated by commas";
        errors.push(FieldError::invalid(scope.path.child("registry"), registry, detail));
    }
}

/// Checks the key of a FlexVolume's option.
fn validate_flex_option(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let key = scope.value.as_str().unwrap_or("");
    let domain = format!(".{}", key.split('/').next().unwrap_or("").to_lowercase());
    if domain.ends_with(".kubernetes.io") || domain.ends_with(".k8s.io") {
        errors.push(FieldError::invalid(scope.path.text(), key, "kubernetes.io and k8s.io namespaces are reserved"));
    }
}

/// Validates the Secret name in a pod's CSI volume. Kubernetes omits `nodePublishSecretRef` from the error path.
fn validate_csi_secret_name(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let name = scope.value.str_at(&["nodePublishSecretRef", "name"]);
    let messages = formats::validate_dns1123_subdomain(name).into_iter().filter(|_| !name.is_empty());
    errors.extend(messages.map(|why| FieldError::invalid(scope.path.child("name"), name, why)));
}
