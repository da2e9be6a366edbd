//! [`Search`]: the response of a node to a query, as lines of JSON. docs/guides/logs.md describes the records.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use knarr_value::json::write_str;
use knarr_value::time::Timestamp;

use crate::block::Header;
use crate::filter::Filter;
use crate::line::{Line, NANOS_PER_SECOND, Source, now};
use crate::losses::Notice;
use crate::reader::{self, Progress, READ_TIME_MAX, Reader, ScanResult, Sink};
use crate::segment::{BlockReader, Segment};
use crate::store::Store;
use crate::tail::ReadMode;

/// The limit of `tail`. The search keeps the time of each of these lines in memory.
pub const TAIL_LINES_MAX: u64 = 1_000_000;
/// One call of `read` stops adding lines at this size.
const CHUNK_BYTES: usize = 256 << 10;
/// Before a search, the collector spends at most this many turns on each log. If a log still has uncollected lines
/// after that, the search covers only its stored lines.
const CATCH_UP_TURNS: usize = 4;

pub struct Search {
    store: Arc<Store>,
    reader: Reader,
    stage: SearchStage,
    tail: Option<usize>,
    follow: bool,
    output: SearchOutput,
}

enum SearchStage {
    New,
    /// Collecting the latest lines of these logs. `turns` counts the collector turns spent on the last log in the list.
    CatchUp {
        logs: Vec<(PathBuf, Arc<Source>)>,
        turns: usize,
    },
    /// Scanning the segments backwards for the time at which the tail begins.
    Tail {
        segments: Vec<Segment>,
        /// The reader of the last segment, and the blocks that are still to be scanned.
        open: Option<(BlockReader, Vec<(u64, Header)>)>,
        times: Vec<i64>,
        count: usize,
    },
    Stored,
    Live,
    Ended,
}

impl Search {
    /// Creates a search. `tail` selects only the last lines, at most [`TAIL_LINES_MAX`]. `limit` caps the number of
    /// lines returned. With `follow`, new lines come after the stored lines.
    pub fn new(store: Arc<Store>, mut filter: Filter, tail: Option<u64>, limit: Option<u64>, follow: bool) -> Search {
        // Hide expired lines, which stay on disk until the newest line of their segment expires.
        filter.since = filter.since.max(Some(now().saturating_sub(store.max_age)));
        let output =
            SearchOutput { node: store.node.clone(), left: limit.unwrap_or(u64::MAX), ..SearchOutput::default() };
        let tail = tail.map(|lines| lines.min(TAIL_LINES_MAX) as usize);
        Search { reader: Reader::new(store.clone(), filter), store, stage: SearchStage::New, tail, follow, output }
    }

    /// Searches for a short time and returns `(records, is_idle)`, or None after the end record. The records may be
    /// empty. `is_idle` means that a search with `follow` is waiting for new lines.
    pub fn read(&mut self) -> Option<(Vec<u8>, bool)> {
        self.read_until(Instant::now() + READ_TIME_MAX)
    }

    pub(crate) fn read_until(&mut self, deadline: Instant) -> Option<(Vec<u8>, bool)> {
        let is_idle = loop {
            match self.stage {
                SearchStage::New => {
                    let logs = self.store.select_logs(|source, _| self.reader.filter.selects_name(source));
                    self.stage = SearchStage::CatchUp { logs, turns: 0 };
                }
                SearchStage::CatchUp { .. } => self.catch_up(),
                SearchStage::Tail { .. } => self.scan_for_tail(deadline),
                SearchStage::Stored | SearchStage::Live => break self.read_lines(deadline),
                SearchStage::Ended => return None,
            }
            if Instant::now() >= deadline {
                break false;
            }
        };
        self.output.sources.clear();
        Some((self.output.take(), is_idle))
    }

    /// Runs one collector turn for the next log, or begins the search if no log is left.
    fn catch_up(&mut self) {
        let SearchStage::CatchUp { logs, turns } = &mut self.stage else { return };
        let Some((path, source)) = logs.last() else { return self.begin() };
        // Ignore errors here; the collector's thread reports them.
        let has_more =
            self.reader.filter.selects(source) && self.store.collect_turn(path, ReadMode::Repeatable).unwrap_or(false);
        *turns += 1;
        if !has_more || *turns == CATCH_UP_TURNS {
            logs.pop();
            *turns = 0;
        }
    }

    fn begin(&mut self) {
        let filter = &self.reader.filter;
        let losses = self.store.catalog.lock().losses.recent.clone();
        for loss in &losses {
            if filter.overlaps(loss.span) && loss.source.as_ref().is_none_or(|source| filter.selects(source)) {
                self.output.notice(Notice { source: loss.source.clone(), reason: loss.reason, lines: loss.lines });
            }
        }
        let mut segments = self.reader.begin_round(&mut self.output);
        segments.sort_by_key(|segment| segment.span.max);
        self.output.since = self.reader.filter.since;
        self.stage = self.tail.map_or(SearchStage::Stored, |count| SearchStage::Tail {
            segments,
            open: None,
            times: Vec::new(),
            count,
        });
    }

    /// Opens a segment, or scans one block. The filter's `since` rises as lines are found, so older blocks are skipped.
    fn scan_for_tail(&mut self, deadline: Instant) {
        let SearchStage::Tail { segments, open, times, count } = &mut self.stage else { return };
        let (filter, count) = (&mut self.reader.filter, *count);
        if count == 0 {
            filter.since = Some(i64::MAX);
        }
        let Some(segment) =
            segments.last().filter(|segment| filter.since.is_none_or(|since| segment.span.max >= since))
        else {
            self.output.skipped = (filter.since, times.len().saturating_sub(count));
            self.stage = SearchStage::Stored;
            return;
        };
        let Some((blocks, headers)) = open else {
            // Skip unreadable segments. The reader reports them later if they are part of the tail.
            if let Ok(Some((mut blocks, _))) = reader::open_if_selected(&self.store, segment, filter) {
                let headers = std::iter::from_fn(|| blocks.next_header().ok().flatten()).collect();
                *open = Some((blocks, headers));
            } else {
                segments.pop();
            }
            return;
        };
        if let Some(block) = headers.pop().filter(|block| filter.overlaps(block.1.span)) {
            let hits = match self.reader.scanner.scan(blocks, &block, filter, deadline) {
                ScanResult::Hits(hits) => hits,
                ScanResult::Paused => return headers.push(block),
                ScanResult::Damaged => Vec::new(),
            };
            let in_round =
                hits.iter().filter(|(index, _)| block.1.position.first_line + (*index as u64) < segment.end_line);
            times.extend(in_round.map(|(index, _)| self.reader.scanner.batch.times[*index]));
        }
        if times.len() >= count.saturating_mul(if headers.is_empty() { 1 } else { 2 }) {
            filter.since = Some(keep_newest(times, count));
        }
        if headers.is_empty() {
            *open = None;
            segments.pop();
        }
    }

    /// Reads lines into the output. Returns whether the search has to wait for new lines.
    fn read_lines(&mut self, deadline: Instant) -> bool {
        let is_caught_up = self.reader.read_until(deadline, &mut self.output) == Progress::CaughtUp;
        // Keep following for 5 s past `until`, because lines are stored with a short delay.
        let is_over = self.reader.filter.until.is_some_and(|until| until < now() - 5 * NANOS_PER_SECOND);
        if self.output.left == 0 || (is_caught_up && (!self.follow || is_over)) {
            self.output.bytes.extend(b"{\"end\":true}\n");
            self.stage = SearchStage::Ended;
            return false;
        }
        if is_caught_up && matches!(self.stage, SearchStage::Stored) {
            self.output.bytes.extend(b"{\"caughtUp\":true}\n");
            (self.stage, self.reader.filter.since, self.output.skipped) =
                (SearchStage::Live, self.output.since, (None, 0));
        }
        is_caught_up
    }
}

/// Keeps the `count` latest times, including ties. Returns the earliest time kept.
fn keep_newest(times: &mut Vec<i64>, count: usize) -> i64 {
    let cutoff = *times.select_nth_unstable_by_key(count - 1, |&time| Reverse(time)).1;
    times.retain(|&time| time >= cutoff);
    cutoff
}

#[derive(Default)]
pub(crate) struct SearchOutput {
    bytes: Vec<u8>,
    node: String,
    /// The number of lines left before the limit.
    left: u64,
    /// The query's original `since`. It is kept here because a search with `tail` temporarily raises `Filter::since`.
    since: Option<i64>,
    /// The time at which the tail begins, and how many lines with that time to skip.
    skipped: (Option<i64>, usize),
    /// The encoded fields of each source, by memory address. Holding the `Arc` keeps the address from being reused.
    sources: HashMap<usize, (Arc<Source>, Vec<u8>)>,
    second: (i64, String),
}

impl SearchOutput {
    pub fn unlimited() -> SearchOutput {
        SearchOutput { left: u64::MAX, ..SearchOutput::default() }
    }

    /// Takes the encoded records that were written since the last call.
    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.bytes)
    }
}

impl Sink for SearchOutput {
    fn line(&mut self, source: &Arc<Source>, _: u64, line: Line<'_>) {
        if self.skipped.1 > 0 && self.skipped.0 == Some(line.time) {
            self.skipped.1 -= 1;
            return;
        }
        self.left -= 1;
        let (seconds, nanos) = (line.time.div_euclid(NANOS_PER_SECOND), line.time.rem_euclid(NANOS_PER_SECOND));
        if self.second.0 != seconds || self.second.1.is_empty() {
            self.second = (seconds, Timestamp { seconds, nanos: 0 }.rfc3339().trim_end_matches('Z').to_owned());
        }
        let out = &mut self.bytes;
        // Writing to a Vec cannot fail.
        let _ = write!(out, "{{\"time\":\"{}.{nanos:09}Z\"", self.second.1);
        let known = self.sources.entry(Arc::as_ptr(source).addr());
        out.extend_from_slice(&known.or_insert_with(|| (source.clone(), encode_source_fields(source))).1);
        write_field("stream", line.stream.name(), out);
        out.extend(b",\"message\":");
        if let Ok(text) = str::from_utf8(line.text) {
            write_str(text, out);
        } else {
            write_str(&String::from_utf8_lossy(line.text), out);
            write_field("messageBase64", &STANDARD.encode(line.text), out);
        }
        out.extend_from_slice(if line.truncated { b",\"truncated\":true}\n" } else { b"}\n" });
    }

    fn notice(&mut self, notice: Notice) {
        let (node, message) = (&self.node, notice.message());
        let fields =
            serde_json::json!({"node": node, "reason": notice.reason, "message": message, "lines": notice.lines});
        let _ = writeln!(self.bytes, "{{\"notice\":{fields}}}");
    }

    fn is_full(&self) -> bool {
        self.left == 0 || self.bytes.len() >= CHUNK_BYTES
    }
}

fn encode_source_fields(source: &Source) -> Vec<u8> {
    let mut out = Vec::new();
    write_field("node", &source.node, &mut out);
    write_field("component", &source.component, &mut out);
    write_field("namespace", &source.namespace, &mut out);
    write_field("pod", &source.pod, &mut out);
    write_field("uid", &source.uid, &mut out);
    write_field("container", &source.container, &mut out);
    if source.component.is_empty() {
        let _ = write!(out, ",\"attempt\":{}", source.attempt);
    }
    write_field("image", &source.image, &mut out);
    write_field("workload", source.workload(), &mut out);
    if !source.owners.is_empty() {
        let _ = write!(out, ",\"owners\":{}", serde_json::json!(source.owners));
    }
    if !source.labels.is_empty() {
        out.extend(b",\"labels\":");
        let _ = serde_json::to_writer(&mut out, &source.labels);
    }
    out
}

fn write_field(name: &str, value: &str, out: &mut Vec<u8>) {
    if !value.is_empty() {
        out.extend_from_slice(b",\"");
        out.extend_from_slice(name.as_bytes());
        out.extend_from_slice(b"\":");
        write_str(value, out);
    }
}
