//! Sends calls to etcd, and fails over to the next member if one does not respond.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use knarr_base::Revision;
use knarr_store::{Record, StoreError};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Code, ConnectError, Request, Status};

use crate::api::{
    Client, CompactionRequest, KeyValue, RangeRequest, RangeResponse, ResponseHeader, TxnRequest, TxnResponse,
};
use crate::error::{error_chain, tls_failure};

/// The timeout of a read at one member. A slower member is overloaded or cut off.
const READ_TIMEOUT: Duration = Duration::from_millis(1500);
/// The timeout of a write, just above etcd's own 7 s.
const WRITE_TIMEOUT: Duration = Duration::from_secs(8);
/// The pause after all members have been tried.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
const TLS_WARNING_INTERVAL: Duration = Duration::from_secs(60);
const NO_SPACE: &str = "database space exceeded";

/// A client for the configured members of etcd.
pub struct FailoverClient {
    members: Vec<(String, Channel)>,
    /// The index of the member in use.
    current: AtomicUsize,
    /// Whether the last transaction or lease was rejected for lack of space.
    is_full: AtomicBool,
    /// When a rejected certificate was last logged.
    tls_warned_at: Mutex<Option<Instant>>,
}

/// Why a call failed.
#[derive(Debug)]
pub enum CallError {
    /// No member accepted the call, so it had no effect.
    Unanswered,
    /// The call may have been executed.
    Unknown,
    /// etcd rejected the call.
    Refused(Status),
}

impl From<CallError> for StoreError {
    fn from(failure: CallError) -> Self {
        match failure {
            CallError::Unanswered => Self::NoLeader,
            CallError::Unknown => Self::OutcomeUnknown,
            CallError::Refused(status) => to_store_error(&status),
        }
    }
}

/// Converts an etcd error by its text, because many errors share one code (etcd `rpctypes/error.go`).
pub fn to_store_error(status: &Status) -> StoreError {
    let text = status.message();
    let says = |part: &str| text.contains(part);
    if says(NO_SPACE) {
        // Do not report `QuotaExceeded`, which promises that deletions still work. Our deletions also write a marker
        // key, so a full etcd rejects them.
        StoreError::External { message: text.to_owned() }
    } else if says("request is too large") || status.code() == Code::ResourceExhausted {
        StoreError::TooLarge { bytes: 0, bytes_max: 0 } // the caller knows the size
    } else if says("requested lease not found") {
        StoreError::LeaseNotFound { lease: 0 }
    } else if says("lease already exists") {
        StoreError::LeaseExists { lease: 0 }
    } else if says("has been compacted") {
        StoreError::Compacted { requested: Revision(0), compacted: Revision(0) }
    } else {
        StoreError::External { message: text.to_owned() }
    }
}

/// Whether etcd denied permission. Also checks the error text, because some releases omit the status code for
/// maintenance calls.
pub fn is_permission_denied(status: &Status) -> bool {
    status.code() == Code::PermissionDenied || status.message().ends_with(": permission denied")
}

/// Whether a failed call can be retried.
enum FailureKind {
    /// The call was not sent or not executed.
    Retryable,
    Unknown,
    Refused,
}

fn classify_call_failure(status: &Status) -> FailureKind {
    if error_chain(status).any(|error| error.is::<ConnectError>()) {
        return FailureKind::Retryable;
    }
    let text = status.message();
    match status.code() {
        Code::Unavailable if text.contains("no leader") => FailureKind::Retryable,
        Code::ResourceExhausted if text.contains("too many requests") => FailureKind::Retryable,
        Code::Unavailable | Code::Cancelled | Code::Unknown | Code::DeadlineExceeded | Code::Internal => {
            FailureKind::Unknown
        }
        _ => FailureKind::Refused,
    }
}

/// Wraps a message so that a member without a leader rejects it at once.
pub fn require_leader<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
    request
}

/// Converts etcd's key-value pair to a record.
pub fn to_record(kv: KeyValue) -> Record {
    Record {
        value: kv.value.into(),
        create_revision: Revision(kv.create_revision.cast_unsigned()),
        mod_revision: Revision(kv.mod_revision.cast_unsigned()),
        version: kv.version.cast_unsigned(),
        lease: kv.lease.cast_unsigned(),
    }
}

pub fn revision_of(header: Option<&ResponseHeader>) -> Revision {
    Revision(header.map_or(0, |header| header.revision.cast_unsigned()))
}

impl FailoverClient {
    pub fn new(members: Vec<(String, Channel)>) -> Self {
        Self { members, current: AtomicUsize::new(0), is_full: AtomicBool::new(false), tls_warned_at: Mutex::new(None) }
    }

    pub fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    fn warn_about_tls(&self, member: usize, status: &Status) {
        let mut warned_at = self.tls_warned_at.lock();
        if warned_at.is_none_or(|at| at.elapsed() > TLS_WARNING_INTERVAL)
            && let Some(error) = tls_failure(&self.members[member].0, status)
        {
            *warned_at = Some(Instant::now());
            tracing::warn!(%error, "cannot connect to etcd");
        }
    }

    /// All members, with their addresses.
    pub fn members(&self) -> &[(String, Channel)] {
        &self.members
    }

    /// The index and channel of the member in use.
    pub fn current_member(&self) -> (usize, Channel) {
        let at = self.current.load(Ordering::Relaxed) % self.members.len();
        (at, self.members[at].1.clone())
    }

    /// Switches to the next member, if member `failed` is still in use.
    pub fn fail_over(&self, failed: usize) {
        let next = (failed + 1) % self.members.len();
        let _ = self.current.compare_exchange(failed, next, Ordering::Relaxed, Ordering::Relaxed);
        tracing::debug!(address = self.members[failed].0, "call to etcd failed");
    }

    /// Runs an idempotent call, and retries it at one member after the other for up to `limit`.
    pub async fn read<T, F: Future<Output = Result<T, Status>>>(
        &self,
        limit: Duration,
        call: impl Fn(Client) -> F,
    ) -> Result<T, CallError> {
        self.read_with_attempt_timeout(limit, READ_TIMEOUT.min(limit), call).await
    }

    /// Like `read`, but `attempt` sets the timeout for each member.
    pub async fn read_with_attempt_timeout<T, F: Future<Output = Result<T, Status>>>(
        &self,
        limit: Duration,
        attempt: Duration,
        call: impl Fn(Client) -> F,
    ) -> Result<T, CallError> {
        let end = Instant::now() + limit;
        let mut tried = 0;
        loop {
            let (at, channel) = self.current_member();
            match timeout(attempt, call(Client::new(channel))).await {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(status)) if matches!(classify_call_failure(&status), FailureKind::Refused) => {
                    return Err(CallError::Refused(status));
                }
                Ok(Err(status)) => {
                    self.warn_about_tls(at, &status);
                    self.fail_over(at);
                }
                Err(_) => self.fail_over(at),
            }
            tried += 1;
            if Instant::now() >= end {
                return Err(CallError::Unanswered);
            }
            if tried % self.members.len() == 0 {
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Runs a call at most once: it is retried only if it certainly was not executed.
    pub async fn write<T, F: Future<Output = Result<T, Status>>>(
        &self,
        call: impl Fn(Client) -> F,
    ) -> Result<T, CallError> {
        for _ in 0..self.members.len() {
            let (at, channel) = self.current_member();
            let status = match timeout(WRITE_TIMEOUT, call(Client::new(channel))).await {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(status)) => status,
                Err(_) => {
                    self.fail_over(at);
                    return Err(CallError::Unknown);
                }
            };
            match classify_call_failure(&status) {
                FailureKind::Refused => {
                    self.is_full.fetch_or(status.message().contains(NO_SPACE), Ordering::Relaxed);
                    return Err(CallError::Refused(status));
                }
                FailureKind::Unknown => {
                    self.fail_over(at);
                    return Err(CallError::Unknown);
                }
                FailureKind::Retryable => self.fail_over(at),
            }
        }
        Err(CallError::Unanswered)
    }

    pub async fn range(&self, limit: Duration, request: RangeRequest) -> Result<RangeResponse, CallError> {
        self.read(limit, |client| client.range(require_leader(request.clone()))).await
    }

    pub async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, CallError> {
        let response = self.write(|client| client.txn(require_leader(request.clone()))).await?;
        self.is_full.store(false, Ordering::Relaxed);
        Ok(response)
    }

    pub async fn compact(&self, limit: Duration, revision: Revision) -> Result<(), CallError> {
        let request = CompactionRequest { revision: revision.0.cast_signed() };
        let call = |client: Client| client.compact(request);
        match self.read(limit, call).await {
            // Another client has already compacted this revision.
            Err(CallError::Refused(status)) if matches!(to_store_error(&status), StoreError::Compacted { .. }) => {
                Ok(())
            }
            done => done,
        }
    }
}
