//! The API client, and the caches and load generators that use it.

pub(crate) mod completions;
pub(crate) mod feed;
pub(crate) mod hollow;
mod login;
mod notifier;
pub(crate) mod ownership;
pub(crate) mod page;
pub(crate) mod plan;
pub(crate) mod transport;
pub(crate) mod view;
