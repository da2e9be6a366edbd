//! Placeholders in error texts: `{value}` (a string as it is, anything else as JSON) and `{field}` (the last part of
//! the path). `{kind}` has already been replaced.

use crate::path::Path;
use knarr_value::Value;
use serde::Deserialize;

/// An error message with `{value}` and `{field}` placeholders.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(transparent)]
pub struct MessageTemplate(String);

impl From<&str> for MessageTemplate {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl MessageTemplate {
    /// Fills in the placeholders.
    pub fn render(&self, path: &Path<'_>, value: &Value) -> String {
        // Split first, so that placeholders within the value or the field name are not expanded.
        let parts: Vec<_> =
            self.0.split("{value}").map(|part| part.replace("{field}", path.last_field_name())).collect();
        match value {
            _ if parts.len() == 1 => parts.concat(),
            Value::Str(text) => parts.join(text),
            other => parts.join(&other.to_string()),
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
