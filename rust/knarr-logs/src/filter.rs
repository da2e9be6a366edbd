//! Which lines a search selects.

use std::ops::Range;

use knarr_value::selector::Labels;
use knarr_value::{LabelSelector, Value, json, pattern};
use memchr::{memchr, memchr_iter, memmem, memrchr};
use regex::bytes::{Regex, RegexBuilder};

use crate::line::{Source, Span};

/// Of a compiled pattern. It bounds the cost of a byte of text.
const REGEX_BYTES_MAX: usize = 2 << 20;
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
    /// knarr's own logs instead of those of containers.
    pub system: bool,
    pub component: String,
    /// A regular expression in Go's syntax.
    pub grep: String,
    /// `KEY=VALUE` or `KEY!=VALUE`, for the fields of a line in JSON.
    pub conditions: Vec<String>,
    /// Inclusive.
    pub since: Option<i64>,
    /// Exclusive.
    pub until: Option<i64>,
}

/// The default selects every line, also those of knarr.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    pub(crate) sources: Option<(Query, LabelSelector)>,
    grep: Option<Grep>,
    conditions: Vec<Condition>,
    pub(crate) since: Option<i64>,
    pub(crate) until: Option<i64>,
}

#[derive(Clone, Debug)]
struct Grep {
    regex: Regex,
    /// It means the same in a text of many lines.
    fits_blocks: bool,
}

#[derive(Clone, Debug)]
struct Condition {
    key: String,
    value: String,
    equal: bool,
    /// What a line without escapes must contain.
    needle: Option<memmem::Finder<'static>>,
}

/// The index of a line in its block, and the place of its text.
pub(crate) type Hit = (usize, Range<usize>);

impl Labels for Source {
    fn label(&self, key: &str) -> Option<&str> {
        self.labels.get(key).map(String::as_str)
    }
}

impl Filter {
    /// The error is one line for the user.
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

    pub(crate) fn selects(&self, source: &Source) -> bool {
        let Some((query, selector)) = &self.sources else { return true };
        let is = |desired: &str, actual: &str| desired.is_empty() || desired == actual;
        query.system != source.component.is_empty()
            && is(&query.component, &source.component)
            && is(&query.namespace, &source.namespace)
            && is(&query.pod, &source.pod)
            && is(&query.container, &source.container)
            && (query.workload.is_empty() || source.owners.contains(&query.workload))
            && selector.matches(source)
    }

    pub(crate) fn reads_texts(&self) -> bool {
        self.grep.is_some() || !self.conditions.is_empty()
    }

    pub(crate) fn overlaps(&self, span: Span) -> bool {
        self.since.is_none_or(|since| span.max >= since) && self.until.is_none_or(|until| span.min < until)
    }

    /// The lines whose text is selected. Each line of `texts` ends with a newline.
    pub(crate) fn find(&self, texts: &[u8]) -> Vec<Hit> {
        let (mut hits, mut index, mut start) = (Vec::new(), 0, 0);
        let mut can_skip = self.grep.as_ref().filter(|grep| grep.fits_blocks);
        while start < texts.len() {
            let mut is_match = self.grep.is_none();
            if let Some(grep) = can_skip {
                let Some(found) = grep.regex.find_at(&texts[..texts.len() - 1], start) else { break };
                let skipped = &texts[start..found.start()];
                index += memchr_iter(b'\n', skipped).count();
                start += memrchr(b'\n', skipped).map_or(0, |at| at + 1);
                is_match = memchr(b'\n', found.as_bytes()).is_none();
                // A pattern that matches across lines could read the rest of the block again for each line.
                can_skip = can_skip.filter(|_| is_match);
            }
            let end = memchr(b'\n', &texts[start..]).map_or(texts.len(), |at| start + at);
            let text = &texts[start..end];
            if (is_match || self.grep.as_ref().is_some_and(|grep| grep.regex.is_match(text))) && self.has_fields(text) {
                hits.push((index, start..end));
            }
            (index, start) = (index + 1, end + 1);
        }
        hits
    }

    /// Texts that every selected line contains, unless it has a backslash.
    pub(crate) fn verbatim_values(&self) -> impl Iterator<Item = &str> {
        self.conditions.iter().filter(|each| each.needle.is_some()).map(|each| each.value.as_str())
    }

    fn has_fields(&self, text: &[u8]) -> bool {
        if self.conditions.is_empty() {
            return true;
        }
        let mut needles = self.conditions.iter().filter_map(|condition| condition.needle.as_ref());
        if needles.any(|needle| needle.find(text).is_none()) && memchr(b'\\', text).is_none() {
            return false;
        }
        let is_object = text.trim_ascii_start().starts_with(b"{");
        let fields = is_object.then(|| json::from_slice(text).ok()).flatten().unwrap_or_default();
        self.conditions.iter().all(|condition| condition.is_value(field(&fields, &condition.key)) == condition.equal)
    }
}

impl Grep {
    fn new(text: &str) -> Result<Grep, String> {
        if let Some(error) = pattern::error(text) {
            let error = error.trim_start_matches("error parsing regexp: ").replace('\n', "\\n");
            return Err(format!("invalid pattern: {error}"));
        }
        let regex = RegexBuilder::new(&pattern::translate(text)).multi_line(true).size_limit(REGEX_BYTES_MAX).build();
        let regex = regex.map_err(|_| "invalid pattern: it is too large".to_owned())?;
        let clears_flags =
            text.split("(?").skip(1).any(|rest| rest.trim_start_matches(char::is_alphabetic).starts_with('-'));
        Ok(Grep { regex, fits_blocks: !text.contains("\\A") && !text.contains("\\z") && !clears_flags })
    }
}

impl Condition {
    fn new(text: &str) -> Result<Condition, String> {
        let (left, value) = text.split_once('=').unwrap_or_default();
        let key = left.strip_suffix('!').unwrap_or(left);
        if key.is_empty() {
            return Err(format!("invalid condition {text:?}: use KEY=VALUE or KEY!=VALUE"));
        }
        let equal = key == left;
        let is_verbatim = !value.is_empty() && !value.starts_with('[') && value.parse::<f64>().is_err();
        let needle = (equal && is_verbatim).then(|| memmem::Finder::new(value).into_owned());
        Ok(Condition { key: key.to_owned(), value: value.to_owned(), equal, needle })
    }

    fn is_value(&self, found: Option<&Value>) -> bool {
        match found {
            None | Some(Value::Null | Value::Map(_)) => self.value.is_empty(),
            Some(Value::Str(text)) => *text == self.value,
            Some(Value::Float(number)) => self.value.parse() == Ok(*number),
            Some(other) => json::to_vec(other) == self.value.as_bytes(),
        }
    }
}

/// A dot in the key is either part of a name, or leads into an object.
fn field<'a>(object: &'a Value, key: &str) -> Option<&'a Value> {
    let mut fields = object.as_map()?.iter();
    object
        .get(key)
        .or_else(|| fields.find_map(|(name, value)| field(value, key.strip_prefix(name.as_str())?.strip_prefix('.')?)))
}
