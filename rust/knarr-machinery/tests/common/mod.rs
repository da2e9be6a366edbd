//! Test fixtures: a machinery with an in-memory store and the few kinds of testdata/kinds.json. Tests write each
//! request as one line of text.
#![allow(dead_code)]

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use knarr_base::{Clock, Instant, Rng, SeededRng, User, WallTime};
use knarr_machinery::{Accept, Dependencies, Hooks, Machinery, NoHooks, Options, Request, Response, Verb};
use knarr_schema::{CompiledKind, Library};
use knarr_store::{MemoryMember, MemoryStore, Store};
use knarr_value::{TypeTable, Value, json};
use knarr_watch::{Hub, Limits, WatchItem, Watcher};
use parking_lot::Mutex;

/// A clock that starts at 2026-11-23T20:00:00Z and moves only when a test advances it.
pub struct Hand(pub AtomicI64);

impl Clock for Hand {
    fn now(&self) -> Instant {
        Instant(self.0.load(Ordering::Relaxed) as u64 * 1000)
    }
    fn wall(&self) -> WallTime {
        WallTime(1_795_464_000_000_000 + self.0.load(Ordering::Relaxed))
    }
}

/// A random number generator that a test can reseed.
#[derive(Clone)]
pub struct Dice(Arc<Mutex<SeededRng>>);

impl Dice {
    pub fn reseed(&self, seed: u64) {
        *self.0.lock() = SeededRng::new(seed);
    }
}

impl Rng for Dice {
    fn next_u64(&mut self) -> u64 {
        self.0.lock().next_u64()
    }
}

pub struct World {
    pub dice: Dice,
    pub store: Arc<MemoryStore>,
    pub clock: Arc<Hand>,
    pub machinery: Arc<Machinery>,
    pub types: Arc<TypeTable>,
}

pub fn types() -> Arc<TypeTable> {
    let table = include_bytes!("../../../../python/knarr/api/_tables/types.json.zz");
    Arc::new(TypeTable::load(table).expect("the committed table"))
}

pub fn run<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    match future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("a store in memory never waits"),
    }
}

impl World {
    pub fn new() -> Self {
        Self::with(Arc::new(NoHooks))
    }

    pub fn with(hooks: Arc<dyn Hooks>) -> Self {
        let store = MemoryStore::new();
        let world = Self::over(store.clone(), store, hooks);
        world.ok("POST namespaces", r#"{"metadata":{"name":"default"}}"#);
        world
    }

    /// Two masters of one group. The second is a follower, and sees the leader's writes only after catching up.
    pub fn two() -> (Self, Self, Arc<MemoryMember>) {
        let store = MemoryStore::new();
        let member = MemoryMember::join(&store);
        let first = Self::over(store.clone(), store.clone(), Arc::new(NoHooks));
        let second = Self::over(member.clone(), store, Arc::new(NoHooks));
        first.ok("POST namespaces", r#"{"metadata":{"name":"default"}}"#);
        (first, second, member)
    }

    fn over(own: Arc<dyn Store>, store: Arc<MemoryStore>, hooks: Arc<dyn Hooks>) -> Self {
        let clock = Arc::new(Hand(AtomicI64::new(0)));
        let dynamic = Arc::clone(&clock) as Arc<dyn Clock>;
        let hub = Arc::new(Hub::new(Arc::clone(&own), Arc::clone(&dynamic), Limits::default()));
        let types = types();
        let dice = Dice(Arc::new(Mutex::new(SeededRng::new(7))));
        let machinery = Machinery::new(Dependencies {
            store: own,
            hub,
            clock: dynamic,
            rng: Box::new(dice.clone()),
            hooks,
            types: Arc::clone(&types),
        });
        let world = Self { dice, store, clock, machinery, types };
        let kinds = json::from_slice(include_bytes!("../../testdata/kinds.json")).expect("kinds");
        for kind in kinds.as_list().expect("a list") {
            world.add(kind);
        }
        world
    }

    pub fn add(&self, kind: &Value) {
        self.add_with(kind, &knarr_kinds::library());
    }

    pub fn add_with(&self, kind: &Value, library: &Library) {
        self.add_together(std::slice::from_ref(kind), library);
    }

    /// Adds versions of a kind in one step.
    pub fn add_together(&self, kinds: &[Value], library: &Library) {
        let compile = |kind| CompiledKind::compile(&json::to_vec(kind), &self.types, library).expect("a kind");
        self.machinery.add_kinds(kinds.iter().map(compile).collect());
    }

    /// Adds a built-in kind as it is declared, but with only one of its admission plugins.
    pub fn add_built_in(&self, kind: &str, plugin: &str, hooks: &[&str]) {
        let all = json::from_slice(include_bytes!("../../../knarr-kinds/testdata/kinds.json")).expect("kinds");
        let mut kind = all.get(kind).expect("a declared kind").clone();
        let plugins = kind.get("admission").and_then(Value::as_list).unwrap_or_default();
        let wanted: Vec<Value> =
            plugins.iter().filter(|declared| declared.str_at(&["plugin"]) == plugin).cloned().collect();
        kind.set_path(&["admission"], Value::List(wanted));
        kind.set_path(&["hooks"], hooks.iter().copied().collect::<Value>());
        self.add(&kind);
    }

    /// Builds a request from `METHOD [NAMESPACE:]PLURAL[.GROUP][/NAME[/SUBRESOURCE]][?QUERY]`. For namespaced kinds,
    /// NAMESPACE defaults to `default`, and `*` means all namespaces.
    pub fn request(&self, line: &str, body: &str, content_type: &str) -> Request {
        let (method, path) = line.split_once(' ').expect("METHOD PATH");
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let (namespace, path) = path.split_once(':').unwrap_or(("default", path));
        let mut parts = path.splitn(3, '/');
        let resource = parts.next().unwrap_or("");
        let (plural, group) = resource.split_once('.').unwrap_or((resource, ""));
        let registry = self.machinery.registry();
        let kind = registry
            .iter()
            .find(|kind| kind.compiled.plural == plural && kind.compiled.group == group)
            .unwrap_or_else(|| panic!("{resource} is no kind"));
        let name = parts.next().unwrap_or("");
        let mut options = Options { user_agent: "curl/8".into(), ..Options::default() };
        let mut watch = false;
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            watch |= key == "watch";
            options.set(key, &value.replace("%3D", "=")).expect("a query");
        }
        let verb = match (method, name.is_empty(), watch) {
            ("GET", _, true) => Verb::Watch,
            ("GET", true, _) => Verb::List,
            ("GET", false, _) => Verb::Get,
            ("POST", ..) => Verb::Create,
            ("PUT", ..) => Verb::Update,
            ("PATCH", ..) => Verb::Patch,
            ("DELETE", true, _) => Verb::DeleteCollection,
            ("DELETE", false, _) => Verb::Delete,
            _ => panic!("{method}"),
        };
        let namespace = match namespace {
            _ if !kind.compiled.namespaced => "",
            "*" => "",
            one => one,
        };
        Request {
            verb,
            kind: Arc::clone(kind),
            namespace: namespace.into(),
            name: name.into(),
            subresource: parts.next().unwrap_or("").into(),
            user: Arc::new(User { name: "admin".into(), ..User::default() }),
            body: Bytes::from(body.to_owned()),
            content_type: content_type.into(),
            accept: Accept::default(),
            options,
        }
    }

    pub fn send(&self, request: Request) -> Response {
        run(self.machinery.handle(request))
    }

    /// Sends a request, and returns the response's code and body.
    pub fn call(&self, line: &str, body: &str) -> (u16, Value) {
        let patch = line.starts_with("PATCH");
        let content_type = if patch { "application/merge-patch+json" } else { "application/json" };
        self.typed(line, body, content_type)
    }

    pub fn typed(&self, line: &str, body: &str, content_type: &str) -> (u16, Value) {
        let response = self.send(self.request(line, body, content_type));
        let text = response.body();
        let value = json::from_slice(&text)
            .unwrap_or_else(|error| panic!("{line}: {error}: {}", String::from_utf8_lossy(&text)));
        (response.code(), value)
    }

    /// Sends a request that must succeed, and returns the object in the response.
    pub fn ok(&self, line: &str, body: &str) -> Value {
        let (code, value) = self.call(line, body);
        assert!(code < 300, "{line}: {code} {value}");
        value
    }

    /// Sends a request that must fail, and returns `CODE REASON: MESSAGE`.
    pub fn fails(&self, line: &str, body: &str) -> String {
        let (code, status) = self.call(line, body);
        assert!(code >= 400, "{line}: {code} {status}");
        assert_eq!(status.get("code").and_then(Value::as_i64), Some(i64::from(code)), "{status}");
        format!("{code} {}: {}", status.str_at(&["reason"]), status.str_at(&["message"]))
    }

    pub fn watch(&self, line: &str) -> Watcher {
        match self.send(self.request(line, "", "")) {
            Response::Watch { watcher, .. } => watcher,
            whole => panic!("{line}: {}", String::from_utf8_lossy(&whole.body())),
        }
    }
}

/// Parses and returns the frames that are ready, without waiting.
pub fn frames(watcher: &mut Watcher) -> Vec<Value> {
    let mut out = Vec::new();
    while let Poll::Ready(Some(item)) = watcher.poll_next(&mut Context::from_waker(Waker::noop())) {
        let (WatchItem::Frame(bytes) | WatchItem::Bookmark(bytes) | WatchItem::End(bytes)) = item;
        assert_eq!(bytes.last(), Some(&b'\n'));
        out.push(json::from_slice(&bytes).expect("a frame"));
    }
    out
}

/// Formats a watch frame as `TYPE NAME@REVISION`.
pub fn brief(frame: &Value) -> String {
    let metadata = |field: &str| frame.str_at(&["object", "metadata", field]).to_owned();
    format!("{} {}@{}", frame.str_at(&["type"]), metadata("name"), metadata("resourceVersion"))
}

/// A Binding of a pod in namespace default.
pub fn binding(pod: &str, node: &str) -> Value {
    knarr_value::value!({ "metadata": { "name": pod, "namespace": "default" }, "target": { "kind": "Node", "name": node } })
}
