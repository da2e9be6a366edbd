//! Converts a syntax tree to a value: resolves scalars and tags, merges mappings and reports duplicate keys.

use std::fmt::Write;

use base64::Engine;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use hashbrown::HashSet;

use super::tree::{CORE_TAG_PREFIX, Content, Node};
use crate::json::{DUPLICATES_MAX, DuplicateKeys};
use crate::{Document, Error, Map, Str, Value, json};

/// A step from a collection to one of its nodes.
#[derive(Clone, Debug)]
pub enum Step {
    Key(Str),
    Index(usize),
}

#[derive(Default)]
struct Reader {
    path: Vec<Step>,
    duplicates: DuplicateKeys,
    repeated: Vec<(usize, String)>,
}

impl Node {
    /// Converts the node to a value as Kubernetes would. Fails with [`Error::Yaml`] if it has no JSON form.
    pub fn read(&self) -> Result<Document, Error> {
        let mut reader = Reader::default();
        let value = reader.read_value(self)?;
        Ok(Document { value, duplicates: reader.duplicates.paths, repeated: reader.repeated })
    }

    /// Returns the line of the key or item at `path`. If the path does not exist, uses its nearest existing parent.
    pub fn line_of(&self, path: &[Step]) -> usize {
        let (mut node, mut line) = (self, self.line);
        for step in path {
            let found = match (step, &node.content) {
                (Step::Index(index), Content::Sequence(items)) => items.get(*index).map(|item| (item, item)),
                (Step::Key(key), _) => node.find_entry(key),
                _ => None,
            };
            let Some((start, child)) = found else { break };
            (node, line) = (child, start.line);
        }
        line
    }

    /// Finds the last mapping entry with the key `name`, following merge keys.
    fn find_entry(&self, name: &str) -> Option<(&Node, &Node)> {
        let Content::Mapping(entries) = &self.content else { return None };
        entries.iter().rev().find_map(|(key, value)| match &key.content {
            _ if key.is_merge_key() => value.merge_sources().iter().find_map(|source| source.find_entry(name)),
            Content::Scalar { text, .. } if text == name || key.to_map_key().is_ok_and(|key| key == name) => {
                Some((key, value))
            }
            _ => None,
        })
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(self.content, Content::Scalar { .. }) && self.read().is_ok_and(|parsed| parsed.value.is_null())
    }

    fn error(&self, message: impl Into<String>) -> Error {
        Error::Yaml { message: message.into(), line: self.line, column: 0 }
    }

    /// Returns the tag without the core prefix: `int` for `!!int`. Other tags are unchanged.
    fn short_tag(&self) -> Option<&str> {
        self.tag.as_deref().map(|tag| tag.trim_prefix(CORE_TAG_PREFIX))
    }

    fn is_merge_key(&self) -> bool {
        let Content::Scalar { text, plain } = &self.content else { return false };
        text == "<<" && self.short_tag().map_or(*plain, |tag| matches!(tag, "merge" | "!"))
    }

    /// For the value of a `<<` key, returns the mappings to merge. The first takes precedence.
    fn merge_sources(&self) -> &[Node] {
        if let Content::Sequence(items) = &self.content { items } else { std::slice::from_ref(self) }
    }

    /// Converts a key to a string, like sigs.k8s.io/yaml.
    fn to_map_key(&self) -> Result<Str, Error> {
        let Content::Scalar { text, plain } = &self.content else {
            return Err(self.error("invalid map key: a value that begins with `{` or `[` needs quotes to be text"));
        };
        if let Some(name) = non_finite_name(text).filter(|_| *plain && self.tag.is_none()) {
            return Ok(name.into());
        }
        let is_float = || self.short_tag() == Some("float") || parse_integer(&text.replace('_', "")).is_none();
        match resolve_scalar(text, *plain, self.short_tag()).map_err(|message| self.error(message))? {
            Value::Str(text) => Ok(text),
            Value::Null => Err(self.error("unsupported map key of type: null")),
            // Keep an integer beyond 63 bits as text, because a float would lose digits. Kubernetes rejects such a key.
            Value::Float(_) if !is_float() => Ok(text.clone()),
            key => Ok(key.as_f64().filter(|_| is_float()).map_or_else(|| key.to_string(), format_float_key).into()),
        }
    }
}

impl Reader {
    fn read_value(&mut self, node: &Node) -> Result<Value, Error> {
        match &node.content {
            Content::Scalar { text, plain } => {
                resolve_scalar(text, *plain, node.short_tag()).map_err(|message| node.error(message))
            }
            Content::Sequence(items) => {
                let mut values = Vec::with_capacity(items.len());
                for (index, item) in items.iter().enumerate() {
                    self.path.push(Step::Index(index));
                    values.push(self.read_value(item)?);
                    self.path.pop();
                }
                Ok(Value::List(values))
            }
            Content::Mapping(entries) => {
                let mut map = Map::with_capacity(entries.len());
                self.insert_entries(&mut map, entries)?;
                Ok(Value::Map(map))
            }
        }
    }

    /// Inserts entries into `map`. If a key repeats, its last value wins, even if that value is merged in by `<<`. This
    /// matches go-yaml, but not the YAML spec.
    fn insert_entries(&mut self, map: &mut Map, entries: &[(Node, Node)]) -> Result<(), Error> {
        // A key that overrides a merged key is not a duplicate. So if there are merges, track the explicit keys in a
        // separate set.
        let merges = !map.is_empty() || entries.iter().any(|(key, _)| key.is_merge_key());
        let mut written = merges.then(HashSet::new);
        for (key_node, node) in entries {
            if key_node.is_merge_key() {
                for source in node.merge_sources().iter().rev() {
                    let Content::Mapping(entries) = &source.content else {
                        return Err(source.error("map merge requires map or sequence of maps as the value"));
                    };
                    self.insert_entries(map, entries)?;
                }
                continue;
            }
            let key = key_node.to_map_key()?;
            self.path.push(Step::Key(key.clone()));
            let replaced = map.insert(key.clone(), self.read_value(node)?).is_some();
            if written.as_mut().map_or(replaced, |written| !written.insert(key.clone())) {
                if self.repeated.len() < DUPLICATES_MAX {
                    self.repeated.push((node.line, key.to_string()));
                }
                self.duplicates.add(|| path_text(&self.path));
            }
            self.path.pop();
        }
        Ok(())
    }
}

fn path_text(path: &[Step]) -> String {
    let mut text = String::new();
    for (at, step) in path.iter().enumerate() {
        let _ = match step {
            Step::Index(index) => write!(text, "[{index}]"),
            Step::Key(key) => write!(text, "{}{key}", if at == 0 { "" } else { "." }),
        };
    }
    text
}

/// Formats a float key like Go's `%g` for a float32.
fn format_float_key(key: f64) -> String {
    let key = key as f32;
    let scientific = format!("{key:e}");
    match scientific.split_once('e').and_then(|(digits, exponent)| Some((digits, exponent.parse::<i32>().ok()?))) {
        Some((_, -4..6)) => key.to_string(),
        Some((digits, exponent)) => format!("{digits}e{exponent:+03}"),
        None => scientific.replace("inf", ".inf"),
    }
}

fn resolve_scalar(text: &str, plain: bool, tag: Option<&str>) -> Result<Value, String> {
    let (tag, fits): (&str, fn(&Value) -> bool) = match tag {
        None if plain => return resolve_plain_scalar(text),
        Some("binary") => return decode_binary(text),
        Some(tag @ "bool") => (tag, |value| matches!(value, Value::Bool(_))),
        Some(tag @ "null") => (tag, Value::is_null),
        Some(tag @ ("int" | "float")) => (tag, |value| value.as_f64().is_some()),
        _ => return Ok(text.into()),
    };
    let value = resolve_plain_scalar(text)?;
    if fits(&value) && (tag != "int" || parse_integer(&text.replace('_', "")).is_some()) {
        Ok(value)
    } else {
        Err(format!("cannot decode `{text}` as a !!{tag}"))
    }
}

/// Decodes a `!!binary` scalar. Each byte that is not valid UTF-8 becomes U+FFFD, as in Go's JSON.
fn decode_binary(text: &str) -> Result<Value, String> {
    let config = GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true);
    let bytes =
        GeneralPurpose::new(&base64::alphabet::STANDARD, config).decode(text.split_whitespace().collect::<String>());
    let mut decoded = String::new();
    for chunk in bytes.map_err(|_| "!!binary value contains invalid base64 data")?.utf8_chunks() {
        decoded.push_str(chunk.valid());
        decoded.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    Ok(decoded.into())
}

/// The canonical spelling of NaN or an infinity, if the text is one.
fn non_finite_name(text: &str) -> Option<&'static str> {
    match text {
        ".nan" | ".NaN" | ".NAN" => Some(".nan"),
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => Some(".inf"),
        "-.inf" | "-.Inf" | "-.INF" => Some("-.inf"),
        _ => None,
    }
}

/// Infers the value of an unquoted scalar, like go-yaml v2's `resolve` followed by a round trip through JSON.
pub(super) fn resolve_plain_scalar(text: &str) -> Result<Value, String> {
    match text {
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => {
            return Ok(Value::Bool(true));
        }
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
            return Ok(Value::Bool(false));
        }
        "" | "~" | "null" | "Null" | "NULL" => return Ok(Value::Null),
        _ => {}
    }
    match non_finite_name(text) {
        Some(".nan") => return Err("unsupported value: NaN".to_owned()),
        Some(".inf") => return Err("unsupported value: +Inf".to_owned()),
        Some(_) => return Err("unsupported value: -Inf".to_owned()),
        None => {}
    }
    let first = text.as_bytes()[0];
    let number = match first {
        b'.' if has_valid_underscores(text) => parse_float(&text.replace('_', "")),
        b'+' | b'-' | b'0'..=b'9' => {
            let bare = text.replace('_', "");
            parse_integer(&bare).or_else(|| parse_float(&bare))
        }
        _ => None,
    };
    Ok(number.unwrap_or_else(|| text.into()))
}

/// Whether each underscore is between two digits.
fn has_valid_underscores(text: &str) -> bool {
    let is_digit = |at: usize| text.as_bytes().get(at).is_some_and(u8::is_ascii_digit);
    text.match_indices('_').all(|(at, _)| at > 0 && is_digit(at - 1) && is_digit(at + 1))
}

/// Parses like Go's strconv.ParseInt with base 0: accepts 0x, 0o, 0b, and a leading 0 for octal.
fn parse_integer(text: &str) -> Option<Value> {
    let (negative, digits) = match text.as_bytes().first()? {
        b'-' => (true, &text[1..]),
        b'+' => (false, &text[1..]),
        _ => (false, text),
    };
    let lower = digits.to_ascii_lowercase();
    let (radix, digits) = match lower.as_bytes() {
        [b'0', b'x', ..] => (16, &lower[2..]),
        [b'0', b'o', ..] => (8, &lower[2..]),
        [b'0', b'b', ..] => (2, &lower[2..]),
        [b'0', _, ..] => (8, &lower[1..]),
        _ => (10, &lower[..]),
    };
    if digits.is_empty() || digits.starts_with(['+', '-']) {
        return None;
    }
    let magnitude = u64::from_str_radix(digits, radix).ok()?;
    let signed = if negative { -i128::from(magnitude) } else { i128::from(magnitude) };
    match i64::try_from(signed) {
        Ok(n) => Some(Value::Int(n)),
        Err(_) if text.starts_with(['+', '-']) => None,
        // Kubernetes reads a number above the i64 range as unsigned, and then converts it to a float in JSON.
        Err(_) => Some(Value::Float(magnitude as f64)),
    }
}

/// Parses `[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?`. A whole number becomes an integer, as in JSON.
fn parse_float(text: &str) -> Option<Value> {
    let unsigned = text.trim_prefix(['+', '-']);
    let (mantissa, exponent) = match unsigned.find(['e', 'E']) {
        Some(at) => (&unsigned[..at], Some(&unsigned[at + 1..])),
        None => (unsigned, None),
    };
    let digits = |s: &str| s.bytes().all(|b| b.is_ascii_digit());
    let good = match mantissa.split_once('.') {
        Some(("", fraction)) => !fraction.is_empty() && digits(fraction),
        Some((whole, fraction)) => digits(whole) && digits(fraction),
        None => !mantissa.is_empty() && digits(mantissa),
    } && exponent.is_none_or(|e| {
        let e = e.trim_prefix(['+', '-']);
        !e.is_empty() && digits(e)
    });
    let f = if good { text.parse::<f64>().ok().filter(|f| f.is_finite())? } else { return None };
    let mut shown = Vec::new();
    json::write_f64(f, &mut shown);
    let whole = std::str::from_utf8(&shown).ok().and_then(|s| s.parse().ok());
    Some(whole.map_or(Value::Float(f), Value::Int))
}
