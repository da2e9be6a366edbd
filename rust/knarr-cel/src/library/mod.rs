//! The functions that expressions can call. `signatures` declares them, and `dispatch` finds their code.

pub mod authz;
pub mod authz_values;
pub mod dispatch;
pub mod formats;
pub mod list_extensions;
pub mod lists;
pub mod named_formats;
pub mod net;
pub mod numbers;
pub mod printf;
pub mod semver;
pub mod signatures;
pub mod strings;
pub mod url;
