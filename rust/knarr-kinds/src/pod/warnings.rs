//! Warnings about pods and pod templates that are valid but probably a mistake. Source: kubernetes
//! `pkg/api/pod/warnings.go`, `pkg/api/node/util.go`.

use std::collections::{BTreeMap, BTreeSet};

use knarr_base::limits::WARNINGS_MAX;
use knarr_schema::path::Path;
use knarr_schema::rules::{NULL, Scope};
use knarr_schema::{FieldError, formats};
use knarr_value::{Quantity, Value};
use serde::Deserialize;

use super::profiles::{self, SECCOMP_CONTAINER, SECCOMP_POD};
use super::visit_containers;
use crate::{addresses, claim, list, text};

/// Node labels that have been replaced by others.
const DEPRECATED_NODE_LABELS: &[(&str, &str)] = &[
    ("beta.kubernetes.io/arch", "deprecated since v1.14; use \"kubernetes.io/arch\" instead"),
    ("beta.kubernetes.io/os", "deprecated since v1.14; use \"kubernetes.io/os\" instead"),
    (
        "failure-domain.beta.kubernetes.io/region",
        "deprecated since v1.17; use \"topology.kubernetes.io/region\" instead",
    ),
    ("failure-domain.beta.kubernetes.io/zone", "deprecated since v1.17; use \"topology.kubernetes.io/zone\" instead"),
    ("beta.kubernetes.io/instance-type", "deprecated since v1.17; use \"node.kubernetes.io/instance-type\" instead"),
    ("app.kubernetes.io/created-by", "deprecated since v1.9"),
    ("scheduler.alpha.kubernetes.io/preferAvoidPods", "deprecated since v1.22; use Taints and Tolerations instead"),
    ("node-role.kubernetes.io/master", "use \"node-role.kubernetes.io/control-plane\" instead"),
];

const DEPRECATED_ANNOTATIONS: &[(&str, &str)] = &[
    (
        "scheduler.alpha.kubernetes.io/critical-pod",
        "non-functional in v1.16+; use the \"priorityClassName\" field instead",
    ),
    ("security.alpha.kubernetes.io/sysctls", "non-functional in v1.11+; use the \"sysctls\" field instead"),
    ("security.alpha.kubernetes.io/unsafe-sysctls", "non-functional in v1.11+; use the \"sysctls\" field instead"),
];

const SECCOMP: &str = "non-functional in v1.27+; use the \"seccompProfile\" field instead";

/// Deprecated volume sources: the field, its spelling in Kubernetes' warning, and the message.
const DEPRECATED_VOLUMES: &[(&str, &str, &str)] = &[
    ("photonPersistentDisk", "photonPersistentDisk", "deprecated in v1.11, non-functional in v1.16+"),
    ("gitRepo", "gitRepo", "deprecated in v1.11, and disabled by default in v1.33+"),
    ("scaleIO", "scaleIO", "deprecated in v1.16, non-functional in v1.22+"),
    ("flocker", "flocker", "deprecated in v1.22, non-functional in v1.25+"),
    ("storageos", "storageOS", "deprecated in v1.22, non-functional in v1.25+"),
    ("quobyte", "quobyte", "deprecated in v1.22, non-functional in v1.25+"),
    ("glusterfs", "glusterfs", "deprecated in v1.25, non-functional in v1.26+"),
    ("cephfs", "cephfs", "deprecated in v1.28, non-functional in v1.31+"),
    ("rbd", "rbd", "deprecated in v1.28, non-functional in v1.31+"),
];

/// Resources that are counted in whole bytes.
const BYTE_RESOURCES: [&str; 2] = ["memory", "ephemeral-storage"];

type Warnings = Vec<FieldError>;

/// Adds the warning `path: message`.
fn warn(path: String, message: impl Into<String>, warnings: &mut Warnings) {
    warnings.push(FieldError::invalid(path, Value::Null, message));
}

fn has_field(value: &Value, field: &str) -> bool {
    value.get(field).is_some_and(|value| !value.is_null())
}

/// Returns Kubernetes' warning for a deprecated node label.
pub fn deprecated_label_warning(key: &str) -> Option<&'static str> {
    DEPRECATED_NODE_LABELS.iter().find(|(label, _)| *label == key).map(|(_, message)| *message)
}

/// Options of the name warning. `becomes` says where the name is used.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NameOptions {
    becomes: String,
}

/// Warns about a name that is unsuitable as part of a hostname.
pub fn warn_about_name(given: &NameOptions, scope: &Scope<'_>, warnings: &mut Warnings) {
    let wrong = formats::validate_dns1123_label(text(scope.get("metadata"), "name"));
    if !wrong.is_empty() {
        let message = format!(
            "this is used in {}, which can result in surprising behavior; a DNS label is recommended: [{}]",
            given.becomes,
            wrong.join(" ")
        );
        warn("metadata.name".to_owned(), message, warnings);
    }
}

/// Collects the warnings of a Pod or a PodTemplateSpec.
pub fn collect_pod_warnings(scope: &Scope<'_>, warnings: &mut Warnings) {
    let (spec, spec_path) = (scope.get("spec"), scope.path.field("spec"));
    warn_about_node_selection(spec, &spec_path, warnings);
    let annotations = scope.get("metadata").get("annotations").unwrap_or(&NULL);
    let metadata = scope.path.field("metadata");
    let annotations_path = metadata.field("annotations");
    for (key, message) in DEPRECATED_ANNOTATIONS.iter().filter(|(key, _)| annotations.get(key).is_some()) {
        warn(annotations_path.key(key).text(), *message, warnings);
    }
    warn_about_volumes(spec, &spec_path, warnings);
    warn_about_duplicates(spec, &spec_path, "hostAliases", "ip", warnings);
    warn_about_duplicates(spec, &spec_path, "imagePullSecrets", "name", warnings);
    let secrets = spec_path.field("imagePullSecrets");
    for (index, _) in
        list(spec, "imagePullSecrets").iter().enumerate().filter(|(_, item)| text(item, "name").is_empty())
    {
        warn(secrets.index(index).child("name"), "invalid empty name \"\"", warnings);
    }
    for name in BYTE_RESOURCES {
        warn_about_fractional_bytes(
            spec.get("overhead").unwrap_or(&NULL),
            name,
            &spec_path.field("overhead"),
            warnings,
        );
    }
    if annotations.get(SECCOMP_POD).is_some() && !has_seccomp_profile(spec) {
        warn(annotations_path.key(SECCOMP_POD).text(), SECCOMP, warnings);
    }
    visit_containers(spec, &spec_path, &mut |container, path| {
        let key = [SECCOMP_CONTAINER, text(container, "name")].concat();
        if annotations.get(&key).is_some() && !has_seccomp_profile(container) {
            warn(annotations_path.key(&key).text(), SECCOMP, warnings);
        }
        // Skip the AppArmor warning if a template also sets the `appArmorProfile` field. A Pod gets the warning anyway,
        // because the server itself fills in that field from the annotation.
        let given = scope.value.get("status").is_none()
            && profiles::find_profile(container, profiles::APPARMOR_FIELD).is_some();
        if let Some((key, _)) = profiles::container_apparmor_override(annotations, spec, container).filter(|_| !given) {
            let message = "deprecated since v1.30; use the \"appArmorProfile\" field instead";
            warn(annotations_path.key(&key).text(), message, warnings);
        }
        let (resources, place) = (container.get("resources").unwrap_or(&NULL), path.field("resources"));
        for (name, which) in BYTE_RESOURCES.into_iter().flat_map(|name| [(name, "limits"), (name, "requests")]) {
            warn_about_fractional_bytes(resources.get(which).unwrap_or(&NULL), name, &place.field(which), warnings);
        }
        warn_about_shadowed_env_vars(container, path, warnings);
    });
    warn_about_ports(spec, &spec_path, warnings);
    if spec.get("terminationGracePeriodSeconds").and_then(Value::as_i64).is_some_and(|seconds| seconds < 0) {
        let message = "must be >= 0; negative values are invalid and will be treated as 1";
        warn(spec_path.child("terminationGracePeriodSeconds"), message, warnings);
    }
    warn_about_pod_affinity(spec, &spec_path, warnings);
    let (dns, aliases) = (spec_path.field("dnsConfig"), spec_path.field("hostAliases"));
    for (index, server) in list(spec.get("dnsConfig").unwrap_or(&NULL), "nameservers").iter().enumerate() {
        addresses::warn_about_ip(server.as_str().unwrap_or(""), &dns.field("nameservers").index(index), warnings);
    }
    for (index, alias) in list(spec, "hostAliases").iter().enumerate() {
        addresses::warn_about_ip(text(alias, "ip"), &aliases.index(index).field("ip"), warnings);
    }
}

fn has_seccomp_profile(of: &Value) -> bool {
    of.get("securityContext").is_some_and(|context| has_field(context, "seccompProfile"))
}

fn warn_about_node_selection(spec: &Value, path: &Path<'_>, warnings: &mut Warnings) {
    let selector = path.field("nodeSelector");
    for (key, _) in spec.get("nodeSelector").and_then(Value::as_map).into_iter().flat_map(|map| map.iter()) {
        if let Some(message) = deprecated_label_warning(key) {
            warn(selector.key(key).text(), message, warnings);
        }
    }
    let affinity = path.field("affinity");
    let (node, node_path) = (spec.path(&["affinity", "nodeAffinity"]).unwrap_or(&NULL), affinity.field("nodeAffinity"));
    let field = "requiredDuringSchedulingIgnoredDuringExecution";
    let (required, required_path) = (node.get(field).unwrap_or(&NULL), node_path.field(field));
    let terms = required_path.field("nodeSelectorTerms");
    for (index, term) in list(required, "nodeSelectorTerms").iter().enumerate() {
        warn_about_node_term(term, false, &terms.index(index), warnings);
    }
    let field = "preferredDuringSchedulingIgnoredDuringExecution";
    let preferred = node_path.field(field);
    for (index, term) in list(node, field).iter().enumerate() {
        let place = preferred.index(index);
        warn_about_node_term(term.get("preference").unwrap_or(&NULL), true, &place.field("preference"), warnings);
    }
    let constraints = path.field("topologySpreadConstraints");
    for (index, constraint) in list(spec, "topologySpreadConstraints").iter().enumerate() {
        let key = text(constraint, "topologyKey");
        if let Some(message) = deprecated_label_warning(key) {
            warn(constraints.index(index).child("topologyKey"), format!("{key} is {message}"), warnings);
        }
        warn_about_null_selector(constraint, &constraints.index(index), warnings);
    }
}

/// Warns about deprecated labels in a required NodeSelectorTerm.
pub fn warn_about_required_node_term(scope: &Scope<'_>, warnings: &mut Warnings) {
    warn_about_node_term(scope.value, false, scope.path, warnings);
}

fn warn_about_node_term(term: &Value, values: bool, path: &Path<'_>, warnings: &mut Warnings) {
    let expressions = path.field("matchExpressions");
    for (index, expression) in list(term, "matchExpressions").iter().enumerate() {
        let (key, place) = (text(expression, "key"), expressions.index(index));
        if let Some(message) = deprecated_label_warning(key) {
            warn(place.child("key"), format!("{key} is {message}"), warnings);
        }
        if !values {
            continue;
        }
        let place = place.field("values");
        for (index, value) in list(expression, "values").iter().enumerate() {
            let value = value.as_str().unwrap_or("");
            for wrong in formats::validate_label_value(value) {
                warn(place.index(index).text(), format!("{value} is invalid, {wrong}"), warnings);
            }
        }
    }
}

fn warn_about_pod_affinity(spec: &Value, path: &Path<'_>, warnings: &mut Warnings) {
    let affinity = path.field("affinity");
    for kind in ["podAffinity", "podAntiAffinity"] {
        let (terms, place) = (spec.path(&["affinity", kind]).unwrap_or(&NULL), affinity.field(kind));
        let field = "requiredDuringSchedulingIgnoredDuringExecution";
        let required = place.field(field);
        for (index, term) in list(terms, field).iter().enumerate() {
            warn_about_null_selector(term, &required.index(index), warnings);
        }
        let field = "preferredDuringSchedulingIgnoredDuringExecution";
        let preferred = place.field(field);
        for (index, term) in list(terms, field).iter().enumerate() {
            let term = term.get("podAffinityTerm").unwrap_or(&NULL);
            warn_about_null_selector(term, &preferred.index(index).field("podAffinityTerm"), warnings);
        }
    }
}

fn warn_about_null_selector(of: &Value, path: &Path<'_>, warnings: &mut Warnings) {
    if !has_field(of, "labelSelector") {
        warn(path.child("labelSelector"), "a null labelSelector results in matching no pod", warnings);
    }
}

fn warn_about_duplicates(spec: &Value, path: &Path<'_>, field: &str, key: &str, warnings: &mut Warnings) {
    let (items, place) = (list(spec, field), path.field(field));
    let mut seen = BTreeSet::new();
    for (index, item) in items.iter().enumerate() {
        let value = text(item, key);
        if !seen.insert(value) {
            warn(place.index(index).child(key), format!("duplicate {key} \"{value}\""), warnings);
        }
    }
}

fn warn_about_fractional_bytes(amounts: &Value, name: &str, path: &Path<'_>, warnings: &mut Warnings) {
    let Some(amount) = amounts.get(name).and_then(Value::as_str) else { return };
    // Invalid quantities have already been refused.
    let Ok(parsed) = Quantity::parse(amount) else { return };
    if parsed.as_milli() % 1000 != 0 {
        let message = format!("fractional byte value \"{}\" is invalid, must be an integer", parsed.canonical());
        warn(path.key(name).text(), message, warnings);
    }
}

fn warn_about_shadowed_env_vars(container: &Value, path: &Path<'_>, warnings: &mut Warnings) {
    let (variables, place) = (list(container, "env"), path.field("env"));
    let mut seen = BTreeSet::new();
    for (index, variable) in variables.iter().enumerate() {
        let name = text(variable, "name");
        if seen.insert(name) {
            continue;
        }
        // Do not warn if the value extends its previous definition, as in `$(PATH):/bin`.
        let (value, reference) = (text(variable, "value"), format!("$({name})"));
        if has_field(variable, "valueFrom") || value == reference || !value.contains(&reference) {
            let message = format!("hides previous definition of \"{name}\", which may be dropped when using apply");
            warn(place.index(index).text(), message, warnings);
        }
    }
}

fn warn_about_ports(spec: &Value, path: &Path<'_>, warnings: &mut Warnings) {
    let mut all: Vec<(&Value, String)> = Vec::new();
    let mut names = BTreeMap::new();
    visit_containers(spec, path, &mut |container, path| {
        for (index, port) in list(container, "ports").iter().enumerate() {
            all.push((port, path.field("ports").index(index).text()));
        }
    });
    let number = |port: &Value, field: &str| port.get(field).and_then(Value::as_i64).unwrap_or(0);
    let mut by_number: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (index, (port, place)) in all.iter().enumerate() {
        if warnings.len() >= WARNINGS_MAX {
            return;
        }
        let (ip, host) = (text(port, "hostIP"), number(port, "hostPort"));
        if !ip.is_empty() && host == 0 {
            // Print the port as Go prints its struct.
            let (name, own, protocol) = (text(port, "name"), number(port, "containerPort"), text(port, "protocol"));
            let shown = format!("{{Name:{name} HostPort:0 ContainerPort:{own} Protocol:{protocol} HostIP:{ip}}}");
            warn(place.clone(), format!("hostIP set without hostPort: {shown}"), warnings);
        }
        let earlier = by_number.entry((number(port, "containerPort"), text(port, "protocol"))).or_default();
        for (other, other_path) in earlier.iter().take(WARNINGS_MAX).map(|other| &all[*other]) {
            let (other_ip, other_host) = (text(other, "hostIP"), number(other, "hostPort"));
            let what = if (ip, host) == (other_ip, other_host) {
                "duplicate"
            } else if host == 0 || other_host == 0 {
                "overlapping"
            } else if host == other_host && ip.is_empty() != other_ip.is_empty() {
                "dangerously ambiguous"
            } else {
                continue;
            };
            warn(place.clone(), format!("{what} port definition with {other_path}"), warnings);
        }
        earlier.push(index);
    }
    for (port, place) in &all {
        let name = text(port, "name");
        match names.get(name) {
            _ if name.is_empty() => {}
            None => drop(names.insert(name, place)),
            Some(other) => {
                let message = format!(
                    "duplicate port name \"{name}\" with {other}, services and probes that select ports by name will use {other}"
                );
                warn(place.clone(), message, warnings);
            }
        }
    }
}

fn warn_about_volumes(spec: &Value, path: &Path<'_>, warnings: &mut Warnings) {
    let place = path.field("volumes");
    for (index, volume) in list(spec, "volumes").iter().enumerate() {
        for (_, shown, message) in DEPRECATED_VOLUMES.iter().filter(|(field, ..)| has_field(volume, field)) {
            warn(place.index(index).child(shown), *message, warnings);
        }
        if let Some(spec) = volume.path(&["ephemeral", "volumeClaimTemplate", "spec"]) {
            let place = place.index(index);
            claim::warn_about_fractions(spec, &place.field("ephemeral.volumeClaimTemplate.spec"), warnings);
        }
    }
    for volume in list(spec, "volumes") {
        warn_about_overlapping_paths(volume, warnings);
    }
}

/// A file in a volume: its path and, in a projected volume, its source.
struct VolumeFile<'a> {
    path: &'a str,
    source: String,
}

impl std::fmt::Display for VolumeFile<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.source.is_empty() {
            write!(f, "\"{}\"", self.path)
        } else {
            write!(f, "\"{}\" ({})", self.path, self.source)
        }
    }
}

fn volume_files<'a>(of: &'a Value, source: &str) -> Vec<VolumeFile<'a>> {
    let file =
        |item: &'a Value| VolumeFile { path: text(item, "path").trim_end_matches('/'), source: source.to_owned() };
    list(of, "items").iter().map(file).collect()
}

/// Warns about files in a volume whose paths are equal or nested.
fn warn_about_overlapping_paths(volume: &Value, warnings: &mut Warnings) {
    let name = text(volume, "name");
    let (what, all) = if let Some(map) = volume.get("configMap") {
        (format!("ConfigMap \"{}\"", text(map, "name")), volume_files(map, ""))
    } else if let Some(secret) = volume.get("secret") {
        (format!("Secret \"{}\"", text(secret, "secretName")), volume_files(secret, ""))
    } else if let Some(fields) = volume.get("downwardAPI") {
        ("DownwardAPI".to_owned(), volume_files(fields, ""))
    } else if let Some(projected) = volume.get("projected") {
        let mut all = Vec::new();
        for source in list(projected, "sources") {
            if source.as_map().is_none_or(|fields| fields.is_empty()) {
                warn("<nil>".to_owned(), format!("volume \"{name}\" (Projected) has no sources provided"), warnings);
            }
            all.extend(projected_files(source));
        }
        ("Projected".to_owned(), all)
    } else {
        return;
    };
    let mut earlier: BTreeSet<(&str, usize)> = BTreeSet::new();
    for (index, file) in all.iter().enumerate().filter(|(_, file)| !file.path.is_empty()) {
        for other in find_overlapping_paths(&earlier, file.path) {
            if warnings.len() >= WARNINGS_MAX {
                return;
            }
            let message = format!("volume \"{name}\" ({what}): overlapping paths: {file} with {}", all[other]);
            warn("<nil>".to_owned(), message, warnings);
        }
        earlier.insert((file.path, index));
    }
}

/// The indexes of the paths that equal `path`, or are its ancestors or descendants.
fn find_overlapping_paths(paths: &BTreeSet<(&str, usize)>, path: &str) -> BTreeSet<usize> {
    let directory = format!("{path}/");
    let below = paths.range((directory.as_str(), 0)..).take_while(|(other, _)| other.starts_with(&directory));
    let above =
        directory.match_indices('/').flat_map(|(end, _)| paths.range((&path[..end], 0)..(&path[..end], usize::MAX)));
    above.chain(below).map(|(_, position)| *position).collect()
}

fn projected_files(source: &Value) -> Vec<VolumeFile<'_>> {
    let one = |path, source: String| vec![VolumeFile { path: str::trim_end_matches(path, '/'), source }];
    if let Some(map) = source.get("configMap") {
        volume_files(map, &format!("ConfigMap \"{}\"", text(map, "name")))
    } else if let Some(secret) = source.get("secret") {
        volume_files(secret, &format!("Secret \"{}\"", text(secret, "name")))
    } else if let Some(fields) = source.get("downwardAPI") {
        volume_files(fields, "DownwardAPI")
    } else if let Some(token) = source.get("serviceAccountToken") {
        one(text(token, "path"), "ServiceAccountToken".to_owned())
    } else if let Some(bundle) = source.get("clusterTrustBundle") {
        let name = if has_field(bundle, "name") { text(bundle, "name") } else { text(bundle, "signerName") };
        one(text(bundle, "path"), format!("ClusterTrustBundle \"{name}\""))
    } else if let Some(certificate) = source.get("podCertificate") {
        let files =
            [("certificateChainPath", "chain"), ("keyPath", "key"), ("credentialBundlePath", "credential bundle")];
        files
            .into_iter()
            .flat_map(|(field, what)| one(text(certificate, field), format!("PodCertificate {what}")))
            .collect()
    } else {
        Vec::new()
    }
}
