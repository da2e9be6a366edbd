//! Connects the authorizer to requests and to the store, and checks the rules that depend on the authorizer.

pub mod access;
pub mod claim_status;
pub mod epochs;
pub mod escalation;
pub mod feed;
pub mod node_restriction;
pub mod sessions;
pub mod signing_requests;
pub mod user_names;
