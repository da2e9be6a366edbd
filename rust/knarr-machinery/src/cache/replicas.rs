//! Caches the results of creating pods, for the fast path in `verbs/replica`. A result is valid only during the
//! second in which it was made, because a pod contains the time of its creation.

use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use hashbrown::{DefaultHashBuilder, HashMap};
use knarr_base::{Revision, User};
use knarr_value::{Str, Value};
use parking_lot::Mutex;

/// The maximum number of cached templates. Each takes about ten times the size of its pod.
const TEMPLATES_MAX: usize = 256;

/// The inputs that determine the result of a create, except the user and the objects that admission reads.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct CreateRequest {
    pub kind_serial: u64,
    pub feature_level: u32,
    pub namespace: Str,
    pub content_type: Str,
    pub manager: Str,
    pub field_validation: Str,
    /// The body, split around the value of the first field that is called `name`. `name_len` is that value's length.
    pub body: (Bytes, Bytes),
    pub name_len: usize,
}

/// A placeholder in a template, for a value that differs between replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hole {
    Name,
    Uid,
    PackedUid,
    TokenSuffix,
}

/// Where the name of a replica comes from.
#[derive(Debug)]
pub(crate) enum Naming {
    /// From the request's body: the first field that is called `name`.
    Given,
    /// From this `generateName` prefix. The first field called `name` in the body then names something other than the
    /// pod. Its value must equal `first_name`.
    Generated { prefix: Str, first_name: Bytes },
}

/// A pod that has passed admission and validation.
#[derive(Debug)]
pub(crate) struct ReplicaTemplate {
    pub request: CreateRequest,
    pub user: Arc<User>,
    pub naming: Naming,
    /// The pod as a value, for quotas.
    pub pod: Value,
    pub stored: Bytes,
    /// Each hole with its offset in `stored`.
    pub holes: Vec<(Hole, usize)>,
    /// The keys and ranges that admission has read, as in a `ReadSet`.
    pub read_keys: Vec<(Bytes, Revision)>,
    pub read_ranges: Vec<(Bytes, Bytes, Revision)>,
}

/// What the cache knows about a request.
pub(crate) enum Lookup {
    /// This is the first such request in this second. That is the usual result for a pod that is not a replica.
    First,
    /// The same request was already seen in this second, so a template is worth making.
    Repeated,
    Found(Arc<ReplicaTemplate>),
}

#[derive(Debug, Default)]
pub(crate) struct ReplicaCache {
    hasher: DefaultHashBuilder,
    current: Mutex<CurrentSecond>,
    /// The number of creates on the fast path.
    pub count: AtomicU64,
}

#[derive(Debug, Default)]
struct CurrentSecond {
    second: i64,
    /// The requests seen in this second, by hash, each with its template if one was made.
    seen: HashMap<u64, Option<Arc<ReplicaTemplate>>>,
    templates: usize,
}

impl ReplicaCache {
    pub fn look_up(&self, request: &CreateRequest, second: i64) -> Lookup {
        let hash = self.hasher.hash_one(request);
        self.tick(second);
        let mut current = self.current.lock();
        let has_room = current.templates < TEMPLATES_MAX;
        match current.seen.get(&hash) {
            Some(Some(known)) if current.second == second && known.request == *request => {
                Lookup::Found(Arc::clone(known))
            }
            Some(_) if has_room => Lookup::Repeated,
            Some(_) => Lookup::First,
            None => {
                current.seen.insert(hash, None);
                Lookup::First
            }
        }
    }

    /// Adds or replaces a template that was made within `second`.
    pub fn put(&self, template: ReplicaTemplate, second: i64) {
        let hash = self.hasher.hash_one(&template.request);
        let mut current = self.current.lock();
        if current.second == second && current.seen.insert(hash, Some(Arc::new(template))).flatten().is_none() {
            current.templates += 1;
        }
    }

    /// Clears the cache if `second` differs from the second in which it was filled.
    pub fn tick(&self, second: i64) {
        let mut current = self.current.lock();
        if current.second != second {
            let ended = std::mem::replace(&mut *current, CurrentSecond { second, ..CurrentSecond::default() });
            drop(current);
            drop(ended); // Free the templates after releasing the lock.
        }
    }
}
