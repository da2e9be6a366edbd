//! The masters of a cluster on one etcd, and which of them leads.
//!
//! Each master has an etcd lease, and attaches a key with its name to that lease. The master that creates the key
//! `leader` becomes the leader, and the revision of that creation is its term. A master that stops revokes its lease,
//! so the others see at once that the key is gone. If a master dies, its lease expires after [`TTL_SECONDS`].
//!
//! ```text
//!   register --> follow <-- key exists ---  try to create the key  <--- the key is deleted
//!                  ^                              |
//!                  '------- lease lost ------ lead (term = creation revision)
//! ```
//!
//! A deposed leader cannot write, whatever its clock says, because each of its writes compares the term.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use knarr_store::StoreError;
use tokio::time::{Instant, sleep};

use crate::api::{Client, LeaseGrantRequest, LeaseRequest, RangeRequest, RequestOp, TxnRequest};
use crate::client::{CallError, revision_of};
use crate::group::Group;
use crate::preflight::encode_marker;
use crate::shared::Shared;

/// How long a dead master keeps the leadership. etcd checks twice a second for leases that have ended.
const TTL_SECONDS: i64 = 3;
const TTL: Duration = Duration::from_secs(TTL_SECONDS.unsigned_abs());
const RENEW_INTERVAL: Duration = Duration::from_millis(750);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

impl Shared {
    /// Registers this master. First revokes any lease that a killed process of this master left behind, so that the
    /// master can lead at once.
    pub async fn register(&self) -> Result<(), CallError> {
        let key = self.layout.master_key(&self.options.name);
        let request = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        let before = self.client.range(RESPONSE_TIMEOUT, request).await?.kvs.into_iter().next();
        if let Some(before) = before.filter(|before| before.lease != 0) {
            self.revoke_master_lease(before.lease).await;
        }
        let request = LeaseGrantRequest { ttl: TTL_SECONDS, id: 0 };
        let call = |client: Client| client.lease_grant(request);
        let lease = self.client.write(call).await?.id;
        let value = encode_marker(&self.options.address, self.options.level);
        self.client.txn(TxnRequest::unconditional(vec![RequestOp::put(key, value, lease)])).await?;
        self.update_group(|group| {
            group.lease = lease;
            group.serves = true;
        });
        Ok(())
    }

    /// Changes the group's state and publishes the result.
    pub fn update_group(&self, change: impl FnOnce(&mut Group)) {
        change(&mut self.group.lock());
        self.publish_status();
    }

    async fn revoke_master_lease(&self, id: i64) {
        let request = LeaseRequest { id };
        let call = |client: Client| client.lease_revoke(request);
        let _ = self.client.write(call).await; // if this call fails, the lease expires anyway
    }

    /// Gives up this master's registration and leadership by revoking its lease.
    pub async fn resign(&self) {
        let lease = {
            let mut group = self.group.lock();
            group.is_stopping = true;
            std::mem::take(&mut group.lease)
        };
        self.publish_status();
        if lease != 0 {
            self.revoke_master_lease(lease).await;
        }
    }

    /// Gives up the leadership but not the registration, so that this master still serves.
    pub async fn step_down(&self) {
        let led = {
            let mut group = self.group.lock();
            group.has_stepped_down = true;
            group.leader.clone().filter(|(name, _)| *name == self.options.name && group.masters.len() > 1)
        };
        let Some((_, term)) = led else { return };
        let key = self.layout.leader_key();
        let request = TxnRequest::if_created_at(key.clone(), term.0, RequestOp::delete(key, Bytes::new()));
        let _ = self.client.txn(request).await; // if this call fails, this master leads until it resigns
    }

    /// Renews this master's lease and campaigns whenever there is no leader, until the store closes.
    pub async fn run_elections(self: Arc<Self>) {
        let (mut renewed, mut leader_seen) = (Instant::now(), Instant::now());
        while self.is_open() {
            self.reconcile_read_lease().await;
            let (lease, stops) = {
                let group = self.group.lock();
                (group.lease, group.is_stopping)
            };
            if stops {
                return;
            }
            let asked = Instant::now();
            if lease == 0 {
                if self.register().await.is_ok() {
                    renewed = asked;
                }
            } else {
                match self.renew_master_lease(lease).await {
                    Ok(()) => renewed = asked,
                    Err(StoreError::LeaseNotFound { .. }) => {
                        tracing::warn!("this master's lease in etcd has expired");
                        self.update_group(|group| group.lease = 0);
                        continue; // register again at once, so that the other masters know that this one is back
                    }
                    Err(_) if renewed.elapsed() > TTL => self.update_group(|group| group.lease = 0),
                    Err(_) => {}
                }
            }
            if self.group.lock().leader.is_some() {
                leader_seen = Instant::now();
            }
            self.campaign(leader_seen.elapsed()).await;
            tokio::select! {
                () = sleep(RENEW_INTERVAL) => {}
                () = self.group_changed.notified() => {}
            }
        }
    }

    /// Creates the leader's key, unless it exists. If this master has stepped down, it waits until the cluster has had
    /// no leader for `TTL`, so that another master can win.
    async fn campaign(&self, leaderless: Duration) {
        let lease = {
            let group = self.group.lock();
            let yields = group.has_stepped_down && group.masters.len() > 1 && leaderless < TTL;
            if group.leader.is_some() || yields { 0 } else { group.lease }
        };
        if lease == 0 {
            return;
        }
        let key = self.layout.leader_key();
        let name = Bytes::copy_from_slice(self.options.name.as_bytes());
        let request = TxnRequest::if_created_at(key.clone(), 0, RequestOp::put(key, name, lease));
        tracing::debug!("election started");
        // Ignore whether the transaction succeeded: the watch reports the winner.
        if let Ok(answer) = self.client.txn(request).await {
            self.request_progress(revision_of(answer.header.as_ref()));
        }
    }
}
