//! Lines as rows of VictoriaLogs, and searches as LogsQL.
//!
//! A line's text goes only into `_msg`, and label fields have a prefix, so a pod cannot set any other field. The LogsQL
//! query selects a superset of the matching rows. Each row is then filtered as a node would filter the line.

use std::collections::HashMap;
use std::fmt::Write;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Instant;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use knarr_value::selector::{Operator, Requirement};
use knarr_value::time::Timestamp;
use memchr::memchr;
use serde::Deserialize;
use serde_json::json;

use super::as_utf8;
use super::otlp::{KeyValue, LogRecord, Resource};
use crate::filter::{Filter, Scan};
use crate::line::{Line, NANOS_PER_SECOND, Source, Stream};
use crate::reader::{READ_TIME_MAX, Sink};
use crate::search::SearchOutput;

/// The value of `knarr.format`, which also distinguishes knarr's rows from those of other senders.
const FORMAT: &str = "1";
/// The limit on a line's text if the line is also sent in base64. The base64 takes up to 1.4 MiB, and VictoriaLogs
/// silently drops rows over 2 MiB.
const LOSSY_TEXT_BYTES_MAX: usize = 256 << 10;

pub(super) fn to_resource(source: &Source) -> Resource {
    let mut resource = Resource::new(source, &["kubernetes.labels"]);
    // Repeat all labels in one JSON field. Otherwise labels with an empty value would be lost, because VictoriaLogs
    // cannot tell an empty field from a missing one.
    resource.attributes.extend([
        KeyValue::text("knarr.format", FORMAT),
        KeyValue::text("knarr.labels", json!(source.labels).to_string()),
        KeyValue::text("knarr.owners", json!(source.owners).to_string()),
        KeyValue::number("knarr.attempt", source.attempt.into()),
    ]);
    resource
}

pub(super) fn to_log_record(number: u64, line: Line<'_>) -> LogRecord {
    let (text, base64) = as_utf8(line.text);
    let base64 = base64.or_else(|| may_be_normalized(&text).then(|| STANDARD.encode(line.text)));
    let end = if base64.is_some() { text.floor_char_boundary(LOSSY_TEXT_BYTES_MAX) } else { text.len() };
    let mut attributes = vec![KeyValue::text("stream", line.stream.name()), KeyValue::number("knarr.line", number)];
    // Flag empty lines, because VictoriaLogs replaces an empty message with a placeholder.
    attributes.extend(text.is_empty().then(|| KeyValue::flag("knarr.empty")));
    LogRecord::new(line, &text[..end], base64, attributes)
}

/// Whether VictoriaLogs may normalize the text as a number, address or time, and return `1.5` for `1.50`.
fn may_be_normalized(text: &str) -> bool {
    let is_plain_integer = text.len() < 10 && text.parse::<u32>().is_ok() && !text.starts_with(['0', '+']);
    text.bytes().all(|byte| byte.is_ascii_digit() || b"+-._: TZeE".contains(&byte))
        && (1..=64).contains(&text.len())
        && !is_plain_integer
}

/// One row of a result. Rows with the same time, source and number are one line that was delivered twice.
pub struct Row {
    pub time: i64,
    /// A hash that identifies the log.
    pub source: u64,
    pub number: u64,
    /// The JSON record as a node would send it; empty if the search does not select the line.
    pub record: Vec<u8>,
}

/// A row as VictoriaLogs returns it. All values are strings, and empty values are omitted.
#[derive(Default, Deserialize)]
#[serde(default)]
struct StoredRow {
    #[serde(rename = "_time")]
    time: String,
    #[serde(rename = "_msg")]
    message: String,
    stream: String,
    #[serde(rename = "knarr.line")]
    number: String,
    #[serde(rename = "knarr.base64")]
    base64: String,
    #[serde(rename = "knarr.empty")]
    empty: String,
    #[serde(rename = "knarr.truncated")]
    truncated: String,
    #[serde(flatten)]
    source: StoredSource,
}

#[derive(Default, Deserialize, PartialEq, Eq, Hash)]
#[serde(default)]
struct StoredSource {
    #[serde(rename = "kubernetes.host")]
    node: String,
    #[serde(rename = "kubernetes.namespace_name")]
    namespace: String,
    #[serde(rename = "kubernetes.pod_name")]
    pod: String,
    #[serde(rename = "kubernetes.pod_id")]
    uid: String,
    #[serde(rename = "kubernetes.container_name")]
    container: String,
    #[serde(rename = "kubernetes.container_image")]
    image: String,
    #[serde(rename = "knarr.attempt")]
    attempt: String,
    #[serde(rename = "knarr.owners")]
    owners: String,
    #[serde(rename = "knarr.labels")]
    labels: String,
    #[serde(rename = "knarr.component")]
    component: String,
}

impl StoredSource {
    fn to_source(&self) -> Source {
        Source {
            node: self.node.clone(),
            namespace: self.namespace.clone(),
            pod: self.pod.clone(),
            uid: self.uid.clone(),
            container: self.container.clone(),
            attempt: self.attempt.parse().unwrap_or_default(),
            image: self.image.clone(),
            owners: serde_json::from_slice(self.owners.as_bytes()).unwrap_or_default(),
            labels: serde_json::from_slice(self.labels.as_bytes()).unwrap_or_default(),
            component: self.component.clone(),
            lacks_details: false,
        }
    }
}

/// A search without its time range, which the caller adds to the LogsQL.
#[derive(Clone)]
pub struct VictoriaLogsQuery {
    filter: Arc<Filter>,
    node: String,
}

impl VictoriaLogsQuery {
    /// The fields that `decode` reads.
    pub const FIELDS: &str = "_time, _msg, stream, kubernetes.host, kubernetes.namespace_name, kubernetes.pod_name, \
        kubernetes.pod_id, kubernetes.container_name, kubernetes.container_image, knarr.attempt, knarr.owners, \
        knarr.labels, knarr.component, knarr.line, knarr.base64, knarr.empty, knarr.truncated";

    /// Creates a query for the logs of `node`, or of all nodes if it is empty.
    pub fn new(filter: Filter, node: String) -> VictoriaLogsQuery {
        VictoriaLogsQuery { filter: Arc::new(filter), node }
    }

    /// Returns the LogsQL filters, without pipes. All user input is quoted.
    pub fn logsql(&self) -> String {
        let mut out = format!("{{knarr.format={}", quote_logsql(FORMAT));
        let Some((query, selector)) = &self.filter.sources else { return out + "}" };
        out += if query.system { ",knarr.component!=\"\"" } else { ",knarr.component=\"\"" };
        let stream_fields = [
            ("knarr.component", &query.component),
            ("kubernetes.host", &self.node),
            ("kubernetes.namespace_name", &query.namespace),
            ("kubernetes.pod_name", &query.pod),
            ("kubernetes.container_name", &query.container),
        ];
        for (field, value) in stream_fields.iter().filter(|(_, value)| !value.is_empty()) {
            out += &format!(",{field}={}", quote_logsql(value));
        }
        let mut filters = vec![out + "}"];
        if !query.workload.is_empty() {
            filters.push(format!("knarr.owners:~{}", quote_logsql(&json_pattern(&query.workload))));
        }
        filters.extend(selector.requirements().iter().map(label_filter));
        let grep = (!query.grep.is_empty()).then(|| disable_prefix_matching(&query.grep));
        let values = self.filter.required_substrings().map(|value| format!(r"{}|\\", regex::escape(value)));
        let texts: Vec<_> =
            grep.into_iter().chain(values).map(|pattern| format!("_msg:~{}", quote_logsql(&pattern))).collect();
        if !texts.is_empty() {
            // Also select all lines with color codes, because such a line might match after the codes are removed.
            // `decode` removes the codes and applies the filter.
            let colored = quote_logsql(r"\x1b");
            filters.push(format!("(({}) OR _msg:~{colored} OR knarr.base64:* OR knarr.empty:*)", texts.join(" ")));
        }
        filters.join(" ")
    }

    /// Decodes a part of a response, which must consist of whole lines.
    pub fn decode(&self, response: Vec<u8>) -> Rows {
        Rows { query: self.clone(), response, offset: 0, scan: Scan::default() }
    }
}

/// Yields the rows of a response in time-limited batches. If a line cannot be parsed as a row, yields None and ends.
pub struct Rows {
    query: VictoriaLogsQuery,
    response: Vec<u8>,
    /// The offset of the next row.
    offset: usize,
    scan: Scan,
}

impl Iterator for Rows {
    type Item = Option<Vec<Row>>;

    fn next(&mut self) -> Option<Self::Item> {
        let rows = (self.offset < self.response.len()).then(|| self.read_until(Instant::now() + READ_TIME_MAX))?;
        if rows.is_none() {
            self.response.clear();
        }
        Some(rows)
    }
}

impl Rows {
    pub(crate) fn read_until(&mut self, deadline: Instant) -> Option<Vec<Row>> {
        let (mut rows, mut sources, mut output) = (Vec::new(), HashMap::new(), SearchOutput::unlimited());
        let VictoriaLogsQuery { filter, node } = &self.query;
        while self.offset < self.response.len() && (rows.is_empty() || Instant::now() < deadline) {
            let rest = &self.response[self.offset..];
            let text = &rest[..memchr(b'\n', rest).unwrap_or(rest.len())];
            let next = self.offset + text.len() + 1;
            if text.is_empty() {
                self.offset = next;
                continue;
            }
            let row: StoredRow = serde_json::from_slice(text).ok()?;
            let (source, id, is_selected) = &*sources.entry(row.source).or_insert_with_key(|stored: &StoredSource| {
                let (source, mut id) = (stored.to_source(), DefaultHasher::new());
                (&source.node, &source.uid, &source.container, source.attempt, &source.component).hash(&mut id);
                let is_selected = filter.selects(&source) && (node.is_empty() || *node == source.node);
                (Arc::new(source), id.finish(), is_selected)
            });
            let time = Timestamp::parse(&row.time).ok()?;
            let time = time.seconds.checked_mul(NANOS_PER_SECOND)?.checked_add(time.nanos.into())?;
            let mut text = match (row.empty.is_empty(), row.base64.is_empty()) {
                (true, true) => row.message.into_bytes(),
                _ => STANDARD.decode(row.base64).unwrap_or_default(),
            };
            let (length, number) = (text.len(), row.number.parse().unwrap_or_default());
            text.push(b'\n');
            if *is_selected && !filter.scan(&text, &mut self.scan, deadline) {
                break;
            }
            self.offset = next;
            if !std::mem::take(&mut self.scan).hits.is_empty() {
                let stream = if row.stream == Stream::Stdout.name() { Stream::Stdout } else { Stream::Stderr };
                let truncated = !row.truncated.is_empty();
                output.line(source, number, Line { time, stream, truncated, text: &text[..length] });
            }
            rows.push(Row { time, source: *id, number, record: output.take() });
        }
        Some(rows)
    }
}

fn label_filter(requirement: &Requirement) -> String {
    use Operator::{DoesNotExist, DoubleEquals, Equals, Exists, GreaterThan, In, LessThan, NotEquals, NotIn};
    let mut pattern = format!("[{{,]{}:", json_pattern(&requirement.key));
    match requirement.operator {
        In | NotIn | Equals | DoubleEquals | NotEquals => {
            let values: Vec<_> = requirement.values.iter().map(|value| json_pattern(value)).collect();
            pattern += &format!("(?:{})", values.join("|"));
        }
        Exists | DoesNotExist | GreaterThan | LessThan => {}
    }
    let not = if matches!(requirement.operator, NotIn | NotEquals | DoesNotExist) { "NOT " } else { "" };
    format!("{not}knarr.labels:~{}", quote_logsql(&pattern))
}

/// A regular expression that matches the text encoded as a JSON string.
fn json_pattern(text: &str) -> String {
    regex::escape(&json!(text).to_string())
}

/// Adds a never-matching alternative to a regular expression. Without it, VictoriaLogs matches the literal prefix and
/// the rest of the pattern separately, so the pattern `foo\b` misses the text `foo`. A pattern that has only literal
/// words stays unchanged, because it runs faster that way.
fn disable_prefix_matching(pattern: &str) -> String {
    if pattern.chars().all(|char| char.is_alphanumeric() || " |_-:/=,\"'".contains(char)) {
        return pattern.to_owned();
    }
    format!(r"\z\x00|{pattern}")
}

/// Quotes a string for LogsQL, which uses Go's syntax.
fn quote_logsql(text: &str) -> String {
    let mut out = String::from('"');
    for char in text.chars() {
        // Writing to a String cannot fail.
        let _ = match char {
            '"' | '\\' => write!(out, "\\{char}"),
            ' '..='~' => write!(out, "{char}"),
            _ => write!(out, "\\U{:08x}", u32::from(char)),
        };
    }
    out + "\""
}
