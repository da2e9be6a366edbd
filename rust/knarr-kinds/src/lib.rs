//! The Rust code of the kinds: rules, defaults, preparation, table cells and admission that a declaration cannot
//! express.
//!
//! Each kind or family of kinds has one file or folder. Its `NATIVES` lists its functions under the names that
//! declarations (python/knarr/api) use. `python -m tools generate natives` adds a new file to the list below; no other
//! code has to know it.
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
mod disruption_budget;
mod endpoints;
mod event;
mod flow_control;
mod ingress;
mod job;
mod limit_range;
mod match_conditions;
mod namespace;
mod network_policy;
mod node;
mod pod;
mod pod_security;
mod priority_class;
mod quota;
mod rbac;
mod runtime_class;
mod service;
mod service_account;
mod service_cidr;
mod stateful_set;
mod storage;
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
    &disruption_budget::NATIVES,
    &endpoints::NATIVES,
    &event::NATIVES,
    &flow_control::NATIVES,
    &ingress::NATIVES,
    &job::NATIVES,
    &limit_range::NATIVES,
    &match_conditions::NATIVES,
    &namespace::NATIVES,
    &network_policy::NATIVES,
    &node::NATIVES,
    &pod::NATIVES,
    &pod_security::NATIVES,
    &priority_class::NATIVES,
    &quota::NATIVES,
    &rbac::NATIVES,
    &runtime_class::NATIVES,
    &service::NATIVES,
    &service_account::NATIVES,
    &service_cidr::NATIVES,
    &stateful_set::NATIVES,
    &storage::NATIVES,
    &volume::NATIVES,
    &volume_sources::NATIVES,
    &webhook::NATIVES,
    &workload::NATIVES,
];
// end of what is generated

mod network;

pub use job::cron;

use std::collections::BTreeMap;

use knarr_schema::Behavior;
use knarr_schema::admission::Plugin;
use knarr_schema::library::BuildResult;
use knarr_schema::{Library, Natives};
use knarr_value::{Map, Str, Value};
use serde::de::DeserializeOwned;

/// The library that kinds are compiled with.
pub fn library() -> Library {
    Library::of(FILES)
}

/// Creates an admission plugin from its settings.
fn build_plugin<P: Plugin + DeserializeOwned + 'static>(settings: serde_json::Value) -> BuildResult<dyn Plugin> {
    Ok(Box::new(serde_json::from_value::<P>(settings)?))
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

/// Indexes items by a string field. If a value repeats, the first item wins.
fn index_by_field<'v>(items: &'v [Value], field: &str) -> BTreeMap<&'v str, &'v Value> {
    items.iter().rev().map(|item| (text(item, field), item)).collect()
}

/// Sorts a map's entries by key, like Go writes them.
fn sort_map_keys(map: &mut Map) {
    let mut entries: Vec<(Str, Value)> = std::mem::take(map).into_iter().collect();
    entries.sort_by(|(a, _), (b, _)| a.cmp(b));
    *map = entries.into_iter().collect();
}

/// Formats a struct like Go's internal type, which has no JSON tags. Each of `fields` has the Go name, the JSON name,
/// and the value to print if it is missing.
fn go_struct(value: &Value, fields: &[(&str, &str, Value)]) -> Value {
    let mut shown = Map::with_capacity(fields.len());
    for (go, json, zero) in fields {
        shown.insert(*go, value.get(json).unwrap_or(zero).clone());
    }
    Value::Map(shown)
}
