//! Pure functions on API objects and their encodings.

pub(crate) mod codec;
pub(crate) mod cron;
pub(crate) mod decoder;
pub(crate) mod formats;
pub(crate) mod pod;
