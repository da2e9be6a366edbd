//! [`Reader`]: the selected lines of all logs, merged by time. The lines of one log keep their order.
//!
//! It works in rounds. A round has the lines that were stored when it began, and holds a piece of a block for each log
//! that has lines at the time it has reached. So its memory does not grow with the store.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::block::{Batch, Decoder, Header};
use crate::filter::{Filter, Hit};
use crate::line::{Line, Source, Span};
use crate::losses::{Notice, Reason};
use crate::segment::{Blocks, Segment};
use crate::store::Store;

/// After this long, a call of `read` begins no other block, so that searches take turns. Without a
/// pattern or condition, the sink is full before.
const READ_TIME_MAX: Duration = Duration::from_millis(30);
/// The logs of a round share this much for their next lines. A block with more than its share is scanned again.
const HELD_BYTES_MAX: usize = 8 << 20;
const SHARE_BYTES_MIN: usize = 8 << 10;

pub trait Sink {
    /// `number`: that of the line in its log.
    fn line(&mut self, source: &Arc<Source>, number: u64, line: Line<'_>);
    fn notice(&mut self, notice: Notice);
    /// It takes no more lines in this call.
    fn is_full(&self) -> bool;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    More,
    /// The round has ended. The next call begins another.
    CaughtUp,
}

/// The number of the next line of each log. The default is before all lines.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Positions(BTreeMap<u64, u64>);

pub struct Reader {
    store: Arc<Store>,
    pub(crate) filter: Filter,
    positions: Positions,
    /// For each log, the offset at which the last round has left its segment.
    offsets: BTreeMap<u64, u64>,
    /// Whether a log that does not begin with line 0 is reported.
    expects_all: bool,
    round: Option<Round>,
    pub(crate) scanner: Scanner,
}

struct Round {
    parts: Vec<Part>,
    /// The time of each part's next line, or a lower bound.
    earliest: BinaryHeap<Reverse<(i64, usize)>>,
    /// Parts that have an open segment.
    open: usize,
}

/// What a round has left of one log.
#[derive(Default)]
struct Part {
    log: u64,
    segments: VecDeque<Segment>,
    next_line: u64,
    end_line: u64,
    /// Of the first segment.
    blocks: Option<Blocks>,
    offset: u64,
    next_block: Option<(u64, Header)>,
    /// The block from which `hits` are, and the number of its first line.
    batch: Batch,
    first_line: u64,
    hits: VecDeque<Hit>,
}

/// Finds the selected lines of blocks.
#[derive(Default)]
pub(crate) struct Scanner {
    decoder: Decoder,
    payload: Vec<u8>,
    /// The last block.
    pub batch: Batch,
}

impl Scanner {
    /// None if the block is damaged.
    pub fn scan(&mut self, blocks: &Blocks, (offset, header): &(u64, Header), filter: &Filter) -> Option<Vec<Hit>> {
        let batch = &mut self.batch;
        blocks.read_payload(*offset, header, &mut self.payload).ok()?;
        self.decoder.texts(header, &self.payload, batch)?;
        let mut hits = filter.find(&batch.texts);
        if !hits.is_empty() {
            self.decoder.times(header, &self.payload, batch)?;
            hits.retain(|(index, _)| filter.overlaps(Span::at(batch.times[*index])));
        }
        Some(hits)
    }
}

impl Reader {
    /// Every line after `positions`.
    pub fn resume(store: Arc<Store>, positions: Positions) -> Reader {
        Reader { positions, expects_all: true, ..Reader::new(store, Filter::default()) }
    }

    pub(crate) fn new(store: Arc<Store>, filter: Filter) -> Reader {
        let (positions, offsets, scanner) = Default::default();
        Reader { store, filter, positions, offsets, expects_all: false, round: None, scanner }
    }

    /// Just after the lines that the sinks have got.
    pub fn positions(&self) -> Positions {
        self.positions.clone()
    }

    /// Gives lines to the sink until it is full or some work is done. Never waits for new lines.
    pub fn read(&mut self, sink: &mut dyn Sink) -> Progress {
        let mut round = self.round.take().unwrap_or_else(|| self.plan(sink));
        let (deadline, mut is_late) = (Instant::now() + READ_TIME_MAX, false);
        while !sink.is_full()
            && !is_late
            && let Some(Reverse((_, index))) = round.earliest.pop()
        {
            let part = &mut round.parts[index];
            round.open -= usize::from(part.blocks.is_some());
            if let Some((line, text)) = part.hits.pop_front() {
                let number = part.first_line + line as u64;
                sink.line(&part.segments[0].source, number, part.batch.line(line, text));
                self.positions.0.insert(part.log, number + 1);
            } else {
                let share = (HELD_BYTES_MAX / (round.open + 1)).max(SHARE_BYTES_MIN);
                part.load(&self.store.directory, &self.filter, &mut self.scanner, share, sink);
                is_late = self.filter.reads_texts() && Instant::now() > deadline;
            }
            if let Some(time) = part.next_time(&self.filter, sink) {
                round.earliest.push(Reverse((time, index)));
                round.open += usize::from(part.blocks.is_some());
            } else {
                self.positions.0.insert(part.log, part.end_line);
                self.offsets.insert(part.log, part.offset);
                *part = Part::default();
            }
        }
        if round.earliest.is_empty() {
            return Progress::CaughtUp;
        }
        self.round = Some(round);
        Progress::More
    }

    /// Begins a round, and returns its segments.
    pub(crate) fn begin(&mut self, sink: &mut dyn Sink) -> Vec<Segment> {
        let round = self.plan(sink);
        self.round.insert(round).parts.iter().flat_map(|part| part.segments.iter().cloned()).collect()
    }

    fn plan(&mut self, sink: &mut dyn Sink) -> Round {
        let mut parts: Vec<Part> = Vec::new();
        let mut positions = BTreeMap::new();
        let catalog = self.store.catalog.lock();
        let mut segments = catalog.segments().peekable();
        while let Some(first) = segments.peek() {
            let log = first.id.log;
            let known = self.positions.0.get(&log).copied().or(self.expects_all.then_some(0));
            let (next_line, offset) = (known.unwrap_or(0), self.offsets.get(&log).copied().unwrap_or(0));
            let mut part = Part { log, next_line, end_line: next_line, offset, ..Part::default() };
            while let Some(segment) = segments.next_if(|segment| segment.id.log == log) {
                if segment.end_line > part.end_line && self.filter.selects(&segment.source) {
                    if known.is_some() && segment.first_line > part.end_line {
                        sink.notice(missing(segment, Reason::Retention, segment.first_line - part.end_line));
                    }
                    if segment.lines() > 0 && self.filter.overlaps(segment.span) {
                        part.segments.push_back(segment.clone());
                    }
                }
                part.end_line = part.end_line.max(segment.end_line);
            }
            positions.insert(log, part.segments.front().map_or(part.end_line, |first| first.first_line.max(next_line)));
            if !part.segments.is_empty() {
                parts.push(part);
            }
        }
        self.offsets.retain(|log, _| positions.contains_key(log));
        (self.positions, self.expects_all) = (Positions(positions), true);
        let earliest = parts.iter().enumerate().map(|(index, part)| Reverse((part.segments[0].span.min, index)));
        Round { earliest: earliest.collect(), parts, open: 0 }
    }
}

impl Part {
    /// Opens the first segment, or scans its next block.
    fn load(&mut self, directory: &Path, filter: &Filter, scanner: &mut Scanner, share: usize, sink: &mut dyn Sink) {
        let segment = &self.segments[0];
        if let (Some(blocks), Some(block)) = (&self.blocks, self.next_block.take()) {
            self.first_line = block.1.place.first_line;
            // Compaction can have merged the block with lines that were read before, or that came after the round began.
            let lines = self.next_line..block.1.end_line().min(segment.end_line);
            self.next_line = lines.end;
            let Some(mut hits) = scanner.scan(blocks, &block, filter) else {
                return sink.notice(missing(segment, Reason::Damaged, lines.end - lines.start));
            };
            hits.retain(|(index, _)| lines.contains(&(self.first_line + *index as u64)));
            if let Some(rest) = self.hold(&scanner.batch, hits, share) {
                (self.next_line, self.next_block) = (self.first_line + rest as u64, Some(block));
            }
            return;
        }
        if !filter.overlaps(segment.span) {
            self.segments.pop_front();
            return;
        }
        self.next_line = self.next_line.max(segment.first_line);
        match segment.blocks(directory) {
            Ok(mut blocks) => {
                let there = blocks.header_at(self.offset).ok().flatten();
                if there.is_some_and(|header| header.place.first_line == self.next_line) {
                    blocks.offset = self.offset;
                }
                self.blocks = Some(blocks);
            }
            Err(error) => {
                let reason = if error.kind() == io::ErrorKind::NotFound { Reason::Retention } else { Reason::Damaged };
                sink.notice(missing(segment, reason, segment.end_line - self.next_line));
                self.segments.pop_front();
            }
        }
    }

    /// Copies the first hits, up to about `share` bytes. Returns the index of the first line that did not fit.
    fn hold(&mut self, scanned: &Batch, hits: Vec<Hit>, share: usize) -> Option<usize> {
        self.batch = scanned.without_texts();
        for (index, text) in hits {
            let start = self.batch.texts.len();
            if start + self.hits.len() * size_of::<Hit>() >= share {
                return Some(index);
            }
            self.batch.texts.extend_from_slice(&scanned.texts[text]);
            self.hits.push_back((index, start..self.batch.texts.len()));
        }
        None
    }

    /// The time of the next hit, or a time before it. None at the end of the part.
    fn next_time(&mut self, filter: &Filter, sink: &mut dyn Sink) -> Option<i64> {
        if let Some((index, _)) = self.hits.front() {
            return Some(self.batch.times[*index]);
        }
        if let Some((_, header)) = self.next_block {
            return Some(header.span.min);
        }
        if let Some(blocks) = &mut self.blocks {
            let segment = &self.segments[0];
            while self.next_line < segment.end_line {
                let block = blocks.next_header().ok().flatten();
                let reached =
                    block.map_or(segment.end_line, |(_, header)| header.place.first_line.min(segment.end_line));
                if reached > self.next_line {
                    sink.notice(missing(segment, Reason::Damaged, reached - self.next_line));
                    self.next_line = reached;
                }
                let Some((_, header)) = block.filter(|_| self.next_line < segment.end_line) else { break };
                if header.end_line() > self.next_line && filter.overlaps(header.span) {
                    self.next_block = block;
                    return Some(header.span.min);
                }
                self.next_line = self.next_line.max(header.end_line());
            }
            (self.offset, self.blocks) = (blocks.offset, None);
            self.segments.pop_front();
        }
        self.segments.front().map(|segment| segment.span.min)
    }
}

fn missing(segment: &Segment, reason: Reason, lines: u64) -> Notice {
    Notice { source: Some(segment.source.clone()), reason, lines }
}
