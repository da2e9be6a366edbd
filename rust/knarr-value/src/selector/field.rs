//! Field selectors: `metadata.name=a,status.phase!=Running`.

use std::borrow::Cow;

use crate::{Error, Result, Str};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FieldOp {
    /// `=` or `==`.
    Equals,
    NotEquals,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FieldTerm {
    pub field: Str,
    pub op: FieldOp,
    pub value: Str,
}

/// A conjunction of terms. The kind decides which fields can be selected.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct FieldSelector {
    terms: Vec<FieldTerm>,
}

impl FieldSelector {
    pub fn everything() -> Self {
        FieldSelector::default()
    }

    pub fn is_everything(&self) -> bool {
        self.terms.is_empty()
    }

    /// Parse the text form. Empty terms are skipped. `\\`, `\,` and `\=` are escapes in values.
    ///
    /// Errors: [`Error::FieldSelector`] with the message of fields.ParseSelector.
    pub fn parse(text: &str) -> Result<Self> {
        let mut parts = split_terms(text);
        parts.sort_unstable();
        let mut terms = Vec::new();
        for part in parts.into_iter().filter(|p| !p.is_empty()) {
            let Some((left, right)) = part.split_once('=') else {
                return Err(Error::FieldSelector(format!("invalid selector: '{text}'; can't understand '{part}'")));
            };
            let (field, op, value) = match left.strip_suffix('!') {
                Some(field) => (field, FieldOp::NotEquals, right),
                None => (left, FieldOp::Equals, right.trim_prefix('=')),
            };
            terms.push(FieldTerm { field: field.into(), op, value: unescape(value)?.into() });
        }
        Ok(FieldSelector { terms })
    }

    pub fn terms(&self) -> &[FieldTerm] {
        &self.terms
    }

    /// Returns a copy of the selector with each field name mapped through `name`.
    #[must_use]
    pub fn rename_fields(&self, name: impl Fn(&str) -> Str) -> Self {
        let terms = self.terms.iter().map(|term| FieldTerm { field: name(&term.field), ..term.clone() });
        FieldSelector { terms: terms.collect() }
    }

    /// Whether an object matches. `value` returns the values of its fields; a missing field counts as "".
    pub fn matches<'a>(&self, value: impl Fn(&str) -> Option<Cow<'a, str>>) -> bool {
        self.terms
            .iter()
            .all(|t| (value(&t.field).unwrap_or_default() == t.value.as_str()) == (t.op == FieldOp::Equals))
    }

    /// If the selector has a term `field=value`, returns that value. Callers use it for an index lookup.
    pub fn required_value(&self, field: &str) -> Option<&str> {
        self.terms.iter().find(|t| t.op == FieldOp::Equals && t.field == field).map(|t| t.value.as_str())
    }
}

/// Splits the text at each comma that is not escaped by a backslash.
fn split_terms(text: &str) -> Vec<&str> {
    let (mut parts, mut start, mut escaped) = (Vec::new(), 0, false);
    for (i, c) in text.char_indices() {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            ',' => {
                parts.push(&text[start..i]);
                start = i + 1;
            }
            _ => {}
        }
    }
    parts.push(&text[start..]);
    parts
}

fn unescape(value: &str) -> Result<String> {
    let mut out = String::with_capacity(value.len());
    let mut chars = value.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => match chars.next() {
                Some(c @ ('\\' | ',' | '=')) => out.push(c),
                other => {
                    let sequence: String = std::iter::once('\\').chain(other).collect();
                    return Err(Error::FieldSelector(format!(
                        "invalid field selector: invalid escape sequence: {sequence}"
                    )));
                }
            },
            // Go prints the rune as a number here.
            ',' | '=' => {
                return Err(Error::FieldSelector(format!(
                    "invalid field selector: unescaped character in value: {}",
                    c as u32
                )));
            }
            c => out.push(c),
        }
    }
    Ok(out)
}

/// Escape text for use as a value in a field selector.
pub fn escape_value(value: &str) -> String {
    value.replace('\\', "\\\\").replace(',', "\\,").replace('=', "\\=")
}

/// The text form, like Go's `Selector.String()`.
impl std::fmt::Display for FieldSelector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (i, t) in self.terms.iter().enumerate() {
            let comma = if i > 0 { "," } else { "" };
            let op = if t.op == FieldOp::Equals { "=" } else { "!=" };
            write!(f, "{comma}{}{op}{}", t.field, escape_value(&t.value))?;
        }
        Ok(())
    }
}
