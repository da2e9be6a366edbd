//! Tracks PodDisruptionBudgets. Preemption prefers victims whose eviction violates no budget.

use std::collections::BTreeMap;

use knarr_value::{LabelSelector, Str, Value};

use crate::HashMap;
use crate::pod::Pod;

#[derive(Clone, Debug)]
struct Budget {
    selector: LabelSelector,
    /// The number of pods that may be evicted now.
    allowed: i64,
    /// Evicted pods that are already subtracted from `allowed`.
    disrupted: Vec<Str>,
}

/// All budgets, by namespace and name.
#[derive(Clone, Debug, Default)]
pub struct Budgets {
    all: BTreeMap<(Str, Str), Budget>,
    /// Incremented at every change, to invalidate cached preemption costs.
    pub version: u64,
}

impl Budgets {
    /// Adds or updates a PodDisruptionBudget, or removes it if `object` is None.
    pub fn put(&mut self, namespace: &str, name: &str, object: Option<&Value>) {
        self.version += 1;
        let key = (Str::from(namespace), Str::from(name));
        let selector = object.and_then(|object| object.path(&["spec", "selector"]));
        let selector = selector.and_then(|selector| LabelSelector::from_value(selector).ok());
        // kube-scheduler treats an empty selector as no selector.
        let Some((object, selector)) = object.zip(selector).filter(|(_, selector)| !selector.requirements().is_empty())
        else {
            self.all.remove(&key);
            return;
        };
        let disrupted = object.path(&["status", "disruptedPods"]).and_then(Value::as_map);
        let budget = Budget {
            selector,
            allowed: object.path(&["status", "disruptionsAllowed"]).and_then(Value::as_i64).unwrap_or(0),
            disrupted: disrupted.map_or_default(|pods| pods.keys().cloned().collect()),
        };
        self.all.insert(key, budget);
    }

    /// Splits the pods into those that violate a budget and the rest, assuming that they are evicted in order.
    pub fn partition<'p>(&self, pods: Vec<&'p Pod>) -> (Vec<&'p Pod>, Vec<&'p Pod>) {
        let mut left: HashMap<&(Str, Str), i64> = HashMap::default();
        pods.into_iter().partition(|pod| {
            let from = (pod.namespace.clone(), Str::default());
            let there = self.all.range(from..).take_while(|((namespace, _), _)| *namespace == pod.namespace);
            let mut violates = false;
            for (key, budget) in there {
                if budget.selector.matches(&*pod.labels) && !budget.disrupted.contains(&pod.name) {
                    let left = left.entry(key).or_insert(budget.allowed);
                    *left -= 1;
                    violates |= *left < 0;
                }
            }
            violates
        })
    }
}
