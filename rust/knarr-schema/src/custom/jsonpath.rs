//! [`JsonPath`]: kubectl's templates, such as `{range .items[*]}{.metadata.name}{"\n"}{end}`, and the paths of printer
//! columns, such as `.status.conditions[?(@.type=="Ready")].status`.
//!
//! Each step of a path turns a list of values into another one. Go visits the keys of a map in random order; here the
//! order is alphabetical. Source: client-go `util/jsonpath`.

use std::cmp::Ordering;

use knarr_value::Value;

/// The maximum nesting of ranges and filters, which bounds recursion.
const DEPTH_MAX: usize = 16;
/// The maximum number of values visited for one printer column. It bounds the cost of repeated `..` steps.
const VISITS_MAX: usize = 1_000_000;

type Path = Vec<Step>;
type Values<'v> = Vec<&'v Value>;

#[derive(Clone, Debug, PartialEq)]
pub struct JsonPath {
    blocks: Vec<TemplateBlock>,
    has_stray_end: bool,
}

/// One part of a template: either literal text or a path. Only `{range PATH}BODY{end}` has a body.
#[derive(Clone, Debug, PartialEq)]
struct TemplateBlock(Path, Option<Vec<TemplateBlock>>);

#[derive(Clone, Debug, PartialEq)]
enum Step {
    Constant(Value),
    Word(String),
    Field(String),
    Wildcard,
    /// `..`: this value and all its descendants, except leaves.
    Descent,
    Index(i64),
    /// Start, exclusive end, and step. Negative positions count from the end.
    Slice([Option<i64>; 3]),
    Union(Vec<Path>),
    /// Left path, operator and right path. An empty operator tests whether the left path exists.
    Filter(Path, String, Path),
}

/// An error in evaluating a JSONPath.
#[derive(Debug, PartialEq)]
pub enum Error<'v> {
    OutOfBounds(String),
    CannotSlice(&'v Value),
    CannotFilter(&'v Value),
    Other(String),
}

impl JsonPath {
    /// Parses a template. Errors have kubectl's text.
    pub fn parse_template(mut text: &str) -> Result<Self, String> {
        let mut paths = Vec::new();
        while !text.is_empty() {
            let mut parser = Parser { rest: text, depth: 0 };
            let is_path = parser.consume_prefix("{");
            paths.push(if is_path {
                parser.parse_path()?
            } else {
                vec![Step::Constant(parser.take_until(|c| c == '{').into())]
            });
            text = parser.rest;
        }
        let (blocks, has_stray_end) = group_into_blocks(&mut paths.into_iter(), 0)?;
        Ok(Self { blocks, has_stray_end })
    }

    /// Parses a path without braces. Returns None if it is invalid.
    pub fn parse(path: &str) -> Option<Self> {
        Self::parse_template(&format!("{{{path}}}")).ok()
    }

    /// Returns the first match, or None if there is none, the search fails, or it exceeds [`VISITS_MAX`].
    pub fn first_match<'v>(&'v self, value: &'v Value) -> Option<&'v Value> {
        self.run(value, Evaluator { allow_missing: true, visits_left: VISITS_MAX }).ok()?.first()?.first().copied()
    }

    /// Returns the matches of each part of the template. With `allow_missing`, a missing field is not an error.
    pub fn find<'v>(&'v self, value: &'v Value, allow_missing: bool) -> Result<Vec<Values<'v>>, Error<'v>> {
        self.run(value, Evaluator { allow_missing, visits_left: usize::MAX })
    }

    fn run<'v>(&'v self, value: &'v Value, mut search: Evaluator) -> Result<Vec<Values<'v>>, Error<'v>> {
        let mut found = Vec::new();
        search.eval_blocks(&self.blocks, value, &mut found)?;
        if self.has_stray_end { fail("not in range, nothing to end") } else { Ok(found) }
    }
}

/// Groups paths into blocks up to the next `{end}`. Also returns whether an `{end}` was found.
fn group_into_blocks(
    paths: &mut impl Iterator<Item = Path>,
    depth: usize,
) -> Result<(Vec<TemplateBlock>, bool), String> {
    let mut blocks = Vec::new();
    while let Some(mut path) = paths.next() {
        let [end, range] = ["end", "range"].map(|word| Step::Word(word.into()));
        if path.contains(&end) {
            return Ok((blocks, true));
        }
        let body = if path.contains(&range) { Some(group_into_blocks(paths, increase_depth(depth)?)?.0) } else { None };
        path.retain(|step| *step != range);
        blocks.push(TemplateBlock(path, body));
    }
    Ok((blocks, false))
}

fn increase_depth(depth: usize) -> Result<usize, String> {
    if depth < DEPTH_MAX { Ok(depth + 1) } else { Err(format!("more than {DEPTH_MAX} nested ranges or filters")) }
}

fn fail<'v, T>(message: impl Into<String>) -> Result<T, Error<'v>> {
    Err(Error::Other(message.into()))
}

struct Evaluator {
    allow_missing: bool,
    visits_left: usize,
}

impl Evaluator {
    fn count_visits<'v>(&mut self, count: usize) -> Result<(), Error<'v>> {
        let Some(left) = self.visits_left.checked_sub(count) else { return fail("too many values") };
        self.visits_left = left;
        Ok(())
    }

    fn eval_blocks<'v>(
        &mut self,
        all: &'v [TemplateBlock],
        value: &'v Value,
        found: &mut Vec<Values<'v>>,
    ) -> Result<(), Error<'v>> {
        for TemplateBlock(path, body) in all {
            let values = self.eval_path(path, vec![value])?;
            match body {
                Some(body) => values.into_iter().try_for_each(|value| self.eval_blocks(body, value, found))?,
                None => found.push(values),
            }
        }
        Ok(())
    }

    fn eval_path<'v>(&mut self, path: &'v [Step], values: Values<'v>) -> Result<Values<'v>, Error<'v>> {
        self.count_visits(1 + path.len() + values.len())?;
        path.iter().try_fold(values, |values, step| self.eval_step(step, &values))
    }

    fn eval_step<'v>(&mut self, step: &'v Step, values: &[&'v Value]) -> Result<Values<'v>, Error<'v>> {
        let mut found = Vec::new();
        match step {
            Step::Constant(text @ Value::Str(_)) => found.push(text),
            Step::Word(word) => return fail(format!("unrecognized identifier {word}")),
            Step::Union(paths) => {
                for path in paths {
                    found.extend(self.eval_path(path, values.to_vec())?);
                }
            }
            _ => values.iter().try_for_each(|value| self.add_matches(step, value, &mut found))?,
        }
        match step {
            Step::Field(name) if found.is_empty() && !values.is_empty() && !self.allow_missing => {
                fail(format!("{name} is not found"))
            }
            _ => Ok(found),
        }
    }

    fn add_matches<'v>(&mut self, step: &'v Step, value: &'v Value, found: &mut Values<'v>) -> Result<(), Error<'v>> {
        let before = found.len();
        match (step, value) {
            (Step::Constant(constant), _) => found.push(constant),
            (Step::Field(name), _) => found.extend(value.get(name)),
            (Step::Wildcard, _) => found.extend(children(value)),
            (Step::Descent, _) => {
                let children = children(value);
                self.count_visits(children.len())?;
                found.extend((!children.is_empty()).then_some(value));
                return children.into_iter().try_for_each(|child| self.add_matches(step, child, found));
            }
            (Step::Filter(left, operator, right), Value::List(items)) => {
                for item in items {
                    found.extend(self.matches_filter(item, left, operator, right)?.then_some(item));
                }
            }
            (Step::Filter(..), _) => return Err(Error::CannotFilter(value)),
            (Step::Index(at), Value::List(items)) => {
                found.extend(slice_items(items, [Some(*at), at.checked_add(1).filter(|end| *end != 0), None])?);
            }
            (Step::Slice(bounds), Value::List(items)) => found.extend(slice_items(items, *bounds)?),
            (_, Value::Null) => {}
            _ => return Err(Error::CannotSlice(value)),
        }
        self.count_visits(found.len() - before)
    }

    fn matches_filter<'v>(
        &mut self,
        item: &'v Value,
        left: &'v Path,
        sign: &str,
        right: &'v Path,
    ) -> Result<bool, Error<'v>> {
        if sign.is_empty() {
            // As in client-go, a missing field makes an existence test false, but an index or filter error makes
            // it true.
            return match self.eval_path(left, vec![item]) {
                Err(Error::Other(_)) => self.count_visits(1).map(|()| false),
                found => Ok(found.map_or(true, |found| !found.is_empty())),
            };
        }
        let mut sides = Vec::new();
        for path in [left, right] {
            match self.eval_path(path, vec![item])?[..] {
                [] => return Ok(false),
                [side] => sides.push(side),
                _ => return fail("can only compare one element at a time"),
            }
        }
        let test = match sign {
            "==" => Ordering::is_eq,
            "!=" => Ordering::is_ne,
            "<" => Ordering::is_lt,
            "<=" => Ordering::is_le,
            ">" => Ordering::is_gt,
            ">=" => Ordering::is_ge,
            _ => return fail(format!("unrecognized filter operator {sign}")),
        };
        Ok(test(match (sides[0], sides[1]) {
            (Value::Int(left), Value::Int(right)) => left.cmp(right),
            (Value::Float(left), Value::Float(right)) => left.partial_cmp(right).unwrap_or(Ordering::Greater),
            (Value::Str(left), Value::Str(right)) => left.as_bytes().cmp(right.as_bytes()),
            (Value::Bool(left), Value::Bool(right)) if matches!(sign, "==" | "!=") => left.cmp(right),
            (Value::Null | Value::List(_) | Value::Map(_), _)
            | (_, Value::Null | Value::List(_) | Value::Map(_))
            | (Value::Bool(_), Value::Bool(_)) => return fail("invalid type for comparison"),
            _ => return fail("incompatible types for comparison"),
        }))
    }
}

fn children(value: &Value) -> Values<'_> {
    let Some(map) = value.as_map() else { return value.items().iter().collect() };
    map.sorted_entries().into_iter().map(|(_, child)| child).collect()
}

fn slice_items(items: &[Value], [start, end, step]: [Option<i64>; 3]) -> Result<Values<'_>, Error<'_>> {
    let size = items.len() as i64;
    let [start, end] = [start.unwrap_or(0), end.unwrap_or(size)].map(|at| if at < 0 { at + size } else { at });
    if start == end {
        return Ok(Vec::new());
    }
    if !(0..size).contains(&start) || !(0..=size).contains(&end) {
        let wrong = if (0..size).contains(&start) { end.saturating_sub(1) } else { start };
        return Err(Error::OutOfBounds(format!("array index out of bounds: index {wrong}, length {size}")));
    }
    match step.unwrap_or(1) {
        _ if start > end => fail(format!("starting index {start} is greater than ending index {end}")),
        ..=0 => fail("step must be > 0"),
        step => Ok(items[start as usize..end as usize].iter().step_by(step as usize).collect()),
    }
}

struct Parser<'t> {
    rest: &'t str,
    depth: usize,
}

impl<'t> Parser<'t> {
    fn consume_prefix(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn take_until(&mut self, is_end: impl FnMut(char) -> bool) -> &'t str {
        let taken;
        (taken, self.rest) = self.rest.split_at(self.rest.find(is_end).unwrap_or(self.rest.len()));
        taken
    }

    fn parse_nested(&self, path: &str) -> Result<Path, String> {
        Parser { rest: &format!("{path}}}"), depth: increase_depth(self.depth)? }.parse_path()
    }

    /// Parses a path, including its closing brace.
    fn parse_path(&mut self) -> Result<Path, String> {
        let mut steps = Vec::new();
        let begins_word = |c: char| c == '_' || c.is_alphanumeric();
        while !self.consume_prefix("}") {
            match self.rest.chars().next() {
                None | Some('\r' | '\n') => return Err("unclosed action".into()),
                Some(' ' | '@' | '$') => self.rest = &self.rest[1..],
                _ if self.consume_prefix("[?(") => steps.push(self.parse_filter()?),
                _ if self.consume_prefix("[") => steps.extend(self.parse_brackets()?),
                _ if self.consume_prefix("..") => {
                    if steps.last() == Some(&Step::Descent) {
                        return Err("invalid multiple recursive descent".into());
                    }
                    steps.push(Step::Descent);
                    steps.extend(self.rest.starts_with(begins_word).then(|| self.parse_field()));
                }
                _ if self.consume_prefix(".") => steps.push(self.parse_field()),
                Some(quote @ ('"' | '\'')) => steps.push(Step::Constant(self.parse_quoted(quote)?.into())),
                Some('+' | '-' | '0'..='9') => steps.push(Step::Constant(self.parse_number()?)),
                Some(c) if begins_word(c) => {
                    let word = self.take_word();
                    steps.push(
                        word.parse().map_or_else(|_| Step::Word(word.into()), |b| Step::Constant(Value::Bool(b))),
                    );
                }
                Some(c) => return Err(format!("unrecognized character in action: U+{:04X} '{c}'", u32::from(c))),
            }
        }
        Ok(steps)
    }

    fn take_word(&mut self) -> &'t str {
        let mut is_escaped = false;
        self.take_until(|c| {
            let is_end = !is_escaped && " \t\r\n.,[]$@{}".contains(c);
            is_escaped = !is_escaped && c == '\\';
            is_end
        })
    }

    fn parse_field(&mut self) -> Step {
        let name = self.take_word();
        if name == "*" { Step::Wildcard } else { Step::Field(name.replace('\\', "")) }
    }

    fn parse_number(&mut self) -> Result<Value, String> {
        let mut is_first = true;
        let text = self.take_until(|c| !std::mem::take(&mut is_first) && c != '.' && !c.is_ascii_digit());
        let number = text.parse().map(Value::Int).or_else(|_| text.parse().map(Value::Float));
        number.map_err(|_| format!("cannot parse number {text}"))
    }

    fn parse_quoted(&mut self, quote: char) -> Result<String, String> {
        let (whole, mut before) = (self.rest, '\\');
        let length = self.take_until(|c| (std::mem::replace(&mut before, c) != '\\' && c == quote) || c == '\n').len();
        if !self.consume_prefix(&quote.to_string()) {
            return Err("unterminated quoted string".into());
        }
        let text = &whole[..=length];
        unquote(text).ok_or_else(|| format!("unquote string {text} error invalid syntax"))
    }

    fn parse_brackets(&mut self) -> Result<Path, String> {
        let text = self.take_until(|c| c == ']' || c == '\n');
        if !self.consume_prefix("]") {
            return Err("unterminated array".into());
        }
        if text.contains(',') {
            let paths = text.split(',').map(|part| self.parse_nested(&format!("[{}]", part.trim_matches(' '))));
            return Ok(vec![Step::Union(paths.collect::<Result<_, _>>()?)]);
        }
        if let Some(key) = text.strip_circumfix('\'', '\'').filter(|k| !k.contains('\'')) {
            return self.parse_nested(&format!(".{key}"));
        }
        let parts: Vec<&str> = if text == "*" { ":" } else { text }.split(':').collect();
        let is_number = |part: &&str| part.trim_prefix('-').bytes().all(|c| c.is_ascii_digit());
        if parts.len() > 3 || !parts.iter().all(is_number) {
            return Err(format!("invalid array index {text}"));
        }
        let mut bounds = [None; 3];
        for (bound, part) in bounds.iter_mut().zip(&parts).filter(|(_, part)| !part.is_empty()) {
            *bound = Some(part.parse().map_err(|_| format!("array index {part} is not a number"))?);
        }
        Ok(vec![if parts.len() == 1 { Step::Index(bounds[0].unwrap_or(0)) } else { Step::Slice(bounds) }])
    }

    /// Parses a filter. It ends at the first `)` outside the first pair of quotes.
    fn parse_filter(&mut self) -> Result<Step, String> {
        let (mut quote, mut is_closed, mut before) = (None, false, '(');
        let text = self.take_until(|c| {
            is_closed |= std::mem::replace(&mut before, c) != '\\' && quote == Some(c);
            quote = quote.or(matches!(c, '"' | '\'').then_some(c));
            c == '\n' || (c == ')' && quote.is_some() == is_closed)
        });
        if !self.consume_prefix(")") {
            return Err("unterminated filter".into());
        }
        if !self.consume_prefix("]") {
            return Err("unclosed array expect ]".into());
        }
        let (mut parts, is_operator) = (Parser { rest: text, depth: 0 }, |c| "!<>=".contains(c));
        let (left, operator) = (parts.take_until(is_operator), parts.take_until(|c| !is_operator(c)));
        if left.is_empty() || parts.rest.is_empty() {
            return Ok(Step::Filter(self.parse_nested(text)?, String::new(), Vec::new()));
        }
        Ok(Step::Filter(self.parse_nested(left)?, operator.into(), self.parse_nested(parts.rest)?))
    }
}

/// Strips single or double quotes and decodes Go's escapes.
pub fn unquote(text: &str) -> Option<String> {
    let quote = text.chars().next()?;
    let (mut rest, mut content) = (text.strip_circumfix(quote, quote)?, String::new());
    while let Some(at) = rest.find(['\\', quote]) {
        content += &rest[..at];
        rest = rest[at..].strip_prefix('\\')?;
        let code = |from: usize, to: usize, radix: u32| {
            let digits = rest.get(from..to).filter(|digits| !digits.starts_with('+'))?;
            Some((char::from_u32(u32::from_str_radix(digits, radix).ok()?)?, to))
        };
        let (c, length) = match rest.chars().next()? {
            'x' => code(1, 3, 16)?,
            'u' => code(1, 5, 16)?,
            'U' => code(1, 9, 16)?,
            '0'..='7' => code(0, 3, 8)?,
            c if c == quote || c == '\\' => (c, c.len_utf8()),
            c => (char::from(b"\x07\x08\x0c\n\r\t\x0b"["abfnrtv".find(c)?]), 1),
        };
        content.push(c);
        rest = &rest[length..];
    }
    Some(content + rest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use knarr_value::value;

    #[test]
    fn columns_are_found() {
        let object = value!({"spec": {"a.b": 1, "list": [{"t": "x", "n": 3}, {"t": "y", "n": 5}]}, "m": {"z": true}});
        let cases = [
            (r".spec['a\.b']", "[1]"),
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
            let found: Value = found.find(&object, true).unwrap().concat().into_iter().cloned().collect();
            assert_eq!(found.to_string(), expected, "{path}");
        }
        for path in [".a[", ".a[?(@.b==", ".a ?", ".a[x]"] {
            assert_eq!(JsonPath::parse(path), None, "{path}");
        }
    }

    #[test]
    fn nested_ranges_are_limited() {
        let nested = |depth: usize| JsonPath::parse_template(&"{range .a}".repeat(depth));
        assert!(nested(DEPTH_MAX).is_ok());
        assert_eq!(nested(100_000).unwrap_err(), "more than 16 nested ranges or filters");
    }

    #[test]
    fn a_column_that_multiplies_its_matches_is_empty() {
        let object = (0..100).fold(value!(1), |inner, _| value!({"a": inner}));
        let has_value = |path: &str| JsonPath::parse(path).expect("a path").first_match(&object).is_some();
        assert!(has_value("..a..a"));
        assert!(!has_value(&"..a".repeat(20)));
        assert!(!has_value(&"['a','a']".repeat(40)));
        assert!(!has_value(&format!("{}.a", "range ..a}{".repeat(16))));
    }
}
