//! Evaluates comprehensions: `all`, `exists`, `map` and the other macros that loop.

use super::{Evaluator, LIST_COST, to_bool};
use crate::compiler::plan::{Loop, LoopKind, Op};
use crate::library::lists;
use crate::runtime::val::{EvalError, OwnedMap, Result, Val, eval_error, no_overload_error};

impl<'a> Evaluator<'a, '_> {
    pub(super) fn run_loop(&mut self, part: &'a Loop) -> Result<Val<'a>> {
        let range = self.eval(&part.range)?;
        let outside = self.variables.len();
        let mut result = Accumulator::default();
        let mut left = range.size().unwrap_or(0);
        let mut step = |run: &mut Self, first: Val<'a>, second: Option<Val<'a>>| {
            left = left.saturating_sub(1);
            run.variables.push(first);
            run.variables.extend(second);
            let done = run.run_iteration(part, &mut result);
            run.variables.truncate(outside);
            // A loop that stops before its last element pays for one more test of its condition.
            if done? && left > 0 {
                run.charge(part.kind.condition_cost())?;
            }
            Ok(result.decided)
        };
        match &range {
            Val::List(list) => {
                for (i, item) in list.iter().enumerate() {
                    let item = item?;
                    let index = Val::Int(i as i64);
                    let (first, second) = if part.two_variables { (index, Some(item)) } else { (item, None) };
                    if step(self, first, second)? {
                        break;
                    }
                }
            }
            Val::Map(map) => {
                for (key, value) in map.iter() {
                    let value = if part.two_variables { Some(value?) } else { None };
                    if step(self, key, value)? {
                        break;
                    }
                }
            }
            other => return eval_error(format!("got '{}', expected iterable type", go_type_name(other))),
        }
        self.charge(if part.kind == LoopKind::ExistsOne { 2 } else { 1 })?;
        result.finish(part.kind)
    }

    /// Runs one iteration and returns whether it decides the result. Costs follow the macro's expansion (`ast::Fold`),
    /// in which an error is stored in the accumulator and the loop continues.
    fn run_iteration(&mut self, part: &'a Loop, result: &mut Accumulator<'a>) -> Result<bool> {
        if let Some(filter) = &part.filter {
            match self.try_eval(filter)?.and_then(to_bool) {
                Ok(true) => {}
                Ok(false) => return Ok(false),
                Err(fault) => {
                    result.error = Some(fault);
                    return Ok(false);
                }
            }
        }
        self.charge(part.kind.condition_cost())?;
        let value = self.try_eval(&part.body)?;
        value.iter().try_for_each(|value| self.memory.charge_value(value))?;
        let outcome = match part.kind {
            LoopKind::All | LoopKind::Exists => {
                self.charge(1)?;
                value.and_then(to_bool).map(|b| result.decided = b == (part.kind == LoopKind::Exists))
            }
            LoopKind::ExistsOne => match value.and_then(to_bool) {
                Ok(one) => {
                    self.charge(if one { 2 } else { 0 })?;
                    result.count += u64::from(one);
                    Ok(())
                }
                Err(fault) => {
                    result.error = None;
                    Err(fault)
                }
            },
            LoopKind::List => {
                self.charge(2 + if matches!(part.body, Op::Constant(_)) { 0 } else { LIST_COST })?;
                value.map(|value| result.list.push(value))
            }
            LoopKind::Map => {
                self.charge(3)?;
                let key = self.variables.iter().rev().nth(1).cloned().unwrap_or(Val::Null);
                value.and_then(|value| lists::insert_new_key(&mut result.map, key, value))
            }
            LoopKind::Entries => {
                self.charge(2)?;
                value.and_then(|entries| match entries {
                    Val::Map(entries) => {
                        entries.iter().try_for_each(|(key, value)| lists::insert_new_key(&mut result.map, key, value?))
                    }
                    _ => no_overload_error(),
                })
            }
        };
        if let Err(fault) = outcome {
            result.error = result.error.take().or(Some(fault));
        }
        Ok(result.decided)
    }
}

/// The Go type name that Kubernetes reports for a value other than a list or map.
fn go_type_name(value: &Val<'_>) -> &'static str {
    match value {
        Val::Null => "types.Null",
        Val::Bool(_) => "types.Bool",
        Val::Int(_) => "types.Int",
        Val::Uint(_) => "types.Uint",
        Val::Double(_) => "types.Double",
        Val::Str(_) => "types.String",
        Val::Bytes(_) => "types.Bytes",
        Val::Duration(_) => "types.Duration",
        Val::Time(_) => "types.Timestamp",
        Val::Optional(_) => "*types.Optional",
        _ => "*types.Type",
    }
}

impl LoopKind {
    /// The cost of testing the loop condition.
    fn condition_cost(self) -> u64 {
        match self {
            LoopKind::All => 2,
            LoopKind::Exists => 3,
            _ => 0,
        }
    }
}

/// The partial result of a loop.
#[derive(Default)]
struct Accumulator<'a> {
    decided: bool,
    error: Option<EvalError>,
    count: u64,
    list: Vec<Val<'a>>,
    map: OwnedMap<'a>,
}

impl<'a> Accumulator<'a> {
    fn finish(self, kind: LoopKind) -> Result<Val<'a>> {
        match (self.decided, self.error) {
            (false, Some(fault)) => Err(fault),
            (decided, _) => Ok(match kind {
                LoopKind::All => Val::Bool(!decided),
                LoopKind::Exists => Val::Bool(decided),
                LoopKind::ExistsOne => Val::Bool(self.count == 1),
                LoopKind::List => Val::list(self.list),
                LoopKind::Map | LoopKind::Entries => self.map.into(),
            }),
        }
    }
}
