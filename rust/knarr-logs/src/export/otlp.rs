//! OTLP's `ExportLogsServiceRequest` and its response, with only the fields that knarr uses.

use std::collections::HashMap;
use std::io::{self, Write};
use std::sync::Arc;

use flate2::Compression;
use flate2::write::GzEncoder;
use prost::Message;

use super::{NumberedLine, as_utf8, kubernetes_fields};
use crate::line::{Line, Source};

/// Limits on the exported labels. They are needed because VictoriaLogs silently drops a line with over 1,000 fields, or
/// with a field name of over 128 bytes.
const LABELS_MAX: usize = 100;
const LABEL_KEY_BYTES_MAX: usize = 110;
/// The owners for which OpenTelemetry has an attribute.
const OWNER_KINDS: [&str; 7] =
    ["ReplicaSet", "Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob", "ReplicationController"];

#[derive(Message)]
struct Request {
    #[prost(message, repeated, tag = "1")]
    resource_logs: Vec<ResourceLogs>,
}

#[derive(Message)]
struct ResourceLogs {
    #[prost(message, required, tag = "1")]
    resource: Resource,
    /// OTLP declares this field as repeated, but a single message has the same encoding as a list with one item.
    #[prost(message, required, tag = "2")]
    scope_logs: ScopeLogs,
}

#[derive(Message)]
pub(super) struct Resource {
    #[prost(message, repeated, tag = "1")]
    pub attributes: Vec<KeyValue>,
    #[prost(uint32, tag = "2")]
    dropped_attributes_count: u32,
}

#[derive(Message)]
struct ScopeLogs {
    #[prost(message, repeated, tag = "2")]
    log_records: Vec<LogRecord>,
}

#[derive(Message)]
pub(super) struct LogRecord {
    #[prost(fixed64, tag = "1")]
    time_unix_nano: u64,
    #[prost(message, required, tag = "5")]
    body: AnyValue,
    #[prost(message, repeated, tag = "6")]
    attributes: Vec<KeyValue>,
}

#[derive(Message)]
pub(super) struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, required, tag = "2")]
    value: AnyValue,
}

/// An attribute value or log body. Exactly one field is set.
#[derive(Message)]
pub(super) struct AnyValue {
    #[prost(string, optional, tag = "1")]
    text: Option<String>,
    #[prost(bool, optional, tag = "2")]
    flag: Option<bool>,
    #[prost(uint64, optional, tag = "3")]
    number: Option<u64>,
}

#[derive(Message)]
struct Response {
    #[prost(message, optional, tag = "1")]
    partial_success: Option<PartialSuccess>,
}

#[derive(Message)]
struct PartialSuccess {
    #[prost(int64, tag = "1")]
    rejected_log_records: i64,
}

impl KeyValue {
    pub fn text(key: impl Into<String>, text: impl Into<String>) -> KeyValue {
        KeyValue { key: key.into(), value: AnyValue { text: Some(text.into()), ..AnyValue::default() } }
    }

    pub fn number(key: &str, number: u64) -> KeyValue {
        KeyValue { key: key.into(), value: AnyValue { number: Some(number), ..AnyValue::default() } }
    }

    pub fn flag(key: &str) -> KeyValue {
        KeyValue { key: key.into(), value: AnyValue { flag: Some(true), ..AnyValue::default() } }
    }
}

impl Resource {
    /// Creates a resource with the `kubernetes.*` attributes, and a copy of the labels under each prefix.
    pub fn new(source: &Source, label_prefixes: &[&str]) -> Resource {
        let fields = kubernetes_fields(source).map(|(key, value)| KeyValue::text(format!("kubernetes.{key}"), value));
        let mut attributes: Vec<_> = fields.collect();
        if !source.component.is_empty() {
            attributes.push(KeyValue::text("knarr.component", &source.component));
        }
        let mut dropped = source.labels.len() * label_prefixes.len();
        for (key, value) in source.labels.iter().filter(|(key, _)| key.len() <= LABEL_KEY_BYTES_MAX).take(LABELS_MAX) {
            attributes.extend(label_prefixes.iter().map(|prefix| KeyValue::text(format!("{prefix}.{key}"), value)));
            dropped -= label_prefixes.len();
        }
        Resource { attributes, dropped_attributes_count: u32::try_from(dropped).unwrap_or(u32::MAX) }
    }
}

impl LogRecord {
    pub fn new(line: Line<'_>, body: &str, base64: Option<String>, mut attributes: Vec<KeyValue>) -> LogRecord {
        attributes.extend(base64.map(|base64| KeyValue::text("knarr.base64", base64)));
        attributes.extend(line.truncated.then(|| KeyValue::flag("knarr.truncated")));
        let body = AnyValue { text: Some(body.to_owned()), ..AnyValue::default() };
        LogRecord { time_unix_nano: line.time.max(0).unsigned_abs(), body, attributes }
    }
}

pub(super) fn encode<'a>(
    lines: impl Iterator<Item = NumberedLine<'a>>,
    resource: fn(&Source) -> Resource,
    record: fn(u64, Line<'_>) -> LogRecord,
) -> io::Result<Vec<u8>> {
    let (mut resource_logs, mut indexes) = (Vec::new(), HashMap::new());
    for (source, number, line) in lines {
        let index = *indexes.entry(Arc::as_ptr(source)).or_insert_with(|| {
            resource_logs.push(ResourceLogs { resource: resource(source), scope_logs: ScopeLogs::default() });
            resource_logs.len() - 1
        });
        resource_logs[index].scope_logs.log_records.push(record(number, line));
    }
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(&Request { resource_logs }.encode_to_vec())?;
    gzip.finish()
}

/// Describes a source in OpenTelemetry's semantic conventions.
pub(super) fn to_resource(source: &Source) -> Resource {
    let mut resource = Resource::new(source, &["kubernetes.labels", "k8s.pod.label"]);
    let attributes = &mut resource.attributes;
    attributes.push(KeyValue::text("k8s.node.name", &source.node));
    if !source.component.is_empty() {
        attributes.push(KeyValue::text("service.name", format!("knarr-{}", source.component)));
        return resource;
    }
    let service = source.workload().split_once('/').map_or(source.pod.as_str(), |(_, name)| name);
    attributes.extend([
        KeyValue::text("service.name", service),
        KeyValue::text("k8s.namespace.name", &source.namespace),
        KeyValue::text("k8s.pod.name", &source.pod),
        KeyValue::text("k8s.pod.uid", &source.uid),
        KeyValue::text("k8s.container.name", &source.container),
        KeyValue::number("k8s.container.restart_count", source.attempt.into()),
    ]);
    for kind in OWNER_KINDS {
        let name = source.owners.iter().find_map(|owner| owner.strip_prefix(kind)?.strip_prefix('/'));
        attributes.extend(name.map(|name| KeyValue::text(format!("k8s.{}.name", kind.to_lowercase()), name)));
    }
    resource
}

pub(super) fn to_log_record(_number: u64, line: Line<'_>) -> LogRecord {
    let (text, base64) = as_utf8(line.text);
    LogRecord::new(line, &text, base64, vec![KeyValue::text("log.iostream", line.stream.name())])
}

/// Returns how many lines the receiver rejected, according to a successful response. 0 if the response is undecodable.
pub fn rejected_lines(response: &[u8]) -> u64 {
    let partial = Response::decode(response).ok().and_then(|response| response.partial_success);
    partial.map_or(0, |partial| partial.rejected_log_records.max(0).unsigned_abs())
}
