//! Special treatment of a kind's objects when they are written or deleted, beyond what a declaration can express.
//!
//! The machinery calls the [`Behavior`] of a kind, if it has one, and contains no names of kinds. The implementations
//! are in knarr-kinds, with the other code of their kind.

use std::collections::BTreeSet;
use std::sync::Arc;

use knarr_base::WallTime;
use knarr_value::{Str, TypeTable, Value};

use crate::error::FieldError;

/// Read access to cluster-wide allocations (addresses, ports, ranges). Each is a key held by at most one object.
pub trait Cluster {
    /// Returns the holder of a key, if this server knows of one. The transaction verifies the answer.
    fn holder(&self, key: &str) -> Option<String>;
    /// Lists the reserved keys that start with `prefix`. The prefix is stripped from the results.
    fn reserved_keys(&self, prefix: &str) -> Vec<String>;
    /// Returns this server's possibly stale copy of a cluster-scoped object of the core group.
    fn object(&self, plural: &str, name: &str) -> Option<Arc<Value>>;
    /// Returns some labels of a cluster-scoped core object; `keys` selects them. The server reads the labels from the
    /// record's header, without parsing the object.
    fn labels(&self, plural: &str, name: &str, keys: &[&str]) -> Vec<(Str, Str)> {
        let Some(object) = self.object(plural, name) else { return Vec::new() };
        let find = |key: &str| Some((key.into(), object.path(&["metadata", "labels", key])?.as_str()?.into()));
        keys.iter().copied().filter_map(find).collect()
    }
    fn random(&self) -> u64;
}

/// The keys that a write reserves and releases. The keys and the object are written in one transaction, so they always
/// agree. If another writer takes a key first, the write is retried.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllocationChanges {
    /// The name of the object that holds the keys.
    pub holder: String,
    pub take: BTreeSet<String>,
    pub release: BTreeSet<String>,
    /// Counters that the write adds to. If a counter would exceed its maximum, the write is evaluated again.
    pub counts: Vec<crate::admission::CounterContribution>,
}

/// Why a write is refused; the machinery creates the Status.
#[derive(Clone, Debug, PartialEq)]
pub enum Refusal {
    Invalid(Vec<FieldError>),
    BadRequest(String),
    /// The write conflicts with the object's current state.
    Conflict(String),
    /// The request's precondition names a different object, or a different version of this one.
    Precondition(String),
    /// An internal error (500) with exactly this message.
    Internal(String),
    /// An internal error (500) whose message gets the prefix "Internal error occurred".
    Failed(String),
}

/// The options of a deletion.
#[derive(Clone, Copy, Debug)]
pub struct Deletion<'a> {
    pub orphan_dependents: Option<bool>,
    pub propagation_policy: Option<&'a str>,
    pub now: WallTime,
}

/// The action to take on a delete request.
#[derive(Clone, Debug, PartialEq)]
pub enum DeleteAction {
    /// Do nothing: the object is already being deleted.
    Leave,
    Remove,
    /// Store this terminating object, and remove it once its finalizers are gone.
    Mark(Value),
}

/// Kind-specific hooks for writing and deleting objects.
pub trait Behavior: Send + Sync {
    /// Fills in values that come from the clock or from other objects. It runs after the mutating plugins and before
    /// webhooks. When a subresource is created, `new` is the request's body.
    fn mutate(
        &self,
        _cluster: &dyn Cluster,
        _new: &mut Value,
        _old: Option<&Value>,
        _subresource: &str,
        _now: WallTime,
    ) {
    }

    /// Allocates the cluster-wide values that an object needs. `old` is the stored object on an update. `subresource`
    /// is empty for a write to the object itself.
    fn allocate(
        &self,
        _cluster: &dyn Cluster,
        _new: &mut Value,
        _old: Option<&Value>,
        _subresource: &str,
    ) -> Result<AllocationChanges, Refusal> {
        Ok(AllocationChanges::default())
    }

    /// Returns the allocation keys to release when the object is deleted.
    fn release(&self, _cluster: &dyn Cluster, _object: &Value) -> AllocationChanges {
        AllocationChanges::default()
    }

    /// Whether objects report counters in their status ([`crate::admission::CounterContribution`]).
    fn reports_counters(&self) -> bool {
        false
    }

    /// The names of the counters that an object reports in its status.
    fn counters(&self, _object: &Value) -> Vec<String> {
        Vec::new()
    }

    /// The counters among [`Self::counters`] that can become wrong even if none of the counted objects is written. All
    /// of these counters count the same kind.
    fn drifting_counters(&self, _object: &Value) -> Vec<crate::admission::KindCounter> {
        Vec::new()
    }

    /// Writes counter values into an object. The values are given in the order of [`Self::counters`].
    fn report_counters(&self, _object: &mut Value, _counters: &[i64]) {}

    /// Returns the index of the object that a list's table output marks as the default. The objects are decoded lazily.
    fn default_position(&self, _objects: &mut dyn Iterator<Item = Value>) -> Option<usize> {
        None
    }

    /// Returns the grace period in seconds, given the one the client `asked` for. None means delete immediately.
    fn grace_seconds(&self, _object: &Value, _asked: Option<i64>) -> Option<i64> {
        None
    }

    /// Whether anything other than `metadata.finalizers` blocks the removal of a terminating object.
    fn is_held(&self, _object: &Value) -> bool {
        false
    }

    /// Decides how to delete an object. None selects the standard behavior.
    fn delete(&self, _object: &Value, _deletion: &Deletion<'_>) -> Option<DeleteAction> {
        None
    }

    /// Changes an object when one of its subresources is created. `body` is the decoded request.
    fn create_subresource(
        &self,
        subresource: &str,
        _body: &Value,
        _object: &mut Value,
        _types: &TypeTable,
        _now: WallTime,
    ) -> Result<(), Refusal> {
        Err(Refusal::Failed(format!("nothing is known of creating {subresource}")))
    }
}
