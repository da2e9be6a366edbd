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
use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use http::{HeaderValue, Method};
use knarr_base::{BoxFuture, Term};
use knarr_client::{ApiRequest, Client, FollowOptions, Observer};
use knarr_io::scheduler::{Action, Cluster, ObjectHandler, Write, WriteError, WriteResult, build_binding};
use knarr_scheduler::Assignment;
use knarr_scheduler::changes::{DEVICE_GROUP, WATCHED_KINDS, WatchedKind};
use knarr_value::{Value, json, value};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tracing::warn;

use inbox::{ChangeInbox, KindReceiver};

/// Maximum number of concurrent binding requests.
const BINDINGS_MAX: usize = 100;
/// Objects per list request.
const LIST_PAGE_OBJECTS: usize = 500;
const TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between retries while the server is unreachable.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const JSON: &str = "application/json";
/// A placeholder term: a Lease elects the leader here, not Raft.
const PLACEHOLDER_TERM: Term = Term(1);

/// A remote API server. The scheduler always watches it, but places pods only for the time that `lead_for` grants.
pub struct RemoteCluster {
    client: Client,
    runtime: Handle,
    inbox: Arc<ChangeInbox>,
    leads_until: Mutex<Option<Instant>>,
    /// Whether the ResourceClaims were listed after this scheduler got the Lease.
    has_current_claims: AtomicBool,
    watches: Mutex<Vec<Watch>>,
}

struct Watch {
    /// The position in `WATCHED_KINDS`.
    kind: usize,
    receiver: Arc<KindReceiver>,
    task: JoinHandle<()>,
}

impl RemoteCluster {
    pub fn new(client: Client, runtime: Handle) -> Self {
        Self {
            client,
            runtime,
            inbox: Arc::default(),
            leads_until: Mutex::default(),
            has_current_claims: AtomicBool::new(false),
            watches: Mutex::default(),
        }
    }

    /// Allows placing pods for `time` from now. With this deadline, a process that was suspended stops placing pods
    /// even before it learns that it lost its Lease.
    pub fn lead_for(&self, time: Duration) {
        *self.leads_until.lock() = Instant::now().checked_add(time);
        self.inbox.wake();
    }

    fn holds_lease(&self) -> bool {
        self.leads_until.lock().is_some_and(|end| Instant::now() < end)
    }

    fn start_watch(&self, kind: usize, receiver: Arc<KindReceiver>) {
        let (subject, group, plural, _) = WATCHED_KINDS[kind];
        // Skip terminated pods, because they use no resources.
        let running = "fieldSelector=status.phase%21%3DSucceeded%2Cstatus.phase%21%3DFailed";
        let follow = FollowOptions {
            path: collection_path(group, "", plural),
            select: if subject == WatchedKind::Pod { running.into() } else { String::new() },
            accept: HeaderValue::from_static(JSON),
            list_accept: HeaderValue::from_static(JSON),
            page: LIST_PAGE_OBJECTS,
        };
        let (client, listing) = (self.client.clone(), receiver.clone());
        let log = Arc::new(FailureLog { resource: plural, failing: false.into(), is_leading: self.holds_lease() });
        let task = self.runtime.spawn(async move { client.follow(follow, listing, log).await });
        self.watches.lock().push(Watch { kind, receiver, task });
    }

    fn await_lists(&self) {
        let count = self.watches.lock().len();
        self.inbox.await_lists(count);
    }

    /// Lists and watches the device kinds if `for_devices` is set, and otherwise all other kinds. Skips kinds that the
    /// server does not serve.
    fn follow_kinds(&self, for_devices: bool) {
        let mut served = Vec::new();
        for (kind, (_, group, plural, _)) in WATCHED_KINDS.iter().enumerate() {
            if (*group == DEVICE_GROUP) != for_devices {
                continue;
            }
            match self.probe(&collection_path(group, "", plural)) {
                None | Some(404) => {}
                Some(403) if for_devices => {
                    warn!(
                        resource = plural,
                        "the scheduler may not list this resource, so it allocates no devices; restart it once it may"
                    );
                    return;
                }
                Some(_) => served.push(kind),
            }
        }
        for kind in served {
            self.start_watch(kind, Arc::new(KindReceiver::new(kind, self.inbox.clone())));
        }
        self.await_lists();
    }

    /// Lists the claims again, because the watches may not have seen all allocations of the former leader. If there are
    /// claims, lists the pods again too. Otherwise a bound pod could still look unbound, and the scheduler could
    /// deallocate its claims.
    fn refresh_claims(&self) {
        if self.list_again(WatchedKind::DeviceClaim).is_some_and(|claims| !claims.is_empty()) {
            self.list_again(WatchedKind::Pod);
        }
    }

    fn list_again(&self, subject: WatchedKind) -> Option<Arc<KindReceiver>> {
        let is_it = |watch: &mut Watch| WATCHED_KINDS[watch.kind].0 == subject;
        let Watch { kind, receiver, task } = self.watches.lock().extract_if(.., is_it).next()?;
        task.abort();
        self.runtime.block_on(task).ok();
        receiver.expect_list();
        self.start_watch(kind, receiver.clone());
        self.await_lists();
        Some(receiver)
    }

    /// Sends a list request, and returns its HTTP status. Retries until the server responds or the scheduler stops.
    fn probe(&self, path: &str) -> Option<u16> {
        let mut logged = false;
        while !self.inbox.is_stopped() {
            let asked = build_call(Method::GET, format!("{path}?limit=1"), None, JSON);
            match self.runtime.block_on(self.client.request(&asked)) {
                Ok(answer) => return Some(answer.code),
                Err(_) if logged => {}
                Err(error) => warn!(%error, "the scheduler cannot reach the API server, retrying"),
            }
            logged = true;
            std::thread::sleep(RETRY_PAUSE);
        }
        None
    }

    fn end_watches(&self) {
        self.watches.lock().drain(..).for_each(|watch| watch.task.abort());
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
    is_leading: bool,
}

impl Observer for FailureLog {
    fn changed(&self) {
        self.failing.store(false, Ordering::Relaxed);
    }

    fn synced(&self) {}

    fn needs_current_list(&self) -> bool {
        self.is_leading
    }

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
        self.follow_kinds(false);
        // Follow the device kinds last: the scheduler's RBAC role is in effect by now, so a 403 for them is final.
        self.follow_kinds(true);
        self.take(Duration::ZERO, each);
    }

    fn take(&self, limit: Duration, each: ObjectHandler<'_>) {
        if self.holds_lease() && !self.has_current_claims.load(Ordering::Acquire) {
            self.refresh_claims();
            self.has_current_claims.store(!self.inbox.is_stopped(), Ordering::Release);
            self.inbox.wake();
        }
        for ((at, namespace, name), object) in self.inbox.take(limit) {
            each(WATCHED_KINDS[at].0, &namespace, &name, object.as_ref());
        }
    }

    fn stop(&self) {
        self.inbox.stop();
    }

    fn term(&self) -> Option<Term> {
        (self.holds_lease() && self.has_current_claims.load(Ordering::Acquire)).then_some(PLACEHOLDER_TERM)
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
        let results = stream::iter(calls).map(move |call| send(client.clone(), call)).buffered(BINDINGS_MAX);
        Box::pin(results.map(|result| result.is_ok()).collect())
    }

    fn write(&self, _term: Term, write: Write) -> BoxFuture<WriteResult> {
        Box::pin(send(self.client.clone(), build_write_call(write)))
    }
}

async fn send(client: Client, call: ApiRequest) -> WriteResult {
    let answer = client.request(&call).await.map_err(|error| WriteError::without_response(&error.to_string()))?;
    if answer.code < 300 { Ok(()) } else { Err(WriteError::from_response(answer.code, &answer.body)) }
}

fn build_write_call(write: Write) -> ApiRequest {
    let kind = WATCHED_KINDS.iter().find(|(_, _, plural, _)| *plural == write.resource);
    let collection = collection_path(kind.map_or("", |(_, group, ..)| group), &write.namespace, write.resource);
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
        body: body.map_or_default(|body| json::to_vec(body).into()),
        content_type: HeaderValue::from_static(content_type),
        accept: HeaderValue::from_static(JSON),
        timeout: TIMEOUT,
    }
}
