//! The in-memory representation of API objects, and the codecs that read and write it.
//!
//! Knows: [`Value`] and [`Map`], the codecs JSON, YAML and protobuf, Kubernetes' quantities and times, label and field
//! selectors, the type table that defines protobuf encoding and canonical order, and the stored form of an object
//! (a header, then JSON with a gap for the revision). Does not know: kinds, defaults, validation, verbs, HTTP, disks,
//! clocks. This crate names no kind; everything special about a type is in the type table. The crate is pure: the same
//! input gives the same output.
//!
//! Start reading at [`value`](Value), then [`json`], then [`types`] and [`protobuf`].

#![forbid(unsafe_code)]

pub mod duration;
mod error;
pub mod formats;
pub mod json;
mod key;
mod map;
pub mod pattern;
pub mod protobuf;
pub mod quantity;
pub mod selector;
pub mod stored;
pub mod time;
pub mod types;
mod value;
pub mod yaml;

pub use error::{Error, is_printable, quote};
pub use json::Document;
pub use map::Map;
pub use pattern::Pattern;
pub use quantity::Quantity;
pub use selector::{FieldSelector, LabelSelector};
pub use types::{Field, Shape, Type, TypeId, TypeTable};
pub use value::Value;

/// The string type of keys and values: up to 24 bytes are stored inline, which covers most Kubernetes keys and many
/// values.
pub type Str = compact_str::CompactString;

pub type Result<T> = std::result::Result<T, Error>;
