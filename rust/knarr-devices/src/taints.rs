//! The rules that add taints to devices.

use knarr_pod::Taint;
use knarr_value::{Str, Value};

use crate::slice::{PoolId, blocking_taint};
use crate::{HashMap, field, text};

/// A DeviceTaintRule. An empty driver, pool or device matches all.
#[derive(Clone, Debug)]
pub struct TaintRule {
    pub name: Str,
    driver: Str,
    pool: Str,
    device: Str,
    /// The taint to add. None if the rule does not block the allocation of any device.
    taint: Option<Taint>,
}

impl TaintRule {
    pub fn from_value(rule: &Value) -> Self {
        let spec = field(rule, "spec");
        let selector = field(spec, "deviceSelector");
        Self {
            name: text(field(rule, "metadata"), "name"),
            driver: text(selector, "driver"),
            pool: text(selector, "pool"),
            device: text(selector, "device"),
            taint: blocking_taint(field(spec, "taint")).filter(|_| !selector.is_null()),
        }
    }
}

/// All rules, by the pool that they name.
#[derive(Clone, Debug, Default)]
pub struct TaintRules(HashMap<Str, Vec<TaintRule>>);

impl TaintRules {
    pub fn set(&mut self, name: &str, rule: Option<TaintRule>) {
        self.0.retain(|_, rules| {
            rules.retain(|known| known.name != name);
            !rules.is_empty()
        });
        if let Some(rule) = rule {
            self.0.entry(rule.pool.clone()).or_default().push(TaintRule { name: name.into(), ..rule });
        }
    }

    pub fn taints_of<'a>(&'a self, pool: &'a PoolId, device: &'a str) -> impl Iterator<Item = &'a Taint> {
        let matches = |wanted: &str, name: &str| wanted.is_empty() || wanted == name;
        let rules = ["", pool.name.as_str()].into_iter().filter_map(|pool| self.0.get(pool)).flatten();
        rules
            .filter(move |rule| matches(&rule.driver, &pool.driver) && matches(&rule.device, device))
            .filter_map(|rule| rule.taint.as_ref())
    }
}
