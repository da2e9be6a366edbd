//! [`Reader`]: the selected lines of all logs, merged by time. The lines of one log keep their order.
//!
//! It works in rounds. A round covers the lines that were stored when it began. It buffers at most part of a block for
//! each active log, so its memory does not grow with the store.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::block::{Batch, Decoder, Header};
use crate::filter::{Filter, Hit, Scan};
use crate::line::{Line, Source, Span};
use crate::losses::{Notice, Reason};
use crate::segment::{BlockReader, Segment};
use crate::store::Store;

/// A search yields after this long, so that concurrent searches take turns.
pub(crate) const READ_TIME_MAX: Duration = Duration::from_millis(30);
/// The time limit for reading a batch for a receiver. The batch is usually full long before this limit.
const BATCH_TIME_MAX: Duration = Duration::from_secs(10);
/// The memory for buffered lines, divided among the logs of a round. If a block's matching lines exceed the log's
/// share, the block is scanned again later.
const BUFFERED_BYTES_MAX: usize = 8 << 20;
const SHARE_BYTES_MIN: usize = 8 << 10;

pub trait Sink {
    /// Receives a line with its number in its log.
    fn line(&mut self, source: &Arc<Source>, number: u64, line: Line<'_>);
    fn notice(&mut self, notice: Notice);
    /// Whether the sink accepts no more lines in the current read.
    fn is_full(&self) -> bool;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    More,
    /// The round has ended. The next call begins another.
    CaughtUp,
}

/// The next line number to read in each log. By default, every log is read from its start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Positions(BTreeMap<u64, u64>);

pub struct Reader {
    store: Arc<Store>,
    pub(crate) filter: Filter,
    positions: Positions,
    /// For each log, the segment offset at which the last round stopped.
    offsets: BTreeMap<u64, u64>,
    /// Whether to report a loss if a log's first lines are missing.
    expects_all: bool,
    round: Option<Round>,
    pub(crate) scanner: BlockScanner,
}

struct Round {
    parts: Vec<LogReader>,
    /// The time of each log's next line, or a lower bound.
    earliest: BinaryHeap<Reverse<(i64, usize)>>,
    /// The number of logs with an open segment.
    open: usize,
}

/// Reads the remaining lines of one log in a round.
#[derive(Default)]
struct LogReader {
    log: u64,
    segments: VecDeque<Segment>,
    next_line: u64,
    end_line: u64,
    /// The first segment, once it is open.
    open: Option<Box<OpenSegment>>,
    offset: u64,
}

/// A segment that is being read.
struct OpenSegment {
    blocks: BlockReader,
    /// The source, including its details.
    source: Arc<Source>,
    next_block: Option<(u64, Header)>,
    /// If `next_block` was scanned before, the time of its first line that did not fit into the buffer.
    next_time: Option<i64>,
    /// The buffered lines. `buffered` has the number and position of each.
    batch: Batch,
    buffered: VecDeque<(u64, Hit)>,
}

/// Finds the selected lines of blocks.
#[derive(Default)]
pub(crate) struct BlockScanner {
    decoder: Decoder,
    payload: Vec<u8>,
    /// The lines of the most recently scanned block.
    pub batch: Batch,
    paused: Option<Scan>,
}

pub(crate) enum ScanResult {
    Hits(Vec<Hit>),
    /// The deadline has passed. The next call must be for the same block.
    Paused,
    Damaged,
}

impl BlockScanner {
    pub fn scan(
        &mut self,
        blocks: &BlockReader,
        block: &(u64, Header),
        filter: &Filter,
        deadline: Instant,
    ) -> ScanResult {
        let (batch, (offset, header)) = (&mut self.batch, block);
        let begin = || {
            blocks.read_payload(*offset, header, &mut self.payload).ok()?;
            self.decoder.decode_texts(header, &self.payload, batch).map(|()| Scan::default())
        };
        let Some(mut scan) = self.paused.take().or_else(begin) else { return ScanResult::Damaged };
        if !filter.scan(&batch.texts, &mut scan, deadline) {
            self.paused = Some(scan);
            return ScanResult::Paused;
        }
        if !scan.hits.is_empty() && self.decoder.decode_times(header, &self.payload, batch).is_none() {
            return ScanResult::Damaged;
        }
        scan.hits.retain(|(index, _)| filter.overlaps(Span::at(batch.times[*index])));
        ScanResult::Hits(scan.hits)
    }
}

/// Opens a segment's blocks and loads its full source. Returns None if the filter excludes the segment.
pub(crate) fn open_if_selected(
    store: &Store,
    segment: &Segment,
    filter: &Filter,
) -> io::Result<Option<(BlockReader, Arc<Source>)>> {
    if !filter.overlaps(segment.span) || !filter.selects(&segment.source) {
        return Ok(None);
    }
    let blocks = segment.open_blocks(&store.directory)?;
    if !segment.source.lacks_details {
        return Ok(Some((blocks, segment.source.clone())));
    }
    let source = Some(segment.read_source(&blocks.file)?).filter(|source| filter.selects(source));
    let shared = |source: Source| Arc::new(Source { labels: store.labels.lock().intern(source.labels), ..source });
    Ok(source.map(|source| (blocks, shared(source.truncated()))))
}

impl Reader {
    /// Creates a reader of all lines after `positions`.
    pub fn resume(store: Arc<Store>, positions: Positions) -> Reader {
        Reader { positions, expects_all: true, ..Reader::new(store, Filter::default()) }
    }

    pub(crate) fn new(store: Arc<Store>, filter: Filter) -> Reader {
        let (positions, offsets, scanner) = Default::default();
        Reader { store, filter, positions, offsets, expects_all: false, round: None, scanner }
    }

    /// The positions after the last lines that were passed to a sink.
    pub fn positions(&self) -> Positions {
        self.positions.clone()
    }

    /// Passes lines to the sink until it is full, the round ends or time is up. Never waits for new lines.
    pub fn read(&mut self, sink: &mut dyn Sink) -> Progress {
        self.read_until(Instant::now() + BATCH_TIME_MAX, sink)
    }

    /// Like `read`, with a deadline. Takes at least one step, even if the deadline has passed.
    pub(crate) fn read_until(&mut self, deadline: Instant, sink: &mut dyn Sink) -> Progress {
        let mut round = self.round.take().unwrap_or_else(|| self.plan_round(sink));
        let mut is_late = false;
        while !sink.is_full()
            && !is_late
            && let Some(Reverse((_, index))) = round.earliest.pop()
        {
            let part = &mut round.parts[index];
            round.open -= usize::from(part.open.is_some());
            if let Some(number) = part.open.as_mut().and_then(|open| open.emit_line(sink)) {
                self.positions.0.insert(part.log, number + 1);
            } else {
                // If the scan pauses, the log returns to the heap with the same time, so the scan is resumed next.
                let share = (BUFFERED_BYTES_MAX / (round.open + 1)).max(SHARE_BYTES_MIN);
                match part.open {
                    None => part.open_segment(&self.store, &self.filter, sink),
                    Some(_) => part.scan_block(&self.filter, &mut self.scanner, share, deadline, sink),
                }
                is_late = Instant::now() >= deadline;
            }
            if let Some(time) = part.next_time(&self.filter, sink) {
                round.earliest.push(Reverse((time, index)));
                round.open += usize::from(part.open.is_some());
            } else {
                self.positions.0.insert(part.log, part.end_line);
                self.offsets.insert(part.log, part.offset);
                *part = LogReader::default();
            }
        }
        if round.earliest.is_empty() {
            self.scanner.batch = Batch::default();
            return Progress::CaughtUp;
        }
        self.round = Some(round);
        Progress::More
    }

    /// Defers a namespace's remaining lines to the next round.
    pub(crate) fn defer_namespace(&mut self, namespace: &str) {
        let Some(Round { parts, earliest, open }) = &mut self.round else { return };
        self.scanner.paused = None;
        earliest.retain(|&Reverse((_, index))| {
            let stays = parts[index].segments[0].source.namespace != namespace;
            if !stays {
                let part = std::mem::take(&mut parts[index]);
                *open -= usize::from(part.open.is_some());
                let buffered = part.open.and_then(|open| open.buffered.front().map(|(number, _)| *number));
                self.positions.0.insert(part.log, buffered.unwrap_or(part.next_line.max(part.segments[0].first_line)));
            }
            stays
        });
    }

    /// Begins a round, and returns its segments.
    pub(crate) fn begin_round(&mut self, sink: &mut dyn Sink) -> Vec<Segment> {
        let round = self.plan_round(sink);
        self.round.insert(round).parts.iter().flat_map(|part| part.segments.iter().cloned()).collect()
    }

    fn plan_round(&mut self, sink: &mut dyn Sink) -> Round {
        let mut parts: Vec<LogReader> = Vec::new();
        let (mut positions, mut gaps) = (BTreeMap::new(), Vec::new());
        let catalog = self.store.catalog.lock();
        let mut segments = catalog.segments().filter(|segment| self.filter.selects_name(&segment.source)).peekable();
        while let Some(first) = segments.peek() {
            let log = first.id.log;
            let known = self.positions.0.get(&log).copied().or(self.expects_all.then_some(0));
            let (next_line, offset) = (known.unwrap_or(0), self.offsets.get(&log).copied().unwrap_or(0));
            let mut part = LogReader { log, next_line, end_line: next_line, offset, ..LogReader::default() };
            while let Some(segment) = segments.next_if(|segment| segment.id.log == log) {
                if segment.end_line > part.end_line {
                    if known.is_some() && segment.first_line > part.end_line {
                        if !part.segments.is_empty() {
                            // Lines are missing before this segment. Do not report the gap yet, because the reader may
                            // never get that far. This round stops reading the log at the gap, and the next reports it.
                            continue;
                        }
                        gaps.push(loss_notice(segment, Reason::Retention, segment.first_line - part.end_line));
                    }
                    if segment.line_count() > 0 && self.filter.overlaps(segment.span) {
                        part.segments.push_back(segment.clone());
                    }
                }
                part.end_line = part.end_line.max(segment.end_line);
            }
            positions.insert(log, part.segments.front().map_or(part.end_line, |first| first.first_line.max(next_line)));
            if !part.segments.is_empty() {
                part.segments.shrink_to_fit();
                parts.push(part);
            }
        }
        drop(segments);
        drop(catalog);
        gaps.retain(|gap| gap.source.as_ref().is_some_and(|source| self.filter.selects(source)));
        gaps.into_iter().for_each(|gap| sink.notice(gap));
        self.offsets.retain(|log, _| positions.contains_key(log));
        (self.positions, self.expects_all) = (Positions(positions), true);
        let earliest = parts.iter().enumerate().map(|(index, part)| Reverse((part.segments[0].span.min, index)));
        Round { earliest: earliest.collect(), parts, open: 0 }
    }
}

impl OpenSegment {
    /// Passes the first buffered line to the sink, and returns its number.
    fn emit_line(&mut self, sink: &mut dyn Sink) -> Option<u64> {
        let (number, (index, text)) = self.buffered.pop_front()?;
        sink.line(&self.source, number, self.batch.line(index, text));
        if self.buffered.is_empty() {
            (self.batch, self.buffered) = Default::default();
        }
        Some(number)
    }

    /// Buffers the first hits of a block, up to `share` bytes. A line that exceeds the share is buffered only when it
    /// is next in the merged order. Returns the number of the first line that did not fit.
    fn buffer_hits(&mut self, header: &Header, scanned: &Batch, hits: Vec<Hit>, share: usize) -> Option<u64> {
        let reached = self.next_time.take().unwrap_or(header.span.min);
        for (index, text) in hits {
            let (number, line) = (header.position.first_line + index as u64, scanned.line(index, text));
            let text = self.batch.texts.len()..self.batch.texts.len() + line.text.len();
            let is_next = self.buffered.is_empty() && line.time <= reached;
            if text.end + self.buffered.len() * size_of::<(u64, Hit)>() > share && !is_next {
                self.next_time = Some(line.time);
                return Some(number);
            }
            self.buffered.push_back((number, (self.buffered.len(), text)));
            self.batch.push(line);
        }
        None
    }
}

impl LogReader {
    /// Opens the first segment, or skips it.
    fn open_segment(&mut self, store: &Store, filter: &Filter, sink: &mut dyn Sink) {
        let segment = &self.segments[0];
        self.next_line = self.next_line.max(segment.first_line);
        match open_if_selected(store, segment, filter) {
            Ok(Some((mut blocks, source))) => {
                let there = blocks.header_at(self.offset).ok().flatten();
                if there.is_some_and(|header| header.position.first_line == self.next_line) {
                    blocks.offset = self.offset;
                }
                let (next_block, next_time, batch, buffered) = Default::default();
                self.open = Some(Box::new(OpenSegment { blocks, source, next_block, next_time, batch, buffered }));
                return;
            }
            Ok(None) => {}
            Err(error) => {
                let reason = if error.kind() == io::ErrorKind::NotFound { Reason::Retention } else { Reason::Damaged };
                sink.notice(loss_notice(segment, reason, segment.end_line - self.next_line));
            }
        }
        self.segments.pop_front();
    }

    fn scan_block(
        &mut self,
        filter: &Filter,
        scanner: &mut BlockScanner,
        share: usize,
        deadline: Instant,
        sink: &mut dyn Sink,
    ) {
        let Some(open) = &mut self.open else { return };
        let Some(block @ (_, header)) = open.next_block else { return };
        let segment = &self.segments[0];
        // Restrict the range of lines. After a compaction, the block may also contain lines that were already read, or
        // that were stored after the round began.
        let lines = self.next_line..header.end_line().min(segment.end_line);
        let mut hits = match scanner.scan(&open.blocks, &block, filter, deadline) {
            ScanResult::Hits(hits) => hits,
            ScanResult::Paused => return,
            ScanResult::Damaged => {
                sink.notice(loss_notice(segment, Reason::Damaged, lines.end - lines.start));
                Vec::new()
            }
        };
        hits.retain(|(index, _)| lines.contains(&(header.position.first_line + *index as u64)));
        let rest = open.buffer_hits(&header, &scanner.batch, hits, share);
        (self.next_line, open.next_block) = (rest.unwrap_or(lines.end), rest.and(Some(block)));
    }

    /// A lower bound for the time of the next hit. None if the log has no more lines in this round.
    fn next_time(&mut self, filter: &Filter, sink: &mut dyn Sink) -> Option<i64> {
        if let Some(open) = &mut self.open {
            if let Some((_, (index, _))) = open.buffered.front() {
                return Some(open.batch.times[*index]);
            }
            if let Some((_, header)) = open.next_block {
                return Some(open.next_time.unwrap_or(header.span.min));
            }
            let segment = &self.segments[0];
            while self.next_line < segment.end_line {
                let block = open.blocks.next_header().ok().flatten();
                let reached =
                    block.map_or(segment.end_line, |(_, header)| header.position.first_line.min(segment.end_line));
                if reached > self.next_line {
                    sink.notice(loss_notice(segment, Reason::Damaged, reached - self.next_line));
                    self.next_line = reached;
                }
                let Some((_, header)) = block.filter(|_| self.next_line < segment.end_line) else { break };
                if header.end_line() > self.next_line && filter.overlaps(header.span) {
                    open.next_block = block;
                    return Some(header.span.min);
                }
                self.next_line = self.next_line.max(header.end_line());
            }
            (self.offset, self.open) = (open.blocks.offset, None);
            self.segments.pop_front();
        }
        self.segments.front().map(|segment| segment.span.min)
    }
}

fn loss_notice(segment: &Segment, reason: Reason, lines: u64) -> Notice {
    Notice { source: Some(segment.source.clone()), reason, lines }
}
