//! Admission that users configure with objects: webhooks, and validating and mutating policies.
//!
//! Knows: which webhooks and policies apply to a request, in which order, what a webhook is asked, and what its answer
//! means. Does not know: stores, HTTP, particular kinds. Everything is a pure function of the request, the configuration and
//! what [`Cluster`] answers.
//!
//! Start reading at [`Attributes`], then [`matching`], [`conditions`], [`policies`] and [`mutation`].

#![forbid(unsafe_code)]

pub mod attributes;
pub mod conditions;
pub mod config;
pub mod matching;
pub mod mutation;
pub mod param_access;
pub mod policies;
mod policy;
#[cfg(test)]
mod testing;
pub mod type_check;
mod variables;
pub mod webhook;

pub use attributes::{
    Attributes, AuthorizationAttributes, Cluster, Kind, Operation, Resource, Verdict, resource_and_kind,
};
pub use conditions::Conditions;
pub use config::AdmissionConfig;
pub use matching::{MatchedVersion, Matcher};
pub use policies::{Policies, PolicyOutcome};
pub use variables::read_namespace_object;
pub use webhook::{Endpoint, Rejection, Target, Webhook, WebhookResponse};
