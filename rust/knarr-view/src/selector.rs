//! Label selectors over interned labels. They are given as LabelSelector objects, or as simple maps like a Service's
//! spec.selector.

use crate::pool::{Labels, parse_labels};
use crate::scan::{Cursor, unquote_json};

#[derive(Debug, Clone, PartialEq, Eq)]
enum Requirement {
    Equals(Box<str>, Box<str>),
    In(Box<str>, Vec<Box<str>>),
    NotIn(Box<str>, Vec<Box<str>>),
    Exists(Box<str>),
    Absent(Box<str>),
    /// An unknown operator or key: matches nothing, like an invalid selector in Kubernetes' controllers.
    Never,
}

/// A label selector: a list of requirements that must all match. An empty LabelSelector matches everything, and an
/// absent LabelSelector matches nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selector {
    requirements: Vec<Requirement>,
}

impl Selector {
    pub fn nothing() -> Self {
        Self { requirements: vec![Requirement::Never] }
    }

    /// Parses the JSON text of a map of labels. Empty or absent: matches nothing (a Service without a selector selects
    /// no pods).
    pub fn from_map(text: &[u8]) -> Self {
        let pairs = parse_labels(text);
        if pairs.is_empty() {
            return Self::nothing();
        }
        Self { requirements: pairs.into_iter().map(|(k, v)| Requirement::Equals(k, v)).collect() }
    }

    /// Parses the JSON text of a LabelSelector. Absent or invalid: matches nothing.
    pub fn from_label_selector(text: &[u8]) -> Self {
        let mut requirements = Vec::new();
        let outcome = Cursor::new(text).for_each_member(|key, at| {
            let null = at.peek() == b'n';
            match key {
                b"matchLabels" if !null => {
                    let pairs = parse_labels(&text[at.skip()?]);
                    requirements.extend(pairs.into_iter().map(|(k, v)| Requirement::Equals(k, v)));
                    Ok(())
                }
                b"matchExpressions" if !null => at.for_each_element(|at| {
                    let (mut name, mut operator, mut values) = (String::new(), String::new(), Vec::<Box<str>>::new());
                    at.for_each_member(|key, at| match key {
                        b"key" => at.skip().map(|range| name = unquote_json(&text[range]).into_owned()),
                        b"operator" => at.skip().map(|range| operator = unquote_json(&text[range]).into_owned()),
                        b"values" if at.peek() == b'[' => at.for_each_element(|at| {
                            values.push(unquote_json(&text[at.skip()?]).into());
                            Ok(())
                        }),
                        _ => at.skip().map(drop),
                    })?;
                    let name = name.into_boxed_str();
                    requirements.push(match operator.as_str() {
                        "In" => Requirement::In(name, values),
                        "NotIn" => Requirement::NotIn(name, values),
                        "Exists" => Requirement::Exists(name),
                        "DoesNotExist" => Requirement::Absent(name),
                        _ => Requirement::Never,
                    });
                    Ok(())
                }),
                b"matchLabels" | b"matchExpressions" => at.skip().map(drop),
                _ => {
                    // An unknown key: the text is probably a plain map of labels. Match nothing, because ignoring the
                    // key would select everything.
                    requirements.push(Requirement::Never);
                    at.skip().map(drop)
                }
            }
        });
        if outcome.is_err() { Self::nothing() } else { Self { requirements } }
    }

    pub fn matches(&self, labels: &Labels) -> bool {
        let get = |name: &str| labels.binary_search_by(|(key, _)| str::cmp(key, name)).ok().map(|at| &*labels[at].1);
        self.requirements.iter().all(|requirement| match requirement {
            Requirement::Equals(key, value) => get(key) == Some(value),
            Requirement::In(key, values) => get(key).is_some_and(|found| values.iter().any(|v| **v == *found)),
            Requirement::NotIn(key, values) => !get(key).is_some_and(|found| values.iter().any(|v| **v == *found)),
            Requirement::Exists(key) => get(key).is_some(),
            Requirement::Absent(key) => get(key).is_none(),
            Requirement::Never => false,
        })
    }

    /// The label pairs that can be looked up in an index.
    pub(crate) fn equality_pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.requirements.iter().filter_map(|requirement| match requirement {
            Requirement::Equals(key, value) => Some((&**key, &**value)),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(selector: &str, labels: &str, expected: bool) {
        let selector = Selector::from_label_selector(selector.as_bytes());
        assert_eq!(selector.matches(&parse_labels(labels.as_bytes())), expected, "{selector:?} {labels}");
    }

    #[test]
    fn matches_as_kubernetes_does() {
        check("{}", "{}", true);
        check("", "{}", false);
        check(r#"{"app":"web"}"#, r#"{"app":"db"}"#, false);
        check(r#"{"matchLabels":{"a":"1","c":"3"}}"#, r#"{"c":"3","b":"2","a":"1"}"#, true);
        check(r#"{"matchLabels":{"a":"1"}}"#, r#"{"a":"1","b":"2"}"#, true);
        check(r#"{"matchLabels":{"a":"1"}}"#, r#"{"a":"2"}"#, false);
        let expression = |op: &str, values: &str| {
            format!(r#"{{"matchExpressions":[{{"key":"a","operator":"{op}","values":{values}}}],"matchLabels":null}}"#)
        };
        check(&expression("In", r#"["1","2"]"#), r#"{"a":"2"}"#, true);
        check(&expression("In", r#"["1"]"#), "{}", false);
        check(&expression("NotIn", r#"["1"]"#), "{}", true);
        check(&expression("NotIn", r#"["1"]"#), r#"{"a":"1"}"#, false);
        check(&expression("Exists", "null"), r#"{"a":""}"#, true);
        check(&expression("DoesNotExist", "[]"), r#"{"a":""}"#, false);
        check(&expression("Like", "[]"), r#"{"a":""}"#, false);
        assert!(!Selector::from_map(b"{}").matches(&[]));
        assert!(Selector::from_map(br#"{"a":"1"}"#).matches(&parse_labels(br#"{"a":"1"}"#)));
    }
}
