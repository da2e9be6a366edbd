//! Sends a client's requests to the master that its pair has chosen for them.
//!
//! A request that fails or takes long has its master checked. A request at a master that is known to be lost is given
//! up at once. It is repeated at the other master if it is a read, or was never sent.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, Method};
use knarr_standby::{Event, LinkId};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{Lane, Routes, Shared, Target};
use crate::{ApiRequest, ApiResponse, Client, Error, Stream};

/// A request without a response after this time has its master checked. A renewal has less time to spare.
const SLOW_REQUEST: Duration = Duration::from_secs(5);
const SLOW_RENEWAL: Duration = Duration::from_secs(1);
/// How long a failed request waits for another master, before it returns its error.
const REROUTE_WAIT: Duration = Duration::from_millis(500);
/// The number of masters that one request may be sent to.
const ATTEMPTS_MAX: u32 = 3;

/// Selects a target among the routes.
pub(super) type Select = fn(&Routes) -> &Option<Target>;

pub struct Route {
    shared: Arc<Shared>,
    lane: Lane,
}

/// Tells a stream that the node has left its master.
pub struct Moved {
    shared: Arc<Shared>,
    link: LinkId,
}

impl Moved {
    /// Waits until the stream's master is no longer the primary.
    pub async fn wait(&self) {
        self.shared.wait_until(|routes| !leads_to(&routes.watches, self.link)).await;
    }

    /// The same for a stream that may not belong to a pair. Such a stream waits forever.
    pub async fn wait_if_any(moved: Option<&Self>) {
        match moved {
            // Box the future, because most streams do not need its room.
            Some(moved) => Box::pin(moved.wait()).await,
            None => std::future::pending().await,
        }
    }

    /// Has the master of a failed stream checked. Returns whether the node leaves that master within a moment.
    pub async fn follows_failure(&self) -> bool {
        self.shared.suspect(self.link);
        timeout(REROUTE_WAIT, self.wait()).await.is_ok()
    }
}

pub(super) fn leads_to(target: &Option<Target>, link: LinkId) -> bool {
    target.as_ref().is_some_and(|target| target.link == link)
}

impl Shared {
    pub(super) async fn wait_until(&self, condition: impl FnMut(&Routes) -> bool) {
        // This cannot fail, because the sender is part of `self`.
        let _ = self.routes.subscribe().wait_for(condition).await;
    }

    /// Waits until there is a target. Errors: a dial has failed meanwhile, and no master is reachable.
    pub(super) async fn target(&self, select: Select) -> Result<Target, Error> {
        if let Some(target) = select(&self.routes.borrow()) {
            return Ok(target.clone());
        }
        let failures = self.routes.borrow().failures;
        self.update(|state, _| state.choice.hurry());
        loop {
            self.wait_until(|now| select(now).is_some() || now.failures != failures && now.last_failure.is_some())
                .await;
            let routes = self.routes.borrow();
            if let Some(found) = select(&routes).clone().map(Ok).or_else(|| routes.last_failure.clone().map(Err)) {
                return found;
            }
        }
    }
}

impl Route {
    pub(super) fn new(shared: Arc<Shared>, lane: Lane) -> Self {
        Self { shared, lane }
    }

    pub fn watch_moves(&self) -> watch::Receiver<u64> {
        self.shared.moves.subscribe()
    }

    /// The client of the master that gets the requests now, with these further headers.
    pub async fn current_client(&self, headers: Option<&HeaderMap>) -> Result<Client, Error> {
        Ok(with_headers(&self.shared.target(|routes| &routes.requests).await?, headers))
    }

    /// The client of the primary, with these further headers. Waits while the node waits for its call.
    pub async fn primary_client(&self, headers: Option<&HeaderMap>) -> Result<(Client, Moved), Error> {
        let target = self.shared.target(|routes| &routes.watches).await?;
        Ok((with_headers(&target, headers), Moved { shared: self.shared.clone(), link: target.link }))
    }

    pub async fn request(&self, call: &ApiRequest, headers: Option<&HeaderMap>) -> Result<ApiResponse, Error> {
        let (select, slow): (Select, _) = match self.lane {
            Lane::Requests => (|routes| &routes.requests, SLOW_REQUEST),
            Lane::Lease => (|routes| &routes.lease, SLOW_RENEWAL),
        };
        if self.lane == Lane::Lease && self.shared.routes.borrow().lease.is_none() {
            self.shared.update(|state, now| state.choice.record_missed_renewal(now));
        }
        let mut attempts = 0;
        loop {
            attempts += 1;
            let target = self.shared.target(select).await?;
            let client = with_headers(&target, headers);
            let mut attempt = Attempt { route: self, link: target.link, has_failed: true };
            let result = tokio::select! {
                biased;
                result = self.watching_time(target.link, slow, client.request(call)) => result,
                () = self.shared.wait_until(|routes| routes.lost.contains(&target.link)) => Err(left(call, &target)),
            };
            attempt.has_failed = result.as_ref().map_or(true, |response| response.code >= 500);
            drop(attempt);
            let Err(error) = &result else { return result };
            let is_repeatable = call.method == Method::GET || matches!(error, Error::Unreachable(_));
            if !is_repeatable || attempts == ATTEMPTS_MAX || !self.is_rerouted(select, target.link).await {
                return result;
            }
        }
    }

    pub async fn stream(
        &self,
        call: &ApiRequest,
        headers: Option<&HeaderMap>,
    ) -> Result<Result<Stream, ApiResponse>, Error> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let (client, moved) = self.primary_client(headers).await?;
            let result = tokio::select! {
                biased;
                () = moved.wait() => continue,
                result = self.watching_time(moved.link, SLOW_REQUEST, client.stream(call)) => result,
            };
            if result.is_ok() {
                return result.map(|opened| opened.map(|stream| stream.until_moved(moved)));
            }
            if !moved.follows_failure().await || attempts >= ATTEMPTS_MAX {
                return result;
            }
        }
    }

    /// Awaits `work`, and has the master checked if that takes long.
    async fn watching_time<T>(&self, link: LinkId, slow: Duration, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                result = &mut work => return result,
                () = sleep(slow) => self.shared.suspect(link),
            }
        }
    }

    async fn is_rerouted(&self, select: Select, from: LinkId) -> bool {
        timeout(REROUTE_WAIT, self.shared.wait_until(|routes| !leads_to(select(routes), from))).await.is_ok()
    }
}

/// Reports a failed request when it is dropped, so that a request that times out counts too.
struct Attempt<'a> {
    route: &'a Route,
    link: LinkId,
    has_failed: bool,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if self.has_failed {
            self.route.shared.suspect(self.link);
            if self.route.lane == Lane::Lease {
                self.route.shared.report(self.link, Event::RenewalFailed);
            }
        }
    }
}

fn with_headers(target: &Target, headers: Option<&HeaderMap>) -> Client {
    headers.map_or_else(|| target.client.clone(), |headers| target.client.with_headers(headers.clone()))
}

fn left(call: &ApiRequest, target: &Target) -> Error {
    let effect = if call.method == Method::GET { "" } else { "; whether it took effect is unknown" };
    Error::Broken(format!("{} {}: the master at {} is lost{effect}", call.method, call.path, target.address))
}
