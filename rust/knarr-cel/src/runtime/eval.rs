//! Evaluates a planned expression. Every step costs Kubernetes' units, and evaluation stops at the cost limit.
//!
//! Most operators propagate errors. `&&`, `||`, `all` and `exists` ignore an error if another operand fixes the result.

mod loops;
mod metered;

use crate::compiler::plan::Op;
use crate::library::authz_values::AuthzValue;
use crate::library::signatures::{CostRule, Overload};
use crate::library::{authz, dispatch, lists, numbers};
use crate::runtime::cost::{call_cost, surcharge};
use crate::runtime::equal;
use crate::runtime::host::Host;
use crate::runtime::memory::MemoryUsage;
use crate::runtime::val::{EvalError, LibraryValue, OwnedMap, Result, Val, eval_error, no_overload_error};
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use knarr_value::pattern::compile;
use regex::Regex;

/// The base costs of creating a list, a map and a message.
const LIST_COST: u64 = 10;
const MAP_COST: u64 = 30;
const MESSAGE_COST: u64 = 40;
/// The cost of compiling a non-constant pattern, charged once per pattern after the first few. Kubernetes charges
/// nothing for this. knarr does, because the data could hold thousands of expensive patterns.
const PATTERN_COST: u64 = 1000;
const PATTERNS_FREE: usize = 16;
/// The memory limit of a compiled non-constant pattern.
const PATTERN_BYTES_MAX: usize = 1 << 20;
/// The limit on the sum of an evaluation's surcharges. This is enough to match a pattern of 13,000 characters against
/// a string as long as the largest request.
const SURCHARGE_MAX: u64 = 1_000_000_000;

pub struct Evaluator<'a, 'h> {
    /// The values of the variables, by slot.
    pub variables: Vec<Val<'a>>,
    pub cost: u64,
    pub surcharge: u64,
    limit: u64,
    meter: Option<metered::Meter>,
    memory: MemoryUsage,
    host: &'h dyn Host<'a>,
    patterns: HashMap<String, Regex, FixedState>,
}

impl<'a, 'h> Evaluator<'a, 'h> {
    pub fn new(variables: Vec<Val<'a>>, limit: u64, host: &'h dyn Host<'a>) -> Self {
        let patterns = HashMap::with_hasher(FixedState::with_seed(0));
        Self { variables, cost: 0, surcharge: 0, limit, meter: None, memory: MemoryUsage::default(), host, patterns }
    }

    fn charge(&mut self, units: u64) -> Result<()> {
        self.cost = self.cost.saturating_add(units);
        if self.cost > self.limit { Err(EvalError::Limit) } else { Ok(()) }
    }

    fn charge_call(&mut self, rule: CostRule, args: &[Val<'a>], result: Result<Val<'a>>) -> Result<Val<'a>> {
        let units = match &result {
            _ if rule == CostRule::Unit => 1,
            Ok(result) => call_cost(rule, args, result),
            Err(_) => call_cost(rule, args, &Val::Null),
        };
        let extra = surcharge(rule, args, units);
        self.surcharge = self.surcharge.saturating_add(extra);
        self.charge(units - extra)?;
        if self.surcharge > SURCHARGE_MAX {
            return Err(EvalError::Limit);
        }
        self.meter_arguments(args)?;
        self.charge_memory(result)
    }

    /// Charges a result to the memory limit and passes it on.
    fn charge_memory(&mut self, result: Result<Val<'a>>) -> Result<Val<'a>> {
        result.and_then(|value| self.memory.charge_value(&value).map(|()| value))
    }

    /// Evaluates an element of a list or map literal, and charges it to the memory limit.
    fn eval_element(&mut self, op: &'a Op) -> Result<Val<'a>> {
        let value = self.eval(op);
        self.charge_memory(value)
    }

    /// Evaluates both operands and applies the operator, which is charged even if an operand fails.
    fn eval_binary(
        &mut self,
        sides: &'a (Op, Op),
        rule: CostRule,
        apply: impl FnOnce(&[Val<'a>; 2]) -> Result<Val<'a>>,
    ) -> Result<Val<'a>> {
        match (self.try_eval(&sides.0)?, self.try_eval(&sides.1)?) {
            (Ok(first), Ok(second)) => {
                let values = [first, second];
                let result = apply(&values);
                self.charge_call(rule, &values, result)
            }
            (Err(fault), _) | (_, Err(fault)) => {
                self.charge(call_cost(rule, &[], &Val::Null).max(1))?;
                Err(fault)
            }
        }
    }

    /// Evaluates an operand. The outer error is an exceeded limit; the inner one is an ordinary error.
    fn try_eval(&mut self, op: &'a Op) -> Result<Result<Val<'a>>> {
        match self.eval(op) {
            Err(EvalError::Limit) => Err(EvalError::Limit),
            other => Ok(other),
        }
    }

    pub fn eval(&mut self, op: &'a Op) -> Result<Val<'a>> {
        match op {
            Op::Constant(value) => Ok(value.borrow()),
            Op::Variable(slot) => {
                self.charge(1)?;
                self.check_binding(*slot)?;
                self.variables.get(*slot).map_or_else(|| eval_error("no such attribute(s)"), |value| Ok(value.clone()))
            }
            Op::Select(of, field) => {
                let found = match self.eval_operand(of)? {
                    Val::Optional(value) => {
                        return self.charge_if_present(self.optional_field(value.as_deref(), field));
                    }
                    value => self.lookup_field(&value, field),
                };
                self.charge(1)?;
                found?.map_or_else(|| dispatch::no_such_key(field), Ok)
            }
            Op::Has(of, field) => {
                let value = self.eval_branch(of)?;
                self.charge(1)?;
                let found = match value {
                    Val::Optional(Some(value)) => self.lookup_field(&value, field)?,
                    value => self.lookup_field(&value, field)?,
                };
                Ok(Val::Bool(found.is_some()))
            }
            Op::OptionalSelect(of, field) => {
                let found = match self.eval_operand(of)? {
                    Val::Optional(value) => self.optional_field(value.as_deref(), field),
                    value => self.optional_field(Some(&value), field),
                };
                self.charge_if_present(found)
            }
            Op::Index(sides) => {
                let (of, at) = self.eval_index(sides)?;
                if let Val::Optional(value) = of {
                    return self.charge_if_present(self.optional_item(value.as_deref(), &at));
                }
                self.charge(1)?;
                self.lookup_index(&of, &at)?.map_or_else(|| lists::no_such_element(&of, &at), Ok)
            }
            Op::OptionalIndex(sides) => {
                let (of, at) = self.eval_index(sides)?;
                self.charge_if_present(match of {
                    Val::Optional(value) => self.optional_item(value.as_deref(), &at),
                    of => self.optional_item(Some(&of), &at),
                })
            }
            Op::Not(of) => {
                let value = self.eval(of);
                self.charge(1)?;
                to_bool(value?).map(|b| Val::Bool(!b))
            }
            Op::And(terms) => self.eval_logical(terms, false),
            Op::Or(terms) => self.eval_logical(terms, true),
            Op::If(parts) => {
                let [condition, yes, no] = &**parts;
                let branch = if to_bool(self.eval(condition)?)? { yes } else { no };
                self.eval_branch(branch)
            }
            Op::Equal { sides, negated } => {
                // For `!=`, values that cannot be compared count as unequal.
                self.eval_binary(sides, CostRule::Equals, |[a, b]| match equal::equal(a, b) {
                    equal if *negated => Ok(Val::Bool(equal != Ok(true))),
                    equal => equal.map(Val::Bool),
                })
            }
            Op::Compare { sides, accept, rule } => {
                self.eval_binary(sides, *rule, |[a, b]| equal::compare(a, b).map(|order| Val::Bool(accept(order))))
            }
            Op::Arithmetic { sides, function, rule } => self.eval_binary(sides, *rule, |[a, b]| function(a, b)),
            Op::Negate(of) => {
                let value = self.eval(of);
                self.charge(1)?;
                numbers::negate(&value?)
            }
            Op::In { sides, rule } => self.eval_binary(sides, *rule, |[value, of]| {
                let found = match of {
                    Val::List(list) => equal::contains(list, value),
                    Val::Map(map) => map.find_key(value).map(|found| found.is_some()),
                    _ => no_overload_error(),
                };
                found.map(Val::Bool)
            }),
            Op::InSet(of, set) => {
                let value = self.eval(of)?;
                Ok(Val::Bool(set.find(&value).is_some()))
            }
            Op::Call { name, function, args, rule, guard } => {
                let values = self.eval_args(args, name != "format")?;
                if matches!((rule, &self.meter), (CostRule::Pairs { .. }, _) | (CostRule::Sets(_), Some(_))) {
                    // The work may be quadratic, so it is charged before it is done.
                    self.charge(call_cost(*rule, &values, &Val::Null))?;
                    self.meter_quadratic_call(&values)?;
                    check_overloads(name, guard, &values)?;
                    return self.charge_memory(function(name, &values));
                }
                let result = check_overloads(name, guard, &values).and_then(|()| function(name, &values));
                self.charge_call(*rule, &values, result)
            }
            Op::Regex { name, args, pattern, rule, guard } => {
                let values = self.eval_args(args, pattern.is_none())?;
                let guard = if pattern.is_some() { &[] } else { &guard[..] };
                let result = check_overloads(name, guard, &values)
                    .and_then(|()| self.eval_regex(name, &values, pattern.as_ref()));
                self.charge_call(*rule, &values, result)
            }
            Op::Authorize(sides, guard) => {
                let host = self.host;
                self.eval_binary(sides, CostRule::Authorize, |values| {
                    check_overloads("check", guard, values)?;
                    let [target, verb] = values;
                    let (access, verb) = authz::unpack_check_call(target, verb)?;
                    Ok(Val::library(LibraryValue::Authz(AuthzValue::Decision(host.authorize(access, verb)))))
                })
            }
            Op::Sum { list, of, guard } => {
                let values = self.eval_args(std::slice::from_ref(list), true)?;
                let result = check_overloads("sum", guard, &values).and_then(|()| match &values[..] {
                    [Val::List(list)] => lists::sum(list, of),
                    _ => no_overload_error(),
                });
                self.charge_call(CostRule::Traverse, &values, result)
            }
            Op::Otherwise { sides, value, is_strict } => match self.eval(&sides.0)? {
                Val::Optional(Some(inner)) if *value => Ok(Val::clone(&inner)),
                Val::Optional(None) => self.eval(&sides.1),
                other if *is_strict && !matches!(other, Val::Optional(_)) => no_overload_error(),
                other => Ok(other),
            },
            Op::List(elements) => self.build_collection(LIST_COST, |run| run.eval_list(elements)),
            Op::Map(entries) => self.build_collection(MAP_COST, |run| run.eval_map(entries).map(Val::from)),
            Op::Message(name, fields) => self.build_collection(MESSAGE_COST, |run| run.eval_message(name, fields)),
            Op::Let(sides) if self.meter.is_some() => self.eval_binding(sides),
            Op::Let(sides) => self.eval(&sides.0).and_then(|value| self.eval_with_variable(value, &sides.1)),
            Op::Loop(part) => self.run_loop(part),
            Op::Bind { sides, flat, used } => self.eval_bind(sides, *flat, *used),
        }
    }

    /// Evaluates the arguments of a call. If `is_eager` is set and there are at most two arguments, all are evaluated
    /// even if the first fails. The failed call then costs one unit.
    fn eval_args(&mut self, ops: &'a [Op], is_eager: bool) -> Result<Vec<Val<'a>>> {
        if !is_eager || ops.len() > 2 {
            return ops.iter().map(|op| self.eval(op)).collect();
        }
        let mut values = Vec::with_capacity(ops.len());
        for op in ops {
            values.push(self.try_eval(op)?);
        }
        let values: Result<Vec<_>> = values.into_iter().collect();
        if values.is_err() {
            self.charge(1)?;
        }
        values
    }

    /// Builds a list or map. Its base cost is charged even if an element fails.
    fn build_collection(&mut self, units: u64, parts: impl FnOnce(&mut Self) -> Result<Val<'a>>) -> Result<Val<'a>> {
        let collection = parts(self);
        if !matches!(collection, Err(EvalError::Limit)) {
            self.charge(units)?;
        }
        collection
    }

    fn eval_list(&mut self, elements: &'a [(Op, bool)]) -> Result<Val<'a>> {
        let mut values = Vec::with_capacity(elements.len());
        for (element, optional) in elements {
            match self.eval_element(element)? {
                value if !optional => values.push(value),
                Val::Optional(value) => values.extend(value.map(|v| Val::clone(&v))),
                value => {
                    return eval_error(format!(
                        "cannot initialize optional list element from non-optional value {value}"
                    ));
                }
            }
        }
        Ok(Val::list(values))
    }

    fn eval_message(&mut self, name: &'a str, fields: &'a [(Op, Op, bool)]) -> Result<Val<'a>> {
        let mut message = self.eval_map(fields)?;
        message.message_name = Some(name);
        Ok(message.into())
    }

    fn eval_with_variable(&mut self, value: Val<'a>, body: &'a Op) -> Result<Val<'a>> {
        self.variables.push(value);
        let result = self.eval(body);
        self.variables.pop();
        result
    }

    fn eval_map(&mut self, entries: &'a [(Op, Op, bool)]) -> Result<OwnedMap<'a>> {
        let mut map = OwnedMap::default();
        for (key, value, optional) in entries {
            let key = self.eval_element(key)?;
            let value = match self.eval_element(value)? {
                value if !optional => value,
                Val::Optional(Some(value)) => Val::clone(&value),
                Val::Optional(None) => continue,
                value => {
                    return eval_error(format!(
                        "cannot initialize optional entry '{key}' from non-optional value {value}"
                    ));
                }
            };
            map.set(key, value);
        }
        Ok(map)
    }

    /// Charges one unit if an optional lookup found a value, and returns the result unchanged.
    fn charge_if_present(&mut self, found: Result<Val<'a>>) -> Result<Val<'a>> {
        let found = found?;
        self.charge(u64::from(matches!(found, Val::Optional(Some(_)))))?;
        Ok(found)
    }

    /// Looks up `of.field`. Returns None if there is no such field.
    fn lookup_field(&self, of: &Val<'a>, field: &str) -> Result<Option<Val<'a>>> {
        match of {
            Val::Variables => self.host.variable(field).transpose(),
            of => dispatch::select_field(of, field),
        }
    }

    /// Looks up `of[at]`. Returns None if there is no such element.
    fn lookup_index(&self, of: &Val<'a>, at: &Val<'a>) -> Result<Option<Val<'a>>> {
        match (of, at) {
            (Val::Variables, Val::Str(name)) => self.lookup_field(of, name),
            _ => lists::find_element(of, at),
        }
    }

    /// Looks up a field and wraps the result in a CEL optional.
    fn optional_field(&self, of: Option<&Val<'a>>, field: &str) -> Result<Val<'a>> {
        let found = of.map_or(Ok(None), |of| self.lookup_field(of, field))?;
        Ok(Val::Optional(found.map(Into::into)))
    }

    fn optional_item(&self, of: Option<&Val<'a>>, at: &Val<'a>) -> Result<Val<'a>> {
        let found = of.map_or(Ok(None), |of| self.lookup_index(of, at))?;
        Ok(Val::Optional(found.map(Into::into)))
    }

    /// Evaluates `a` in `a.b` or `a[b]`. Charges one extra unit unless `a` is a lookup or a conditional.
    fn eval_operand(&mut self, op: &'a Op) -> Result<Val<'a>> {
        let value = self.eval(op)?;
        if !op.is_lookup() && !matches!(op, Op::If(_)) {
            self.charge(1)?;
        }
        Ok(value)
    }

    /// Evaluates a branch of `?:`, or an index. Refunds one unit if `op` is a lookup, because in these positions
    /// Kubernetes does not charge for the lookup's first variable.
    fn eval_branch(&mut self, op: &'a Op) -> Result<Val<'a>> {
        let value = self.eval(op);
        self.cost -= u64::from(op.is_lookup() && !matches!(value, Err(EvalError::Limit)));
        value
    }

    fn eval_index(&mut self, sides: &'a (Op, Op)) -> Result<(Val<'a>, Val<'a>)> {
        Ok((self.eval_operand(&sides.0)?, self.eval_branch(&sides.1)?))
    }

    /// Evaluates `&&` or `||`. Short-circuits at the first term equal to `decisive`, ignoring earlier errors.
    fn eval_logical(&mut self, terms: &'a [Op], decisive: bool) -> Result<Val<'a>> {
        let mut first_error = None;
        for term in terms {
            match self.eval(term) {
                Ok(Val::Bool(b)) if b == decisive => return Ok(Val::Bool(b)),
                Ok(Val::Bool(_)) => {}
                Ok(_) => first_error = first_error.or(no_overload_error::<()>().err()),
                Err(EvalError::Limit) => return Err(EvalError::Limit),
                Err(fault) => first_error = first_error.or(Some(fault)),
            }
        }
        first_error.map_or(Ok(Val::Bool(!decisive)), Err)
    }

    fn eval_regex(&mut self, name: &str, args: &[Val<'a>], constant: Option<&Regex>) -> Result<Val<'a>> {
        let [Val::Str(text), Val::Str(pattern), rest @ ..] = args else { return no_overload_error() };
        self.meter_pattern(text, constant.is_none().then_some(&**pattern))?;
        let regex = match constant {
            Some(regex) => regex,
            None => {
                if !self.patterns.contains_key(&**pattern) {
                    self.charge(if self.patterns.len() < PATTERNS_FREE { 0 } else { PATTERN_COST })?;
                    let compiled = compile(pattern, PATTERN_BYTES_MAX).map_err(|why| {
                        let why = if name == "matches" { why } else { format!("Illegal regex: {why}") };
                        EvalError::Error(why.into())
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

    /// Evaluates `optMap` or `optFlatMap`. If the variable is used, the target is charged twice, because the macro's
    /// expansion evaluates the target twice.
    fn eval_bind(&mut self, sides: &'a (Op, Op), flat: bool, used: bool) -> Result<Val<'a>> {
        let before = self.cost;
        let target = self.eval(&sides.0)?;
        let target_cost = self.cost - before;
        self.charge(1)?;
        let value = match target {
            Val::Optional(Some(value)) => value,
            Val::Optional(None) => {
                self.charge(1)?;
                return Ok(Val::Optional(None));
            }
            _ => return no_overload_error(),
        };
        self.charge(if used { target_cost + 1 } else { 0 })?;
        let result = self.eval_with_variable(Val::clone(&value), &sides.1);
        if flat {
            return result;
        }
        self.charge(1)?;
        result.map(Val::some)
    }
}

/// Checks that dynamically typed arguments match one of the overloads.
fn check_overloads(name: &str, guard: &[&Overload], args: &[Val<'_>]) -> Result<()> {
    // These functions skip the overload check and report wrong types themselves.
    if guard.is_empty()
        || matches!(name, "startsWith" | "endsWith" | "contains" | "flatten" | "sort" | "@sortByAssociatedKeys")
    {
        return Ok(());
    }
    let fits = |overload: &&Overload| overload.args.iter().zip(args).all(|(t, value)| value.has_type(t));
    if guard.iter().any(fits) {
        return Ok(());
    }
    if matches!(name, "size" | "matches") {
        return eval_error(format!("no such overload: {name}"));
    }
    let types: Vec<&str> = args.iter().map(Val::type_name).collect();
    eval_error(format!("no such overload: {name}({})", types.join(", ")))
}

fn to_bool(value: Val<'_>) -> Result<bool> {
    match value {
        Val::Bool(b) => Ok(b),
        _ => no_overload_error(),
    }
}
