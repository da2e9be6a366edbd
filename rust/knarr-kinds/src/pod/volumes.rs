//! Rules for the mounts and devices of a container, which must name volumes of its pod. `$` is the container here, and
//! `$$` the PodSpec.

use std::collections::{BTreeMap, BTreeSet};

use knarr_schema::path::Path;
use knarr_schema::rules::Scope;
use knarr_schema::{FieldError, Reason, check_format, formats};
use knarr_value::Value;

use super::references::{ReferenceOptions, validate_field_ref, validate_resource_field_ref};
use crate::{index_by_field, list, text};

/// Volumes are validated before containers, so invalid volumes can be found by searching the list of errors. The search
/// is repeated for each container, so it looks at no more than this many errors.
const ERRORS_SEARCHED_MAX: usize = 32;
/// The search for invalid volumes skips errors with a longer path than this. Such paths contain huge map keys.
const PATH_SEARCHED_BYTES_MAX: usize = 256;

/// Returns the volumes that the mounts or devices use, by name. As in Kubernetes, invalid volumes count as missing.
fn referenced_volumes<'a>(scope: &Scope<'a>, errors: &[FieldError]) -> BTreeMap<&'a str, &'a Value> {
    let Some(spec) = scope.frame.parent else { return BTreeMap::new() };
    let names = scope.value.items().iter().map(|mount| text(mount, "name"));
    let mut volumes: BTreeMap<_, _> =
        names.filter_map(|name| Some((name, spec.find_by_name(&["volumes"], name)?))).collect();
    let volume_of = |error: &FieldError| {
        let (index, _) = error.path.split_once("spec.volumes[")?.1.split_once(']')?;
        list(spec.value, "volumes").get(index.parse::<usize>().ok()?)
    };
    let searched = errors
        .iter()
        .take(ERRORS_SEARCHED_MAX)
        .filter(|error| error.reason != Reason::Duplicate && error.path.len() <= PATH_SEARCHED_BYTES_MAX);
    for invalid in searched.filter_map(volume_of) {
        volumes.remove(text(invalid, "name"));
    }
    volumes
}

pub fn validate_mounts(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let volumes = referenced_volumes(scope, errors);
    let container = scope.frame.value;
    let devices = list(container, "volumeDevices");
    let (device_names, device_paths) = (index_by_field(devices, "name"), index_by_field(devices, "devicePath"));
    let mut paths = BTreeSet::new();
    for (index, mount) in scope.value.items().iter().enumerate() {
        let place = scope.path.index(index);
        let (name, mount_path) = (text(mount, "name"), text(mount, "mountPath"));
        if name.is_empty() {
            errors.push(FieldError::required(place.child("name"), ""));
        }
        if !volumes.contains_key(name) {
            errors.push(FieldError::not_found(place.child("name"), name));
        }
        if mount_path.is_empty() {
            errors.push(FieldError::required(place.child("mountPath"), ""));
        }
        if !paths.insert(mount_path) {
            errors.push(FieldError::invalid(place.child("mountPath"), mount_path, "must be unique"));
        }
        if device_names.contains_key(name) {
            errors.push(FieldError::invalid(place.child("name"), name, "must not already exist in volumeDevices"));
        }
        if device_paths.contains_key(mount_path) {
            let detail = "must not already exist as a path in volumeDevices";
            errors.push(FieldError::invalid(place.child("mountPath"), mount_path, detail));
        }
        let (sub, expression) = (text(mount, "subPath"), text(mount, "subPathExpr"));
        if !sub.is_empty() {
            // As in Kubernetes, omit the mount's index from the error path.
            check_format(formats::validate_local_descending_path, sub, &scope.path.field("subPath"), errors);
        }
        if !expression.is_empty() {
            if !sub.is_empty() {
                let detail = "subPathExpr and subPath are mutually exclusive";
                errors.push(FieldError::invalid(place.child("subPathExpr"), expression, detail));
            }
            check_format(formats::validate_local_descending_path, expression, &scope.path.field("subPathExpr"), errors);
        }
        if let Some(mode) = mount.get("mountPropagation").and_then(Value::as_str) {
            validate_propagation(mode, container, &scope.path.field("mountPropagation"), errors);
        }
        validate_recursive_read_only(mount, &scope.path.field("recursiveReadOnly"), errors);
    }
}

fn validate_propagation(mode: &str, container: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let modes = ["Bidirectional", "HostToContainer", "None"];
    if !modes.contains(&mode) {
        errors.push(FieldError::not_supported(path.text(), mode, &modes));
    }
    let privileged = container.path(&["securityContext", "privileged"]).and_then(Value::as_bool) == Some(true);
    if mode == "Bidirectional" && !privileged {
        let detail = "Bidirectional mount propagation is available only to privileged containers";
        errors.push(FieldError::forbidden(path.text(), detail));
    }
}

fn validate_recursive_read_only(mount: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let mode = match mount.get("recursiveReadOnly").and_then(Value::as_str) {
        None | Some("Disabled") => return,
        Some(mode) => mode,
    };
    if !matches!(mode, "Enabled" | "IfPossible") {
        errors.push(FieldError::not_supported(path.text(), mode, &["Disabled", "Enabled", "IfPossible"]));
        return;
    }
    if mount.get("readOnly").and_then(Value::as_bool) != Some(true) {
        errors.push(FieldError::forbidden(path.text(), "may only be specified when readOnly is true"));
    }
    if mount.get("mountPropagation").is_some_and(|mode| mode.as_str() != Some("None")) {
        let detail = "may only be specified when mountPropagation is None or not specified";
        errors.push(FieldError::forbidden(path.text(), detail));
    }
}

pub fn validate_devices(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let volumes = referenced_volumes(scope, errors);
    let mounts = list(scope.frame.value, "volumeMounts");
    let (mount_names, mount_paths) = (index_by_field(mounts, "name"), index_by_field(mounts, "mountPath"));
    let (mut names, mut paths) = (BTreeSet::new(), BTreeSet::new());
    for (index, device) in scope.value.items().iter().enumerate() {
        let place = scope.path.index(index);
        let (name, path) = (text(device, "name"), text(device, "devicePath"));
        let volume = volumes.get(name);
        if name.is_empty() {
            errors.push(FieldError::required(place.child("name"), ""));
        }
        if !name.is_empty() && !names.insert(name) {
            errors.push(FieldError::invalid(place.child("name"), name, "must be unique"));
        }
        match volume {
            None => errors.push(FieldError::not_found(place.child("name"), name)),
            Some(volume) if volume.get("persistentVolumeClaim").is_none() && volume.get("ephemeral").is_none() => {
                let detail = "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode";
                errors.push(FieldError::invalid(place.child("name"), name, detail));
            }
            Some(_) => {}
        }
        if path.is_empty() {
            errors.push(FieldError::required(place.child("devicePath"), ""));
        }
        if !path.is_empty() && !paths.insert(path) {
            errors.push(FieldError::invalid(place.child("devicePath"), path, "must be unique"));
        }
        if path.split('/').any(|part| part == "..") {
            errors.push(FieldError::invalid(place.child("devicePath"), path, "can not contain backsteps ('..')"));
        }
        if mount_names.contains_key(name) {
            errors.push(FieldError::invalid(place.child("name"), name, "must not already exist in volumeMounts"));
        }
        if mount_paths.contains_key(path) {
            let detail = "must not already exist as a path in volumeMounts";
            errors.push(FieldError::invalid(place.child("devicePath"), path, detail));
        }
    }
}

/// Checks a downward API volume or projection: each file has a path and exactly one source. Errors name the volume's
/// source, not the file.
pub fn validate_downward_files(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let options = ReferenceOptions { volume: true };
    for file in list(scope.value, "items") {
        let here = Scope { value: file, old: None, ..*scope };
        let path = text(file, "path");
        if path.is_empty() {
            errors.push(FieldError::required(scope.path.child("path"), ""));
        }
        check_format(formats::validate_non_reserved_path, path, &scope.path.field("path"), errors);
        match (file.get("fieldRef"), file.get("resourceFieldRef")) {
            (Some(field), resource) => {
                let place = scope.path.field("fieldRef");
                validate_field_ref(&options, &Scope { value: field, path: &place, ..here }, errors);
                if resource.is_some() {
                    let detail = "fieldRef and resourceFieldRef can not be specified simultaneously";
                    errors.push(FieldError::invalid(scope.path.text(), "resource", detail));
                }
            }
            (None, Some(resource)) => {
                let place = scope.path.field("resourceFieldRef");
                validate_resource_field_ref(&options, &Scope { value: resource, path: &place, ..here }, errors);
            }
            (None, None) => {
                let detail = "one of fieldRef and resourceFieldRef is required";
                errors.push(FieldError::required(scope.path.text(), detail));
            }
        }
        if let Some(mode) = file.get("mode").and_then(Value::as_i64).filter(|mode| !(0..=0o777).contains(mode)) {
            let detail = "must be a number between 0 and 0777 (octal), both inclusive";
            errors.push(FieldError::invalid(scope.path.child("mode"), Value::Int(mode), detail));
        }
    }
}

/// Checks that no two sources of a projected volume write the same path, and that each token has a path.
pub fn validate_projected_paths(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let mut seen = BTreeSet::new();
    for source in list(scope.value, "sources") {
        for field in ["secret", "configMap", "downwardAPI"] {
            let Some(projection) = source.get(field) else { continue };
            for item in list(projection, "items") {
                let path = text(item, "path");
                if !path.is_empty() && !seen.insert(path) {
                    let shown = if field == "downwardAPI" { path } else { text(projection, "name") };
                    errors.push(FieldError::invalid(scope.path.text(), shown, "conflicting duplicate paths"));
                }
            }
        }
        if let Some(token) = source.get("serviceAccountToken") {
            let path = text(token, "path");
            if path.is_empty() {
                errors.push(FieldError::required(scope.path.child("path"), ""));
            }
            check_format(formats::validate_non_reserved_path, path, &scope.path.field("path"), errors);
        }
        let bundle = source.get("clusterTrustBundle").map(|bundle| text(bundle, "path"));
        let certificate = source.get("podCertificate").into_iter().flat_map(|certificate| {
            ["credentialBundlePath", "keyPath", "certificateChainPath"].map(|field| text(certificate, field))
        });
        for path in bundle.into_iter().chain(certificate.filter(|path| !path.is_empty())) {
            if !seen.insert(path) {
                errors.push(FieldError::invalid(scope.path.text(), path, "conflicting duplicate paths"));
            }
        }
    }
}

/// Validates the name of a projected ClusterTrustBundle, which may begin with the name of its signer.
pub fn validate_bundle_name(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let name = scope.value.as_str().unwrap_or("");
    let signer = name.rsplit_once(':').map_or("", |(signer, _)| signer).replace(':', "/");
    for message in crate::certificate::validate_trust_bundle_name(&signer, name) {
        errors.push(FieldError::invalid(
            scope.path.text(),
            name,
            format!("not a valid clustertrustbundlename: {message}"),
        ));
    }
}

/// Checks the lifetime that a projected pod certificate asks for. Kubernetes' own signers allow a day, others 91 days.
pub fn validate_certificate_lifetime(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    const FIELD: &str = "maxExpirationSeconds";
    const HOUR_SECONDS: i64 = 3600;
    let days_max = if crate::certificate::is_kubernetes_signer(scope.text("signerName")) { 1 } else { 91 };
    let seconds_max = days_max * 24 * HOUR_SECONDS;
    let bound = match scope.get(FIELD).as_i64() {
        Some(seconds) if seconds < HOUR_SECONDS => format!(">= {HOUR_SECONDS}"),
        Some(seconds) if seconds > seconds_max => format!("<= {seconds_max}"),
        _ => return,
    };
    errors.push(FieldError::invalid(
        scope.path.child(FIELD),
        scope.get(FIELD).clone(),
        format!("if provided, {FIELD} must be {bound}"),
    ));
}

/// Checks that the `volumeName` of a `fileKeyRef` names an emptyDir. `$` is the variable here, and `$$$` the PodSpec.
pub fn validate_env_file_volume(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let name = scope.value.as_str().unwrap_or("");
    match scope.frame.parent.and_then(|container| container.parent?.find_by_name(&["volumes"], name)) {
        None => errors.push(FieldError::not_found(scope.path.text(), name)),
        Some(volume) if volume.get("emptyDir").is_none() => {
            errors.push(FieldError::invalid(scope.path.text(), name, "referenced volume must be of type emptyDir"));
        }
        Some(_) => {}
    }
}

/// Checks that each ephemeral volume's generated claim name, `POD-VOLUME`, is valid and is not used by another volume
/// of the Pod.
pub fn validate_ephemeral_claim_names(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let (pod, volumes) = (scope.value.str_at(&["metadata", "name"]), list(scope.get("spec"), "volumes"));
    let claim_of = |volume: &Value| volume.get("ephemeral").map(|_| format!("{pod}-{}", text(volume, "name")));
    let claims: BTreeSet<String> = volumes.iter().filter_map(claim_of).collect();
    if pod.is_empty() || claims.is_empty() {
        return;
    }
    let path = scope.path.field("spec.volumes");
    for (index, volume) in volumes.iter().enumerate() {
        let (place, name) = (path.index(index), text(volume, "name"));
        if let Some(claim) = claim_of(volume).filter(|_| !name.is_empty()) {
            let invalid = |why| FieldError::invalid(place.child("name"), name, format!("PVC name {claim:?}: {why}"));
            errors.extend(formats::validate_dns1123_subdomain(&claim).into_iter().map(invalid));
        }
        let used = volume.str_at(&["persistentVolumeClaim", "claimName"]);
        if claims.contains(used) {
            let detail = "must not reference a PVC that gets created for an ephemeral volume";
            errors.push(FieldError::invalid(place.child("persistentVolumeClaim.claimName"), used, detail));
        }
    }
}
