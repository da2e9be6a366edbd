//! Updates the authorizer from the store when a role or binding changes, and when a pod is bound to a node or deleted.

use std::sync::{Arc, LazyLock};

use knarr_authz::{Authorizer, RbacKind};
use knarr_base::Revision;
use knarr_store::{Change, KeySpace, Record, Sink, Store, StoreError, load_records};
use knarr_value::stored;
use memchr::memmem::Finder;

use crate::authz::epochs::{Cause, Epochs};

const PODS: &[u8] = b"core/pods/";
/// PersistentVolumes and their claims.
const VOLUMES: &[u8] = b"core/persistentvolume";
const RBAC: &[u8] = b"rbac.authorization.k8s.io/";
const RBAC_END: &[u8] = b"rbac.authorization.k8s.io0";

/// Forwards store changes to the authorizer.
pub struct AuthzFeed {
    authorizer: Arc<Authorizer>,
    epochs: Arc<Epochs>,
}

/// Splits the `PLURAL/NAMESPACE/NAME` that follows a key's group.
fn split_key(key: &[u8]) -> Option<(&str, &str, &str)> {
    let mut parts = std::str::from_utf8(key).ok()?.split('/').skip(1);
    Some((parts.next()?, parts.next()?, parts.next()?))
}

/// Reads a pod's `spec.nodeName` from the record's header, without parsing the object.
fn node_of(record: Option<&Arc<Record>>) -> Option<String> {
    let stored = stored::decode(&record?.value).ok()?;
    stored.field("spec.nodeName").filter(|node| !node.is_empty()).map(str::to_owned)
}

/// Whether the pod has ephemeral containers or claim statuses. These fields can add references to other objects after
/// the pod is bound.
fn may_gain_references(pod: &Record) -> bool {
    // The second pattern matches both `resourceClaimStatuses` and `extendedResourceClaimStatus`.
    static FIELDS: LazyLock<[Finder<'static>; 2]> =
        LazyLock::new(|| [Finder::new("\"ephemeralContainers\""), Finder::new("sourceClaimStatus")]);
    FIELDS.iter().any(|field| field.find(&pod.value).is_some())
}

impl AuthzFeed {
    /// Subscribes to the store, then loads the existing roles and bindings. The watch hub must subscribe first, because
    /// the authorizer reads a node's pods from the hub's index.
    pub fn start(store: &Arc<dyn Store>, authorizer: Arc<Authorizer>) -> Result<Arc<Epochs>, StoreError> {
        let feed = Arc::new(Self { authorizer, epochs: Arc::default() });
        store.subscribe(feed.clone());
        load_records(&**store, (RBAC, RBAC_END), |key, record| feed.apply_change(key, record, None))?;
        Ok(feed.epochs.clone())
    }

    fn apply_change(&self, key: &[u8], record: Option<&Arc<Record>>, previous: Option<&Arc<Record>>) {
        if key.starts_with(PODS) {
            let (before, now) = (node_of(previous), node_of(record));
            if before != now || record.is_some_and(|record| may_gain_references(record)) {
                for node in [before, now].into_iter().flatten() {
                    self.authorizer.invalidate_node(&node);
                    self.epochs.advance(Cause::Node(&node));
                }
            }
        } else if key.starts_with(VOLUMES) && previous.is_some() {
            self.epochs.advance(Cause::Volumes);
        } else if key.starts_with(RBAC)
            && let Some((plural, namespace, name)) = split_key(key)
            && let Some(kind) = RbacKind::from_plural(plural)
        {
            let object = record.and_then(|record| stored::to_value(&record.value, record.mod_revision).ok());
            self.authorizer.apply(kind, namespace, name, object.as_ref());
            self.epochs.advance(Cause::Roles(namespace));
        }
    }
}

impl Sink for AuthzFeed {
    fn changes(&self, space: KeySpace, _revision: Revision, changes: &[Change]) {
        if space == KeySpace::Cluster {
            for change in changes {
                self.apply_change(&change.key, change.record.as_ref(), change.previous.as_ref());
            }
        }
    }
}
