//! Goal: if admission reads an object, and the object changes before the commit, admission runs again. This also holds
//! if admission has read all objects of a kind. Method: only one PriorityClass may be the default. A hook creates a
//! second default class while the first is being admitted.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use knarr_base::BoxFuture;
use knarr_machinery::{HookCall, HookResult, Hooks, Machinery, Request, Status};
use knarr_value::{Value, value};

use crate::common;
use crate::common::World;

/// Sends a request during a hook call, once. Counts the calls.
#[derive(Default)]
struct Between(OnceLock<(Arc<Machinery>, Request)>, AtomicU32);

impl Hooks for Between {
    fn call(&self, batch: Vec<HookCall>) -> BoxFuture<Vec<Result<HookResult, Status>>> {
        let asked = self.1.fetch_add(1, Ordering::Relaxed);
        if let (Some((machinery, request)), 0) = (self.0.get(), asked) {
            assert_eq!(common::run(machinery.handle(request.clone())).code(), 201);
        }
        Box::pin(std::future::ready(batch.iter().map(|_| Ok(HookResult::default())).collect()))
    }
}

fn class(name: &str, number: i64, default: bool) -> String {
    value!({ "metadata": { "name": name }, "value": number, "globalDefault": default }).to_string()
}

const CLASSES: &str = "priorityclasses.scheduling.k8s.io";
const TAKEN: &str = "is forbidden: PriorityClass low is already marked as default. Only one default can exist";

#[test]
fn a_pod_gets_the_class_it_names_or_the_default_one() {
    let world = World::new();
    world.add_built_in("scheduling.k8s.io/v1/PriorityClass", "Priority", &[]);
    world.add_built_in("v1/Pod", "Priority", &[]);
    let pod = |name: &str, class: &str| {
        let spec = r#"{"priorityClassName":"CLASS","containers":[{"name":"c","image":"i"}]}"#.replace("CLASS", class);
        world.call("POST pods", &format!(r#"{{"metadata":{{"name":"{name}"}},"spec":{spec}}}"#))
    };
    let given = |pod: (u16, Value)| {
        assert_eq!(pod.0, 201, "{}", pod.1);
        let number = pod.1.path(&["spec", "priority"]).and_then(Value::as_i64);
        (pod.1.str_at(&["spec", "priorityClassName"]).to_owned(), number)
    };
    assert_eq!(given(pod("a", "")), (String::new(), Some(0)));
    world.ok(&format!("POST {CLASSES}"), &class("low", 7, true));
    world.ok(&format!("POST {CLASSES}"), &class("high", 9, false));
    assert_eq!(given(pod("b", "")), ("low".to_owned(), Some(7)));
    assert_eq!(given(pod("c", "high")), ("high".to_owned(), Some(9)));
    assert_eq!(
        pod("d", "none").1.str_at(&["message"]),
        "pods \"d\" is forbidden: no PriorityClass with name none was found"
    );
    let said = world.fails(&format!("POST {CLASSES}"), &class("other", 8, true));
    assert_eq!(said, format!("403 Forbidden: {CLASSES} \"other\" {TAKEN}"));
    let said = world.fails(&format!("PATCH {CLASSES}/high"), r#"{"globalDefault":true}"#);
    assert_eq!(said, format!("403 Forbidden: {CLASSES} \"high\" {TAKEN}"));
    world.ok(&format!("PATCH {CLASSES}/low"), r#"{"description":"still the default"}"#);
    world.ok(&format!("POST {CLASSES}"), &class("system-node-critical", 2_000_001_000, false));
    assert_eq!(
        world.fails(&format!("DELETE {CLASSES}/system-node-critical"), ""),
        format!(
            "403 Forbidden: {CLASSES} \"system-node-critical\" is forbidden: this is a system priority class and cannot be deleted"
        )
    );
    world.ok(&format!("DELETE {CLASSES}/low"), "");
    assert_eq!(given(pod("e", "")), (String::new(), Some(0)));
}

#[test]
fn a_hook_is_asked_again_only_about_an_object_that_changed() {
    for (default, asked) in [(false, 1), (true, 2)] {
        let between = Arc::new(Between::default());
        let world = World::with(Arc::clone(&between) as Arc<dyn Hooks>);
        world.add_built_in("scheduling.k8s.io/v1/PriorityClass", "Priority", &[]);
        world.add_built_in("v1/Pod", "Priority", &["validateCreate"]);
        let class = world.request(&format!("POST {CLASSES}"), &class("new", 7, default), "application/json");
        assert!(between.0.set((Arc::clone(&world.machinery), class)).is_ok());
        // The hook creates a class after admission has read the classes, so the pod is admitted again.
        let pod = world
            .ok("POST pods", r#"{"metadata":{"generateName":"a-"},"spec":{"containers":[{"name":"c","image":"i"}]}}"#);
        assert_eq!(pod.path(&["spec", "priority"]).and_then(Value::as_i64), Some(if default { 7 } else { 0 }));
        assert_eq!(between.1.load(Ordering::Relaxed), asked);
    }
}

#[test]
fn of_two_defaults_that_are_made_at_once_one_is_refused() {
    let between = Arc::new(Between::default());
    let world = World::with(Arc::clone(&between) as Arc<dyn Hooks>);
    world.add_built_in("scheduling.k8s.io/v1/PriorityClass", "Priority", &["validateCreate"]);
    let first = world.request(&format!("POST {CLASSES}"), &class("low", 7, true), "application/json");
    assert!(between.0.set((Arc::clone(&world.machinery), first)).is_ok());
    // There is no default class during admission, but `low` is the default by the time of the commit.
    let said = world.fails(&format!("POST {CLASSES}"), &class("other", 8, true));
    assert_eq!(said, format!("403 Forbidden: {CLASSES} \"other\" {TAKEN}"));
}
