//! Admission that users configure with objects: webhooks and ValidatingAdmissionPolicies.
//!
//! Knows: which webhooks and policies apply to a request, in which order, what a webhook is asked, and what its answer
//! means. Does not know: stores, HTTP, particular kinds. Everything is a pure function of the request, the configuration and
//! what [`Cluster`] answers.
//!
//! Start reading at [`Attributes`], then [`matching`], [`conditions`] and [`policies`].

#![forbid(unsafe_code)]

pub mod attributes;
pub mod conditions;
pub mod config;
pub mod matching;
pub mod policies;
mod policy;
pub mod references;
#[cfg(test)]
mod testing;
pub mod types;
mod variables;
pub mod webhook;

pub use attributes::{Access, Attributes, Cluster, Kind, Operation, Resource, Verdict, names};
pub use conditions::Conditions;
pub use config::Configured;
pub use matching::{Equivalent, Matching};
pub use policies::{Checked, Policies};
pub use webhook::{Admitted, Place, Refused, Target, Webhook};
