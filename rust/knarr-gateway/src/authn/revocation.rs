//! Credentials that stop working before they expire: those of a retired CA or token key, and those of a removed host.
//!
//! A host's certificates contain the host's name and join time. The Secret `kube-system/knarr-host-NAME` holds a
//! `valid-from` time, and credentials for that name with an earlier time are revoked. `valid-from` moves forward when
//! the host is removed, and when another host joins under the same name.
//!
//! ```text
//!  joins at 100       is removed at 200      another host joins at 300
//!  valid-from 100     valid-from 201         valid-from 300
//!  "node-1:100" ok    "node-1:100" revoked   "node-1:100" revoked, "node-1:300" ok
//! ```
//! A credential refers to two shared atomics: its issuer's state and its host's `valid-from` time. So a request can be
//! checked without a lock.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use knarr_base::Revision;
use knarr_store::{Change, KeySpace, Record, Sink, Store, StoreError};
use knarr_value::stored;
use parking_lot::Mutex;
use tokio::sync::watch;

const PREFIX: &[u8] = b"core/secrets/kube-system/knarr-host-";
/// The exclusive end of the key range of [`PREFIX`].
const PREFIX_END: &[u8] = b"core/secrets/kube-system/knarr-host.";

/// Whether a CA or a token key is still trusted. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct Issuer(Arc<AtomicBool>);

impl Issuer {
    pub(crate) fn retire(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The host that a credential was given to.
#[derive(Clone, Debug)]
pub struct HostIdentity {
    /// When the host joined or the token was issued, in seconds since the epoch.
    since: i64,
    valid_from: Arc<AtomicI64>,
}

/// The issuer and holder of a verified certificate or token. Either can be revoked.
#[derive(Clone, Debug)]
pub struct Credential {
    pub issuer: Issuer,
    pub holder: Option<HostIdentity>,
}

impl Credential {
    pub fn is_revoked(&self) -> bool {
        self.issuer.is_retired() || self.is_host_revoked()
    }

    pub(crate) fn is_host_revoked(&self) -> bool {
        self.holder.as_ref().is_some_and(|holder| holder.since < holder.valid_from.load(Ordering::Relaxed))
    }

    /// Whether revoking `other` also revokes this credential.
    pub(crate) fn is_revoked_with(&self, other: &Self) -> bool {
        let is_earlier = |theirs: &HostIdentity| {
            let ours = self.holder.as_ref();
            ours.is_some_and(|ours| Arc::ptr_eq(&ours.valid_from, &theirs.valid_from) && ours.since <= theirs.since)
        };
        Arc::ptr_eq(&self.issuer.0, &other.issuer.0) && other.holder.as_ref().is_none_or(is_earlier)
    }
}

/// The time from which each host's credentials are valid.
#[derive(Debug, Default)]
pub struct Revocations {
    hosts: Mutex<HashMap<String, Arc<AtomicI64>>>,
    changed: watch::Sender<()>,
}

impl Revocations {
    /// Loads the hosts' Secrets and subscribes to their changes. Call this before anything is written.
    pub fn sync_from_store(self: &Arc<Self>, store: &dyn Store) -> Result<(), StoreError> {
        store.subscribe(self.clone());
        let (page, _) = store.range(KeySpace::Cluster, PREFIX, PREFIX_END, None, 0)?;
        for (name, time) in page.records.iter().filter_map(|(key, record)| parse_host_secret(key, Some(record))) {
            // Keep the maximum, because a concurrent change may already have set a later time.
            self.valid_from(name).fetch_max(time, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Revokes the credentials issued to `host` before `valid_from` (seconds since the epoch).
    pub fn set_valid_from(&self, host: &str, valid_from: i64) {
        if self.valid_from(host).swap(valid_from, Ordering::Relaxed) < valid_from {
            self.notify_listeners();
        }
    }

    /// Returns the holder of a credential that was issued to `host` at the time `since`.
    pub fn holder(&self, host: &str, since: i64) -> HostIdentity {
        HostIdentity { since, valid_from: self.valid_from(host) }
    }

    /// Tells the listeners to check their open connections.
    pub(crate) fn notify_listeners(&self) {
        self.changed.send_replace(());
    }

    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    fn valid_from(&self, host: &str) -> Arc<AtomicI64> {
        self.hosts.lock().entry(host.to_owned()).or_default().clone()
    }
}

/// Returns a host Secret's host name and `valid-from` time. The time is 0 if it is missing or the Secret is deleted.
fn parse_host_secret<'a>(key: &'a [u8], record: Option<&Arc<Record>>) -> Option<(&'a str, i64)> {
    let name = std::str::from_utf8(key.strip_prefix(PREFIX)?).ok()?;
    let time = record.and_then(|record| {
        let secret = stored::to_value(&record.value, record.mod_revision).ok()?;
        let text = BASE64.decode(secret.str_at(&["data", "valid-from"])).ok()?;
        std::str::from_utf8(&text).ok()?.parse().ok()
    });
    Some((name, time.unwrap_or(0)))
}

impl Sink for Revocations {
    fn changes(&self, space: KeySpace, _revision: Revision, changes: &[Change]) {
        if space == KeySpace::Cluster {
            for (name, time) in
                changes.iter().filter_map(|change| parse_host_secret(&change.key, change.record.as_ref()))
            {
                self.set_valid_from(name, time);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_earlier_credentials_of_the_same_host_are_revoked() {
        let (revocations, issuer) = (Revocations::default(), Issuer::default());
        let of = |host, since| Credential { issuer: issuer.clone(), holder: Some(revocations.holder(host, since)) };
        let all = [of("a", 100), of("a", 300), of("b", 100), Credential { issuer: issuer.clone(), holder: None }];
        revocations.set_valid_from("a", 300);
        assert_eq!(all.each_ref().map(Credential::is_revoked), [true, false, false, false]);
        assert_eq!(all.each_ref().map(|other| all[0].is_revoked_with(other)), [true, true, false, true]);
        assert!(!all[1].is_revoked_with(&all[0]));
        issuer.retire();
        assert!(all.iter().all(Credential::is_revoked));
    }
}
