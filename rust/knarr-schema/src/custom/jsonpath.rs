//! [`JsonPath`]: the paths of printer columns, such as `.status.conditions[?(@.type=="Ready")].status`.
//!
//! Source: client-go `util/jsonpath`, without its templates.

use std::cmp::Ordering;

use knarr_value::{Map, Str, Value};

/// Filters inside of each other. Parsing and searching recurse for each.
const FILTER_DEPTH_MAX: usize = 16;
/// Values that one search may visit: more than an object has. Each `..` multiplies them.
const VISITS_MAX: usize = 1_000_000;

/// A parsed path.
#[derive(Clone, Debug, PartialEq)]
pub struct JsonPath(Vec<Step>);

#[derive(Clone, Debug, PartialEq)]
enum Step {
    Field(Str),
    /// All items, or all values.
    All,
    /// This value and everything below it.
    Below,
    /// From, to (exclusive), every how many; negative positions count from the end.
    Range(Option<i64>, Option<i64>, i64),
    Index(i64),
    Filter(JsonPath, Option<(Order, Operand)>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    Equal,
    Differs,
    Less,
    AtMost,
    More,
    AtLeast,
}

#[derive(Clone, Debug, PartialEq)]
enum Operand {
    Constant(Value),
    Path(JsonPath),
}

impl JsonPath {
    /// None for a path that Kubernetes does not understand either.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parser = Parser(text.trim(), 0);
        let steps = parser.steps()?;
        parser.0.is_empty().then_some(Self(steps))
    }

    /// The first value that it finds.
    pub fn first<'v>(&self, value: &'v Value) -> Option<&'v Value> {
        self.find(value).into_iter().next()
    }

    /// Everything that it finds; nothing if that takes more than [`VISITS_MAX`].
    pub fn find<'v>(&self, value: &'v Value) -> Vec<&'v Value> {
        self.search(value, &mut Visits(0)).unwrap_or_default()
    }

    fn search<'v>(&self, value: &'v Value, visits: &mut Visits) -> Option<Vec<&'v Value>> {
        let mut found = vec![value];
        for step in &self.0 {
            for value in std::mem::take(&mut found) {
                step.add_matches(value, &mut found, visits)?;
            }
            if found.is_empty() {
                break;
            }
        }
        Some(found)
    }
}

/// How many values a search has visited.
struct Visits(usize);

impl Visits {
    /// None: too many.
    fn add(&mut self, count: usize) -> Option<()> {
        self.0 += count;
        (self.0 <= VISITS_MAX).then_some(())
    }
}

impl Step {
    fn add_matches<'v>(&self, value: &'v Value, found: &mut Vec<&'v Value>, visits: &mut Visits) -> Option<()> {
        let items = value.as_list().unwrap_or_default();
        let position = |at: i64| if at < 0 { at + items.len() as i64 } else { at };
        let before = found.len();
        match self {
            Step::Field(name) => found.extend(value.get(name)),
            Step::All => found.extend(below(value)),
            Step::Below => {
                found.push(value);
                visits.add(1)?;
                return below(value).try_for_each(|inner| self.add_matches(inner, found, visits));
            }
            Step::Index(at) => found.extend(usize::try_from(position(*at)).ok().and_then(|at| items.get(at))),
            Step::Range(from, to, step) => {
                let count = items.len() as i64;
                let (from, to) = (position(from.unwrap_or(0)).max(0), position(to.unwrap_or(count)).min(count));
                let chosen = (from..to).step_by(usize::try_from(*step).unwrap_or(1).max(1));
                found.extend(chosen.filter_map(|at| items.get(at as usize)));
            }
            Step::Filter(left, right) => {
                for item in below(value) {
                    visits.add(1)?;
                    if holds(item, left, right, visits)? {
                        found.push(item);
                    }
                }
            }
        }
        visits.add(found.len() - before)
    }
}

fn below(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_list().unwrap_or_default().iter().chain(value.as_map().into_iter().flat_map(Map::values))
}

fn holds(item: &Value, left: &JsonPath, right: &Option<(Order, Operand)>, visits: &mut Visits) -> Option<bool> {
    let Some(left) = left.search(item, visits)?.first().copied() else { return Some(false) };
    let Some((order, right)) = right else { return Some(true) };
    let right = match right {
        Operand::Constant(value) => Some(value),
        Operand::Path(path) => path.search(item, visits)?.first().copied(),
    };
    let Some(right) = right else { return Some(false) };
    let compared = match (left.as_f64(), right.as_f64()) {
        (Some(left), Some(right)) => left.partial_cmp(&right),
        _ => match (left.as_str(), right.as_str()) {
            (Some(left), Some(right)) => Some(left.cmp(right)),
            _ => (left == right).then_some(Ordering::Equal),
        },
    };
    Some(match order {
        Order::Equal => compared == Some(Ordering::Equal),
        Order::Differs => compared != Some(Ordering::Equal),
        Order::Less => compared == Some(Ordering::Less),
        Order::AtMost => matches!(compared, Some(Ordering::Less | Ordering::Equal)),
        Order::More => compared == Some(Ordering::Greater),
        Order::AtLeast => matches!(compared, Some(Ordering::Greater | Ordering::Equal)),
    })
}

/// What is left to parse, and the number of open filters.
struct Parser<'t>(&'t str, usize);

impl<'t> Parser<'t> {
    fn take(&mut self, prefix: &str) -> bool {
        let rest = self.0.strip_prefix(prefix);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }

    fn steps(&mut self) -> Option<Vec<Step>> {
        let mut steps = Vec::new();
        self.take("$");
        loop {
            if self.take("..") {
                steps.push(Step::Below);
                if !self.0.starts_with('[') {
                    steps.push(self.name()?);
                }
            } else if self.take(".") {
                if self.0.is_empty() {
                    return Some(steps); // the whole object
                }
                if !self.0.starts_with('[') {
                    steps.push(self.name()?);
                }
            } else if self.take("[") {
                steps.push(self.bracket()?);
            } else {
                return Some(steps);
            }
        }
    }

    fn name(&mut self) -> Option<Step> {
        if self.take("*") {
            return Some(Step::All);
        }
        let mut name = String::new();
        let mut chars = self.0.char_indices();
        let end = loop {
            match chars.next() {
                Some((_, '\\')) => name.push(chars.next()?.1),
                Some((at, '.' | '[' | ']' | ')' | ' ' | '=' | '!' | '<' | '>')) => break at,
                Some((_, c)) => name.push(c),
                None => break self.0.len(),
            }
        };
        self.0 = &self.0[end..];
        (!name.is_empty()).then(|| Step::Field(Str::from(name)))
    }

    fn bracket(&mut self) -> Option<Step> {
        if self.take("?(") {
            let left = JsonPath(self.operand()?);
            let right = match self.order() {
                Some(order) => Some((order, self.constant()?)),
                None => None,
            };
            self.0 = self.0.trim_start();
            return (self.take(")") && self.take("]")).then_some(Step::Filter(left, right));
        }
        if let Some(quote) = self.0.chars().next().filter(|c| matches!(c, '\'' | '"')) {
            let text = self.quoted(quote)?;
            return self.take("]").then_some(Step::Field(Str::from(text)));
        }
        let (inner, rest) = self.0.split_once(']')?;
        self.0 = rest;
        if inner == "*" {
            return Some(Step::All);
        }
        let number = |text: &str| match text.trim() {
            "" => Some(None),
            text => text.parse::<i64>().ok().map(Some),
        };
        let parts: Vec<&str> = inner.split(':').collect();
        match parts[..] {
            [only] => number(only)?.map(Step::Index),
            [from, to] => Some(Step::Range(number(from)?, number(to)?, 1)),
            [from, to, step] => Some(Step::Range(number(from)?, number(to)?, number(step)?.unwrap_or(1))),
            _ => None,
        }
    }

    /// `@.type`
    fn operand(&mut self) -> Option<Vec<Step>> {
        self.0 = self.0.trim_start();
        (self.take("@") && self.1 < FILTER_DEPTH_MAX).then_some(())?;
        self.1 += 1;
        let steps = self.steps();
        self.1 -= 1;
        steps
    }

    fn order(&mut self) -> Option<Order> {
        self.0 = self.0.trim_start();
        let orders = [
            ("==", Order::Equal),
            ("!=", Order::Differs),
            ("<=", Order::AtMost),
            (">=", Order::AtLeast),
            ("<", Order::Less),
            (">", Order::More),
        ];
        orders.into_iter().find(|(text, _)| self.take(text)).map(|(_, order)| order)
    }

    fn constant(&mut self) -> Option<Operand> {
        self.0 = self.0.trim_start();
        if self.0.starts_with('@') {
            return Some(Operand::Path(JsonPath(self.operand()?)));
        }
        if let Some(quote) = self.0.chars().next().filter(|c| matches!(c, '\'' | '"')) {
            return Some(Operand::Constant(Value::from(self.quoted(quote)?)));
        }
        let (word, rest) = self.0.split_at(self.0.find([')', ' '])?);
        self.0 = rest;
        Some(Operand::Constant(match word {
            "true" => Value::Bool(true),
            "false" => Value::Bool(false),
            number => number.parse().map(Value::Int).or_else(|_| number.parse().map(Value::Float)).ok()?,
        }))
    }

    fn quoted(&mut self, quote: char) -> Option<String> {
        let mut text = String::new();
        let mut chars = self.0.char_indices().skip(1);
        loop {
            match chars.next()? {
                (_, '\\') => text.push(chars.next()?.1),
                (at, c) if c == quote => {
                    self.0 = &self.0[at + 1..];
                    return Some(text);
                }
                (_, c) => text.push(c),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use knarr_value::value;

    #[test]
    fn columns_are_found() {
        let object = value!({"spec": {"a.b": 1, "list": [{"t": "x", "n": 3}, {"t": "y", "n": 5}]}, "m": {"z": true}});
        let cases = [
            (".spec['a.b']", "[1]"),
            (r".spec.a\.b", "[1]"),
            ("$.spec.list[0].t", r#"["x"]"#),
            (".spec.list[-1].n", "[5]"),
            (".spec.list[*].n", "[3,5]"),
            (".spec.list[0:1].n", "[3]"),
            (r#".spec.list[?(@.t=="y")].n"#, "[5]"),
            (".spec.list[?(@.n > 3)].t", r#"["y"]"#),
            (".spec.list[?(@.missing)].t", "[]"),
            (".spec..t", r#"["x","y"]"#),
            (".nothing.here", "[]"),
            (".m.z", "[true]"),
        ];
        for (path, expected) in cases {
            let found = JsonPath::parse(path).unwrap_or_else(|| panic!("{path}"));
            let found: Value = found.find(&object).into_iter().cloned().collect();
            assert_eq!(found.to_string(), expected, "{path}");
        }
        for path in [".a[", ".a[?(@.b==", "a b", ".a[x]"] {
            assert_eq!(JsonPath::parse(path), None, "{path}");
        }
    }

    #[test]
    fn nested_filters_are_limited() {
        let nested = |depth: usize| JsonPath::parse(&format!(".a{}{}", "[?(@".repeat(depth), ")]".repeat(depth)));
        assert!(nested(FILTER_DEPTH_MAX).is_some());
        assert_eq!(nested(100_000), None);
    }

    #[test]
    fn a_search_that_multiplies_its_matches_finds_nothing() {
        let object = (0..100).fold(value!(1), |inner, _| value!({"a": inner}));
        let count = |path: &str| JsonPath::parse(path).expect("a path").find(&object).len();
        assert_eq!(count("..a..a"), 99 * 100 / 2);
        assert_eq!(count(&"..a".repeat(20)), 0);
        assert_eq!(count(&format!("{}{}", "..[?(@".repeat(16), ")]".repeat(16))), 0);
    }
}
