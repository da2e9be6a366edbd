//! Callbacks through which an expression reads `variables` and calls the authorizer.

use crate::library::authz_values::{AccessAttributes, Decision};
use crate::runtime::val::{Result, Val};

pub trait Host<'a> {
    /// The value of `variables.NAME`. None: there is no such variable.
    fn variable(&self, name: &str) -> Option<Result<Val<'a>>>;

    fn authorize(&self, access: &AccessAttributes, verb: &str) -> Decision;
}

/// The host of expressions that have neither `variables` nor `authorizer`.
pub struct NoHost;

impl<'a> Host<'a> for NoHost {
    fn variable(&self, _name: &str) -> Option<Result<Val<'a>>> {
        None
    }

    fn authorize(&self, _access: &AccessAttributes, _verb: &str) -> Decision {
        Decision::default()
    }
}
