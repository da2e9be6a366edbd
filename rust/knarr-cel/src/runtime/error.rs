//! Evaluation errors.

use std::borrow::Cow;
use std::fmt;

#[derive(Clone, Debug, PartialEq)]
pub enum Fault {
    /// The evaluation exceeded its limit. No operator suppresses this error.
    Limit,
    Error(Cow<'static, str>),
}

pub type Result<T> = std::result::Result<T, Fault>;

pub fn fault<T>(message: impl Into<Cow<'static, str>>) -> Result<T> {
    Err(Fault::Error(message.into()))
}

pub fn no_overload<T>() -> Result<T> {
    fault("no such overload")
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Limit => f.write_str("operation cancelled: actual cost limit exceeded"),
            Fault::Error(message) => f.write_str(message),
        }
    }
}
