//! Errors in a kind's declaration, and errors in the fields of an object.
//!
//! A field error has the same message as `field.Error.ErrorBody` in Kubernetes' apimachinery. knarr-machinery turns a
//! list of field errors into the causes of a Status.

use crate::path::Path;
use knarr_value::Value;
use knarr_value::formats::Format;
pub use knarr_value::quote;
use std::fmt;

/// The type of a field error, which determines its Status cause and the start of its message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Reason {
    Required,
    Invalid,
    NotSupported,
    Duplicate,
    Forbidden,
    TooLong,
    TooMany,
    TypeInvalid,
    Internal,
    NotFound,
}

impl Reason {
    pub const ALL: [Reason; 10] = [
        Reason::Required,
        Reason::Invalid,
        Reason::NotSupported,
        Reason::Duplicate,
        Reason::Forbidden,
        Reason::TooLong,
        Reason::TooMany,
        Reason::TypeInvalid,
        Reason::Internal,
        Reason::NotFound,
    ];

    /// The machine-readable cause, e.g. `FieldValueRequired`.
    pub fn cause(self) -> &'static str {
        match self {
            Reason::Required => "FieldValueRequired",
            Reason::Invalid => "FieldValueInvalid",
            Reason::NotSupported => "FieldValueNotSupported",
            Reason::Duplicate => "FieldValueDuplicate",
            Reason::Forbidden => "FieldValueForbidden",
            Reason::TooLong => "FieldValueTooLong",
            Reason::TooMany => "FieldValueTooMany",
            Reason::TypeInvalid => "FieldValueTypeInvalid",
            Reason::Internal => "InternalError",
            Reason::NotFound => "FieldValueNotFound",
        }
    }

    /// The beginning of a message, e.g. `Required value`.
    pub fn title(self) -> &'static str {
        match self {
            Reason::Required => "Required value",
            Reason::Invalid | Reason::TypeInvalid => "Invalid value",
            Reason::NotSupported => "Unsupported value",
            Reason::Duplicate => "Duplicate value",
            Reason::Forbidden => "Forbidden",
            Reason::TooLong => "Too long",
            Reason::TooMany => "Too many",
            Reason::Internal => "Internal error",
            Reason::NotFound => "Not found",
        }
    }

    /// Whether the message contains the refused value.
    fn shows_value(self) -> bool {
        !matches!(self, Reason::Required | Reason::Forbidden | Reason::TooLong | Reason::Internal)
    }
}

/// A validation error in one field.
#[derive(Clone, Debug, PartialEq)]
pub struct FieldError {
    /// The field path, such as `spec.containers[0].ports[1].name` or `data[key]`.
    pub path: String,
    pub reason: Reason,
    /// The rejected value, or `None` to omit it from the message.
    pub value: Option<Value>,
    pub detail: String,
}

impl FieldError {
    pub fn required(path: impl Into<String>, detail: impl Into<String>) -> Self {
        Self { path: path.into(), reason: Reason::Required, value: None, detail: detail.into() }
    }

    pub fn invalid(path: impl Into<String>, value: impl Into<Value>, detail: impl Into<String>) -> Self {
        Self { path: path.into(), reason: Reason::Invalid, value: Some(value.into()), detail: detail.into() }
    }

    pub fn forbidden(path: impl Into<String>, detail: impl Into<String>) -> Self {
        Self { path: path.into(), reason: Reason::Forbidden, value: None, detail: detail.into() }
    }

    pub fn duplicate(path: impl Into<String>, value: impl Into<Value>) -> Self {
        Self { path: path.into(), reason: Reason::Duplicate, value: Some(value.into()), detail: String::new() }
    }

    pub fn not_found(path: impl Into<String>, value: impl Into<Value>) -> Self {
        Self { path: path.into(), reason: Reason::NotFound, value: Some(value.into()), detail: String::new() }
    }

    /// Reports an unsupported value, and lists the `valid` values in the given order.
    pub fn not_supported<S: AsRef<str>>(path: impl Into<String>, value: impl Into<Value>, valid: &[S]) -> Self {
        let mut detail = String::new();
        for (index, one) in valid.iter().enumerate() {
            detail.push_str(if index == 0 { "supported values: " } else { ", " });
            detail.push_str(&quote(one.as_ref()));
        }
        Self { path: path.into(), reason: Reason::NotSupported, value: Some(value.into()), detail }
    }

    /// Reports a value longer than `max` bytes.
    pub fn too_long(path: impl Into<String>, max: usize) -> Self {
        let unit = if max == 1 { "byte" } else { "bytes" };
        Self { reason: Reason::TooLong, ..Self::forbidden(path, format!("may not be more than {max} {unit}")) }
    }

    /// Reports a list that has `actual` items where at most `max` are allowed.
    pub fn too_many(path: impl Into<String>, actual: usize, max: usize) -> Self {
        let unit = if max == 1 { "item" } else { "items" };
        let detail = format!("must have at most {max} {unit}");
        Self { reason: Reason::TooMany, ..Self::invalid(path, actual as i64, detail) }
    }

    /// The message of the cause: reason, value and detail, without the path.
    pub fn message(&self) -> String {
        let mut text = String::from(self.reason.title());
        if let (true, Some(value)) = (self.reason.shows_value(), &self.value) {
            text.push_str(": ");
            match value {
                Value::Str(s) => text.push_str(&quote(s)),
                other => {
                    // Escape HTML characters, as Go's JSON encoder does.
                    for c in other.to_string().chars() {
                        match c {
                            '<' | '>' | '&' => text.push_str(&format!("\\u{:04x}", c as u32)),
                            c => text.push(c),
                        }
                    }
                }
            }
        }
        if !self.detail.is_empty() {
            text.push_str(": ");
            text.push_str(&self.detail);
        }
        text
    }
}

impl fmt::Display for FieldError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path, self.message())
    }
}

/// Adds an Invalid error for each way in which `value` violates a format.
#[inline]
pub fn check_format(format: Format, value: &str, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    for message in format(value) {
        errors.push(FieldError::invalid(path.text(), value, message));
    }
}

/// Checks that the value is a domain-prefixed path such as `acme.io/foo`.
pub fn check_domain_prefixed_path(given: &str, at: &Path<'_>, errors: &mut Vec<FieldError>) {
    const PATH: &str = r"[A-Za-z0-9/\-._~%!$&'()*+,;=:]+";
    let place = at.text();
    if given.is_empty() {
        return errors.push(FieldError::required(place, ""));
    }
    let Some((domain, path)) = given.split_once('/').filter(|(domain, path)| !domain.is_empty() && !path.is_empty())
    else {
        let detail = "must be a domain-prefixed path (such as \"acme.io/foo\")";
        return errors.push(FieldError::invalid(place, given, detail));
    };
    check_format(knarr_value::formats::validate_dns1123_subdomain, domain, at, errors);
    if !path.bytes().all(|b| b.is_ascii_alphanumeric() || br"/-._~%!$&'()*+,;=:".contains(&b)) {
        let detail = format!("Invalid path (regex used for validation is '{PATH}')");
        errors.push(FieldError::invalid(place, path, detail));
    }
}

/// Why a declaration cannot be compiled. This is a bug of the kind's author, never an error in a user's object.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("declaration, at {at}: {what}")]
pub struct CompileError {
    /// The place in the document, e.g. `rules/PodSpec`.
    pub at: String,
    pub what: String,
}

impl CompileError {
    pub fn new(at: impl Into<String>, what: impl Into<String>) -> Self {
        Self { at: at.into(), what: what.into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_read_as_in_kubernetes() {
        let all = [
            (FieldError::required("a", ""), "Required value"),
            (FieldError::required("a", "must have one"), "Required value: must have one"),
            (FieldError::invalid("a", "x\ty", "bad"), "Invalid value: \"x\\ty\": bad"),
            (FieldError::invalid("a", Value::Int(-1), "bad"), "Invalid value: -1: bad"),
            (
                FieldError::not_supported("a", "x", &["A", "B"]),
                "Unsupported value: \"x\": supported values: \"A\", \"B\"",
            ),
            (FieldError::duplicate("a", "x"), "Duplicate value: \"x\""),
            (FieldError::forbidden("a", "no"), "Forbidden: no"),
            (FieldError::too_long("a", 63), "Too long: may not be more than 63 bytes"),
            (FieldError::too_many("a", 3, 1), "Too many: 3: must have at most 1 item"),
            (FieldError::not_found("a", "v"), "Not found: \"v\""),
        ];
        for (error, expected) in all {
            assert_eq!(error.message(), expected);
        }
    }

    #[test]
    fn every_reason_has_its_cause() {
        let mut causes: Vec<_> = Reason::ALL.iter().map(|r| r.cause()).collect();
        causes.sort_unstable();
        causes.dedup();
        assert_eq!(causes.len(), Reason::ALL.len());
    }
}
