//! The pods of a hollow agent. Each ConfigMap and Secret that they use has one subscription, which ends with the last
//! of these pods. Source: `python/knarr/agent/pods/referenced_objects.py`.

use std::sync::Arc;
use std::time::Instant;

use serde::Deserialize;
use tokio::task::AbortHandle;

use super::Agent;
use super::link::User;
use super::subscriptions::{Sink, follow};
use super::writes::{self, PodPlan, Token};
use crate::nodes::pod::{Event, Pod, PodStage, Step};
use crate::watch::random_part;

/// A task that ends when this value is dropped.
struct OwnedTask(AbortHandle);

impl Drop for OwnedTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A ConfigMap or Secret that pods use.
struct UsedObject {
    path: Arc<str>,
    pods: u32,
    is_listed: bool,
    _subscription: OwnedTask,
}

struct KnownPod {
    uid: u64,
    /// The last step that was begun, and its task.
    stage: Option<PodStage>,
    task: Option<OwnedTask>,
    /// The paths of the objects that it uses.
    objects: Box<[Arc<str>]>,
    /// Its tokens, each with the time of its renewal.
    tokens: Box<[(Token, Instant)]>,
    /// The revision of the last list that had it.
    listed_at: u64,
}

#[derive(Default)]
pub struct Pods {
    pub is_running: bool,
    known: Vec<KnownPod>,
    objects: Vec<UsedObject>,
}

impl Pods {
    /// Subscribes to an object from `revision`, unless another pod uses it. Returns the shared path.
    fn use_object(&mut self, agent: &Arc<Agent>, path: &str, revision: u64) -> Arc<str> {
        if let Some(object) = self.objects.iter_mut().find(|object| *object.path == *path) {
            object.pods += 1;
            return object.path.clone();
        }
        let path: Arc<str> = path.into();
        let subscription = OwnedTask(follow(agent, path.clone(), User::Node, revision, ObjectSink));
        self.objects.push(UsedObject {
            path: path.clone(),
            pods: 1,
            is_listed: revision > 0,
            _subscription: subscription,
        });
        path
    }

    fn release_objects(&mut self, paths: &[Arc<str>]) {
        self.objects.retain_mut(|object| {
            object.pods -= u32::from(paths.contains(&object.path));
            object.pods > 0
        });
    }

    fn remove(&mut self, is_gone: impl Fn(&KnownPod) -> bool) {
        for pod in self.known.extract_if(.., |pod| is_gone(pod)).collect::<Vec<_>>() {
            self.release_objects(&pod.objects);
        }
    }

    /// Returns the pod's index. `resumed_at` is the revision from which its objects are followed; 0 lists them.
    fn admit(&mut self, agent: &Arc<Agent>, pod: &Pod<'_>, resumed_at: u64) -> usize {
        let uid = pod.uid_hash();
        if let Some(index) = self.known.iter().position(|known| known.uid == uid) {
            return index;
        }
        let mut known = KnownPod { uid, stage: None, task: None, objects: [].into(), tokens: [].into(), listed_at: 0 };
        if !pod.has_ended() && pod.metadata.deletion_timestamp.is_none() {
            known.objects = pod.object_paths().iter().map(|path| self.use_object(agent, path, resumed_at)).collect();
            let with_renewal = |token: Token| {
                // A pod that is already running got its token at some earlier time.
                let left = if pod.status.phase == "Running" { random_part(token.life()) } else { token.life() };
                (token, Instant::now() + left)
            };
            known.tokens = Token::all_of(pod).map(with_renewal).collect();
        }
        self.known.push(known);
        self.known.len() - 1
    }

    /// Handles a version of a pod. `listed_at` is the revision of its list, or 0 for an event.
    fn put(&mut self, agent: &Arc<Agent>, pod: &mut Pod<'_>, listed_at: u64, resumed_at: u64) {
        if !self.is_running || !agent.fleet.prepare_pod(pod) {
            return;
        }
        let index = self.admit(agent, pod, resumed_at);
        let known = &mut self.known[index];
        known.listed_at = known.listed_at.max(listed_at);
        known.task.take_if(|task| task.0.is_finished());
        if let Some(step) = pod.next_step(true).filter(|step| known.stage < Some(step.stage())) {
            known.stage = Some(step.stage());
            let plan = PodPlan::new(pod, if step == Step::Start { agent.fleet.next_pod_address() } else { 0 });
            // A new step replaces the last one, which a deletion thereby interrupts.
            known.task = Some(OwnedTask(tokio::spawn(writes::run(agent.clone(), plan, step)).abort_handle()));
        }
        if pod.has_ended() {
            known.tokens = [].into();
            let paths = std::mem::take(&mut known.objects);
            self.release_objects(&paths);
        }
    }
}

impl Agent {
    /// Waits until the objects of the pod with this uid hash, or of all pods, have been listed.
    pub(super) async fn wait_until_listed(&self, uid: Option<u64>) {
        loop {
            let listed = self.object_listed.notified();
            {
                let pods = self.pods.lock();
                let chosen = pods.known.iter().filter(|pod| uid.is_none_or(|uid| uid == pod.uid));
                let is_missing =
                    |path: &Arc<str>| pods.objects.iter().any(|each| !each.is_listed && each.path == *path);
                if !chosen.flat_map(|pod| &pod.objects).any(is_missing) {
                    return;
                }
            }
            listed.await;
        }
    }

    pub(super) fn renew_tokens(self: &Arc<Self>) {
        let now = Instant::now();
        let mut pods = self.pods.lock();
        for (token, due) in pods.known.iter_mut().flat_map(|pod| &mut pod.tokens).filter(|(_, due)| *due <= now) {
            *due = now + token.life();
            tokio::spawn(writes::send_once(self.clone(), token.request()));
        }
    }
}

struct ObjectSink;

impl Sink for ObjectSink {
    fn on_listed(&mut self, agent: &Arc<Agent>, path: &str) {
        if let Some(object) = agent.pods.lock().objects.iter_mut().find(|object| *object.path == *path) {
            object.is_listed = true;
        }
        agent.object_listed.notify_waiters();
    }
}

/// Receives the node's pods.
#[derive(Default)]
pub struct PodSink {
    /// The revision of the list that is being read.
    listing: u64,
    has_listed: bool,
}

impl Sink for PodSink {
    fn on_page(&mut self, agent: &Arc<Agent>, page: &[u8], revision: u64) {
        #[derive(Deserialize)]
        struct Page<'a> {
            #[serde(borrow)]
            items: Option<Vec<Pod<'a>>>,
        }
        self.listing = revision;
        let resumed_at = if agent.options().is_resuming && !self.has_listed { revision } else { 0 };
        let items = serde_json::from_slice(page).ok().and_then(|page: Page<'_>| page.items);
        let mut pods = agent.pods.lock();
        items.into_iter().flatten().for_each(|mut pod| pods.put(agent, &mut pod, revision, resumed_at));
    }

    fn on_listed(&mut self, agent: &Arc<Agent>, _path: &str) {
        self.has_listed = true;
        agent.pods.lock().remove(|pod| pod.listed_at != self.listing);
    }

    fn on_events(&mut self, agent: &Arc<Agent>, lines: &[u8]) {
        // Skip lines that do not parse as a pod event, such as errors.
        let events = lines.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok());
        for Event { kind, object: mut pod } in events {
            match &*kind {
                "ADDED" | "MODIFIED" => agent.pods.lock().put(agent, &mut pod, 0, 0),
                "DELETED" => agent.pods.lock().remove(|known| known.uid == pod.uid_hash()),
                _ => {}
            }
        }
    }
}
