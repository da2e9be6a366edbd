//! Records lost lines in `losses.json`. A search reports the losses that affect its result.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{self, BufReader, Write};
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize};

use crate::files::write_atomically;
use crate::line::{Source, Span};

const FILE: &str = "losses.json";
/// At most this many losses are recorded in detail. Beyond that, the namespace with the most entries drops its oldest.
const LOSSES_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Reason {
    /// The lines exceeded the retention time. Counted, but not reported in searches.
    Expired,
    /// Cut at the length limit. Counted, but not reported in searches, because the line itself is marked as truncated.
    Truncated,
    /// Removed to stay within the size limit.
    Retention,
    /// The store could not be written.
    DiskFull,
    /// The runtime's file was removed before it was read.
    Missed,
    Damaged,
}

/// A notice that lines are missing from a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// None if the segment is too damaged to identify its source.
    pub source: Option<Arc<Source>>,
    pub reason: Reason,
    /// The number of lost lines, or 0 if unknown.
    pub lines: u64,
}

impl Notice {
    pub fn message(&self) -> String {
        let (lines, verb) = match self.lines {
            0 => ("some lines".to_owned(), "were"),
            1 => ("1 line".to_owned(), "was"),
            count => (format!("{count} lines"), "were"),
        };
        let why = match self.reason {
            Reason::Expired => "removed for their age",
            Reason::Truncated => "cut",
            Reason::Retention => "removed to keep the log store within its size",
            Reason::DiskFull => "lost because the log store could not be written",
            Reason::Missed => "rotated away before knarr could collect them",
            Reason::Damaged => "lost in a damaged file",
        };
        let name = self.source.as_ref().map_or_else(|| "an unknown container".to_owned(), |source| source.name());
        format!("{lines} of {name} {verb} {why}")
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Loss {
    #[serde(deserialize_with = "summary")]
    pub source: Option<Arc<Source>>,
    pub reason: Reason,
    pub lines: u64,
    pub span: Span,
}

impl Loss {
    fn namespace(&self) -> &str {
        self.source.as_ref().map_or("", |source| &source.namespace)
    }
}

/// Reduces a saved source to its summary, because earlier releases saved whole sources.
fn summary<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Arc<Source>>, D::Error> {
    Ok(Option::<Arc<Source>>::deserialize(deserializer)?.as_ref().map(Source::summary))
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Losses {
    /// Lines by reason. A loss of unknown size counts as one.
    pub totals: BTreeMap<Reason, u64>,
    pub recent: Vec<Loss>,
    #[serde(skip)]
    pub unsaved: bool,
}

impl Losses {
    /// Loads the saved losses. An unreadable file counts as empty, so that collection continues.
    pub fn load(directory: &Path) -> Losses {
        let file = File::open(directory.join(FILE)).ok();
        file.and_then(|file| serde_json::from_reader(BufReader::new(file)).ok()).unwrap_or_default()
    }

    pub fn save(&self, directory: &Path) -> io::Result<()> {
        let bytes = serde_json::to_vec(self)?;
        write_atomically(&directory.join(FILE), |file| file.write_all(&bytes))
    }

    pub fn add_to_total(&mut self, reason: Reason, lines: u64) {
        if lines > 0 {
            *self.totals.entry(reason).or_default() += lines;
            self.unsaved = true;
        }
    }

    pub fn add(&mut self, source: Option<&Arc<Source>>, reason: Reason, lines: u64, span: Span) {
        self.add_to_total(reason, lines.max(1));
        let mut loss = Loss { source: source.map(Source::summary), reason, lines, span };
        if let Some(at) = self.recent.iter().position(|known| known.reason == reason && known.source == loss.source) {
            let known = self.recent.remove(at);
            (loss.lines, loss.span) = (known.lines + lines, known.span.union(span));
        }
        self.recent.push(loss);
        if self.recent.len() > LOSSES_MAX {
            let mut counts = HashMap::<&str, usize>::new();
            // On a tie `max_by_key` takes the last item, which here is the older loss.
            let oldest = self.recent.iter().enumerate().rev().max_by_key(|(_, loss)| {
                let count = counts.entry(loss.namespace()).or_default();
                *count += 1;
                *count
            });
            self.recent.remove(oldest.map_or(0, |(index, _)| index));
        }
    }
}
