//! Evaluation errors.

use std::borrow::Cow;

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum EvalError {
    /// The evaluation exceeded its limit. No operator suppresses this error.
    #[error("operation cancelled: actual cost limit exceeded")]
    Limit,
    #[error("{0}")]
    Error(Cow<'static, str>),
}

pub type Result<T> = std::result::Result<T, EvalError>;

pub fn eval_error<T>(message: impl Into<Cow<'static, str>>) -> Result<T> {
    Err(EvalError::Error(message.into()))
}

pub fn no_overload_error<T>() -> Result<T> {
    eval_error("no such overload")
}
