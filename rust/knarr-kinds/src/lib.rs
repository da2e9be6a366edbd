//! The Rust code of the kinds: rules, defaults, preparation, table cells and admission that a declaration cannot
//! express.
//!
//! Each kind or family of kinds has one module. The module's `NATIVES` lists its functions under the names that
//! declarations (python/knarr/api) use. `python -m tools generate natives` adds a new module to the list below. No
//! other code has to change.
//!
//! Knows: objects as values, and Kubernetes' rules for them. Does not know: requests, stores, HTTP, which kinds are
//! served.
//!
//! Start reading at [`library`], then at a small file (`rbac.rs`).

#![allow(clippy::result_large_err, reason = "a refusal is rare, and boxing it would be in every plugin's way")]

// generated: one line for each file and folder
mod addresses;
mod admission_policy;
mod api_service;
mod autoscaler;
mod certificate;
mod claim;
mod config_data;
mod daemon_set;
mod definition;
mod devices;
mod disabled_fields;
mod disruption_budget;
mod endpoints;
mod event;
mod feature_levels;
mod flow_control;
mod ingress;
mod job;
mod limit_range;
mod match_conditions;
mod namespace;
mod network_policy;
mod node;
mod node_features;
mod pod;
mod pod_security;
mod priority_class;
mod quota;
mod rbac;
mod resource_claim_consumers;
mod runtime_class;
mod service;
mod service_account;
mod service_cidr;
mod stateful_set;
mod storage;
mod storage_migration;
mod volume;
mod volume_sources;
mod webhook;
mod workload;

const FILES: &[&Natives] = &[
    &addresses::NATIVES,
    &admission_policy::NATIVES,
    &api_service::NATIVES,
    &autoscaler::NATIVES,
    &certificate::NATIVES,
    &claim::NATIVES,
    &config_data::NATIVES,
    &daemon_set::NATIVES,
    &definition::NATIVES,
    &devices::NATIVES,
    &disabled_fields::NATIVES,
    &disruption_budget::NATIVES,
    &endpoints::NATIVES,
    &event::NATIVES,
    &feature_levels::NATIVES,
    &flow_control::NATIVES,
    &ingress::NATIVES,
    &job::NATIVES,
    &limit_range::NATIVES,
    &match_conditions::NATIVES,
    &namespace::NATIVES,
    &network_policy::NATIVES,
    &node::NATIVES,
    &node_features::NATIVES,
    &pod::NATIVES,
    &pod_security::NATIVES,
    &priority_class::NATIVES,
    &quota::NATIVES,
    &rbac::NATIVES,
    &resource_claim_consumers::NATIVES,
    &runtime_class::NATIVES,
    &service::NATIVES,
    &service_account::NATIVES,
    &service_cidr::NATIVES,
    &stateful_set::NATIVES,
    &storage::NATIVES,
    &storage_migration::NATIVES,
    &volume::NATIVES,
    &volume_sources::NATIVES,
    &webhook::NATIVES,
    &workload::NATIVES,
];
// end of what is generated

mod network;

pub use job::cron;

use std::collections::BTreeMap;

use knarr_schema::admission::Plugin;
use knarr_schema::library::BuildResult;
use knarr_schema::path::Path;
use knarr_schema::{Behavior, FieldError};
use knarr_schema::{Library, Natives};
use knarr_value::{Map, Quantity, Value};
use serde::de::DeserializeOwned;

/// Returns the library of all native functions that kind declarations can refer to.
pub fn library() -> Library {
    Library::from_natives(FILES)
}

/// Creates an admission plugin from its settings.
fn build_plugin<P: Plugin + DeserializeOwned + 'static>(settings: serde_json::Value) -> BuildResult<dyn Plugin> {
    Ok(Box::new(serde_json::from_value::<P>(settings)?))
}

/// Returns a plugin that has no settings. Fails if any are given.
fn plugin_without_settings(settings: serde_json::Value, plugin: impl Plugin + 'static) -> BuildResult<dyn Plugin> {
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct NoSettings {}
    serde_json::from_value::<NoSettings>(settings)?;
    Ok(Box::new(plugin))
}

/// Creates the behavior of a kind's objects from the cluster's settings.
fn build_behavior<B: Behavior + DeserializeOwned + 'static>(settings: serde_json::Value) -> BuildResult<dyn Behavior> {
    Ok(Box::new(serde_json::from_value::<B>(settings)?))
}

/// Returns a string field, or "" if it is missing.
fn text<'v>(value: &'v Value, field: &str) -> &'v str {
    value.get(field).and_then(Value::as_str).unwrap_or("")
}

/// Returns a list field, or an empty slice if it is missing.
fn list<'v>(value: &'v Value, field: &str) -> &'v [Value] {
    value.get(field).and_then(Value::as_list).unwrap_or(&[])
}

fn annotation<'v>(object: &'v Value, key: &str) -> Option<&'v str> {
    object.path(&["metadata", "annotations", key])?.as_str()
}

fn parse_quantity(value: &Value) -> Option<Quantity> {
    Quantity::parse(value.as_str()?).ok()
}

/// Returns the list at a path for modification, or an empty slice if it is missing.
fn list_at_mut<'v>(value: &'v mut Value, path: &[&str]) -> &'v mut [Value] {
    value.path_mut(path).and_then(Value::as_list_mut).map_or_default(Vec::as_mut_slice)
}

/// Builds a Required error for an empty value, and an Invalid error for any other.
fn required_or_invalid(path: String, value: &str, detail: &str) -> FieldError {
    if value.is_empty() { FieldError::required(path, detail) } else { FieldError::invalid(path, value, detail) }
}

/// Checks that a required value is one of `supported`.
fn check_enum(value: &str, supported: &[&str], path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if value.is_empty() {
        errors.push(FieldError::required(path.text(), ""));
    } else if !supported.contains(&value) {
        errors.push(FieldError::not_supported(path.text(), value, supported));
    }
}

/// Indexes items by a string field. If a value repeats, the first item wins.
fn index_by_field<'v>(items: &'v [Value], field: &str) -> BTreeMap<&'v str, &'v Value> {
    items.iter().rev().map(|item| (text(item, field), item)).collect()
}

/// Formats a struct like Go's internal type, which has no JSON tags. Each of `fields` has the Go name, the JSON name,
/// and the value to print if it is missing.
fn format_as_go_struct(value: &Value, fields: &[(&str, &str, Value)]) -> Value {
    let mut shown = Map::with_capacity(fields.len());
    for (go, json, zero) in fields {
        shown.insert(*go, value.get(json).unwrap_or(zero).clone());
    }
    Value::Map(shown)
}
