//! [`Subresource`]: the part of an object that a request is about.

use knarr_value::Str;

/// The subresource that a request targets, which selects the rules to run.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Subresource {
    /// The object itself.
    None,
    Status,
    /// Any other subresource, by name (`finalize`, `binding`, `resize` ...).
    Other(Str),
}

impl Subresource {
    pub fn from_name(name: &str) -> Self {
        match name {
            "" => Subresource::None,
            "status" => Subresource::Status,
            other => Subresource::Other(other.into()),
        }
    }

    pub fn as_str(&self) -> &str {
        match self {
            Subresource::None => "",
            Subresource::Status => "status",
            Subresource::Other(name) => name,
        }
    }
}
