//! The engine that runs kinds: compiled declarations, defaults, rules, admission, patches, managedFields, tables.
//!
//! A kind is declared in Python (`knarr.declare`) and encoded as one JSON document ([`doc::KindDoc`];
//! docs/maintainers/kinds.md describes it). This crate compiles the document, at startup or while the server runs. The
//! result is a [`CompiledKind`]: trees of nodes that are applied to values. Everything is a pure function; random
//! suffixes and the time are passed in.
//!
//! Knows: types (from the table of knarr-value), defaults, rules, how to call admission plugins, managedFields, tables.
//! Does not know: any particular kind (the Rust code of kinds is passed in as a [`Library`]), HTTP, stores,
//! connections, Python (a hook is only a flag for the machinery).
//!
//! Start reading at [`compiled`], then [`rules`].

pub mod admission;
pub mod behavior;
pub mod compiled;
pub mod custom;
pub mod decode;
pub mod defaults;
pub mod doc;
pub mod error;
pub mod gates;
pub mod library;
pub mod metadata;
pub mod ownership;
pub mod patch;
pub mod path;
pub mod prepare;
pub mod rules;
pub mod subresource;
pub mod table;
pub mod warnings;

pub use knarr_value::formats;

pub use admission::{AdmissionRequest, Denial, ObjectQuery, Pass, Reads};
pub use behavior::Behavior;
pub use compiled::{CompiledKind, HookSteps, SubresourceInfo};
pub use custom::CustomKind;
pub use decode::{DecodeError, DecodedObject};
pub use doc::{ColumnDoc, KindDoc};
pub use error::{CompileError, FieldError, Reason, check_format};
pub use library::{Library, Natives};
pub use subresource::Subresource;
