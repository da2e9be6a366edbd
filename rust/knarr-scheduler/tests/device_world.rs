//! A small API server for the tests of devices. A test decides when each write arrives, and when the scheduler sees it.

#![allow(clippy::expect_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use knarr_base::{Instant, SeededRng, WallTime};
use knarr_scheduler::changes::WatchedKind::{self, DeviceClaim, DeviceClass, DeviceSlice, Node, Pod};
use knarr_scheduler::devices::{ClaimAction, ClaimWrite};
use knarr_scheduler::{Options, Outcome, Scheduler};
use knarr_value::{Value, value};

/// A test cluster with the nodes a and b, and the device class `gpu`. Object names are unique across all kinds.
pub struct World {
    pub scheduler: Scheduler,
    pub objects: BTreeMap<String, (WatchedKind, Value)>,
    pub unseen: BTreeMap<String, WatchedKind>,
    /// Every message about a pod, as `NAME: MESSAGE`.
    pub messages: Vec<String>,
    pub now: Instant,
    version: u64,
}

/// Applies a strategic merge patch.
fn merge(object: &mut Value, patch: &Value) {
    for (key, value) in patch.entries() {
        let mut field = object.remove_path(&[key]).unwrap_or_default();
        match value {
            Value::Null => continue,
            Value::Map(_) => merge(&mut field, value),
            Value::List(items) if key == "reservedFor" => field = field.items().iter().chain(items).cloned().collect(),
            _ => field = value.clone(),
        }
        object.set_path(&[key], field);
    }
}

pub fn gpus(count: i64) -> Value {
    value!({"deviceClassName": "gpu", "allocationMode": "ExactCount", "count": count})
}

impl World {
    pub fn new(devices_on_a: usize, devices_on_b: usize) -> Self {
        let scheduler = Scheduler::new(Options::default(), Box::new(SeededRng::new(1)));
        let (objects, unseen, messages) = Default::default();
        let mut world = World { scheduler, objects, unseen, messages, now: Instant(0), version: 0 };
        world.create(DeviceClass, "gpu", value!({"spec": {"extendedResourceName": "example.com/gpu"}}));
        for (name, count) in [("a", devices_on_a), ("b", devices_on_b)] {
            world.create(Node, name, value!({"status": {"allocatable": {"pods": "999"}}})).slice(name, count);
        }
        world
    }

    pub fn create(&mut self, kind: WatchedKind, name: &str, object: Value) -> &mut Self {
        self.objects.insert(name.into(), (kind, object));
        let uid = format!("{name}-{}", self.version);
        self.patch(name, value!({"metadata": {"name": name, "namespace": "ns", "uid": uid}}))
    }

    pub fn patch(&mut self, name: &str, patch: Value) -> &mut Self {
        let (kind, object) = self.objects.get_mut(name).expect("it exists");
        merge(object, &patch);
        self.version += 1;
        object.set_path(&["metadata", "resourceVersion"], self.version.to_string());
        self.unseen.insert(name.into(), *kind);
        self
    }

    pub fn delete(&mut self, name: &str) -> &mut Self {
        self.unseen.extend(self.objects.remove(name).map(|(kind, _)| (name.into(), kind)));
        self
    }

    pub fn slice(&mut self, node: &str, count: usize) -> &mut Self {
        let devices: Value = (0..count).map(|number| value!({"name": format!("{node}{number}")})).collect();
        let pool = value!({"name": node, "resourceSliceCount": 1});
        let spec = value!({"driver": "driver", "nodeName": node, "pool": pool, "devices": devices});
        self.create(DeviceSlice, &format!("slice-{node}"), value!({"spec": spec}))
    }

    pub fn claim(&mut self, name: &str, exactly: Value) -> &mut Self {
        self.create(DeviceClaim, name, value!({"spec": {"devices": {"requests": [{"name": "r", "exactly": exactly}]}}}))
    }

    pub fn pod(&mut self, name: &str, claims: &[&str]) -> &mut Self {
        let claims: Value =
            claims.iter().map(|claim| value!({"name": (*claim), "resourceClaimName": (*claim)})).collect();
        self.create(Pod, name, value!({"spec": {"schedulerName": "default-scheduler", "resourceClaims": claims}}))
    }

    /// Creates a pod with the claim `NAME-claim`.
    pub fn user(&mut self, name: &str, count: i64) -> &mut Self {
        let claim = format!("{name}-claim");
        self.claim(&claim, gpus(count)).pod(name, &[&claim])
    }

    pub fn get(&self, name: &str) -> &Value {
        &self.objects[name].1
    }

    pub fn node_of(&self, pod: &str) -> &str {
        self.get(pod).str_at(&["spec", "nodeName"])
    }

    pub fn devices_of(&self, claim: &str) -> Vec<&str> {
        let results = self.get(claim).list_at(&["status", "allocation", "devices", "results"]);
        results.iter().map(|result| result.str_at(&["device"])).collect()
    }

    #[track_caller]
    pub fn assert_reported(&self, text: &str) {
        assert!(self.messages.iter().any(|message| message.contains(text)), "{:#?}", self.messages);
    }

    pub fn show(&mut self, name: &str) {
        if let Some(kind) = self.unseen.remove(name) {
            self.scheduler.apply_change(kind, "ns", name, self.objects.get(name).map(|(_, object)| object));
        }
    }

    pub fn show_all(&mut self) -> &mut Self {
        self.unseen.clone().keys().for_each(|name| self.show(name));
        self
    }

    pub fn replace_scheduler(&mut self, options: Options) {
        self.scheduler = Scheduler::new(options, Box::new(SeededRng::new(self.version)));
        self.unseen = self.objects.iter().map(|(name, (kind, _))| (name.clone(), *kind)).collect();
        self.show_all();
        self.scheduler.take_over(self.now);
    }

    /// Advances the clock by one second, and runs the scheduler on the objects that it has seen so far. Binds the
    /// assigned pods, and returns the writes to claims.
    pub fn decide(&mut self) -> Vec<ClaimWrite> {
        self.now = self.now + Duration::from_secs(1);
        self.scheduler.set_wall_time(WallTime(self.now.0 as i64 / 1000));
        for outcome in self.scheduler.schedule(self.now, usize::MAX) {
            match outcome {
                Outcome::Assigned(to) if self.objects.contains_key(to.name.as_str()) => {
                    self.patch(&to.name, value!({"spec": {"nodeName": (to.node.as_str())}}));
                }
                Outcome::Failed(failure) => {
                    self.messages.push(format!("{}: {}", failure.assignment.name, failure.message))
                }
                Outcome::Unschedulable(why) => {
                    self.messages.push(format!("{}: {}", why.name, why.message));
                    for victim in why.victims {
                        self.delete(&victim.name);
                    }
                }
                _ => {}
            }
        }
        self.scheduler.take_claim_writes(self.now, usize::MAX)
    }

    /// Applies a write if its precondition holds, and checks that no device is allocated twice.
    pub fn apply(&mut self, write: ClaimWrite) {
        if let Some((pod, status)) = write.pod_status {
            self.patch(&pod.name, value!({"status": status}));
        }
        let name = write.target.key.1.as_str();
        let version = |object: &Value| object.str_at(&["metadata", "resourceVersion"]).to_owned();
        let current = self.objects.get(name).map(|(_, object)| version(object));
        match write.action {
            ClaimAction::Create(object) if current.is_none() => self.create(DeviceClaim, name, object),
            ClaimAction::MergePatch(patch) | ClaimAction::PatchStatus(patch) if current == Some(version(&patch)) => {
                self.patch(name, patch)
            }
            ClaimAction::Delete(_) => self.delete(name),
            _ => return,
        };
        let mut taken = BTreeSet::new();
        for device in self.objects.keys().flat_map(|name| self.devices_of(name)) {
            assert!(taken.insert(device), "{device} is allocated twice");
        }
    }

    pub fn run(&mut self, seconds: usize) -> &mut Self {
        for _ in 0..seconds {
            for write in self.show_all().decide() {
                self.scheduler.finish_claim_write(write.target.clone(), None, self.now);
                self.apply(write);
            }
        }
        self
    }

    /// Runs long enough for a few back-offs to expire, but stops before the periodic retry of all parked pods.
    pub fn settle(&mut self) -> &mut Self {
        self.run(40)
    }
}
