//! Reads many keys in pages, and adapts the page size to the size of the objects and the speed of the network. etcd
//! limits a page only by its number of keys, so pages with the same limit may have 1 MB or 5 GB.

use std::time::Duration;

use tokio::time::Instant;
use tonic::Code;

use crate::api::{Client, RangeRequest, RangeResponse};
use crate::client::{CallError, FailoverClient, require_leader};

/// The maximum number of keys per read. etcd counts all remaining keys for each read, so small pages are expensive.
const KEYS_MAX: i64 = 5_000;
/// The initial timeout for reading a page. The timeout doubles after each failure.
const TIMEOUT_MIN: Duration = Duration::from_secs(2);
const TIMEOUT_MAX: Duration = Duration::from_secs(20);

/// Reads a key range in pages, and adapts their size and timeout to etcd's speed.
pub struct Pager {
    keys: i64,
    timeout: Duration,
}

impl Pager {
    pub fn new() -> Self {
        Self { keys: KEYS_MAX, timeout: TIMEOUT_MIN }
    }

    /// Reads the first keys of a range. Errors: etcd rejects the request, or not even one key arrives in time.
    pub async fn read(&mut self, client: &FailoverClient, range: RangeRequest) -> Result<RangeResponse, CallError> {
        loop {
            let (started, limit) = (Instant::now(), self.keys);
            let call = |member: Client| member.range(require_leader(RangeRequest { limit, ..range.clone() }));
            match client.read_with_attempt_timeout(self.timeout, self.timeout, call).await {
                Ok(page) => {
                    self.grow_if_fast(started.elapsed());
                    return Ok(page);
                }
                Err(CallError::Unanswered) if limit > 1 => self.shrink(),
                // The page is larger than a gRPC message can be.
                Err(CallError::Refused(status)) if limit > 1 && status.code() == Code::ResourceExhausted => {
                    self.shrink()
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    fn shrink(&mut self) {
        self.keys = (self.keys / 8).max(1);
        self.timeout = (self.timeout * 2).min(TIMEOUT_MAX);
    }

    fn grow_if_fast(&mut self, took: Duration) {
        if took < self.timeout / 4 {
            self.keys = (self.keys * 2).min(KEYS_MAX);
        }
    }
}
