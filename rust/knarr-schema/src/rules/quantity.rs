//! `quantity`: a resource quantity must not be negative. Options can also require a positive or a whole number.
//! Decoding has already refused invalid quantities.

use super::Scope;
use crate::error::FieldError;
use knarr_value::{Quantity, Value};
use serde::Deserialize;

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct QuantityNode {
    /// Reject zero as well.
    positive: bool,
    /// Reject fractions, for resources that are counted.
    integer: bool,
}

impl QuantityNode {
    pub fn run(&self, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        let text = match scope.value {
            Value::Str(s) => s.to_string(),
            Value::Int(n) => n.to_string(),
            _ => return,
        };
        let Ok(quantity) = Quantity::parse(&text) else { return };
        let zero = quantity.as_milli() == 0 && !quantity.is_negative();
        let mut fail = |detail: &str| {
            errors.push(FieldError::invalid(scope.path.text(), quantity.canonical(), detail));
        };
        if quantity.is_negative() && !self.positive {
            fail("must be greater than or equal to 0");
        } else if self.positive && (quantity.is_negative() || zero) {
            fail("must be greater than zero");
        }
        if self.integer && quantity.as_milli() % 1000 != 0 {
            fail("must be an integer");
        }
    }
}
