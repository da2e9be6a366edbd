//! A line of a log, and where it comes from.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use crate::labels::Labels;

/// Lines are truncated to this many bytes, which bounds the size of a block and the memory for partial lines.
pub const LINE_BYTES_MAX: usize = 1 << 20;
pub(crate) const NANOS_PER_SECOND: i64 = 1_000_000_000;
/// The length limit of an image's or owner's name. The API accepts longer names, but no real image or owner has one.
const NAME_BYTES_MAX: usize = 1024;
/// A source's summary keeps image, owners and labels only if they total at most this many bytes.
const DETAILS_BYTES_MAX: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stream {
    Stdout,
    Stderr,
}

impl Stream {
    pub fn name(self) -> &'static str {
        match self {
            Stream::Stdout => "stdout",
            Stream::Stderr => "stderr",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Line<'a> {
    /// Nanoseconds since 1970.
    pub time: i64,
    pub stream: Stream,
    /// The line had more than [`LINE_BYTES_MAX`].
    pub truncated: bool,
    /// The line's content, which has no newline and need not be UTF-8.
    pub text: &'a [u8],
}

/// One run of a container, or one of knarr's own processes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Source {
    /// The node's current name. Filled in by the store and not saved, because nodes can be renamed.
    #[serde(skip)]
    pub node: String,
    pub namespace: String,
    pub pod: String,
    pub uid: String,
    pub container: String,
    pub attempt: u32,
    pub image: String,
    /// The pod's chain of controllers as `Kind/name`, nearest first.
    pub owners: Vec<String>,
    pub labels: Labels,
    /// The name of the knarr process; empty for a container.
    pub component: String,
    /// True in a summary that omits image, owners and labels, which are then only on disk. The source that is passed
    /// with a line is always complete.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_details: bool,
}

impl Source {
    /// The topmost owner, or "".
    pub fn workload(&self) -> &str {
        self.owners.last().map_or("", String::as_str)
    }

    /// Cuts names and labels to the sizes that are stored.
    pub(crate) fn truncated(mut self) -> Source {
        for name in self.owners.iter_mut().chain([&mut self.image]) {
            name.truncate(name.floor_char_boundary(NAME_BYTES_MAX));
            name.shrink_to_fit();
        }
        Source { labels: self.labels.truncated(), ..self }
    }

    /// The source without large details. This form stays in memory for each segment and loss.
    pub(crate) fn summary(self: &Arc<Source>) -> Arc<Source> {
        let names: usize = self.owners.iter().chain([&self.image]).map(String::len).sum();
        if names + self.labels.memory_bytes() <= DETAILS_BYTES_MAX {
            return self.clone();
        }
        let (image, owners, labels) = Default::default();
        Arc::new(Source { image, owners, labels, lacks_details: true, ..Source::clone(self) })
    }

    /// The source's name in messages.
    pub(crate) fn name(&self) -> String {
        match self.component.as_str() {
            "" => format!("{}/{}/{}", self.namespace, self.pod, self.container),
            component => format!("knarr's {component}"),
        }
    }
}

/// The time range of a set of lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Span {
    pub min: i64,
    pub max: i64,
}

impl Span {
    pub const EMPTY: Span = Span { min: i64::MAX, max: i64::MIN };

    pub fn at(time: i64) -> Span {
        Span { min: time, max: time }
    }

    pub fn union(self, other: Span) -> Span {
        Span { min: self.min.min(other.min), max: self.max.max(other.max) }
    }
}

pub(crate) fn unix_nanos(time: SystemTime) -> i64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| i64::try_from(since.as_nanos()).unwrap_or(i64::MAX))
}

pub(crate) fn now() -> i64 {
    unix_nanos(SystemTime::now())
}
