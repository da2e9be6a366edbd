//! Evaluation errors.

use std::borrow::Cow;
use std::fmt;

#[derive(Clone, Debug, PartialEq)]
pub enum EvalError {
    /// The evaluation exceeded its limit. No operator suppresses this error.
    Limit,
    Error(Cow<'static, str>),
}

pub type Result<T> = std::result::Result<T, EvalError>;

pub fn eval_error<T>(message: impl Into<Cow<'static, str>>) -> Result<T> {
    Err(EvalError::Error(message.into()))
}

pub fn no_overload<T>() -> Result<T> {
    eval_error("no such overload")
}

impl fmt::Display for EvalError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            EvalError::Limit => f.write_str("operation cancelled: actual cost limit exceeded"),
            EvalError::Error(message) => f.write_str(message),
        }
    }
}
