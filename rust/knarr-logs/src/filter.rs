//! Which lines a search selects.

use std::ops::Range;
use std::time::Instant;

use knarr_value::{LabelSelector, Value, json};
use memchr::{memchr, memchr_iter, memmem, memrchr};

use crate::grep::{ESCAPE, Grep, MatchProgress, without_colors};
use crate::line::{Source, Span};

/// A scan checks its deadline after at most this many bytes.
const STEP_BYTES_MAX: usize = 64 << 10;
const CONDITIONS_MAX: usize = 32;

/// A search as the user wrote it. An empty field selects everything.
#[derive(Clone, Debug, Default)]
pub struct Query {
    pub namespace: String,
    pub pod: String,
    pub container: String,
    pub label_selector: String,
    /// `Kind/name` of any owner.
    pub workload: String,
    /// Selects knarr's own logs instead of container logs.
    pub system: bool,
    pub component: String,
    /// A regular expression in Go's syntax.
    pub grep: String,
    /// Conditions on the fields of lines that are JSON: `KEY=VALUE` or `KEY!=VALUE`.
    pub conditions: Vec<String>,
    /// The start of the time range, inclusive.
    pub since: Option<i64>,
    /// The end of the time range, exclusive.
    pub until: Option<i64>,
}

/// A compiled [`Query`]. The default selects every line, including knarr's own.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    pub(crate) sources: Option<(Query, LabelSelector)>,
    grep: Option<Grep>,
    conditions: Vec<Condition>,
    pub(crate) since: Option<i64>,
    pub(crate) until: Option<i64>,
}

#[derive(Clone, Debug)]
struct Condition {
    key: String,
    value: String,
    equal: bool,
    /// A prefilter: text that a matching line must contain, unless the line has escapes.
    needle: Option<memmem::Finder<'static>>,
}

/// The index of a line in its block, and the byte range of its text.
pub(crate) type Hit = (usize, Range<usize>);

/// How far [`Filter::scan`] has come in a block.
#[derive(Default)]
pub(crate) struct Scan {
    pub hits: Vec<Hit>,
    /// The index and the offset of the next line.
    index: usize,
    start: usize,
    /// The end offset of the next line, once it is known.
    end: Option<usize>,
    line: MatchProgress,
    /// The next line without its color codes, while it is being matched.
    plain_line: Option<Vec<u8>>,
    /// The offset of the next escape character, or the end of the block. It is valid only if it is greater than
    /// `start`.
    escape: usize,
    /// Set after a match across lines. The scan then goes line by line, to avoid rereading the same text.
    has_crossed_lines: bool,
}

impl Filter {
    /// Compiles a query. The error is a one-line message for the user.
    pub fn new(query: Query) -> Result<Filter, String> {
        let selector = LabelSelector::parse(&query.label_selector);
        let selector = selector.map_err(|error| format!("invalid label selector: {error}"))?;
        let grep = Some(&query.grep).filter(|text| !text.is_empty()).map(|text| Grep::new(text)).transpose()?;
        if query.conditions.len() > CONDITIONS_MAX {
            return Err(format!("a search can have at most {CONDITIONS_MAX} conditions"));
        }
        let conditions = query.conditions.iter().map(|text| Condition::new(text)).collect::<Result<_, _>>()?;
        Ok(Filter { grep, conditions, since: query.since, until: query.until, sources: Some((query, selector)) })
    }

    /// Whether the source matches. For a summary that omits owners and labels, only the names are checked. Do not hold
    /// a lock during this call, because a large selector makes the call slow.
    pub(crate) fn selects(&self, source: &Source) -> bool {
        let has_details = |(query, selector): &(Query, LabelSelector)| {
            (query.workload.is_empty() || source.owners.contains(&query.workload)) && selector.matches(&source.labels)
        };
        self.selects_name(source) && (source.lacks_details || self.sources.as_ref().is_none_or(has_details))
    }

    /// Checks only the source's names. This is cheap, and gives the same result for all segments of a log.
    pub(crate) fn selects_name(&self, source: &Source) -> bool {
        let Some((query, _)) = &self.sources else { return true };
        let is = |desired: &str, actual: &str| desired.is_empty() || desired == actual;
        query.system != source.component.is_empty()
            && is(&query.component, &source.component)
            && is(&query.namespace, &source.namespace)
            && is(&query.pod, &source.pod)
            && is(&query.container, &source.container)
    }

    pub(crate) fn overlaps(&self, span: Span) -> bool {
        self.since.is_none_or(|since| span.max >= since) && self.until.is_none_or(|until| span.min < until)
    }

    /// Finds the lines whose text is selected. Each line of `texts` ends with a newline. Returns whether the scan is
    /// complete. It pauses after the first step that ends past the deadline.
    pub(crate) fn scan(&self, texts: &[u8], scan: &mut Scan, deadline: Instant) -> bool {
        let step_bytes = self.grep.as_ref().map_or(usize::MAX, |grep| grep.step_bytes).min(STEP_BYTES_MAX);
        let mut bytes = 0;
        while scan.start < texts.len() {
            if bytes >= step_bytes {
                if Instant::now() >= deadline {
                    return false;
                }
                bytes = 0;
            }
            bytes += self.advance(texts, scan, step_bytes);
        }
        true
    }

    /// Skips lines without a match, and examines the next line. Returns an upper bound on the bytes read.
    fn advance(&self, texts: &[u8], scan: &mut Scan, step_bytes: usize) -> usize {
        let (mut is_match, mut bytes) = (false, 0);
        if scan.escape <= scan.start {
            let grep = self.grep.as_ref().filter(|grep| grep.ignores_colors);
            let found = grep.and_then(|_| memchr(ESCAPE, &texts[scan.start..]));
            scan.escape = found.map_or(texts.len(), |at| scan.start + at);
        }
        let window = &texts[scan.start..scan.escape.min(scan.start + step_bytes)];
        if let Some(grep) = self.grep.as_ref().filter(|grep| grep.can_scan_blocks && !scan.has_crossed_lines)
            && let Some(last) = memrchr(b'\n', window)
        {
            let found = grep.find(&window[..last]);
            bytes = last + 1;
            let skipped = &window[..found.as_ref().map_or(bytes, |found| found.start)];
            scan.index += memchr_iter(b'\n', skipped).count();
            scan.start += memrchr(b'\n', skipped).map_or(0, |at| at + 1);
            let Some(found) = found else { return bytes };
            is_match = memchr(b'\n', &window[found]).is_none();
            scan.has_crossed_lines = !is_match;
        }
        let start = scan.start;
        let end = *scan.end.get_or_insert_with(|| memchr(b'\n', &texts[start..]).map_or(texts.len(), |at| start + at));
        let text = &texts[start..end];
        let grep = self.grep.as_ref().filter(|_| !is_match);
        let shown = if scan.escape < end {
            scan.plain_line.get_or_insert_with(|| without_colors(text)).as_slice()
        } else {
            text
        };
        if let Some(is_match) = grep.map_or(Some(true), |grep| grep.match_step(shown, &mut scan.line)) {
            if is_match && self.matches_conditions(text) {
                scan.hits.push((scan.index, start..end));
            }
            (scan.index, scan.start, scan.end, scan.plain_line) = (scan.index + 1, end + 1, None, None);
        }
        bytes + text.len() + 1
    }

    /// Substrings that every selected line contains, unless the line has a backslash.
    pub(crate) fn required_substrings(&self) -> impl Iterator<Item = &str> {
        self.conditions.iter().filter(|each| each.needle.is_some()).map(|each| each.value.as_str())
    }

    fn matches_conditions(&self, text: &[u8]) -> bool {
        if self.conditions.is_empty() {
            return true;
        }
        let mut needles = self.conditions.iter().filter_map(|condition| condition.needle.as_ref());
        if needles.any(|needle| needle.find(text).is_none()) && memchr(b'\\', text).is_none() {
            return false;
        }
        let is_object = text.trim_ascii_start().starts_with(b"{");
        let fields = is_object.then(|| json::from_slice(text).ok()).flatten().unwrap_or_default();
        self.conditions
            .iter()
            .all(|condition| condition.matches_value(find_field(&fields, &condition.key)) == condition.equal)
    }
}

impl Condition {
    fn new(text: &str) -> Result<Condition, String> {
        let (left, value) = text.split_once('=').unwrap_or_default();
        let key = left.trim_suffix('!');
        if key.is_empty() {
            return Err(format!("invalid condition {text:?}: use KEY=VALUE or KEY!=VALUE"));
        }
        let equal = key == left;
        let is_verbatim = !value.is_empty() && !value.starts_with('[') && value.parse::<f64>().is_err();
        let needle = (equal && is_verbatim).then(|| memmem::Finder::new(value).into_owned());
        Ok(Condition { key: key.to_owned(), value: value.to_owned(), equal, needle })
    }

    fn matches_value(&self, found: Option<&Value>) -> bool {
        match found {
            None | Some(Value::Null | Value::Map(_)) => self.value.is_empty(),
            Some(Value::Str(text)) => *text == self.value,
            Some(Value::Float(number)) => self.value.parse() == Ok(*number),
            Some(other) => json::to_vec(other) == self.value.as_bytes(),
        }
    }
}

/// Looks up a JSON field. A dot in the key is either part of a name or a path separator.
fn find_field<'a>(object: &'a Value, key: &str) -> Option<&'a Value> {
    let mut fields = object.as_map()?.iter();
    object.get(key).or_else(|| {
        fields.find_map(|(name, value)| find_field(value, key.strip_prefix(name.as_str())?.strip_prefix('.')?))
    })
}
