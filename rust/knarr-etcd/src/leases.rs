//! Leases. etcd keeps them, and deletes their keys when they end.

use std::time::Duration;

use bytes::Bytes;
use knarr_base::limits::LEASE_SECONDS_MAX;
use knarr_store::{KeySpace, Lease, StoreError};

use crate::api::{Client, LeaseGrantRequest, LeaseRequest, LeaseResponse, LeaseTimeToLiveRequest};
use crate::client::{CallError, revision_of};
use crate::layout::KeyKind;
use crate::shared::Shared;

/// How long a lease call may take, including retries at other members.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Converts a failure and adds the lease's id, which etcd's errors lack.
fn lease_error(lease: u64, failure: CallError) -> StoreError {
    match failure.into() {
        StoreError::LeaseNotFound { .. } => StoreError::LeaseNotFound { lease },
        StoreError::LeaseExists { .. } => StoreError::LeaseExists { lease },
        other => other,
    }
}

impl Shared {
    pub async fn lease_grant(&self, lease: u64, seconds: i64) -> Result<(), StoreError> {
        if !(1..=LEASE_SECONDS_MAX).contains(&seconds) {
            return Err(StoreError::LeaseTooLong { seconds });
        }
        let id = i64::try_from(lease).unwrap_or(0);
        if id == 0 {
            return Err(StoreError::LeaseExists { lease }); // for 0, etcd would choose an id itself
        }
        let request = LeaseGrantRequest { ttl: seconds, id };
        let call = |client: Client| client.lease_grant(request);
        self.client.write(call).await.map(|_| ()).map_err(|failure| lease_error(lease, failure))
    }

    pub async fn lease_revoke(&self, lease: u64) -> Result<(), StoreError> {
        let request = LeaseRequest { id: lease.cast_signed() };
        let call = |client: Client| client.lease_revoke(request);
        let answer = self.client.write(call).await.map_err(|failure| lease_error(lease, failure))?;
        let revision = revision_of(answer.header.as_ref());
        self.request_progress(revision);
        if self.progress.wait_for(revision).await { Ok(()) } else { Err(StoreError::Closed) }
    }

    pub async fn keep_alive(&self, lease: u64) -> Result<LeaseResponse, StoreError> {
        let request = LeaseRequest { id: lease.cast_signed() };
        let call = |client: Client| async move {
            client.lease_keep_alive(tokio_stream::once(request)).await?.into_inner().message().await
        };
        let answer = self.client.read(RESPONSE_TIMEOUT, call).await.map_err(|failure| lease_error(lease, failure))?;
        answer.filter(|answer| answer.ttl > 0).ok_or(StoreError::LeaseNotFound { lease })
    }

    /// A lease with its keys, and its remaining seconds.
    pub async fn lease(&self, lease: u64) -> Result<(Lease, u64), StoreError> {
        let request = LeaseTimeToLiveRequest { id: lease.cast_signed(), keys: true };
        let call = |client: Client| client.lease_time_to_live(request);
        let answer = self.client.read(RESPONSE_TIMEOUT, call).await.map_err(|failure| lease_error(lease, failure))?;
        if answer.ttl < 0 {
            return Err(StoreError::LeaseNotFound { lease });
        }
        let own = |key: Vec<u8>| -> Option<(KeySpace, Bytes)> {
            if let KeyKind::Record(space, key) = self.layout.classify(&key) { Some((space, key)) } else { None }
        };
        let keys = answer.keys.into_iter().filter_map(own).collect();
        Ok((Lease { seconds: answer.granted_ttl, keys }, answer.ttl.cast_unsigned()))
    }
}
