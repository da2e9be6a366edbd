//! Runs expensive requests outside the I/O threads.
//!
//! Nothing interrupts a future while it computes. On an I/O thread it would delay all other connections, and its own
//! timeout. Here each poll runs on a thread of the blocking pool, which the kernel preempts. A request holds no thread
//! while it waits for the store or a webhook, and after its timeout it is not polled again.

use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use knarr_base::limits::INLINE_BYTES_MAX;
use knarr_machinery::{Machinery, Request, Verb};
use knarr_store::KeySpace;
use tokio::sync::Notify;

use crate::audit;
use crate::request_info::RequestInfo;
use crate::shares::Shares;

/// This many users can use their whole share of the threads at once.
const SHARES: u32 = 4;

/// The threads for expensive requests.
pub struct Offload(Shares);

struct Wakeup(Notify);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

impl Offload {
    pub fn new() -> Self {
        let per_user = std::thread::available_parallelism().map_or(2, |cores| (cores.get() / 2).clamp(2, 16)) as u32;
        Self(Shares::new(per_user * SHARES, per_user))
    }

    pub async fn run<T: Send + 'static>(&self, user: &str, work: impl Future<Output = T> + Send + 'static) -> T {
        let wakeup = Arc::new(Wakeup(Notify::new()));
        let mut work = Box::pin(audit::noting(work));
        loop {
            let (thread, waker) = (self.0.reserve(user, 1).await, Waker::from(wakeup.clone()));
            let step = tokio::task::spawn_blocking(move || {
                let polled = work.as_mut().poll(&mut Context::from_waker(&waker));
                drop(thread);
                (polled, work)
            });
            match step.await {
                Ok((Poll::Ready((result, annotations)), _)) => {
                    audit::annotate(annotations.into_iter().collect());
                    return result;
                }
                Ok((Poll::Pending, unfinished)) => work = unfinished,
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The runtime is shutting down, and drops this task too.
                Err(_) => return std::future::pending().await,
            }
            wakeup.0.notified().await;
        }
    }
}

/// Whether a body is large, or can become large through YAML aliases or the copies of a JSON patch.
pub fn is_expensive_body(content_type: &str, body: &[u8]) -> bool {
    let is =
        |format: &[u8]| content_type.as_bytes().windows(format.len()).any(|part| part.eq_ignore_ascii_case(format));
    body.len() > INLINE_BYTES_MAX || is(b"json-patch") || (is(b"yaml") && body.contains(&b'&'))
}

/// Whether a request may compute for long. The frequent requests of nodes and controllers do not.
pub fn is_expensive(machinery: &Machinery, info: &RequestInfo<'_>, request: &Request) -> bool {
    let changes_large_object = || {
        let stored =
            machinery.store().get(KeySpace::Cluster, &request.kind.key(&request.namespace, &request.name), None);
        stored.ok().flatten().is_some_and(|record| record.value.len() > INLINE_BYTES_MAX)
    };
    // Roles are multiplied out, and schemas and policies are compiled.
    let has_expensive_rules = matches!(
        request.kind.compiled.group.as_str(),
        "rbac.authorization.k8s.io" | "apiextensions.k8s.io" | "admissionregistration.k8s.io"
    );
    match request.verb {
        Verb::Get => false,
        Verb::List | Verb::Watch => info.selected_name().is_none() && info.selected_node().is_none(),
        Verb::DeleteCollection => true,
        _ if has_expensive_rules || is_expensive_body(&request.content_type, &request.body) => true,
        Verb::Create | Verb::Update if request.subresource.is_empty() => false,
        _ => changes_large_object(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    /// The runtime has one thread, and the first user's work blocks until the end of the test.
    #[tokio::test]
    async fn blocked_work_delays_neither_its_timeout_nor_other_users() {
        let offload = Offload(Shares::new(2, 1));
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
}
