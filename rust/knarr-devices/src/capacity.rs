//! The capacity of a device, and how much of it a request consumes.

use std::collections::BTreeMap;

use knarr_value::{Quantity, Str, Value};

use crate::field;

pub fn quantity(value: &Value) -> Option<Quantity> {
    match value {
        Value::Str(text) => Quantity::parse(text).ok(),
        Value::Int(_) | Value::Float(_) => Quantity::parse(&value.to_string()).ok(),
        _ => None,
    }
}

/// Quantities, sorted by name.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Amounts(Vec<(Str, Quantity)>);

impl Amounts {
    pub fn from_value(map: &Value) -> Self {
        map.entries().filter_map(|(name, amount)| Some((name.clone(), quantity(amount)?))).collect()
    }

    fn position(&self, name: &str) -> Result<usize, usize> {
        self.0.binary_search_by(|(known, _)| known.as_str().cmp(name))
    }

    pub fn get(&self, name: &str) -> Option<Quantity> {
        self.position(name).ok().map(|index| self.0[index].1)
    }

    pub fn add(&mut self, name: &str, amount: Quantity) {
        match self.position(name) {
            Ok(index) => self.0[index].1 = self.0[index].1.add(&amount),
            Err(index) => self.0.insert(index, (name.into(), amount)),
        }
    }

    pub fn entries(&self) -> &[(Str, Quantity)] {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromIterator<(Str, Quantity)> for Amounts {
    fn from_iter<I: IntoIterator<Item = (Str, Quantity)>>(amounts: I) -> Self {
        Self(BTreeMap::from_iter(amounts).into_iter().collect())
    }
}

#[derive(Clone, Debug)]
pub struct Capacity {
    pub name: Str,
    pub total: Quantity,
    policy: Option<Box<RequestPolicy>>,
}

#[derive(Clone, Debug)]
struct RequestPolicy {
    default: Option<Quantity>,
    /// The valid values, in ascending order. A policy has either values or a range.
    values: Vec<Quantity>,
    min: Option<Quantity>,
    max: Option<Quantity>,
    step: Option<Quantity>,
}

impl Capacity {
    pub fn from_value(name: &Str, capacity: &Value) -> Self {
        Self {
            name: name.clone(),
            total: quantity(field(capacity, "value")).unwrap_or(Quantity::new(0)),
            policy: capacity.get("requestPolicy").map(|policy| Box::new(RequestPolicy::from_value(policy))),
        }
    }

    /// The amount that a request consumes; None if the policy or the total forbids it.
    pub fn consumption(&self, requested: Option<Quantity>) -> Result<Option<Quantity>, String> {
        let amount = match (&self.policy, requested) {
            (None, requested) => requested.unwrap_or(self.total),
            (Some(policy), None) => policy.default.unwrap_or(self.total),
            (Some(policy), Some(requested)) => policy.round_up(requested)?,
        };
        if amount.is_negative() {
            return Err("capacity value is negative".to_owned());
        }
        let is_allowed = amount <= self.total && self.policy.as_ref().is_none_or(|policy| policy.allows(amount));
        Ok(is_allowed.then_some(amount))
    }
}

impl RequestPolicy {
    fn from_value(policy: &Value) -> Self {
        let range = |name| quantity(field(field(policy, "validRange"), name));
        Self {
            default: quantity(field(policy, "default")),
            values: policy.list_at(&["validValues"]).iter().filter_map(quantity).collect(),
            min: range("min"),
            max: range("max"),
            step: range("step").filter(|step| step.as_nanos() > 0),
        }
    }

    fn round_up(&self, requested: Quantity) -> Result<Quantity, String> {
        let step = match (self.min, self.step) {
            (Some(min), _) if requested < min => return Ok(min),
            (Some(_), Some(step)) => step,
            _ => return Ok(self.values.iter().copied().find(|value| requested <= *value).unwrap_or(requested)),
        };
        let too_large = "capacity request cannot be represented in the device's range arithmetic";
        if requested > Quantity::new(i64::MAX) {
            return Err(format!("{too_large}: request {requested} exceeds MaxInt64"));
        }
        let rounded = i64::try_from(i128::from(requested.as_i64_ceil()) + self.distance_to_step(requested))
            .map_err(|_| format!("{too_large}: rounding request {requested} up to the next step passes MaxInt64"))?;
        // Return `rounded` in the notation of `step`: a sum of quantities keeps the notation of its first term.
        Ok(step.add(&Quantity::new(rounded).sub(&step)))
    }

    /// The distance to the next step of the range. Kubernetes counts steps in whole units.
    fn distance_to_step(&self, amount: Quantity) -> i128 {
        let whole = |amount: Quantity| i128::from(amount.as_i64_ceil());
        self.min.zip(self.step).map_or(0, |(min, step)| (whole(min) - whole(amount)).rem_euclid(whole(step)))
    }

    fn allows(&self, amount: Quantity) -> bool {
        let is_in_range = self.max.is_none_or(|max| amount <= max) && self.distance_to_step(amount) == 0;
        let is_listed = self.values.is_empty() || self.values.contains(&amount);
        self.default == Some(amount) || (is_in_range && is_listed)
    }
}
