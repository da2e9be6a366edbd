//! The evaluation of device selectors. A scheduler runs them on its only thread, so work that Kubernetes' costs ignore
//! is counted too: creating and reading nested values, and compiling patterns.

use super::Evaluator;
use crate::compiler::plan::Op;
use crate::device_costs::compile_pattern;
use crate::runtime::val::{EvalError, Result, Val};

/// The work per byte of searched text, assuming a pattern with many repetitions.
const SEARCH_WORK_PER_BYTE: u64 = 4;

#[derive(Default)]
pub struct Meter {
    work: u64,
    /// The slots of `cel.bind` whose values are errors. Such an error only counts if the variable is read.
    failed_bindings: Vec<(usize, EvalError)>,
}

impl<'a> Evaluator<'a, '_> {
    pub fn metered(self) -> Self {
        Self { meter: Some(Meter::default()), ..self }
    }

    /// The work that `cost` does not include. This work has the same unit and limit as `cost`.
    pub fn extra_work(&self) -> u64 {
        let work = self.meter.as_ref().map_or(0, |meter| meter.work);
        work.saturating_add(self.surcharge).saturating_add(self.memory.as_values())
    }

    fn add_work(&mut self, units: u64) -> Result<()> {
        let Some(meter) = &mut self.meter else { return Ok(()) };
        meter.work = meter.work.saturating_add(units);
        if self.extra_work() > self.limit { Err(EvalError::Limit) } else { Ok(()) }
    }

    /// Charges for the full size of a call's arguments, including nested values.
    #[inline]
    pub(super) fn meter_arguments(&mut self, args: &[Val<'a>]) -> Result<()> {
        if self.meter.is_none() {
            return Ok(());
        }
        let mut sized =
            args.iter().filter(|arg| matches!(arg, Val::Str(_) | Val::List(_) | Val::Map(_) | Val::Optional(_)));
        sized.try_for_each(|arg| self.memory.charge_value(arg))?;
        self.add_work(0)
    }

    /// Charges for a call that compares each element with all others.
    pub(super) fn meter_quadratic_call(&mut self, args: &[Val<'a>]) -> Result<()> {
        let before = self.memory.as_values();
        self.meter_arguments(args)?;
        let rounds = args.iter().filter_map(Val::size).min().unwrap_or(0);
        self.add_work((self.memory.as_values() - before).saturating_mul(rounds))
    }

    /// Charges for a search in `text`. A non-constant pattern is compiled here, and its real cost is charged.
    pub(super) fn meter_pattern(&mut self, text: &str, computed: Option<&str>) -> Result<()> {
        self.add_work(text.len() as u64 * SEARCH_WORK_PER_BYTE)?;
        if let (Some(meter), Some(pattern)) = (&mut self.meter, computed)
            && !self.patterns.contains_key(pattern)
        {
            let compiled = compile_pattern(pattern, &mut meter.work);
            self.add_work(0)?;
            self.patterns.insert(pattern.to_owned(), compiled.map_err(|why| EvalError::Error(why.into()))?);
        }
        Ok(())
    }

    /// Evaluates `cel.bind`.
    pub(super) fn eval_binding(&mut self, (value, body): &'a (Op, Op)) -> Result<Val<'a>> {
        let error = match self.try_eval(value)? {
            Ok(value) => return self.eval_with_variable(value, body),
            Err(error) => error,
        };
        self.meter.get_or_insert_default().failed_bindings.push((self.variables.len(), error));
        let result = self.eval_with_variable(Val::Null, body);
        self.meter.get_or_insert_default().failed_bindings.pop();
        result
    }

    #[inline]
    pub(super) fn check_binding(&self, slot: usize) -> Result<()> {
        let Some(meter) = &self.meter else { return Ok(()) };
        meter.failed_bindings.iter().find(|(failed, _)| *failed == slot).map_or(Ok(()), |(_, error)| Err(error.clone()))
    }
}
