//! Label selectors and how they match.

use crate::error::quote;
use crate::{Error, Map, Result, Str, Value, formats};

/// Anything with labels: the header of a stored object, a map, a list of pairs.
pub trait Labels {
    fn label(&self, key: &str) -> Option<&str>;
}

impl Labels for Map {
    fn label(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_str()
    }
}
impl Labels for [(Str, Str)] {
    fn label(&self, key: &str) -> Option<&str> {
        self.iter().find(|(k, _)| k == key).map(|(_, v)| v.as_str())
    }
}
impl Labels for Vec<(Str, Str)> {
    fn label(&self, key: &str) -> Option<&str> {
        self.as_slice().label(key)
    }
}
/// Treats the value as a map of labels, such as `metadata.labels`. A value that is not a map has no labels.
impl Labels for Value {
    fn label(&self, key: &str) -> Option<&str> {
        self.as_map()?.label(key)
    }
}
impl<T: Labels + ?Sized> Labels for &T {
    fn label(&self, key: &str) -> Option<&str> {
        (**self).label(key)
    }
}
impl<T: Labels> Labels for Option<T> {
    fn label(&self, key: &str) -> Option<&str> {
        self.as_ref()?.label(key)
    }
}

/// The operator of a requirement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Operator {
    In,
    NotIn,
    /// `=`.
    Equals,
    /// `==`.
    DoubleEquals,
    NotEquals,
    Exists,
    DoesNotExist,
    GreaterThan,
    LessThan,
}

/// One term of a label selector.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Requirement {
    pub key: Str,
    pub operator: Operator,
    /// Sorted and unique if parsed from a string; in the original order if read from a LabelSelector object.
    pub values: Vec<Str>,
}

/// Formats values as JSON, `["a","b"]`, which is how Kubernetes' field.Invalid prints a slice.
fn format_values(values: &[Str]) -> String {
    values.iter().collect::<Value>().to_string()
}

impl Requirement {
    /// Creates a requirement, validated like labels.NewRequirement. [`Error::LabelSelector`] combines all errors.
    pub fn new(key: impl Into<Str>, operator: Operator, values: Vec<Str>) -> Result<Self> {
        use Operator::{DoesNotExist, DoubleEquals, Equals, Exists, GreaterThan, In, LessThan, NotEquals, NotIn};
        let key = key.into();
        let mut errors = Vec::new();
        let messages = formats::validate_qualified_name(&key);
        if !messages.is_empty() {
            errors.push(format!("key: Invalid value: {}: {}", quote(&key), messages.join("; ")));
        }
        let mut count = |wrong: bool, detail: &str| {
            if wrong {
                errors.push(format!("values: Invalid value: {}: {detail}", format_values(&values)));
            }
        };
        match operator {
            In | NotIn => count(values.is_empty(), "for 'in', 'notin' operators, values set can't be empty"),
            Equals | DoubleEquals | NotEquals => {
                count(values.len() != 1, "exact-match compatibility requires one single value");
            }
            Exists | DoesNotExist => {
                count(!values.is_empty(), "values set must be empty for exists and does not exist");
            }
            GreaterThan | LessThan => {
                count(values.len() != 1, "for 'Gt', 'Lt' operators, exactly one value is required");
                for (i, v) in values.iter().enumerate().filter(|(_, v)| v.parse::<i64>().is_err()) {
                    let detail = "for 'Gt', 'Lt' operators, the value must be an integer";
                    errors.push(format!("values[{i}]: Invalid value: {}: {detail}", quote(v)));
                }
            }
        }
        for (i, v) in values.iter().enumerate() {
            let messages = formats::validate_label_value(v);
            if !messages.is_empty() {
                errors.push(format!("values[{i}][{key}]: Invalid value: {}: {}", quote(v), messages.join("; ")));
            }
        }
        match errors.len() {
            0 => Ok(Requirement { key, operator, values }),
            1 => Err(Error::LabelSelector(errors.remove(0))),
            _ => Err(Error::LabelSelector(format!("[{}]", errors.join(", ")))),
        }
    }

    pub fn matches(&self, labels: &dyn Labels) -> bool {
        use Operator::{DoesNotExist, DoubleEquals, Equals, Exists, GreaterThan, In, LessThan, NotEquals, NotIn};
        let label = labels.label(&self.key);
        let among = |l: &str| self.values.iter().any(|v| v == l);
        match self.operator {
            In | Equals | DoubleEquals => label.is_some_and(among),
            NotIn | NotEquals => !label.is_some_and(among),
            Exists => label.is_some(),
            DoesNotExist => label.is_none(),
            GreaterThan | LessThan => {
                let given = label.and_then(|l| l.parse::<i64>().ok());
                let bound = self.values.first().and_then(|v| v.parse::<i64>().ok());
                match (given, bound) {
                    (Some(g), Some(b)) if self.operator == GreaterThan => g > b,
                    (Some(g), Some(b)) => g < b,
                    _ => false,
                }
            }
        }
    }
}

/// A conjunction of requirements, or a selector that matches nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct LabelSelector {
    requirements: Vec<Requirement>,
    nothing: bool,
}

impl LabelSelector {
    pub(super) fn from_requirements(mut requirements: Vec<Requirement>) -> Self {
        requirements.sort_by(|a, b| a.key.as_str().cmp(b.key.as_str()));
        LabelSelector { requirements, nothing: false }
    }

    /// Returns a selector that matches every object.
    pub fn everything() -> Self {
        LabelSelector::default()
    }

    /// Returns a selector that matches no object, like a null LabelSelector.
    pub fn nothing() -> Self {
        LabelSelector { requirements: Vec::new(), nothing: true }
    }

    pub fn is_everything(&self) -> bool {
        self.requirements.is_empty() && !self.nothing
    }

    pub fn is_nothing(&self) -> bool {
        self.nothing
    }

    /// Parses the object form, `{matchLabels: {..}, matchExpressions: [{key, operator, values}]}`. Null matches
    /// nothing, {} everything.
    ///
    /// Errors: [`Error::LabelSelector`] with the text of metav1.LabelSelectorAsSelector.
    pub fn from_value(value: &Value) -> Result<Self> {
        let wrong = |what: &str| Error::LabelSelector(format!("{what} in a label selector"));
        let map = match value {
            Value::Null => return Ok(LabelSelector::nothing()),
            Value::Map(map) => map,
            other => return Err(wrong(&format!("expected an object, got {}", other.type_name()))),
        };
        let mut requirements = Vec::new();
        if let Some(labels) = map.get("matchLabels").filter(|l| !l.is_null()) {
            let labels = labels.as_map().ok_or_else(|| wrong("matchLabels is not an object"))?;
            for (key, v) in labels {
                let v = v.as_str().ok_or_else(|| wrong("a value that is not a string"))?;
                requirements.push(Requirement::new(key.clone(), Operator::Equals, vec![v.into()])?);
            }
        }
        if let Some(expressions) = map.get("matchExpressions").filter(|l| !l.is_null()) {
            for e in expressions.as_list().ok_or_else(|| wrong("matchExpressions is not a list"))? {
                let operator = match e.str_at(&["operator"]) {
                    "In" => Operator::In,
                    "NotIn" => Operator::NotIn,
                    "Exists" => Operator::Exists,
                    "DoesNotExist" => Operator::DoesNotExist,
                    other => {
                        let message = format!("{} is not a valid label selector operator", quote(other));
                        return Err(Error::LabelSelector(message));
                    }
                };
                let values = e.get("values").and_then(Value::as_list).unwrap_or(&[]);
                let values: Option<Vec<Str>> = values.iter().map(|v| v.as_str().map(Str::from)).collect();
                let values = values.ok_or_else(|| wrong("a value that is not a string"))?;
                requirements.push(Requirement::new(e.str_at(&["key"]), operator, values)?);
            }
        }
        Ok(Self::from_requirements(requirements))
    }

    /// Builds a selector from a label map, such as a ReplicationController's. Non-string values count as "".
    pub fn from_labels(labels: &Map) -> Self {
        Self::from_equality_pairs(labels.iter().map(|(key, value)| (key.clone(), value.as_str().unwrap_or_default())))
    }

    /// Builds a selector that requires each key to equal its value, like a Service's `spec.selector`. As in Kubernetes,
    /// the pairs are not validated.
    pub fn from_equality_pairs<K: Into<Str>, V: Into<Str>>(pairs: impl IntoIterator<Item = (K, V)>) -> Self {
        let one = |(k, v): (K, V)| Requirement { key: k.into(), operator: Operator::Equals, values: vec![v.into()] };
        Self::from_requirements(pairs.into_iter().map(one).collect())
    }

    /// Combines two selectors into one that matches only objects that both match.
    pub fn and(mut self, other: &Self) -> Self {
        for requirement in &other.requirements {
            if !self.requirements.contains(requirement) {
                self.requirements.push(requirement.clone());
            }
        }
        Self { nothing: self.nothing || other.nothing, ..Self::from_requirements(self.requirements) }
    }

    pub fn requirements(&self) -> &[Requirement] {
        &self.requirements
    }

    pub fn matches(&self, labels: &dyn Labels) -> bool {
        !self.nothing && self.requirements.iter().all(|r| r.matches(labels))
    }

    /// Returns the labels that the selector requires, for an index lookup. Returns None unless the selector consists
    /// only of equalities.
    pub fn required_labels(&self) -> Option<Vec<(Str, Str)>> {
        if self.nothing {
            return None;
        }
        let one = |r: &Requirement| match (r.operator, r.values.as_slice()) {
            (Operator::Equals | Operator::DoubleEquals | Operator::In, [v]) => Some((r.key.clone(), v.clone())),
            _ => None,
        };
        self.requirements.iter().map(one).collect()
    }
}

/// The text form, like Go's `Selector.String()`.
impl std::fmt::Display for LabelSelector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (i, r) in self.requirements.iter().enumerate() {
            if i > 0 {
                f.write_str(",")?;
            }
            let values = || {
                let mut values: Vec<&str> = r.values.iter().map(Str::as_str).collect();
                values.sort_unstable();
                values.join(",")
            };
            match r.operator {
                Operator::In => write!(f, "{} in ({})", r.key, values())?,
                Operator::NotIn => write!(f, "{} notin ({})", r.key, values())?,
                Operator::Equals => write!(f, "{}={}", r.key, values())?,
                Operator::DoubleEquals => write!(f, "{}=={}", r.key, values())?,
                Operator::NotEquals => write!(f, "{}!={}", r.key, values())?,
                Operator::GreaterThan => write!(f, "{}>{}", r.key, values())?,
                Operator::LessThan => write!(f, "{}<{}", r.key, values())?,
                Operator::Exists => write!(f, "{}", r.key)?,
                Operator::DoesNotExist => write!(f, "!{}", r.key)?,
            }
        }
        Ok(())
    }
}
