//! The scheduler, as a thread and as a library.

pub(crate) mod scheduler;
pub(crate) mod snapshot;
