//! The three types of patches: JSON patch (RFC 6902), JSON merge patch (RFC 7386) and Kubernetes' strategic merge
//! patch.
//!
//! Knows: values, and for the strategic merge patch the type table (merge keys and strategies). Does not know: verbs,
//! HTTP, managedFields, validation. Errors have the texts of kube-apiserver; the variant of [`PatchError`] says which
//! response they need.
//!
//! Sources of behaviour: kube-apiserver `endpoints/handlers/patch.go`; evanphx/json-patch v4.12; apimachinery
//! `strategicpatch`.

mod go_format;
mod json;
mod merge;
mod strategic;
#[cfg(test)]
mod tests;

use std::borrow::Cow;

pub use go_format::format_go_value;
pub(crate) use go_format::{format_go_syntax, go_type_name};
pub use json::json_patch;
pub use merge::{merge_patch, merge_patch_checked};
pub use strategic::strategic;

/// The maximum number of operations in a JSON patch. Each may copy data, so this limits the work per request
/// (kube-apiserver has the same limit).
pub const JSON_PATCH_OPERATIONS_MAX: usize = 10_000;
/// The maximum number of bytes that all `copy` operations of a JSON patch may add. It equals the request body limit.
pub const JSON_PATCH_COPY_BYTES_MAX: usize = 3 << 20;

/// Why a patch was refused, with one variant for each kind of Status.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.detail())]
pub enum PatchError {
    /// 400 BadRequest with this message: the patch itself is malformed.
    BadRequest(String),
    /// 422 Invalid: the patch does not fit the object. Kubernetes always sends the message `the server rejected our
    /// request due to an error in our request` (reason Invalid). The client never sees this variant's text.
    Unprocessable(String),
    /// 413 RequestEntityTooLarge; the message is `Request entity too large: ` and this text.
    TooLarge(String),
    /// 500 InternalError with this text, because Kubernetes does not classify these errors.
    Internal(String),
}

impl PatchError {
    /// The HTTP code of the response.
    pub fn code(&self) -> u16 {
        match self {
            PatchError::BadRequest(_) => 400,
            PatchError::TooLarge(_) => 413,
            PatchError::Unprocessable(_) => 422,
            PatchError::Internal(_) => 500,
        }
    }

    /// The Status reason of the response; empty if Kubernetes has none.
    pub fn reason(&self) -> &'static str {
        match self {
            PatchError::BadRequest(_) => "BadRequest",
            PatchError::TooLarge(_) => "RequestEntityTooLarge",
            PatchError::Unprocessable(_) => "Invalid",
            PatchError::Internal(_) => "",
        }
    }

    /// The Status message of the response.
    pub fn status_message(&self) -> Cow<'_, str> {
        match self {
            PatchError::Unprocessable(_) => "the server rejected our request due to an error in our request".into(),
            PatchError::TooLarge(m) => format!("Request entity too large: {m}").into(),
            PatchError::BadRequest(m) | PatchError::Internal(m) => m.into(),
        }
    }

    /// Describes what is wrong with the patch. The response does not always include this text.
    pub fn detail(&self) -> &str {
        match self {
            PatchError::BadRequest(m)
            | PatchError::TooLarge(m)
            | PatchError::Unprocessable(m)
            | PatchError::Internal(m) => m,
        }
    }
}
