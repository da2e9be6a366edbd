//! The steps of every write, from the body to one transaction.

pub(crate) mod admit;
pub(crate) mod allocate;
pub(crate) mod authors;
pub(crate) mod body;
pub(crate) mod commit;
pub(crate) mod count;
pub(crate) mod identity;
pub(crate) mod meta;
pub(crate) mod mutating_policies;
pub(crate) mod patch;
pub(crate) mod recreate;
pub(crate) mod result;
mod strict_order;
pub(crate) mod webhooks;
