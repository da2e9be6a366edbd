//! Goal: the scheduler's thread places pods only on the leader, starts at once when it becomes the leader, and
//! continues after a panic. Method: a machinery in memory.

#![allow(clippy::expect_used)]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use knarr_base::{BoxFuture, SeededRng, Term, User};
use knarr_io::SystemClock;
use knarr_io::scheduler::{BindPodsFn, SchedulerOptions, SchedulerThread, ServerParts};
use knarr_machinery::{Accept, Dependencies, Machinery, NoHooks, Options, Request, Response, Verb};
use knarr_schema::CompiledKind;
use knarr_store::{MemoryMember, MemoryStore, Store};
use knarr_value::TypeTable;
use knarr_watch::{Hub, Limits};

const DEADLINE: Duration = Duration::from_secs(120);

const TYPES: &[u8] = include_bytes!("../../../python/knarr/api/_tables/types.json.zz");

/// One master: a machinery and its scheduler. The argument `panics` sets how many of the first bindings panic.
struct Master {
    machinery: Arc<Machinery>,
    _scheduler: SchedulerThread,
}

impl Master {
    fn start(store: Arc<dyn Store>, panics: usize) -> Self {
        let types = Arc::new(TypeTable::load(TYPES).expect("the committed table"));
        let machinery = Machinery::new(Dependencies {
            hub: Arc::new(Hub::new(store.clone(), Arc::new(SystemClock), Limits::default())),
            store,
            clock: Arc::new(SystemClock),
            rng: Box::new(SeededRng::new(1)),
            hooks: Arc::new(NoHooks),
            types: types.clone(),
        });
        let bound = r#""behavior":{"name":"pod","settings":{}},"#;
        for (kind, plural, namespaced, behavior) in
            [("Pod", "pods", true, bound), ("Node", "nodes", false, ""), ("Event", "events", true, "")]
        {
            let doc = format!(
                r#"{{"group":"","version":"v1","kind":"{kind}","plural":"{plural}","singular":"{plural}","namespaced":{namespaced},
                "type":"io.k8s.api.core.v1.{kind}",{behavior}"verbs":["create","delete","get","patch"],
                "subresources":[{{"name":"status","verbs":["patch"]}}]}}"#
            );
            let kind = CompiledKind::compile(doc.as_bytes(), &types, &knarr_kinds::library()).expect("a kind");
            machinery.add_kinds(vec![kind]);
        }
        let (binder, left) = (machinery.clone(), AtomicUsize::new(panics));
        let bind: BindPodsFn = Arc::new(move |term: Term, bindings| -> BoxFuture<_> {
            let fails = left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok();
            assert!(!fails, "a bug that a test put here");
            binder.create_subresources(term, ("", "pods"), "binding", &Arc::default(), bindings)
        });
        let scheduler = SchedulerThread::start(ServerParts {
            options: SchedulerOptions::default(),
            machinery: machinery.clone(),
            api: Arc::new(machinery.clone()),
            bind,
            clock: Arc::new(SystemClock),
            rng: Box::new(|| Box::new(SeededRng::new(1))),
            runtime: tokio::runtime::Handle::current(),
            user: Arc::new(User::default()),
        });
        let Ok(scheduler) = scheduler else { panic!("the kinds are served") };
        Self { machinery, _scheduler: scheduler }
    }

    async fn create(&self, plural: &str, namespace: &str, body: &str) {
        let kind = self.machinery.registry().find_storage_version("", plural).expect("a kind").clone();
        let answer = self.machinery.handle(Request {
            verb: Verb::Create,
            kind,
            namespace: namespace.into(),
            name: "".into(),
            subresource: "".into(),
            user: Arc::default(),
            body: body.to_owned().into(),
            content_type: "application/json".into(),
            accept: Accept::default(),
            options: Options::default(),
        });
        let answer: Response = answer.await;
        assert_eq!(answer.code(), 201, "{}", String::from_utf8_lossy(&answer.body()));
    }

    async fn begin(&self) {
        let room = r#"{"cpu":"4","memory":"8Gi","pods":"110"}"#;
        let node = format!(r#"{{"metadata":{{"name":"n"}},"status":{{"allocatable":{room},"capacity":{room}}}}}"#);
        self.create("nodes", "", &node).await;
        self.pod("first").await;
    }

    async fn pod(&self, name: &str) {
        let spec = r#"{"schedulerName":"default-scheduler","containers":[{"name":"c","image":"i"}]}"#;
        self.create("pods", "default", &format!(r#"{{"metadata":{{"name":"{name}"}},"spec":{spec}}}"#)).await;
    }

    /// Whether the pod gets a node before the timeout `within`.
    async fn binds(&self, name: &str, within: Duration) -> bool {
        let end = Instant::now() + within;
        while Instant::now() < end {
            let pod = self.machinery.read("", "pods", "default", name);
            if pod.is_some_and(|pod| pod.str_at(&["spec", "nodeName"]) == "n") {
                return true;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        false
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_waits_and_a_new_leader_binds() {
    let member = MemoryMember::join(&MemoryStore::new());
    let master = Master::start(member.clone(), 0);
    master.begin().await;
    assert!(!master.binds("first", Duration::from_millis(300)).await, "another leads");
    member.update_status(|standing| standing.leads = true);
    assert!(master.binds("first", DEADLINE).await);
    member.update_status(|standing| standing.leads = false);
    master.pod("second").await;
    assert!(!master.binds("second", Duration::from_millis(300)).await, "another leads again");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_scheduler_reads_every_existing_pod() {
    let store = MemoryStore::new();
    let follower = Master::start(MemoryMember::join(&store), 0);
    follower.begin().await;
    for number in 0..100 {
        follower.pod(&format!("p{number}")).await;
    }
    let leader = Master::start(store, 0);
    for number in 0..100 {
        assert!(leader.binds(&format!("p{number}"), DEADLINE).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduling_goes_on_after_a_panic() {
    let master = Master::start(MemoryStore::new(), 1);
    master.begin().await;
    assert!(master.binds("first", DEADLINE).await);
    master.pod("second").await;
    assert!(master.binds("second", DEADLINE).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_ends_for_one_of_higher_priority() {
    let master = Master::start(MemoryStore::new(), 0);
    master.begin().await;
    for (name, priority) in [("low", 1), ("high", 2)] {
        let container = r#"{"name":"c","image":"i","resources":{"requests":{"cpu":"3"}}}"#;
        // Set a grace period, so that a terminating pod still holds its resources.
        let spec = format!(
            r#""schedulerName":"default-scheduler","terminationGracePeriodSeconds":30,"priority":{priority},"containers":[{container}]"#
        );
        master.create("pods", "default", &format!(r#"{{"metadata":{{"name":"{name}"}},"spec":{{{spec}}}}}"#)).await;
        assert!(master.binds("low", DEADLINE).await);
    }
    let read = |name| master.machinery.read("", "pods", "default", name).expect("a pod");
    let end = Instant::now() + DEADLINE;
    while read("high").str_at(&["status", "nominatedNodeName"]).is_empty()
        || read("low").path(&["metadata", "deletionTimestamp"]).is_none()
    {
        assert!(Instant::now() < end, "no preemption");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(!master.binds("high", Duration::from_millis(300)).await);
    assert_eq!(read("high").str_at(&["status", "nominatedNodeName"]), "n");
    let low = read("low");
    assert!(low.path(&["metadata", "deletionTimestamp"]).is_some());
    let conditions =
        low.path(&["status", "conditions"]).and_then(|conditions| conditions.as_list()).expect("conditions");
    let said = |condition: &knarr_value::Value| condition.str_at(&["reason"]).to_owned();
    assert!(conditions.iter().map(said).any(|reason| reason == "PreemptionByScheduler"), "{conditions:?}");
}
