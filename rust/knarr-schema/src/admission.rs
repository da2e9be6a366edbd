//! The interface of admission plugins. Each plugin implements [`Plugin`], has the same name as in Kubernetes, and is in
//! the Rust file of the kind that it concerns. python/knarr/admission declares each plugin's kinds and settings.
//!
//! A plugin first lists the objects that it needs: single objects, or all objects of a kind. The list may depend on the
//! request, the request's object and earlier reads. The machinery reads the listed objects, and the plugin decides. The
//! transaction then checks that those objects have not changed.
//! Plugins are pure functions; random suffixes are passed in. They run in several passes, and each pass runs all
//! plugins:
//!
//! ```text
//!   decode, default --> Pass::Mutate --> prepare, rules --> Pass::Validate --> Pass::Count --> transaction
//!                       may change it                       sees it as it      adds to counters with a limit
//!                                                           will be stored
//! ```
//!
//! [`Pass::Warn`] runs together with the second pass and returns warnings for the client.

#![allow(clippy::result_large_err, reason = "a refusal is rare, and boxing it would be in every plugin's way")]

use knarr_base::{User, WallTime};
use knarr_value::{Str, Value};
use std::fmt;
use std::sync::Arc;

/// The operation on the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Create,
    Update,
    Delete,
}

/// The request that a plugin checks.
#[derive(Clone, Debug)]
pub struct AdmissionRequest<'a> {
    pub operation: Operation,
    pub group: &'a str,
    pub resource: &'a str,
    pub subresource: &'a str,
    /// Empty for cluster-scoped objects.
    pub namespace: &'a str,
    /// The object's name from the URL. Empty on create.
    pub name: &'a str,
    pub user: &'a User,
    /// The stored object on update and delete.
    pub old: Option<&'a Value>,
    /// Five random letters and digits for generated names (with Kubernetes' alphabet `bcdfghjklmnpqrstvwxz2456789`).
    pub suffix: &'a str,
}

/// Names the objects that a plugin reads. An empty name selects all objects, and an empty namespace all namespaces.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectQuery {
    pub group: Str,
    pub resource: Str,
    pub namespace: Str,
    pub name: Str,
    /// Whether the transaction checks that none of the objects has been changed, created or deleted.
    pub is_guarded: bool,
}

impl ObjectQuery {
    pub fn new(group: &str, resource: &str, namespace: &str, name: &str) -> Self {
        Self {
            group: group.into(),
            resource: resource.into(),
            namespace: namespace.into(),
            name: name.into(),
            is_guarded: true,
        }
    }

    /// Turns off the transaction's check that these objects are unchanged. Use it for objects that change so often that
    /// the check would make writes fail.
    #[must_use]
    pub fn unguarded(self) -> Self {
        Self { is_guarded: false, ..self }
    }
}

/// A plugin's rejection of a request, with the fields of the Status response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Denial {
    pub code: u16,
    /// The Status reason, such as `Forbidden` or `NotFound`.
    pub reason: &'static str,
    pub message: String,
    /// Cause type, message and field.
    pub causes: Vec<(String, String, String)>,
    /// The `details` of the Status: group, resource and name. Kubernetes puts the resource in `details.kind`.
    pub group: Str,
    pub resource: Str,
    pub name: Str,
}

impl AdmissionRequest<'_> {
    /// Whether the request creates an object, as opposed to a subresource.
    pub fn creates_object(&self) -> bool {
        self.operation == Operation::Create && self.subresource.is_empty()
    }

    /// Builds a 403 denial with the message of Kubernetes' `admission.NewForbidden`.
    pub fn forbidden(&self, value: &Value, why: impl fmt::Display) -> Denial {
        let names = [self.name, value.str_at(&["metadata", "name"]), value.str_at(&["metadata", "generateName"])];
        let name = names.into_iter().find(|name| !name.is_empty()).unwrap_or("Unknown");
        let resource = match self.group {
            "" => self.resource.to_string(),
            group => format!("{}.{group}", self.resource),
        };
        Denial {
            code: 403,
            reason: "Forbidden",
            message: format!("{resource} {} is forbidden: {why}", crate::error::quote(name)),
            causes: Vec::new(),
            group: self.group.into(),
            resource: self.resource.into(),
            name: name.into(),
        }
    }
}

/// Builds a 404 denial for a missing object that a plugin needs.
pub fn not_found(resource: &str, name: &str) -> Denial {
    Denial {
        code: 404,
        reason: "NotFound",
        message: format!("{resource} {} not found", crate::error::quote(name)),
        causes: Vec::new(),
        group: Str::default(),
        resource: resource.into(),
        name: name.into(),
    }
}

/// The results of a plugin's reads, with one entry per object. The objects are shared, because many requests read the
/// same Namespace.
pub type Reads<'r> = &'r [(ObjectQuery, Option<Arc<Value>>)];

/// Finds an object among the reads by resource and name.
pub fn find_object<'r>(reads: Reads<'r>, resource: &str, name: &str) -> Option<&'r Value> {
    reads
        .iter()
        .find(|(read, _)| read.resource == resource && read.name == name)
        .and_then(|(_, value)| value.as_deref())
}

/// Iterates over the objects of one resource type among the reads.
pub fn find_objects<'r>(reads: Reads<'r>, resource: &str) -> impl Iterator<Item = &'r Value> {
    reads.iter().filter(move |(read, _)| read.resource == resource).filter_map(|(_, value)| value.as_deref())
}

/// The passes in which plugins run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pass {
    /// Runs before the object is prepared and validated. Plugins may change the object.
    Mutate,
    /// Runs after validation has succeeded. Plugins may only reject the object.
    Validate,
    /// Runs together with `Validate` and collects warnings. Objects read in this pass may change before the write.
    Warn,
    /// Runs last. Plugins report how much the object adds to each counter.
    Count,
}

/// An object's contribution to a limited counter, such as the number of pods in a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CounterContribution {
    /// The counter's key, without the prefix `alloc/`. A counter belongs to an object such as a ResourceQuota, and is
    /// released when that object is deleted ([`crate::behavior::AllocationChanges`]).
    pub counter: String,
    pub amount: i64,
    /// The counter's limit. A write that would raise the counter above it is rejected.
    pub max: i64,
}

/// A counter, and the kind whose objects add to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KindCounter {
    pub name: String,
    pub group: &'static str,
    pub resource: &'static str,
}

/// A counter whose limit an object would exceed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExceededLimit {
    pub counter: String,
    /// The amount that the write would have added.
    pub add: i64,
    pub used: i64,
    pub max: i64,
}

/// An admission plugin with its settings.
pub trait Plugin: Send + Sync {
    /// Lists the objects that a pass needs. The list depends only on the request and the object.
    fn reads(&self, _pass: Pass, _request: &AdmissionRequest<'_>, _object: &Value, _reads: &mut Vec<ObjectQuery>) {}

    /// Lists further objects that a pass needs, based on the objects read so far. This method is called repeatedly
    /// until it adds nothing new.
    fn dependent_reads(
        &self,
        _pass: Pass,
        _request: &AdmissionRequest<'_>,
        _object: &Value,
        _found: Reads<'_>,
        _reads: &mut Vec<ObjectQuery>,
    ) {
    }

    /// Changes or rejects an object. The object is already decoded and defaulted.
    fn mutate(&self, _request: &AdmissionRequest<'_>, _object: &mut Value, _reads: Reads<'_>) -> Result<(), Denial> {
        Ok(())
    }

    /// Validates an object that is about to be stored or deleted.
    fn validate(&self, _request: &AdmissionRequest<'_>, _object: &Value, _reads: Reads<'_>) -> Result<(), Denial> {
        Ok(())
    }

    /// Warnings about an object that would be stored, based on what was read in [`Pass::Warn`].
    fn warnings(&self, _request: &AdmissionRequest<'_>, _object: &Value, _reads: Reads<'_>) -> Vec<String> {
        Vec::new()
    }

    /// Returns annotations for the audit event, whether the object is admitted or not. The reads are the same as for
    /// `warnings`.
    fn annotations(
        &self,
        _request: &AdmissionRequest<'_>,
        _object: &Value,
        _reads: Reads<'_>,
    ) -> Vec<(String, String)> {
        Vec::new()
    }

    /// Returns the object's contributions to counters, based on the reads of [`Pass::Count`]. A write calls this method
    /// for the new and the old object. The transaction only adds the difference to the counter, so writers do not
    /// conflict. When a counter is initialized, this method is called for all objects of the kind in the namespace.
    fn counts(&self, _request: &AdmissionRequest<'_>, _object: &Value, _reads: Reads<'_>) -> Vec<CounterContribution> {
        Vec::new()
    }

    /// Returns the name of a quota discount that this object asks for. Only one object may get each discount. When the
    /// stored objects are recounted, the discount goes to the first object that asks for it. The machinery then adds
    /// that object to the reads, which tells [`Self::counts`] to apply the discount.
    fn shared_discount<'v>(&self, _request: &AdmissionRequest<'_>, _object: &'v Value) -> Option<&'v str> {
        None
    }

    /// If this counter shares its limit with a counter for another kind, returns the other counter. The limit applies
    /// to the sum of the two counters.
    fn sibling_counter(&self, _counter: &str) -> Option<KindCounter> {
        None
    }

    /// Returns the part of a terminating pod's [`Self::counts`] that has expired at the time `now`. That part stays in
    /// the stored counters until the pod is removed, so it is subtracted whenever a counter is checked or shown.
    fn expired_counts(
        &self,
        _request: &AdmissionRequest<'_>,
        _pod: &Value,
        _reads: Reads<'_>,
        _now: WallTime,
    ) -> Vec<CounterContribution> {
        Vec::new()
    }

    /// Builds the denial for an object that would exceed a limit.
    fn exceeded(
        &self,
        request: &AdmissionRequest<'_>,
        object: &Value,
        full: &[ExceededLimit],
        _reads: Reads<'_>,
    ) -> Denial {
        let names: Vec<&str> = full.iter().map(|one| one.counter.as_str()).collect();
        request.forbidden(object, format_args!("no room left: {}", names.join(", ")))
    }
}

/// Appends an item to the field `list` of the struct at `at`. The struct must exist. A missing list is created.
pub fn append_to_list_at(value: &mut Value, at: &[&str], list: &str, item: Value) {
    let Some(map) = value.path_mut(at).and_then(Value::as_map_mut) else { return };
    match map.get_mut(list) {
        Some(Value::List(items)) => items.push(item),
        _ => {
            map.insert(list, Value::List(vec![item]));
        }
    }
}
