//! Placeholders in error texts: `{value}` (a string as it is, anything else as JSON) and `{field}` (the last part of
//! the path). `{kind}` has already been replaced.

use crate::path::Path;
use knarr_value::Value;
use serde::Deserialize;

/// A text with placeholders for a value and a field.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(from = "String")]
pub struct MessageTemplate(Vec<Part>);

#[derive(Clone, Debug)]
enum Part {
    Words(String),
    Value,
    Field,
}

impl From<String> for MessageTemplate {
    fn from(text: String) -> Self {
        let mut parts = Vec::new();
        let mut rest = text.as_str();
        let next = |rest: &str| {
            let places = [("{value}", Part::Value), ("{field}", Part::Field)];
            let found = places.into_iter().filter_map(|(name, part)| Some((rest.find(name)?, name.len(), part)));
            found.min_by_key(|(at, ..)| *at)
        };
        while let Some((at, length, part)) = next(rest) {
            parts.extend((at > 0).then(|| Part::Words(rest[..at].to_owned())));
            parts.push(part);
            rest = &rest[at + length..];
        }
        parts.extend((!rest.is_empty()).then(|| Part::Words(rest.to_owned())));
        Self(parts)
    }
}

impl From<&str> for MessageTemplate {
    fn from(text: &str) -> Self {
        Self::from(text.to_owned())
    }
}

impl MessageTemplate {
    /// Fills in the placeholders.
    pub fn render(&self, path: &Path<'_>, value: &Value) -> String {
        match &self.0[..] {
            [] => String::new(),
            [Part::Words(words)] => words.clone(),
            parts => parts
                .iter()
                .map(|part| match part {
                    Part::Words(words) => words.clone(),
                    Part::Value => match value {
                        Value::Str(text) => text.to_string(),
                        other => other.to_string(),
                    },
                    Part::Field => path.last_field_name().to_owned(),
                })
                .collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_filled_with_value_and_field() {
        let spec = Path::ROOT.field("spec");
        let path = spec.field("replicas");
        let say = |text: &str, value: Value| MessageTemplate::from(text).render(&path, &value);
        assert_eq!(say("{field} {value} is no {kind}, {value}!", Value::Int(3)), "replicas 3 is no {kind}, 3!");
        assert_eq!(say("{value}", "a b".into()), "a b");
        assert_eq!(say("nothing {special}", Value::Null), "nothing {special}");
        assert_eq!(say("", Value::Null), "");
        assert_eq!(MessageTemplate::from("{field}").render(&path.index(2), &Value::Null), "replicas");
    }
}
