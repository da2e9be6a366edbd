//! Goal: a webhook converts between the versions of a custom kind, is called no more than necessary, and delays only
//! the requests that need its response. Method: a kind Boat with an address in v1 and a host and port in v2, and a
//! webhook in this process.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use knarr_admission::Target;
use knarr_base::BoxFuture;
use knarr_machinery::{Form, Request, Response, Webhooks};
use knarr_schema::CompiledKind;
use knarr_value::{Value, json, value};

use crate::common::{World, brief, frames};

#[derive(Default)]
struct Webhook {
    /// The names of the objects in each call of the webhook.
    asked: Mutex<Vec<String>>,
    /// While this is true, the webhook does not respond.
    held: Arc<AtomicBool>,
    broken: AtomicBool,
}

impl Webhook {
    fn asked(&self) -> Vec<String> {
        std::mem::take(&mut *self.asked.lock().expect("no panic"))
    }
}

fn convert(object: &Value, wanted: &str) -> Value {
    let mut object = object.clone();
    object.set_path(&["apiVersion"], wanted);
    if wanted.ends_with("v2") {
        if let Some(address) = object.remove_path(&["address"]) {
            let (host, port) = address.as_str().and_then(|text| text.split_once(':')).unwrap_or_default();
            object.set_path(&["host"], host);
            object.set_path(&["port"], port);
        }
    } else if let (Some(host), port) = (object.remove_path(&["host"]), object.remove_path(&["port"])) {
        let port = port.unwrap_or_default();
        let address = format!("{}:{}", host.as_str().unwrap_or(""), port.as_str().unwrap_or(""));
        object.set_path(&["address"], address);
    }
    object
}

impl Webhooks for Webhook {
    fn post(&self, _target: Arc<Target>, body: Bytes, _timeout: Duration) -> BoxFuture<Result<Bytes, String>> {
        let review = json::from_slice(&body).expect("a review");
        let objects = review.path(&["request", "objects"]).and_then(Value::as_list).expect("objects");
        let names: Vec<&str> = objects.iter().map(|object| object.str_at(&["metadata", "name"])).collect();
        self.asked.lock().expect("no panic").push(names.join(" "));
        let wanted = review.str_at(&["request", "desiredAPIVersion"]);
        let answer = json::to_vec(&value!({
            "kind": "ConversionReview",
            "apiVersion": "apiextensions.k8s.io/v1",
            "response": {
                "uid": (review.str_at(&["request", "uid"])),
                "result": {"status": "Success"},
                "convertedObjects": (Value::List(objects.iter().map(|object| convert(object, wanted)).collect())),
            }
        }));
        let answer = if self.broken.load(Ordering::Relaxed) { Err("down".to_owned()) } else { Ok(Bytes::from(answer)) };
        let held = Arc::clone(&self.held);
        Box::pin(std::future::poll_fn(move |_| match held.load(Ordering::Relaxed) {
            true => Poll::Pending,
            false => Poll::Ready(answer.clone()),
        }))
    }
}

/// Returns the JSON of a Boat. `rest` is the text that follows `"metadata":`.
fn boat(version: &str, rest: &str) -> String {
    format!(r#"{{"apiVersion":"sea.example/{version}","kind":"Boat","metadata":{rest}}}"#)
}

struct Sea {
    world: World,
    webhook: Arc<Webhook>,
}

impl Sea {
    fn new() -> Self {
        let (world, webhook) = (World::new(), Arc::new(Webhook::default()));
        world.machinery.set_webhooks(webhook.clone());
        let sea = Self { world, webhook };
        sea.serve("v1");
        sea
    }

    fn serve(&self, stored: &str) {
        let version = |(name, fields): (&str, &[&str])| {
            let properties: Value = Value::Map(
                fields.iter().map(|field| (knarr_value::Str::from(*field), value!({"type": "string"}))).collect(),
            );
            let selectable = fields.iter().map(|field| value!({"field": *field, "paths": [*field]})).collect();
            let document = value!({
                "group": "sea.example", "version": name, "kind": "Boat", "plural": "boats", "singular": "boat",
                "namespaced": true, "unconditionalUpdate": true, "protobuf": false,
                "verbs": ["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"],
                "type": "io.k8s.apimachinery.pkg.apis.meta.v1.PartialObjectMetadata",
                "selectable": (Value::List(selectable)),
                "custom": {
                    "schema": {"type": "object", "properties": properties},
                    "stored": (name == stored), "served": true,
                    "webhook": {"conversionReviewVersions": ["v1"], "clientConfig": {"url": "https://webhook.example"}}
                }
            });
            CompiledKind::compile(&json::to_vec(&document), &self.world.types, &knarr_kinds::library()).expect("a kind")
        };
        let versions: [(&str, &[&str]); 2] = [("v1", &["address"]), ("v2", &["host", "port"])];
        let kinds = CompiledKind::link_versions(versions.into_iter().map(version).collect()).expect("one is stored");
        self.world.machinery.add_kinds(kinds);
    }

    /// Builds a request for Boats from a line such as `GET v2/a`, which names the version and the object.
    fn request(&self, line: &str, body: &str) -> Request {
        let (method, path) = line.split_once(' ').expect("METHOD PATH");
        let (version, rest) = path.split_at(2);
        let content_type = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let mut request = self.world.request(&format!("{method} boats.sea.example{rest}"), body, content_type);
        let registry = self.world.machinery.registry();
        request.kind = Arc::clone(registry.find("sea.example", version, "boats").expect("served"));
        request
    }

    fn ask(&self, line: &str, body: &str) -> Value {
        json::from_slice(&self.world.send(self.request(line, body)).body()).expect("JSON")
    }

    fn make(&self, name: &str, address: &str) {
        let made = self.ask("POST v1", &boat("v1", &format!(r#"{{"name":"{name}"}},"address":"{address}""#)));
        assert_eq!(made.str_at(&["address"]), address, "{made}");
    }

    fn hosts(&self, line: &str) -> Vec<String> {
        let listed = self.ask(line, "");
        let items = listed.get("items").and_then(Value::as_list).expect("items").iter();
        items.map(|item| item.str_at(&["host"]).to_owned()).collect()
    }
}

#[test]
fn answers_are_shared_by_lists_watches_and_gets() {
    let sea = Sea::new();
    for name in ["a", "b", "c"] {
        sea.make(name, &format!("{name}:1"));
    }
    assert!(sea.webhook.asked().is_empty(), "v1 is stored");
    assert_eq!(sea.hosts("GET v2"), ["a", "b", "c"]);
    assert_eq!(sea.webhook.asked(), ["a b c"]);
    assert_eq!(sea.ask("GET v2/b", "").str_at(&["host"]), "b");
    assert_eq!(sea.hosts("GET v2?fieldSelector=host%3Dc"), ["c"]);
    let Response::Watch { mut watcher, .. } = sea.world.send(sea.request("GET v2?watch=1", "")) else {
        panic!("a watch")
    };
    assert_eq!(frames(&mut watcher).len(), 3);
    assert!(sea.webhook.asked().is_empty(), "all is known");
    sea.ask("PATCH v1/b", r#"{"address":"x:2"}"#);
    let seen = frames(&mut watcher);
    assert_eq!((seen.len(), seen[0].str_at(&["object", "host"])), (1, "x"));
    assert_eq!(sea.hosts("GET v2"), ["a", "x", "c"]);
    assert_eq!(sea.webhook.asked(), ["b"]);
}

#[test]
fn a_new_definition_asks_again() {
    let sea = Sea::new();
    sea.make("a", "a:1");
    sea.hosts("GET v2");
    sea.serve("v2");
    assert_eq!(sea.webhook.asked(), ["a"]);
    sea.make("b", "b:1");
    assert_eq!(sea.webhook.asked(), ["b", "b"], "to the stored version, and back for the response");
    assert_eq!(sea.hosts("GET v2"), ["a", "b"]);
    assert_eq!(sea.webhook.asked(), ["a"], "the other is stored as v2");
}

#[test]
fn only_those_wait_who_need_an_answer() {
    let sea = Sea::new();
    sea.make("a", "a:1");
    let Response::Watch { mut watcher, .. } = sea.world.send(sea.request("GET v2?watch=1", "")) else {
        panic!("a watch")
    };
    frames(&mut watcher);
    sea.make("b", "b:1");
    sea.webhook.asked();
    sea.webhook.held.store(true, Ordering::Relaxed);
    assert!(frames(&mut watcher).is_empty());
    let get = || sea.world.machinery.handle(sea.request("GET v2/b", ""));
    let (mut one, mut two) = (pin!(get()), pin!(get()));
    let mut cx = Context::from_waker(Waker::noop());
    assert!(one.as_mut().poll(&mut cx).is_pending() && two.as_mut().poll(&mut cx).is_pending());
    assert_eq!(sea.webhook.asked(), ["b"], "they share a question");
    sea.make("c", "c:1");
    sea.webhook.held.store(false, Ordering::Relaxed);
    for response in [one.as_mut().poll(&mut cx), two.as_mut().poll(&mut cx)] {
        let Poll::Ready(response) = response else { panic!("it has its answer") };
        assert_eq!(json::from_slice(&response.body()).expect("JSON").str_at(&["host"]), "b");
    }
    let seen: Vec<String> = frames(&mut watcher).iter().map(brief).collect();
    assert_eq!(seen.iter().map(|frame| &frame[..7]).collect::<Vec<_>>(), ["ADDED b", "ADDED c"]);
}

#[test]
fn a_request_that_is_given_up_holds_up_nobody() {
    let sea = Sea::new();
    sea.make("a", "a:1");
    sea.webhook.held.store(true, Ordering::Relaxed);
    let mut cx = Context::from_waker(Waker::noop());
    {
        let mut gone = pin!(sea.world.machinery.handle(sea.request("GET v2/a", "")));
        assert!(gone.as_mut().poll(&mut cx).is_pending());
    }
    sea.webhook.held.store(false, Ordering::Relaxed);
    assert_eq!(sea.ask("GET v2/a", "").str_at(&["host"]), "a");
}

#[test]
fn a_broken_webhook_ends_the_watches_of_other_versions() {
    let sea = Sea::new();
    sea.make("a", "a:1");
    let watch = |line| match sea.world.send(sea.request(line, "")) {
        Response::Watch { watcher, .. } => watcher,
        Response::Whole { .. } => panic!("{line} is no watch"),
    };
    let (mut stored, mut other) = (watch("GET v1?watch=1"), watch("GET v2?watch=1"));
    frames(&mut stored);
    frames(&mut other);
    sea.webhook.broken.store(true, Ordering::Relaxed);
    sea.make("b", "b:1");
    let why = "conversion webhook for sea.example/v1, Kind=Boat failed: down";
    assert_eq!(frames(&mut stored).len(), 1);
    let last = frames(&mut other);
    assert_eq!((last.len(), last[0].str_at(&["type"]), last[0].str_at(&["object", "message"])), (1, "ERROR", why));
    assert_eq!(sea.ask("GET v2", "").str_at(&["message"]), why);
    let mut metadata = sea.request("GET v2", "");
    metadata.accept.form = Form::PartialObjectMetadata { version: "v1" };
    let listed = json::from_slice(&sea.world.send(metadata).body()).expect("JSON");
    assert_eq!(listed.get("items").and_then(Value::as_list).map(<[_]>::len), Some(2), "the garbage collector goes on");
    let refused = sea.ask("POST v2", &boat("v2", r#"{"name":"c"},"host":"c""#));
    assert_eq!(refused.str_at(&["message"]), why.replace("v1", "v2"));
    assert_eq!(sea.ask("DELETE v1/b", "").str_at(&["status"]), "Success");
}
