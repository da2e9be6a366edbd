//! [`Export`]: the lines of a store in batches, encoded for one receiver. It sends nothing itself.

mod forward;
mod otlp;
mod victorialogs;

use std::borrow::Cow;
use std::collections::HashMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

pub use self::otlp::rejected_lines;
pub use self::victorialogs::{Row, Rows, VictoriaLogsQuery};
use crate::line::{Line, Source};
use crate::losses::Notice;
use crate::reader::{Positions, Progress, Reader, Sink};
use crate::store::Store;

/// The approximate size at which a batch is full, before compression. Receivers commonly accept 1 MB.
const BATCH_BYTES: usize = 768 << 10;
/// The estimated encoded size of a line, excluding its text and source.
const LINE_OVERHEAD_BYTES: usize = 64;
/// A namespace that has sent this many bytes in a round is deferred to the next round.
const ROUND_SHARE_BYTES: usize = 4 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// Fluentd's Forward protocol.
    Forward { tag: String },
    /// OTLP's protobuf, with gzip.
    Otlp,
    /// OTLP with the fields that [`VictoriaLogsQuery`] reads.
    VictoriaLogs,
}

pub struct Export {
    store: Arc<Store>,
    encoding: Encoding,
    reader: Reader,
    acknowledged: Positions,
    batch: Batch,
    /// The bytes that each namespace has sent in the reader's current round.
    round_bytes: HashMap<String, usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchSummary {
    pub lines: usize,
    /// The number of lines that the store lost before they could be read.
    pub lost: u64,
    pub progress: Progress,
}

impl Export {
    /// Creates an export that resumes at `saved`, a result of `saved_positions`, or starts at the oldest line.
    pub fn new(store: Arc<Store>, encoding: Encoding, saved: Option<&[u8]>) -> serde_json::Result<Export> {
        let acknowledged: Positions = saved.map(serde_json::from_slice).transpose()?.unwrap_or_default();
        let reader = Reader::resume(store.clone(), acknowledged.clone());
        Ok(Export { store, encoding, reader, acknowledged, batch: Batch::default(), round_bytes: HashMap::new() })
    }

    /// Reads the next batch. Call `acknowledge` or `rewind` before reading again.
    pub fn read(&mut self) -> BatchSummary {
        self.batch = Batch { repeats_sources: matches!(self.encoding, Encoding::Forward { .. }), ..Batch::default() };
        let mut progress = self.reader.read(&mut self.batch);
        self.batch.entries.sort_by(|one, other| one.source.namespace.cmp(&other.source.namespace));
        for entries in self.batch.by_namespace() {
            let namespace = &entries[0].source.namespace;
            let bytes = self.round_bytes.entry(namespace.clone()).or_default();
            *bytes += entries.iter().map(|entry| entry.bytes).sum::<usize>();
            if *bytes >= ROUND_SHARE_BYTES {
                self.reader.defer_namespace(namespace);
            }
        }
        if progress == Progress::CaughtUp && self.round_bytes.drain().any(|(_, bytes)| bytes >= ROUND_SHARE_BYTES) {
            progress = Progress::More;
        }
        BatchSummary { lines: self.batch.entries.len(), lost: self.batch.lost, progress }
    }

    /// The number of lines of each namespace. The batch is grouped by namespace.
    pub fn namespace_line_counts(&self) -> Vec<usize> {
        self.batch.by_namespace().map(<[Entry]>::len).collect()
    }

    /// Encodes a range of the batch's lines as a request. A Forward receiver acknowledges it with `id`.
    pub fn encode(&self, lines: Range<usize>, id: &str) -> io::Result<Vec<u8>> {
        let entries = self.batch.entries.get(lines).ok_or(io::ErrorKind::InvalidInput)?;
        let lines = entries.iter().map(|entry| {
            (&entry.source, entry.number, Line { text: &self.batch.texts[entry.text.clone()], ..entry.line })
        });
        match &self.encoding {
            Encoding::Forward { tag } => Ok(forward::encode(tag, id, lines)),
            Encoding::Otlp => otlp::encode(lines, otlp::to_resource, otlp::to_log_record),
            Encoding::VictoriaLogs => otlp::encode(lines, victorialogs::to_resource, victorialogs::to_log_record),
        }
    }

    /// Marks the batch as delivered. Returns whether the positions have changed.
    pub fn acknowledge(&mut self) -> bool {
        self.batch = Batch::default();
        let before = std::mem::replace(&mut self.acknowledged, self.reader.positions());
        before != self.acknowledged
    }

    /// Forgets the batch. Its lines are read again, if the store still has them.
    pub fn rewind(&mut self) {
        self.batch = Batch::default();
        self.round_bytes.clear();
        self.reader = Reader::resume(self.store.clone(), self.acknowledged.clone());
    }

    /// Serializes the positions after the last acknowledged batch as JSON.
    pub fn saved_positions(&self) -> serde_json::Result<Vec<u8>> {
        serde_json::to_vec(&self.acknowledged)
    }
}

#[derive(Default)]
struct Batch {
    entries: Vec<Entry>,
    texts: Vec<u8>,
    /// Whether the encoding repeats the source's metadata for every line.
    repeats_sources: bool,
    /// The encoded size of each source, keyed by the source's memory address.
    source_bytes: HashMap<usize, usize>,
    bytes: usize,
    lost: u64,
}

impl Batch {
    fn by_namespace(&self) -> impl Iterator<Item = &[Entry]> {
        self.entries.chunk_by(|one, other| one.source.namespace == other.source.namespace)
    }
}

struct Entry {
    source: Arc<Source>,
    number: u64,
    /// The line without its text.
    line: Line<'static>,
    /// The range of its text in the batch's `texts`.
    text: Range<usize>,
    /// The entry's approximate encoded size.
    bytes: usize,
}

/// A line with its source and line number.
type NumberedLine<'a> = (&'a Arc<Source>, u64, Line<'a>);

impl Sink for Batch {
    fn line(&mut self, source: &Arc<Source>, number: u64, line: Line<'_>) {
        let mut is_first = false;
        let source_bytes = *self.source_bytes.entry(Arc::as_ptr(source).addr()).or_insert_with(|| {
            is_first = true;
            kubernetes_fields(source).chain(source.labels.iter()).map(|(key, value)| key.len() + value.len() + 4).sum()
        });
        let source_bytes = if is_first || self.repeats_sources { source_bytes } else { 0 };
        let bytes = line.text.len() + LINE_OVERHEAD_BYTES + source_bytes;
        self.bytes += bytes;
        let start = self.texts.len();
        self.texts.extend_from_slice(line.text);
        let line = Line { time: line.time, stream: line.stream, truncated: line.truncated, text: &[] };
        self.entries.push(Entry { source: source.clone(), number, line, text: start..self.texts.len(), bytes });
    }

    fn notice(&mut self, notice: Notice) {
        self.lost += notice.lines;
    }

    fn is_full(&self) -> bool {
        self.bytes >= BATCH_BYTES
    }
}

/// The non-empty `kubernetes` fields, named as in Fluentd and Fluent Bit. `workload` is knarr's addition.
fn kubernetes_fields(source: &Source) -> impl Iterator<Item = (&str, &str)> {
    let fields = [
        ("host", source.node.as_str()),
        ("namespace_name", &source.namespace),
        ("pod_name", &source.pod),
        ("pod_id", &source.uid),
        ("container_name", &source.container),
        ("container_image", &source.image),
        ("workload", source.workload()),
    ];
    fields.into_iter().filter(|(_, value)| !value.is_empty())
}

/// Converts text to UTF-8, which receivers expect. If that is lossy, also returns the original bytes in base64.
fn as_utf8(text: &[u8]) -> (Cow<'_, str>, Option<String>) {
    match str::from_utf8(text) {
        Ok(text) => (text.into(), None),
        Err(_) => (String::from_utf8_lossy(text), Some(STANDARD.encode(text))),
    }
}
