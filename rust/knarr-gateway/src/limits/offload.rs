//! Runs expensive requests outside the I/O threads.
//!
//! The runtime cannot preempt a future. On an I/O thread, a long computation would delay all other connections, and
//! even the request's own timeout. So each poll runs on a thread of the blocking pool, and the kernel preempts these
//! threads. A request holds no thread while it waits for the store or a webhook. When a request times out, it is not
//! polled again, and any running evaluation of a rule or schema is interrupted.

use std::mem::DropGuard;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use knarr_base::limits::INLINE_BYTES_MAX;
use knarr_base::{Revision, User};
use knarr_cel::interrupt;
use knarr_machinery::{Accept, Machinery, Request, Verb};
use knarr_store::KeySpace;
use knarr_watch::EncodeWorker;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::audit;
use crate::limits::clients::SERVICE_PROXY;
use crate::limits::shares::FairSharePool;
use crate::request_info::RequestInfo;

/// This many users can use their whole share of the threads at once.
const SHARES: u32 = 4;
/// The missed changes that a watch without selectors may queue on an I/O thread.
const INLINE_CHANGES_MAX: u64 = 4_096;
/// Longer selectors are not parsed on an I/O thread.
const INLINE_SELECTOR_BYTES_MAX: usize = 1 << 10;

/// The threads for expensive requests.
pub struct OffloadPool(FairSharePool);

struct Wakeup(Notify);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

impl OffloadPool {
    pub fn new() -> Self {
        let per_user = std::thread::available_parallelism().map_or(2, |cores| (cores.get() / 2).clamp(2, 16)) as u32;
        Self(FairSharePool::new(per_user * SHARES, per_user))
    }

    pub async fn run<T: Send + 'static>(&self, user: &str, work: impl Future<Output = T> + Send + 'static) -> T {
        let wakeup = Arc::new(Wakeup(Notify::new()));
        let mut work = Box::pin(audit::with_trail(audit::current(), work));
        let cancel = Arc::new(AtomicBool::new(false));
        // Interrupt the work when the request is dropped.
        let _guard = DropGuard::new((), |()| cancel.store(true, Ordering::Relaxed));
        loop {
            let cancelled = cancel.clone();
            let (thread, waker) = (self.0.reserve(user, 1).await, Waker::from(wakeup.clone()));
            let step = tokio::task::spawn_blocking(move || {
                let polled =
                    interrupt::run_cancellable(cancelled, || work.as_mut().poll(&mut Context::from_waker(&waker)));
                drop(thread);
                (polled.unwrap_or(Poll::Pending), work)
            });
            match step.await {
                Ok((Poll::Ready(result), _)) => return result,
                Ok((Poll::Pending, unfinished)) => work = unfinished,
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The runtime is shutting down, so wait until it drops this task too.
                Err(_) => return std::future::pending().await,
            }
            wakeup.0.notified().await;
        }
    }

    /// Returns a worker that encodes large watch events on the user's share of the threads.
    pub fn worker(self: &Arc<Self>, user: Arc<User>) -> EncodeWorker {
        let offload = self.clone();
        Arc::new(move |job| {
            let (offload, user) = (offload.clone(), user.clone());
            // Run the job in a separate task. A watch is not polled while its client stalls, so the watch itself must
            // not hold a thread of the pool.
            let mut task = JoinSet::new();
            task.spawn(async move { offload.run(&user.name, async { job() }).await });
            Box::pin(async move { task.join_next().await?.ok() })
        })
    }
}

/// Whether a body is large, or can become large through YAML aliases or a JSON patch's `copy` operations.
pub fn is_expensive_body(content_type: &str, body: &[u8]) -> bool {
    let is =
        |format: &[u8]| content_type.as_bytes().windows(format.len()).any(|part| part.eq_ignore_ascii_case(format));
    body.len() > INLINE_BYTES_MAX || is(b"json-patch") || (is(b"yaml") && body.contains(&b'&'))
}

/// The size of the object that a request must decode, as far as it is known in advance.
pub fn object_bytes(machinery: &Machinery, request: &Request) -> usize {
    let kind = &request.kind.compiled;
    let decodes_stored = match request.verb {
        // A plain JSON read copies the stored bytes without decoding them.
        Verb::Get => {
            request.accept != Accept::default()
                || request.options.pretty
                || !request.subresource.is_empty()
                || kind.custom.is_some()
                || kind.storage.is_some()
        }
        Verb::Create => !request.subresource.is_empty(),
        Verb::Update => kind.heartbeat_path.is_empty(),
        Verb::Patch | Verb::Delete => true,
        Verb::List | Verb::Watch | Verb::DeleteCollection => false,
    };
    let key = decodes_stored.then(|| request.kind.key(&request.namespace, &request.name));
    let stored = key.and_then(|key| machinery.store().get(KeySpace::Cluster, &key, None).ok()?);
    stored.map_or(0, |record| record.value.len()).max(request.body.len())
}

/// Whether a request may need much CPU time. The frequent requests of nodes and controllers do not.
pub fn is_expensive(machinery: &Machinery, info: &RequestInfo<'_>, request: &Request, object_bytes: usize) -> bool {
    let kind = &request.kind.compiled;
    match request.verb {
        Verb::Get => object_bytes > INLINE_BYTES_MAX,
        Verb::Watch if is_cheap_resumption(machinery, request) => false,
        Verb::List | Verb::Watch => {
            let narrow = info.selected_name().is_some() || info.selected_node().is_some();
            // A list that selects one name or one node counts as cheap only for nodes, their service proxies and
            // administrators. A tenant can make such a list expensive, by creating many large objects for one node.
            let is_cheap = narrow || request.user.name == SERVICE_PROXY && lists_small_namespace(machinery, request);
            !(is_cheap && is_system(&request.user))
        }
        Verb::DeleteCollection => true,
        Verb::Create | Verb::Update | Verb::Patch | Verb::Delete => {
            object_bytes > INLINE_BYTES_MAX
                || is_expensive_body(&request.content_type, &request.body)
                // These writes expand roles into single permissions, or compile schemas and policies.
                || matches!(
                    kind.group.as_str(),
                    "rbac.authorization.k8s.io" | "apiextensions.k8s.io" | "admissionregistration.k8s.io"
                )
                || kind.custom.as_ref().is_some_and(|custom| custom.is_expensive())
                || machinery.may_evaluate_expressions(&kind.group, &kind.plural, Some(&request.subresource))
        }
    }
}

/// Whether the user is a node, a service proxy or an administrator.
fn is_system(user: &User) -> bool {
    let is_system_group = |group: &String| group == "system:nodes" || group == knarr_authz::MASTERS;
    user.name == SERVICE_PROXY || user.groups.iter().any(is_system_group)
}

/// Whether a request lists the current objects of one namespace, and these are few. Service proxies list the
/// NetworkPolicies of each new pod, and as one user they have only one share of the threads.
fn lists_small_namespace(machinery: &Machinery, request: &Request) -> bool {
    let options = &request.options;
    let is_current = options.resource_version.is_empty() && options.continue_token.is_empty();
    let has_selector = !options.label_selector.is_empty() || !options.field_selector.is_empty();
    if request.verb != Verb::List || request.namespace.is_empty() || !is_current || has_selector {
        return false;
    }
    let (from, to) = request.kind.range(&request.namespace);
    let mut bytes = 0;
    let visited = machinery.store().visit_held(KeySpace::Cluster, &from, &to, None, &mut |_, record| {
        bytes += record.value_len();
        bytes <= INLINE_BYTES_MAX
    });
    visited.is_ok() && bytes <= INLINE_BYTES_MAX
}

/// Whether a watch starts from a revision that the hub's ring still covers, and has little to catch up on.
fn is_cheap_resumption(machinery: &Machinery, request: &Request) -> bool {
    let options = &request.options;
    let Ok(from @ 1..) = options.resource_version.parse() else { return false };
    let selector_bytes = options.label_selector.len() + options.field_selector.len() + options.namespaces.len();
    if options.send_initial_events == Some(true) || selector_bytes > INLINE_SELECTOR_BYTES_MAX {
        return false;
    }
    let decodes_changes = selector_bytes > 0 || !options.changed_fields.is_empty();
    // The nodes use the same few selectors, so the hub matches a change only once for all of them.
    let changes_max = if decodes_changes && !is_system(&request.user) { 0 } else { INLINE_CHANGES_MAX };
    machinery.hub().changes_after(request.kind.resource, Revision(from)).is_some_and(|changes| changes <= changes_max)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    /// The runtime has one thread, and the first user's work blocks until the end of the test.
    #[tokio::test]
    async fn blocked_work_delays_neither_its_timeout_nor_other_users() {
        let offload = OffloadPool(FairSharePool::new(2, 1));
        let mut releases = Vec::new();
        for _ in 0..3 {
            let (release, blocked) = mpsc::channel::<()>();
            releases.push(release);
            let work = offload.run("busy", async move { blocked.recv() });
            assert!(tokio::time::timeout(Duration::from_millis(5), work).await.is_err());
        }
        let waiting = async {
            tokio::time::sleep(Duration::from_millis(5)).await;
            "served"
        };
        assert_eq!(offload.run("other", waiting).await, "served");
    }

    /// The pool has one thread, so the second request can run only if the endless work has stopped.
    #[tokio::test]
    async fn expressions_stop_when_their_request_is_dropped() {
        let offload = OffloadPool(FairSharePool::new(1, 1));
        let expression = knarr_cel::Expression::compile("true", &[]).expect("valid");
        let endless = offload.run("user", async move { while expression.evaluate(Vec::new(), 10).value.is_ok() {} });
        assert!(tokio::time::timeout(Duration::from_millis(5), endless).await.is_err());
        assert_eq!(offload.run("user", async { "served" }).await, "served");
    }
}
