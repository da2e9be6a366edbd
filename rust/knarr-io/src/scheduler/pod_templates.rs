//! Reads stored pods for the scheduler. Replicas share most of their JSON (the template), which is parsed only once.
//!
//! ```text
//!   {"metadata":{name, uid, ..., labels, annotations, owners, managedFields},"spec":{... nodeName ...},"status":{...}}
//!                                '--------- template ------'                '-- template, without --'   phase only
//! ```
//! The parts are found by searching the canonical JSON, which is many times faster than parsing it. Quotes inside
//! strings are escaped, so a search never matches there. A match at the wrong depth leaves a template that is not
//! JSON. In that case, and for every pod whose status matters, the whole record is parsed.

use std::sync::LazyLock;

use hashbrown::HashMap;
use knarr_scheduler::pod::{Pod, parse_start_time};
use knarr_value::stored::{self, StoredRef};
use knarr_value::{Str, json};
use knarr_view::mask_token_volumes;
use memchr::memmem::Finder;
use parking_lot::RwLock;

/// The cache is emptied when its texts reach this size, which is some 40,000 small templates.
const CACHED_BYTES_MAX: usize = 64 << 20;
/// The JSON after the revision, if the pod's spec was never changed. A pod with a changed spec cannot use a template,
/// because its status may hold resized resources.
const FIRST_GENERATION: &[u8] = br#"","generation":1,"creationTimestamp":""#;

static MANAGED_FIELDS: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(r#","managedFields":["#));
static SPEC: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(r#"},"spec":{"#));
static STATUS: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(r#"},"status":{"#));
static NODE_NAME: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(r#","nodeName":""#));
static UID: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(r#","uid":""#));
static START_TIME: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(r#""startTime":""#));

#[derive(Default)]
pub(super) struct PodTemplates(RwLock<Cache>);

#[derive(Default)]
struct Cache {
    by_text: HashMap<Box<[u8]>, Box<Pod>>,
    text_bytes: usize,
}

impl PodTemplates {
    /// Returns what [`Pod::from_object`] makes of a record. None if it cannot be decoded.
    pub fn read(&self, namespace: &str, name: &str, record: &[u8]) -> Option<Pod> {
        self.read_by_template(namespace, name, stored::decode(record).ok()?).or_else(|| parse_whole(record))
    }

    fn read_by_template(&self, namespace: &str, name: &str, record: StoredRef<'_>) -> Option<Pod> {
        let (mut node, mut phase, mut nominated) = (None, None, None);
        for (field, value) in record.selectable_fields() {
            match field {
                "spec.nodeName" => node = Some(value),
                "status.phase" => phase = Some(value),
                "status.nominatedNodeName" => nominated = Some(value),
                _ => {}
            }
        }
        if record.is_deleting() {
            return None;
        }
        let (node, phase, nominated) = (node?, phase?, nominated?);
        let [metadata, spec, status] = split_json(record)?;
        let mut pod = self.parse_template(&template_text(namespace, metadata, spec, !node.is_empty(), phase)?)?;
        (pod.name, pod.node, pod.nominated) = (Str::from(name), Str::from(node), Str::from(nominated));
        pod.uid = Str::from(string_after(&UID, record.json_before_hole())?);
        pod.started = parse_start_time(string_after(&START_TIME, status).unwrap_or_default());
        Some(pod)
    }

    fn parse_template(&self, text: &[u8]) -> Option<Pod> {
        if let Some(known) = self.0.read().by_text.get(text) {
            return Some(Pod::clone(known));
        }
        let object = json::from_slice(text).ok()?;
        // A pod with an ephemeral volume cannot use a template, because the volume's claim is named after the pod.
        if object.list_at(&["spec", "volumes"]).iter().any(|volume| volume.get("ephemeral").is_some()) {
            return None;
        }
        // A pod with resource claims is parsed in full, because its status names the claims that were generated for it.
        if !object.list_at(&["spec", "resourceClaims"]).is_empty() {
            return None;
        }
        let pod = Pod::from_object(&object);
        let (text, template) = (Box::<[u8]>::from(text), Box::new(pod.clone()));
        let mut cache = self.0.write();
        if cache.text_bytes > CACHED_BYTES_MAX {
            *cache = Cache::default();
        }
        cache.text_bytes += text.len();
        cache.by_text.insert(text, template);
        Some(pod)
    }
}

fn parse_whole(record: &[u8]) -> Option<Pod> {
    Some(Pod::from_object(&stored::to_value_without_managed_fields(record, "").ok()?))
}

/// Returns three parts of a pod's JSON: the metadata (between creationTimestamp and managedFields), the spec and the
/// status. The spec and the status each begin with the closing brace of the preceding part.
fn split_json(record: StoredRef<'_>) -> Option<[&[u8]; 3]> {
    let (_, text) = split_string(record.json_after_hole().strip_prefix(FIRST_GENERATION)?)?;
    let (metadata, text) = text.split_at(SPEC.find(text)?);
    // Only the last match is surely at the top level, because managedFields may contain any JSON.
    let (spec, status) = text.split_at(STATUS.find_iter(text).last()?);
    Some([&metadata[..MANAGED_FIELDS.find(metadata).unwrap_or(metadata.len())], spec, status])
}

/// Builds a pod's JSON without the fields that differ between replicas.
fn template_text(namespace: &str, metadata: &[u8], spec: &[u8], is_bound: bool, phase: &str) -> Option<Vec<u8>> {
    let mut text = Vec::with_capacity(metadata.len() + spec.len() + 256);
    text.extend_from_slice(br#"{"metadata":{"generation":1,"namespace":"#);
    json::write_str(namespace, &mut text);
    text.extend_from_slice(metadata);
    let spec_at = text.len();
    text.extend_from_slice(spec);
    mask_token_volumes(&mut text[spec_at..]);
    // Remove `nodeName` only if it occurs once. With two matches, one of them is a label key in a selector.
    let mut matches = NODE_NAME.find_iter(spec);
    if let (true, Some(found), None) = (is_bound, matches.next(), matches.next()) {
        let (_, rest) = split_string(&spec[found + NODE_NAME.needle().len()..])?;
        text.drain(spec_at + found..text.len() - rest.len());
    }
    text.extend_from_slice(br#"},"status":{"phase":"#);
    json::write_str(phase, &mut text);
    text.extend_from_slice(b"}}");
    Some(text)
}

/// Splits `text` at the next closing quote. `text` must begin inside a JSON string. None if the string has escapes.
fn split_string(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let (string, rest) = text.split_at(memchr::memchr2(b'"', b'\\', text)?);
    Some((string, rest.strip_prefix(b"\"")?))
}

fn string_after<'a>(key: &Finder<'_>, text: &'a [u8]) -> Option<&'a str> {
    let (string, _) = split_string(&text[key.find(text)? + key.needle().len()..])?;
    std::str::from_utf8(string).ok()
}

#[cfg(test)]
mod tests {
    use knarr_value::{Value, value};

    use super::*;

    fn replica(number: usize) -> Value {
        let token = format!("kube-api-access-abcd{number}");
        value!({
            "metadata": {
                "name": format!("web-{number}"), "namespace": "shop", "uid": format!("uid-{number}"), "generation": 1,
                "creationTimestamp": format!("2026-01-01T00:00:0{number}Z"),
                "labels": {"app": "web", "scheduling.x-k8s.io/pod-group": "all"},
                "annotations": {"scheduling.x-k8s.io/min-available": "2"},
                "ownerReferences": [
                    {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "u", "controller": true}
                ],
                "managedFields": [{"manager": format!("m{number}"), "fieldsV1": {"f:spec": {}, "f:status": {}}}],
            },
            "spec": {
                "volumes": [{"name": token.as_str(), "projected": {}}],
                "containers": [{
                    "name": "web", "image": "web", "resources": {"requests": {"cpu": "1"}},
                    "volumeMounts": [{"name": token.as_str(), "readOnly": true}],
                }],
                "nodeSelector": {"zone": "a"},
                "nodeName": format!("node-{number}"),
                "priority": 7,
            },
            "status": {
                "phase": "Running",
                "conditions": [{"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"}],
                "startTime": format!("2026-01-01T00:01:0{number}Z"),
                "containerStatuses": [{"name": "web", "allocatedResources": {"cpu": "3"}}],
            },
        })
    }

    fn check(templates: &PodTemplates, pod: &Value) {
        let field = |name: &str| (Str::from(name), Str::from(pod.str_at(&name.split('.').collect::<Vec<_>>())));
        let fields = ["spec.nodeName", "status.phase", "status.nominatedNodeName"].map(field);
        let (namespace, name) = (pod.str_at(&["metadata", "namespace"]), pod.str_at(&["metadata", "name"]));
        for header in [&fields[..], &[]] {
            let record = stored::from_value("v1", pod, header);
            assert_eq!(templates.read(namespace, name, &record), Some(Pod::from_object(pod)));
        }
    }

    #[test]
    fn replicas_are_parsed_once() {
        let templates = PodTemplates::default();
        (0..5).for_each(|number| check(&templates, &replica(number)));
        assert_eq!(templates.0.read().by_text.len(), 1);
    }

    #[test]
    fn every_pair_of_differences_reads_as_if_the_whole_pod_were_parsed() {
        let differences = [
            ("metadata.namespace", value!("other")),
            ("metadata.uid", value!("a\"b")),
            ("metadata.generation", value!(12)),
            ("metadata.deletionTimestamp", value!("2026-01-02T00:00:00Z")),
            ("metadata.labels", value!({"a": "b", "nodeName": "node-1", "managedFields": "c"})),
            ("metadata.annotations.text", value!(r#","managedFields":[]},"spec":{},"status":{"#)),
            ("metadata.managedFields", value!([{"fieldsV1": {"a": {}, "spec": {}, "status": {}}}])),
            ("metadata.managedFields", Value::Null),
            ("spec.nodeName", Value::Null),
            ("spec.nodeSelector.nodeName", value!("node-1")),
            ("spec.nodeSelector", value!({"name": "kube-api-access-abcde", "readOnly": "true"})),
            (
                "spec.volumes",
                value!([{"name": "a", "ephemeral": {"volumeClaimTemplate": {"metadata": {}, "spec": {}}}}]),
            ),
            ("spec.volumes", value!([{"name": "a", "persistentVolumeClaim": {"claimName": "data"}}])),
            ("spec.resourceClaims", value!([{"name": "a", "resourceClaimTemplateName": "gpu"}])),
            ("status.resourceClaimStatuses", value!([{"name": "a", "resourceClaimName": "web-1-a"}])),
            ("status.phase", value!("Succeeded")),
            ("status.phase", Value::Null),
            ("status.conditions", Value::Null),
            ("status.nominatedNodeName", value!("node-9")),
            ("status.startTime", Value::Null),
        ];
        let templates = PodTemplates::default();
        for (at, one) in differences.iter().enumerate() {
            for other in &differences[at..] {
                let mut pod = replica(1);
                for (path, value) in [one, other] {
                    let path: Vec<_> = path.split('.').collect();
                    pod.set_path(&path, value.clone());
                    if value.is_null() {
                        pod.remove_path(&path);
                    }
                }
                check(&templates, &pod);
            }
        }
    }
}
