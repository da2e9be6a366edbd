//! Lists of CEL selectors. Each list is compiled once and cached, and each device caches its result for the list.
//!
//! The clones of an inventory share both caches. The caches change only the number of steps that a search takes.

use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

use knarr_base::limits::DEVICE_SELECTOR_CACHE_STEPS_MAX;
use knarr_cel::device::{DeviceVariable, Selector};
use knarr_value::{Str, Value};

use crate::slice::{Device, PoolId};
use crate::{Budget, Failure, HashMap};

/// The base cost, in budget steps, of compiling a selector and of evaluating it for a device.
const COMPILE_STEPS: u64 = 200;
const EVALUATION_STEPS: u64 = 30;
const MISSING_KEY_HINT: &str = ". consider using CEL optional chaining (.? followed by orValue()) or guarding the check with has() for optional fields";

/// The expressions of a request or of a class's spec.
pub fn sources_of(owner: &Value) -> Vec<Str> {
    owner.list_at(&["selectors"]).iter().map(|selector| selector.str_at(&["cel", "expression"]).into()).collect()
}

#[derive(Debug)]
pub struct Selectors {
    /// If a device passes `n` selectors of this list, it caches that result as the code `first_code + n`.
    /// No other list in the process uses the codes from `first_code` to `first_code + compiled.len()`.
    first_code: u64,
    compiled: Vec<Result<Selector, knarr_cel::Error>>,
}

impl Selectors {
    /// The index of the first selector that is false for a device. Error messages start with `owner`.
    pub fn first_mismatch(
        &self,
        owner: &dyn Display,
        pool: &PoolId,
        device: &Device,
        budget: &mut Budget,
    ) -> Result<Option<usize>, Failure> {
        let count = self.compiled.len();
        if count == 0 {
            return Ok(None);
        }
        let codes = self.first_code..=self.first_code + count as u64;
        let passed = match device.known_results.codes().find(|code| codes.contains(code)) {
            Some(code) => (code - self.first_code) as usize,
            None => self.evaluate(owner, pool, device, budget)?,
        };
        Ok((passed < count).then_some(passed))
    }

    /// Returns how many selectors the device passes before one is false. The result is cached even if the evaluation
    /// has used up the budget, so that the next attempt gets further.
    fn evaluate(
        &self,
        owner: &dyn Display,
        pool: &PoolId,
        device: &Device,
        budget: &mut Budget,
    ) -> Result<usize, Failure> {
        let capacity = device.capacity.iter().map(|capacity| (capacity.name.as_str(), capacity.total));
        let variable = DeviceVariable::new(&pool.driver, device.is_shareable, &device.attributes, capacity);
        let mut charged = budget.spend(EVALUATION_STEPS + 3 * (device.attributes.len() + device.capacity.len()) as u64);
        let mut passed = 0;
        for selector in &self.compiled {
            charged?;
            let error = |problem: String| Failure::Invalid(format!("{owner}: selector #{passed}{problem}"));
            let selector = selector.as_ref().map_err(|why| error(format!(": CEL compile error: {why}")))?;
            let mut work = 3;
            let result = selector.matches(&variable, &mut work);
            charged = budget.spend(work);
            match result {
                Ok(true) => passed += 1,
                Ok(false) => break,
                Err(why) => {
                    let hint = if why.contains("no such key:") { MISSING_KEY_HINT } else { "" };
                    return Err(error(format!(" on device {pool}/{}: CEL runtime error: {why}{hint}", device.name)));
                }
            }
        }
        device.known_results.insert(self.first_code + passed as u64);
        charged.map(|()| passed)
    }
}

#[derive(Clone, Debug, Default)]
pub struct SelectorCache(Arc<Mutex<CachedLists>>);

#[derive(Debug, Default)]
struct CachedLists {
    by_source: HashMap<Vec<Str>, Arc<Selectors>>,
    /// The budget steps spent on compiling the cached selectors. This serves as a measure of the cache's size.
    steps: u64,
}

impl SelectorCache {
    /// Compiles the selectors. As in Kubernetes, an invalid selector fails only when it is evaluated for a device.
    pub fn compile(&self, sources: &[Str], budget: &mut Budget) -> Result<Arc<Selectors>, Failure> {
        static NEXT_CODE: AtomicU64 = AtomicU64::new(1);
        let lock = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = lock().by_source.get(sources) {
            return Ok(known.clone());
        }
        let mut compiled = Vec::with_capacity(sources.len());
        let mut steps = 0;
        for source in sources {
            let mut work = COMPILE_STEPS;
            compiled.push(Selector::compile(source, &mut work));
            steps += work;
            budget.spend(work)?;
        }
        let first_code = NEXT_CODE.fetch_add(compiled.len() as u64 + 1, Relaxed);
        let selectors = Arc::new(Selectors { first_code, compiled });
        let mut cache = lock();
        if cache.steps + steps > DEVICE_SELECTOR_CACHE_STEPS_MAX {
            *cache = CachedLists::default();
        }
        cache.steps += steps;
        cache.by_source.insert(sources.to_vec(), selectors.clone());
        Ok(selectors)
    }
}
