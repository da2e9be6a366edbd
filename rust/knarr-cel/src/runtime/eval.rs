//! Evaluates a planned expression. Every step costs Kubernetes' units, and evaluation stops at the cost limit.
//!
//! An error is a value that most operators pass on. `&&`, `||`, `all` and `exists` ignore it if the other operands decide.

mod loops;

use crate::compiler::plan::Op;
use crate::library::authz_values::Authority;
use crate::library::signatures::{Overload, Price};
use crate::library::{authz, dispatch, lists, numbers};
use crate::runtime::cost::price;
use crate::runtime::equal;
use crate::runtime::host::Host;
use crate::runtime::memory::Memory;
use crate::runtime::val::{Fault, Library, OwnMap, Result, Val, fault, no_overload};
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use knarr_value::pattern::compile;
use regex::Regex;

/// The base costs of creating a list and a map.
const LIST: u64 = 10;
const MAP: u64 = 30;
/// The cost of compiling a non-constant pattern, charged once per pattern after the first few. Kubernetes charges
/// nothing, but data could hold thousands of expensive patterns.
const PATTERN: u64 = 1000;
const PATTERNS_FREE: usize = 16;
/// The memory limit of a compiled non-constant pattern.
const PATTERN_BYTES_MAX: usize = 1 << 20;

pub struct Run<'a, 'h> {
    /// The values of the variables, by slot.
    pub variables: Vec<Val<'a>>,
    pub cost: u64,
    limit: u64,
    memory: Memory,
    host: &'h dyn Host<'a>,
    patterns: HashMap<String, Regex, FixedState>,
}

impl<'a, 'h> Run<'a, 'h> {
    pub fn new(variables: Vec<Val<'a>>, limit: u64, host: &'h dyn Host<'a>) -> Self {
        let patterns = HashMap::with_hasher(FixedState::with_seed(0));
        Self { variables, cost: 0, limit, memory: Memory::default(), host, patterns }
    }

    fn pay(&mut self, units: u64) -> Result<()> {
        self.cost = self.cost.saturating_add(units);
        if self.cost > self.limit { Err(Fault::Limit) } else { Ok(()) }
    }

    fn pay_for(&mut self, rule: Price, args: &[Val<'a>], result: Result<Val<'a>>) -> Result<Val<'a>> {
        let units = match &result {
            _ if rule == Price::Unit => 1,
            Ok(result) => price(rule, args, result),
            Err(_) => price(rule, args, &Val::Null),
        };
        self.pay(units)?;
        self.counted(result)
    }

    /// Charges a result to the memory limit and passes it on.
    fn counted(&mut self, result: Result<Val<'a>>) -> Result<Val<'a>> {
        result.and_then(|value| self.memory.count(&value).map(|()| value))
    }

    /// Evaluates a part of a new list or map.
    fn part(&mut self, op: &'a Op) -> Result<Val<'a>> {
        let value = self.eval(op);
        self.counted(value)
    }

    /// Evaluates both operands and applies the operator, which is charged even if an operand fails.
    fn binary(
        &mut self,
        sides: &'a (Op, Op),
        rule: Price,
        apply: impl FnOnce(&[Val<'a>; 2]) -> Result<Val<'a>>,
    ) -> Result<Val<'a>> {
        match (self.side(&sides.0)?, self.side(&sides.1)?) {
            (Ok(first), Ok(second)) => {
                let values = [first, second];
                let result = apply(&values);
                self.pay_for(rule, &values, result)
            }
            (Err(fault), _) | (_, Err(fault)) => {
                self.pay(price(rule, &[], &Val::Null).max(1))?;
                Err(fault)
            }
        }
    }

    /// Evaluates an operand. The outer error is an exceeded limit; the inner one is an ordinary error.
    fn side(&mut self, op: &'a Op) -> Result<Result<Val<'a>>> {
        match self.eval(op) {
            Err(Fault::Limit) => Err(Fault::Limit),
            other => Ok(other),
        }
    }

    pub fn eval(&mut self, op: &'a Op) -> Result<Val<'a>> {
        match op {
            Op::Constant(value) => Ok(value.borrow()),
            Op::Variable(place) => {
                self.pay(1)?;
                self.variables.get(*place).map_or_else(|| fault("no such attribute(s)"), |value| Ok(value.clone()))
            }
            Op::Select(of, field) => {
                let found = match self.operand(of)? {
                    Val::Optional(value) => return self.optional(self.optional_field(value.as_deref(), field)),
                    value => self.select(&value, field),
                };
                self.pay(1)?;
                found?.map_or_else(|| dispatch::missing(field), Ok)
            }
            Op::Has(of, field) => {
                let value = self.branch(of)?;
                self.pay(1)?;
                let found = match value {
                    Val::Optional(Some(value)) => self.select(&value, field)?,
                    value => self.select(&value, field)?,
                };
                Ok(Val::Bool(found.is_some()))
            }
            Op::OptionalSelect(of, field) => {
                let found = match self.operand(of)? {
                    Val::Optional(value) => self.optional_field(value.as_deref(), field),
                    value => self.optional_field(Some(&value), field),
                };
                self.optional(found)
            }
            Op::Index(sides) => {
                let (of, at) = self.indexed(sides)?;
                if let Val::Optional(value) = of {
                    return self.optional(self.optional_item(value.as_deref(), &at));
                }
                self.pay(1)?;
                self.find(&of, &at)?.map_or_else(|| lists::missing(&of, &at), Ok)
            }
            Op::OptionalIndex(sides) => {
                let (of, at) = self.indexed(sides)?;
                self.optional(match of {
                    Val::Optional(value) => self.optional_item(value.as_deref(), &at),
                    of => self.optional_item(Some(&of), &at),
                })
            }
            Op::Not(of) => {
                let value = self.eval(of);
                self.pay(1)?;
                match value? {
                    Val::Bool(b) => Ok(Val::Bool(!b)),
                    _ => no_overload(),
                }
            }
            Op::And(terms) => self.decide(terms, false),
            Op::Or(terms) => self.decide(terms, true),
            Op::If(parts) => {
                let [condition, yes, no] = &**parts;
                match self.eval(condition)? {
                    Val::Bool(true) => self.branch(yes),
                    Val::Bool(false) => self.branch(no),
                    _ => no_overload(),
                }
            }
            Op::Equal { sides, negated } => {
                // Values that cannot be compared are unequal.
                self.binary(sides, Price::Equals, |[a, b]| match equal::equal(a, b) {
                    equal if *negated => Ok(Val::Bool(equal != Ok(true))),
                    equal => equal.map(Val::Bool),
                })
            }
            Op::Compare { sides, accept, price } => {
                self.binary(sides, *price, |[a, b]| equal::compare(a, b).map(|order| Val::Bool(accept(order))))
            }
            Op::Arithmetic { sides, function, price } => self.binary(sides, *price, |[a, b]| function(a, b)),
            Op::Negate(of) => {
                let value = self.eval(of);
                self.pay(1)?;
                numbers::negate(&value?)
            }
            Op::In { sides, price } => self.binary(sides, *price, |[value, of]| {
                let found = match of {
                    Val::List(list) => equal::contains(list, value),
                    Val::Map(map) => map.find_key(value).map(|found| found.is_some()),
                    _ => no_overload(),
                };
                found.map(Val::Bool)
            }),
            Op::InSet(of, set) => {
                let value = self.eval(of)?;
                Ok(Val::Bool(set.find(&value).is_some()))
            }
            Op::Call { name, function, args, price, guard } => {
                let values = self.arguments(args, name != "format")?;
                let result = check(name, guard, &values).and_then(|()| function(name, &values));
                self.pay_for(*price, &values, result)
            }
            Op::Regex { name, args, pattern, price, guard } => {
                let values = self.arguments(args, pattern.is_none())?;
                let guard = if pattern.is_some() { &[] } else { &guard[..] };
                let result = check(name, guard, &values).and_then(|()| self.regex(name, &values, pattern.as_ref()));
                self.pay_for(*price, &values, result)
            }
            Op::Authorize(sides, guard) => {
                let host = self.host;
                self.binary(sides, Price::Authorize, |values| {
                    check("check", guard, values)?;
                    let [target, verb] = values;
                    let (access, verb) = authz::question(target, verb)?;
                    Ok(Val::library(Library::Authority(Authority::Decision(host.authorize(access, verb)))))
                })
            }
            Op::Sum { list, of, guard } => {
                let values = self.arguments(std::slice::from_ref(list), true)?;
                let result = check("sum", guard, &values).and_then(|()| match &values[..] {
                    [Val::List(list)] => lists::sum(list, of),
                    _ => no_overload(),
                });
                self.pay_for(Price::Traverse, &values, result)
            }
            Op::Otherwise { sides, value } => match self.eval(&sides.0)? {
                Val::Optional(Some(inner)) if *value => Ok(Val::clone(&inner)),
                Val::Optional(None) => self.eval(&sides.1),
                other => Ok(other),
            },
            Op::List(elements) => self.make(LIST, |run| run.list(elements)),
            Op::Map(entries) => self.make(MAP, |run| run.map(entries)),
            Op::Loop(part) => self.run_loop(part),
            Op::Bind { sides, flat, used } => self.bind(sides, *flat, *used),
        }
    }

    /// Evaluates the arguments of a call. With at most two, all are evaluated and the call is charged even if one
    /// fails.
    fn arguments(&mut self, ops: &'a [Op], few: bool) -> Result<Vec<Val<'a>>> {
        if !few || ops.len() > 2 {
            return ops.iter().map(|op| self.eval(op)).collect();
        }
        let mut values = Vec::with_capacity(ops.len());
        for op in ops {
            values.push(self.side(op)?);
        }
        let values: Result<Vec<_>> = values.into_iter().collect();
        if values.is_err() {
            self.pay(1)?;
        }
        values
    }

    /// Builds a list or map. Its base cost is charged even if an element fails.
    fn make(&mut self, units: u64, parts: impl FnOnce(&mut Self) -> Result<Val<'a>>) -> Result<Val<'a>> {
        let made = parts(self);
        if !matches!(made, Err(Fault::Limit)) {
            self.pay(units)?;
        }
        made
    }

    fn list(&mut self, elements: &'a [(Op, bool)]) -> Result<Val<'a>> {
        let mut values = Vec::with_capacity(elements.len());
        for (element, optional) in elements {
            match self.part(element)? {
                value if !optional => values.push(value),
                Val::Optional(value) => values.extend(value.map(|v| Val::clone(&v))),
                value => {
                    return fault(format!("cannot initialize optional list element from non-optional value {value}"));
                }
            }
        }
        Ok(Val::list(values))
    }

    fn map(&mut self, entries: &'a [(Op, Op, bool)]) -> Result<Val<'a>> {
        let mut map = OwnMap::default();
        for (key, value, optional) in entries {
            let key = self.part(key)?;
            let value = match self.part(value)? {
                value if !optional => value,
                Val::Optional(Some(value)) => Val::clone(&value),
                Val::Optional(None) => continue,
                value => {
                    return fault(format!("cannot initialize optional entry '{key}' from non-optional value {value}"));
                }
            };
            map.set(key, value);
        }
        Ok(map.into())
    }

    /// Wraps the result of an optional lookup, which is charged only if it found a value.
    fn optional(&mut self, found: Result<Val<'a>>) -> Result<Val<'a>> {
        let found = found?;
        self.pay(u64::from(matches!(found, Val::Optional(Some(_)))))?;
        Ok(found)
    }

    /// `of.field`, if it exists.
    fn select(&self, of: &Val<'a>, field: &str) -> Result<Option<Val<'a>>> {
        match of {
            Val::Variables => self.host.variable(field).transpose(),
            of => dispatch::select(of, field),
        }
    }

    /// `of[at]`, if it exists.
    fn find(&self, of: &Val<'a>, at: &Val<'a>) -> Result<Option<Val<'a>>> {
        match (of, at) {
            (Val::Variables, Val::Str(name)) => self.select(of, name),
            _ => lists::find(of, at),
        }
    }

    /// A field as an optional value.
    fn optional_field(&self, of: Option<&Val<'a>>, field: &str) -> Result<Val<'a>> {
        let found = of.map_or(Ok(None), |of| self.select(of, field))?;
        Ok(Val::Optional(found.map(Into::into)))
    }

    fn optional_item(&self, of: Option<&Val<'a>>, at: &Val<'a>) -> Result<Val<'a>> {
        let found = of.map_or(Ok(None), |of| self.find(of, at))?;
        Ok(Val::Optional(found.map(Into::into)))
    }

    /// Evaluates the operand of a selection. Unless it is a lookup itself, a new lookup is charged.
    fn operand(&mut self, op: &'a Op) -> Result<Val<'a>> {
        let value = self.eval(op)?;
        if !op.is_lookup() && !matches!(op, Op::If(_)) {
            self.pay(1)?;
        }
        Ok(value)
    }

    /// Evaluates a branch or an index. Kubernetes does not charge for the variable that starts a lookup there.
    fn branch(&mut self, op: &'a Op) -> Result<Val<'a>> {
        let value = self.eval(op);
        self.cost -= u64::from(op.is_lookup() && !matches!(value, Err(Fault::Limit)));
        value
    }

    fn indexed(&mut self, sides: &'a (Op, Op)) -> Result<(Val<'a>, Val<'a>)> {
        Ok((self.operand(&sides.0)?, self.branch(&sides.1)?))
    }

    /// `&&` and `||`: the first term with the value `decisive` decides, even after errors.
    fn decide(&mut self, terms: &'a [Op], decisive: bool) -> Result<Val<'a>> {
        let mut wrong = None;
        for term in terms {
            match self.eval(term) {
                Ok(Val::Bool(b)) if b == decisive => return Ok(Val::Bool(b)),
                Ok(Val::Bool(_)) => {}
                Ok(_) => wrong = wrong.or(no_overload::<()>().err()),
                Err(Fault::Limit) => return Err(Fault::Limit),
                Err(fault) => wrong = wrong.or(Some(fault)),
            }
        }
        wrong.map_or(Ok(Val::Bool(!decisive)), Err)
    }

    fn regex(&mut self, name: &str, args: &[Val<'a>], constant: Option<&Regex>) -> Result<Val<'a>> {
        let [Val::Str(text), Val::Str(pattern), rest @ ..] = args else { return no_overload() };
        let regex = match constant {
            Some(regex) => regex,
            None => {
                if !self.patterns.contains_key(&**pattern) {
                    self.pay(if self.patterns.len() < PATTERNS_FREE { 0 } else { PATTERN })?;
                    let compiled = compile(pattern, PATTERN_BYTES_MAX).map_err(|why| {
                        let why = if name == "matches" { why } else { format!("Illegal regex: {why}") };
                        Fault::Error(why.into())
                    })?;
                    self.patterns.insert(pattern.to_string(), compiled);
                }
                &self.patterns[&**pattern]
            }
        };
        Ok(match (name, rest) {
            ("matches", _) => Val::Bool(regex.is_match(text)),
            ("find", _) => Val::text(regex.find(text).map_or("", |found| found.as_str())),
            (_, rest) => {
                let n = match rest {
                    [Val::Int(n)] => usize::try_from(*n).unwrap_or(usize::MAX),
                    _ => usize::MAX,
                };
                Val::list(regex.find_iter(text).take(n).map(|found| Val::text(found.as_str())).collect())
            }
        })
    }

    /// Evaluates `optMap` or `optFlatMap`. The target is charged twice if the variable is used, as in the expansion.
    fn bind(&mut self, sides: &'a (Op, Op), flat: bool, used: bool) -> Result<Val<'a>> {
        let before = self.cost;
        let target = self.eval(&sides.0)?;
        let price = self.cost - before;
        self.pay(1)?;
        let value = match target {
            Val::Optional(Some(value)) => value,
            Val::Optional(None) => {
                self.pay(1)?;
                return Ok(Val::Optional(None));
            }
            _ => return no_overload(),
        };
        self.pay(if used { price + 1 } else { 0 })?;
        self.variables.push(Val::clone(&value));
        let result = self.eval(&sides.1);
        self.variables.pop();
        if flat {
            return result;
        }
        self.pay(1)?;
        result.map(Val::some)
    }
}

/// Checks that dynamically typed arguments match one of the overloads.
fn check(name: &str, guard: &[&Overload], args: &[Val<'_>]) -> Result<()> {
    // These functions do not look at the types first.
    if guard.is_empty() || matches!(name, "startsWith" | "endsWith" | "contains") {
        return Ok(());
    }
    let fits = |overload: &&Overload| overload.args.iter().zip(args).all(|(t, value)| value.is(t));
    if guard.iter().any(fits) {
        return Ok(());
    }
    if matches!(name, "size" | "matches") {
        return fault(format!("no such overload: {name}"));
    }
    let types: Vec<&str> = args.iter().map(Val::type_name).collect();
    fault(format!("no such overload: {name}({})", types.join(", ")))
}

fn truth(value: Val<'_>) -> Result<bool> {
    match value {
        Val::Bool(b) => Ok(b),
        _ => no_overload(),
    }
}
