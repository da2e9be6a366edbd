//! Passes each request to its verb, and runs the regular tasks once a second.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use knarr_base::{BorrowedFuture, BoxFuture};
use knarr_schema::gates::NEEDS_UPGRADE;

use crate::counters;
use crate::encode::answer;
use crate::expiry;
use crate::machinery::Machinery;
use crate::recount::recount;
use crate::request::{Api, Request, Response, Verb};
use crate::status::Status;
use crate::verbs::{create, delete, list, patch, subresource, update, watch};
use crate::write::meta;

/// Seconds without a leader after which watches are ended. A normal election is shorter.
const LEADERLESS_SECONDS: u64 = 3;

impl Machinery {
    /// Processes one request. The future does not need a particular runtime.
    pub async fn handle(&self, request: Request) -> Response {
        let (accept, pretty) = (request.accept, request.options.pretty);
        let kind = Arc::clone(&request.kind);
        let result = self.try_handle(request).await;
        let mut response =
            result.unwrap_or_else(|status| answer::status_response(&status, accept, pretty, status.warnings.clone()));
        if !kind.compiled.deprecation.is_empty() {
            response.warn(&kind.compiled.deprecation);
        }
        response
    }

    /// Like `handle`, but returns errors as a `Status`, for in-process callers.
    pub fn try_handle(&self, request: Request) -> BorrowedFuture<'_, Result<Response, Status>> {
        Box::pin(async move {
            let seen = self.revision();
            let mut result = self.route(&request).await;
            // Retry a rejected write if this member's state was stale. Accepted writes are checked by their
            // transaction, and reads catch up before they start.
            if let Err(refused) = &result
                && request.verb.mutates()
                && (400..500).contains(&refused.code)
            {
                match self.is_stale_since(seen).await {
                    Ok(false) => {}
                    Ok(true) => result = self.route(&request).await,
                    Err(unknown) => result = Err(unknown),
                }
            }
            result
        })
    }

    /// Passes a request to its verb. Each verb's future is boxed, so that a request does not have to allocate and copy
    /// as much state as the largest verb needs.
    async fn route(&self, request: &Request) -> Result<Response, Status> {
        let compiled = &request.kind.compiled;
        if compiled.virtual_kind {
            return Err(Status::method_not_supported(request.kind.name(), request.verb.as_str()));
        }
        if compiled.feature_level > 0 && self.store.standing().level < compiled.feature_level {
            // Catch up first: a member that lags behind must not report existing objects as missing.
            self.barrier().await?;
            if self.store.standing().level.max(self.store.machine().level()) < compiled.feature_level {
                let missing = Status::no_such_path();
                return Err(Status { message: format!("{missing}: {} {NEEDS_UPGRADE}", compiled.plural), ..missing });
            }
        }
        if let (Some(creates), Verb::Create) = (&compiled.creates, request.verb) {
            let registry = self.registry();
            let entry =
                registry.find_storage_version(&creates.group, &creates.plural).ok_or_else(Status::no_such_path)?;
            return Box::pin(subresource::create(self, request, entry, &creates.subresource)).await;
        }
        if !request.subresource.is_empty() {
            return Box::pin(subresource::handle(self, request)).await;
        }
        if !compiled.verbs.iter().any(|verb| verb == request.verb.as_str()) {
            return Err(Status::method_not_supported(request.kind.name(), request.verb.as_str()));
        }
        match request.verb {
            Verb::Get => list::get(self, request).await,
            Verb::List => Box::pin(list::list(self, request)).await,
            Verb::Watch => Box::pin(watch::watch(self, request)).await,
            Verb::Create => Box::pin(create::create(self, request)).await,
            Verb::Update => Box::pin(update::update(self, request)).await,
            Verb::Patch => Box::pin(patch::patch(self, request)).await,
            Verb::Delete => Box::pin(delete::delete(self, request)).await,
            Verb::DeleteCollection => Box::pin(delete::delete_collection(self, request)).await,
        }
    }

    /// Runs the periodic tasks; call it once a second. Ends watches and sends bookmarks, drops unused cached lists, deletes
    /// expired objects, and corrects and publishes counters.
    pub fn tick(self: &Arc<Self>) -> BoxFuture<()> {
        let second = self.now_seconds();
        if self.store.standing().serves {
            self.served.store(second, Ordering::Relaxed);
        } else if second >= self.served.load(Ordering::Relaxed) + LEADERLESS_SECONDS {
            // End all watches, which would otherwise stall silently. Their clients then resume at another member.
            self.hub.end_watches();
        }
        self.hub.tick();
        self.refill_write_rates();
        self.lists.tick(second);
        self.replicas.tick(meta::second(self.clock.wall()));
        self.authors.forget_ended_bursts(self.clock.now());
        let machinery = Arc::clone(self);
        Box::pin(async move {
            expiry::remove_expired(&machinery).await;
            recount(&machinery).await;
            counters::publish_usage(&machinery).await;
        })
    }
}

impl Api for Arc<Machinery> {
    fn call(&self, request: Request) -> BoxFuture<Response> {
        let machinery = Arc::clone(self);
        Box::pin(async move { machinery.handle(request).await })
    }
}
