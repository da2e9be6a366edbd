//! The scheduler for any Kubernetes API server, over HTTP.
//!
//! Knows: which requests carry out the scheduler's writes, and how to follow all objects that it reads. Does not know:
//! how to choose a node (`knarr-scheduler`), when to write what (`knarr-io/src/scheduler/`), or how requests are
//! retried (`knarr-client`).
//!
//! ```text
//!   list, watch --> ChangeInbox --> SchedulerDriver --> RemoteCluster --> POST binding, PATCH status, ...
//! ```

mod inbox;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{HeaderValue, Method};
use knarr_base::{BoxFuture, Term};
use knarr_client::{ApiRequest, Client, FollowOptions, Observer};
use knarr_io::scheduler::{Action, Cluster, ObjectHandler, Write, build_binding};
use knarr_scheduler::Assignment;
use knarr_scheduler::changes::{WATCHED_KINDS, WatchedKind};
use knarr_value::{Value, json, value};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tracing::warn;

use inbox::{ChangeInbox, KindReceiver};

/// Maximum number of concurrent binding requests.
const BINDINGS_MAX: usize = 100;
/// Objects per list request.
const LIST_PAGE_OBJECTS: usize = 500;
const TIMEOUT: Duration = Duration::from_secs(60);
/// The pause before a server that cannot be reached is asked again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const JSON: &str = "application/json";
/// A placeholder term: a Lease elects the leader here, not Raft.
const PLACEHOLDER_TERM: Term = Term(1);

/// A remote API server. The scheduler follows all changes, but places pods only after `set_leading(true)`.
pub struct RemoteCluster {
    client: Client,
    runtime: Handle,
    inbox: Arc<ChangeInbox>,
    leads: AtomicBool,
    watches: Mutex<Vec<AbortHandle>>,
}

impl RemoteCluster {
    pub fn new(client: Client, runtime: Handle) -> Self {
        Self { client, runtime, inbox: Arc::default(), leads: AtomicBool::new(false), watches: Mutex::default() }
    }

    /// Begin or stop placing pods.
    pub fn set_leading(&self, leads: bool) {
        self.leads.store(leads, Ordering::Release);
        self.inbox.wake();
    }

    /// Whether the server has a kind. Waits until it responds.
    fn serves_resource(&self, path: &str) -> bool {
        let mut logged = false;
        while !self.inbox.is_stopped() {
            let asked = build_call(Method::GET, format!("{path}?limit=1"), None, JSON);
            match self.runtime.block_on(self.client.request(&asked)) {
                Ok(answer) => return answer.code != 404,
                Err(_) if logged => {}
                Err(error) => warn!(%error, "the scheduler cannot reach the API server, retrying"),
            }
            logged = true;
            std::thread::sleep(RETRY_PAUSE);
        }
        false
    }

    fn end_watches(&self) {
        self.watches.lock().drain(..).for_each(|watch| watch.abort());
    }
}

impl Drop for RemoteCluster {
    fn drop(&mut self) {
        self.end_watches();
    }
}

/// Logs the first of a watch's consecutive failures.
struct FailureLog {
    resource: &'static str,
    failing: AtomicBool,
}

impl Observer for FailureLog {
    fn changed(&self) {
        self.failing.store(false, Ordering::Relaxed);
    }

    fn synced(&self) {}

    fn failed(&self, why: &str) {
        if !self.failing.swap(true, Ordering::Relaxed) {
            warn!(resource = self.resource, error = why, "the scheduler's watch failed, retrying");
        }
    }
}

impl Cluster for RemoteCluster {
    fn load(&self, each: ObjectHandler<'_>) {
        self.end_watches();
        self.inbox.clear();
        let mut lists = 0;
        for (at, (subject, group, plural, _)) in WATCHED_KINDS.iter().enumerate() {
            let path = collection_path(group, "", plural);
            if !self.serves_resource(&path) {
                continue;
            }
            // Skip terminated pods, because they use no resources.
            let running = "fieldSelector=status.phase%21%3DSucceeded%2Cstatus.phase%21%3DFailed";
            let follow = FollowOptions {
                path,
                select: if *subject == WatchedKind::Pod { running.into() } else { String::new() },
                accept: HeaderValue::from_static(JSON),
                list_accept: HeaderValue::from_static(JSON),
                page: LIST_PAGE_OBJECTS,
            };
            let (client, listing) = (self.client.clone(), Arc::new(KindReceiver::new(at, self.inbox.clone())));
            let log = Arc::new(FailureLog { resource: plural, failing: false.into() });
            let watch = async move { client.follow(follow, listing, log).await };
            self.watches.lock().push(self.runtime.spawn(watch).abort_handle());
            lists += 1;
        }
        self.inbox.await_lists(lists);
        self.take(Duration::ZERO, each);
    }

    fn take(&self, limit: Duration, each: ObjectHandler<'_>) {
        for ((at, namespace, name), object) in self.inbox.take(limit) {
            each(WATCHED_KINDS[at].0, &namespace, &name, object.as_ref());
        }
    }

    fn stop(&self) {
        self.inbox.stop();
    }

    fn term(&self) -> Option<Term> {
        self.leads.load(Ordering::Acquire).then_some(PLACEHOLDER_TERM)
    }

    fn bind(&self, _term: Term, assignments: &[Assignment]) -> BoxFuture<Vec<bool>> {
        let calls: Vec<ApiRequest> = assignments
            .iter()
            .map(|assignment| {
                let Assignment { namespace, name, .. } = assignment;
                let path = format!("{}/{name}/binding", collection_path("", namespace, "pods"));
                build_call(Method::POST, path, Some(&build_binding(assignment)), JSON)
            })
            .collect();
        let client = self.client.clone();
        Box::pin(stream::iter(calls).map(move |call| send(client.clone(), call)).buffered(BINDINGS_MAX).collect())
    }

    fn write(&self, _term: Term, write: Write) -> BoxFuture<bool> {
        Box::pin(send(self.client.clone(), build_write_call(write)))
    }
}

async fn send(client: Client, call: ApiRequest) -> bool {
    client.request(&call).await.is_ok_and(|answer| answer.code < 300)
}

fn build_write_call(write: Write) -> ApiRequest {
    let collection = collection_path("", &write.namespace, write.resource);
    let path = format!("{collection}/{}", write.name);
    let (method, path, body, content_type) = match write.action {
        Action::PatchStatus(body) => (Method::PATCH, path + "/status", body, "application/strategic-merge-patch+json"),
        Action::MergePatch(body) => (Method::PATCH, path, body, "application/merge-patch+json"),
        Action::Create(body) => (Method::POST, collection, body, JSON),
        Action::Delete(uid) => (Method::DELETE, path, value!({"preconditions": {"uid": uid}}), JSON),
    };
    build_call(method, path, Some(&body), content_type)
}

/// The path of a collection. An empty namespace means all namespaces.
fn collection_path(group: &str, namespace: &str, plural: &str) -> String {
    let root = if group.is_empty() { "/api/v1".to_owned() } else { format!("/apis/{group}/v1") };
    if namespace.is_empty() { format!("{root}/{plural}") } else { format!("{root}/namespaces/{namespace}/{plural}") }
}

fn build_call(method: Method, path: String, body: Option<&Value>, content_type: &'static str) -> ApiRequest {
    ApiRequest {
        method,
        path,
        body: body.map_or_else(Bytes::new, |body| json::to_vec(body).into()),
        content_type: HeaderValue::from_static(content_type),
        accept: HeaderValue::from_static(JSON),
        timeout: TIMEOUT,
    }
}
