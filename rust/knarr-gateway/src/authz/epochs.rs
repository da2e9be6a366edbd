//! Tells cheaply whether a user may have lost a right. A feed asks before each event, and authorizes a subscription
//! again only if the answer is yes.

use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU32, Ordering};

use foldhash::fast::FixedState;

/// The number of counters that all causes share. If two causes have the same counter, a check is only repeated.
const STRIPES: usize = 1 << 16;

/// Something whose change can withdraw rights. A tenant's changes concern only the subscriptions that depend on them.
#[derive(Clone, Copy, Hash)]
pub enum Cause<'a> {
    /// The pods of this node.
    Node(&'a str),
    /// The roles and bindings of this namespace, or with "" of the cluster.
    Roles(&'a str),
    /// PersistentVolumes and their claims, which give a node the Secrets of its CSI volumes.
    Volumes,
}

impl Cause<'_> {
    fn stripe(self) -> u16 {
        FixedState::default().hash_one(self) as u16
    }
}

/// The counters on which one subscription's rights depend.
#[derive(Clone, Copy)]
pub struct Dependencies([u16; 4]);

impl Dependencies {
    /// For a request of this user, after impersonation. `namespace` is empty for all namespaces.
    pub fn of(user: &str, resource: &str, namespace: &str) -> Self {
        let cluster = Cause::Roles("");
        let account = user.strip_prefix("system:serviceaccount:").and_then(|rest| rest.split_once(':'));
        let of_user = match (user.strip_prefix("system:node:"), account) {
            (Some(node), _) => Cause::Node(node),
            // A role in the account's namespace may be what allows its impersonation.
            (_, Some((namespace, _))) => Cause::Roles(namespace),
            _ => cluster,
        };
        let of_resource = if resource == "secrets" { Cause::Volumes } else { cluster };
        Self([cluster, Cause::Roles(namespace), of_user, of_resource].map(Cause::stripe))
    }
}

/// Counts the changes that can withdraw rights.
pub struct Epochs(Box<[AtomicU32]>);

impl Default for Epochs {
    fn default() -> Self {
        Self((0..STRIPES).map(|_| AtomicU32::new(0)).collect())
    }
}

impl Epochs {
    /// Records a change. Call it *after* the authorizer has learned of the change.
    pub fn advance(&self, cause: Cause<'_>) {
        self.0[usize::from(cause.stripe())].fetch_add(1, Ordering::Release);
    }

    /// A number that changes whenever the rights may have changed. Read it *before* authorizing.
    pub fn current(&self, dependencies: Dependencies) -> u32 {
        let counts = dependencies.0.map(|stripe| self.0[usize::from(stripe)].load(Ordering::Acquire));
        counts.into_iter().fold(0, u32::wrapping_add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_concerns_only_the_subscriptions_that_depend_on_it() {
        let subscriptions = [
            Dependencies::of("system:kube-proxy", "services", ""),
            Dependencies::of("system:node:a", "configmaps", "shop"),
            Dependencies::of("system:node:b", "secrets", "bank"),
            Dependencies::of("system:serviceaccount:shop:x", "pods", ""),
        ];
        let concerned = |cause| {
            let epochs = Epochs::default();
            epochs.advance(cause);
            subscriptions.map(|each| u8::from(epochs.current(each) > 0))
        };
        let causes = [Cause::Roles(""), Cause::Roles("shop"), Cause::Node("a"), Cause::Volumes];
        assert_eq!(causes.map(concerned), [[1, 1, 1, 1], [0, 1, 0, 1], [0, 1, 0, 0], [0, 0, 1, 0]]);
    }
}
