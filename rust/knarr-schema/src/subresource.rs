//! [`Subresource`]: the part of an object that a request is about.

use knarr_value::Str;

/// The part of an object that a request is about, as far as it matters to rules.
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
