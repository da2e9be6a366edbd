//! Goal: a pod is bound only with its claims allocated and reserved, and no device is allocated twice.
//! Method: the API server of `device_world.rs`, which checks for double allocation after every write.

#![allow(clippy::expect_used)]

use knarr_base::{Rng, SeededRng};
use knarr_scheduler::changes::WatchedKind::{DeviceClaim, DeviceTaintRule};
use knarr_scheduler::devices::ClaimWrite;
use knarr_scheduler::{GROUP, MIN_AVAILABLE, Options, Outcome, Problem, configuration};
use knarr_value::{Value, value};

use crate::device_world::{World, gpus};

fn with_profile(profile: &str) -> Result<Options, Vec<Problem>> {
    let head = "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration";
    configuration::parse(format!("{head}\nprofiles: [{{{profile}}}]").as_bytes())
}

fn with_args(args: &str) -> Result<Options, Vec<Problem>> {
    with_profile(&format!("pluginConfig: [{{name: DynamicResources, args: {{{args}}}}}]"))
}

#[test]
fn a_pod_is_bound_after_the_finalizer_and_the_allocation() {
    let mut world = World::new(1, 2);
    world.user("p", 2).run(1);
    assert_eq!(world.get("p-claim").list_at(&["metadata", "finalizers"]).len(), 1);
    assert!(world.devices_of("p-claim").is_empty());
    assert_eq!(world.run(1).devices_of("p-claim"), ["b0", "b1"]);
    assert_eq!(world.node_of("p"), "");
    assert_eq!(world.run(1).node_of("p"), "b");
    assert_eq!(world.scheduler.unfinished_claim_write_count(), 0);
}

#[test]
fn a_pod_names_its_request_and_is_retried_when_devices_appear() {
    let mut world = World::new(2, 0);
    world.user("p", 1).user("q", 2).settle().assert_reported(
        "q: 0/2 nodes are available: 2 cannot allocate all claims. devices: claim q-claim, request r: needs 2 devices \
         of class gpu, found 1: 1 in use. preemption: 0/2 nodes are available: 2 Preemption is not helpful",
    );
    world.user("twin", 2).run(1).assert_reported("devices: claim twin-claim, request r");
    world.delete("twin");
    assert_eq!(world.delete("p-claim").settle().node_of("q"), "a");
    assert_eq!(world.user("r", 1).settle().slice("b", 1).settle().node_of("r"), "b");
    let rule = value!({"spec": {"deviceSelector": {"pool": "b"}, "taint": {"key": "hot", "effect": "NoSchedule"}}});
    assert_eq!(world.create(DeviceTaintRule, "rule", rule).slice("b", 2).user("s", 1).settle().node_of("s"), "");
    assert_eq!(world.delete("rule").settle().node_of("s"), "b");
    world.delete("gpu").user("t", 1).settle().assert_reported("request r: device class gpu does not exist");
}

#[test]
fn a_pod_waits_silently_for_its_template_and_must_own_the_claim() {
    let mut world = World::new(1, 0);
    world
        .pod("p", &[])
        .patch("p", value!({"spec": {"resourceClaims": [{"name": "e", "resourceClaimTemplateName": "t"}]}}));
    world.settle().patch("p", value!({"status": {"resourceClaimStatuses": [{"name": "e", "resourceClaimName": "c"}]}}));
    assert!(world.settle().messages.is_empty());
    world.claim("c", gpus(1)).run(1).assert_reported("ResourceClaim ns/c was not created for Pod ns/p");
    let owner = value!({"uid": (world.get("p").str_at(&["metadata", "uid"])), "controller": true});
    assert_eq!(world.patch("c", value!({"metadata": {"ownerReferences": [owner]}})).settle().node_of("p"), "a");
}

#[test]
fn up_to_256_pods_share_a_claim_and_its_node() {
    let mut world = World::new(1, 1);
    for number in 0..=256 {
        world.pod(&format!("p{number:03}"), &["c", "c"]);
    }
    world.claim("c", gpus(1)).run(3).assert_reported("p256: 0/2 nodes are available: resourceclaim in use.");
    let node = world.devices_of("c")[0][..1].to_owned();
    assert!((0..256).all(|number| world.node_of(&format!("p{number:03}")) == node));
    assert_eq!(world.patch("c", value!({"status": {"reservedFor": null}})).settle().node_of("p256"), node);
}

#[test]
fn a_claim_moves_to_another_node_only_if_no_bound_pod_has_it() {
    let mut world = World::new(1, 0);
    world.user("p", 1).settle().slice("b", 1).patch("a", value!({"spec": {"unschedulable": true}}));
    world.pod("q", &["p-claim"]).settle().assert_reported("1 resourceclaim not available on the node");
    assert_eq!(world.devices_of("p-claim"), ["a0"]);
    assert_eq!(world.patch("p-claim", value!({"status": {"reservedFor": null}})).settle().node_of("q"), "b");
    world.assert_reported("deallocation of ResourceClaim completed, preemption: ");
}

#[test]
fn nodes_with_the_first_alternative_are_preferred() {
    let mut world = World::new(2, 9);
    let alternatives = [("large", 3), ("small", 1)].map(|(name, count)| {
        let mut request = gpus(count);
        request.set_path(&["name"], name);
        request
    });
    let request = value!({"name": "r", "firstAvailable": (Value::from_iter(alternatives))});
    for (pod, node) in [("p", "b"), ("q", "b"), ("r", "b"), ("s", "a")] {
        let claim = format!("{pod}-claim");
        world.create(DeviceClaim, &claim, value!({"spec": {"devices": {"requests": [(request.clone())]}}}));
        assert_eq!(world.pod(pod, &[&claim]).run(3).node_of(pod), node);
    }
}

#[test]
fn a_device_that_all_nodes_reach_is_gone_on_all_of_them() {
    let mut world = World::new(1, 0);
    world.patch("slice-a", value!({"spec": {"nodeName": null, "allNodes": true}})).user("p", 1).user("q", 1);
    world.run(1).assert_reported("q: 0/2 nodes are available: 2 cannot allocate all claims.");
}

#[test]
fn a_selector_that_fails_on_one_node_keeps_the_pod_off_all() {
    let mut world = World::new(1, 1);
    world.patch("slice-a", value!({"spec": {"devices": [{"name": "a0", "attributes": {"ok": {"bool": true}}}]}}));
    let mut request = gpus(1);
    request.set_path(&["selectors"], value!([{"cel": {"expression": "device.attributes['driver'].ok"}}]));
    world.claim("c", request).pod("p", &["c"]).pod("q", &["c"]).settle().assert_reported("CEL runtime error");
    assert!(world.devices_of("c").is_empty());
}

fn add_binding_conditions(world: &mut World) -> &mut World {
    let device = value!({"name": "a0", "bindingConditions": ["Attached"], "bindingFailureConditions": ["Broken"]});
    world.patch("slice-a", value!({"spec": {"devices": [device]}}))
}

fn condition(kind: &str) -> Value {
    let conditions = value!([{"type": kind, "status": "True", "reason": "Why", "message": "text"}]);
    value!({"status": {"devices": [{"driver": "driver", "pool": "a", "device": "a0", "conditions": conditions}]}})
}

#[test]
fn pods_wait_for_binding_conditions_and_start_anew_after_a_failure() {
    let mut world = World::new(1, 0);
    add_binding_conditions(&mut world).user("p", 1).pod("q", &["p-claim"]).settle();
    world.patch("p-claim", condition("Broken")).settle();
    world.assert_reported("device binding failed: claim=p-claim, reason=Why, message=\"text\"");
    assert!(world.get("p-claim").list_at(&["status", "devices"]).is_empty());
    assert_eq!(world.node_of("p"), "");
    world.patch("p-claim", condition("Attached")).run(1);
    assert_eq!([world.node_of("p"), world.node_of("q")], ["a", "a"]);
}

#[test]
fn a_deleted_claim_gives_its_device_back_unless_a_bound_pod_has_it() {
    let deletion = || value!({"metadata": {"deletionTimestamp": "2030-01-01T00:00:00Z"}});
    let mut world = World::new(1, 0);
    add_binding_conditions(&mut world).user("p", 1).settle().user("q", 1).settle();
    world.patch("p-claim", deletion()).settle();
    assert!(world.devices_of("p-claim").is_empty());
    world.patch("q-claim", condition("Attached")).settle();
    world.patch("q-claim", deletion()).pod("r", &["q-claim"]).settle();
    assert_eq!([world.node_of("q"), world.node_of("r")], ["a", ""]);
    assert_eq!(world.devices_of("q-claim"), ["a0"]);
}

#[test]
fn the_binding_timeout_counts_from_the_allocation_across_a_restart() {
    let mut world = World::new(1, 0);
    add_binding_conditions(&mut world).user("p", 1).run(50).slice("a", 0).slice("b", 1);
    world.replace_scheduler(with_args("bindingTimeout: 1m").expect("valid"));
    assert!(world.run(9).messages.is_empty());
    world.run(3).assert_reported("device binding timeout: claim=p-claim");
    assert_eq!(world.settle().node_of("p"), "b");
}

#[test]
fn arguments_that_cannot_be_obeyed_are_refused() {
    for (args, message) in [("bindingTimeout: 1ms", "at least 1 second"), ("filterTimeout: 1s", "by steps")] {
        assert!(with_args(args).expect_err("invalid")[0].message.contains(message));
    }
}

#[test]
fn a_profile_without_post_filters_still_allocates() {
    let mut world = World::new(0, 1);
    world.replace_scheduler(with_profile("plugins: {postFilter: {disabled: [{name: '*'}]}}").expect("valid"));
    assert_eq!(world.user("p", 1).settle().devices_of("p-claim"), ["b0"]);
}

fn container(name: &str, count: &str) -> Value {
    value!({"name": name, "resources": {"requests": {"example.com/gpu": count}}})
}

fn generated_claim(world: &World) -> String {
    world.get("p").str_at(&["status", "extendedResourceClaimStatus", "resourceClaimName"]).to_owned()
}

#[test]
fn init_containers_borrow_the_extended_resources_of_later_containers() {
    let mut world = World::new(3, 4);
    let init = value!([(container("i", "1")), (container("j", "3")), (container("k", "4"))]);
    world.pod("p", &[]).patch("p", value!({"spec": {"initContainers": init, "containers": [(container("c", "2"))]}}));
    assert_eq!(world.settle().node_of("p"), "b");
    assert_eq!(world.devices_of(&generated_claim(&world)).len(), 4);
    let mappings = world.get("p").list_at(&["status", "extendedResourceClaimStatus", "requestMappings"]);
    let pairs: Vec<_> =
        mappings.iter().map(|each| (each.str_at(&["containerName"]), each.str_at(&["requestName"]))).collect();
    let (main, extra) = ("container-3-request-0", "container-2-request-0");
    assert_eq!(pairs, [("c", main), ("i", main), ("j", main), ("j", extra), ("k", main), ("k", extra)]);
}

#[test]
fn a_leftover_generated_claim_is_deleted_and_a_device_plugin_needs_none() {
    let mut world = World::new(1, 0);
    world.pod("p", &[]).patch("p", value!({"spec": {"containers": [(container("c", "1"))]}})).run(2);
    let leftover = generated_claim(&world);
    assert!(leftover.starts_with("p-extended-resources-"));
    world
        .patch("a", value!({"status": {"allocatable": {"example.com/gpu": "1"}}}))
        .replace_scheduler(Options::default());
    assert_eq!(world.settle().node_of("p"), "a");
    assert!(generated_claim(&world).is_empty() && !world.objects.contains_key(&leftover));
    world.pod("q", &[]).patch("q", value!({"spec": {"containers": [(container("c", "1"))]}}));
    world.settle().assert_reported("1 Insufficient example.com/gpu, 1 cannot allocate all claims");
}

fn add_gang(world: &mut World) -> &mut World {
    let mut member = Value::Null;
    member.set_path(&["metadata", "labels", GROUP], "group");
    member.set_path(&["metadata", "annotations", MIN_AVAILABLE], "2");
    world.user("p", 1).patch("p", member.clone()).user("q", 1).patch("q", member)
}

#[test]
fn a_gang_that_does_not_fit_holds_no_devices() {
    let mut world = World::new(1, 0);
    assert_eq!(add_gang(&mut world).user("single", 1).settle().node_of("single"), "a");
    world.slice("b", 2).settle();
    assert_eq!([world.node_of("p"), world.node_of("q")], ["b", "b"]);
}

#[test]
fn a_gang_waits_for_all_its_devices_and_gives_them_back_if_one_fails() {
    let mut world = World::new(1, 1);
    add_gang(add_binding_conditions(&mut world)).settle();
    let slow = if world.devices_of("p-claim") == ["a0"] { "p-claim" } else { "q-claim" };
    world.slice("a", 0).patch(slow, condition("Broken")).settle();
    assert_eq!([world.node_of("p"), world.node_of("q")], ["", ""]);
    assert!(world.devices_of("p-claim").is_empty() && world.devices_of("q-claim").is_empty());
}

#[test]
fn pods_are_preempted_only_where_devices_are_free() {
    let mut world = World::new(1, 0);
    for node in ["a", "b"] {
        world.patch(node, value!({"status": {"allocatable": {"pods": "1"}}}));
    }
    world.user("on-a", 1).pod("on-b", &[]).settle();
    world.user("p", 1).patch("p", value!({"spec": {"priority": 9}})).settle();
    assert_eq!([world.node_of("on-a"), world.node_of("on-b"), world.node_of("p")], ["a", "b", ""]);
    assert_eq!(world.slice("b", 1).settle().node_of("p"), "b");
    assert_eq!(world.node_of("on-a"), "a");
}

#[test]
fn a_namespace_with_hard_claims_does_not_hold_up_other_pods() {
    let mut world = World::new(0, 0);
    let device = |number: i64| value!({"name": format!("a{number}"), "attributes": {"rack": {"int": (number / 3)}}});
    world.patch("slice-a", value!({"spec": {"devices": (Value::from_iter((0..60).map(device)))}}));
    for number in 0..20 {
        // Asks for 21 devices in distinct racks, but there are only 20 racks. No two claims are alike.
        let request = value!({"name": format!("r{number}"), "exactly": (gpus(21))});
        let devices = value!({"requests": [request], "constraints": [{"distinctAttribute": "driver/rack"}]});
        let claim = format!("c{number}");
        world.create(DeviceClaim, &claim, value!({"spec": {"devices": devices}}));
        world.pod(&format!("hard{number}"), &[&claim]);
    }
    world.pod("plain", &[]).show_all();
    let outcomes: Vec<_> = (0..2).flat_map(|_| world.scheduler.schedule(world.now, usize::MAX)).collect();
    let [hard @ .., Outcome::Assigned(_)] = &outcomes[..] else { panic!("{outcomes:?}") };
    assert!(hard.len() <= 4, "{hard:?}");
}

#[test]
fn a_refused_write_is_reported_and_retried_less_and_less_often() {
    let mut world = World::new(1, 0);
    world.user("p", 1).show_all();
    for _ in 0..50 {
        for write in world.decide() {
            world.scheduler.finish_claim_write(write.target, Some("forbidden"), world.now);
        }
    }
    world.assert_reported("add allocation and reservation to claim ns/p-claim: forbidden");
    assert!(world.messages.len() < 10, "{:?}", world.messages);
    assert_eq!(world.settle().node_of("p"), "a");
}

/// Lets the scheduler choose the only device for pod p, but holds back the write of that allocation. Then replaces p
/// with pod q. Returns the held-back write.
fn delay_allocation(world: &mut World) -> ClaimWrite {
    let write = world.user("p", 1).run(1).show_all().decide().remove(0);
    world.scheduler.finish_claim_write(write.target.clone(), Some("timeout"), world.now);
    world.delete("p").user("q", 1);
    write
}

#[test]
fn a_late_allocation_either_counts_or_is_fenced() {
    for changes_leader in [false, true] {
        for delay in 0..6 {
            let mut world = World::new(1, 0);
            let late = delay_allocation(&mut world);
            if changes_leader {
                world.replace_scheduler(Options::default());
            }
            let next = world.run(delay).show_all().decide();
            world.apply(late);
            next.into_iter().for_each(|write| world.apply(write));
            assert_eq!(world.settle().node_of("q"), if delay == 0 { "" } else { "a" });
        }
    }
}

#[test]
fn no_device_is_allocated_twice_with_lost_and_late_writes_and_changing_leaders() {
    for seed in 0..200 {
        let mut rng = SeededRng::new(seed);
        let mut world = World::new(2, 2);
        let mut in_flight = Vec::new();
        for step in 0..100 {
            let name = |number: u64| format!("p{number}");
            if step % 10 == 0 {
                world.user(&name(step / 10), 1);
            }
            match rng.below(12) {
                0 => world.replace_scheduler(Options::default()),
                1 => {
                    world.show_all();
                    world.scheduler.take_over(world.now);
                }
                2 => _ = world.delete(&name(rng.below(5))),
                _ => {}
            }
            world.unseen.clone().keys().filter(|_| rng.below(2) == 0).for_each(|name| world.show(name));
            for write in world.decide() {
                let refusal = (rng.below(3) == 0).then_some("timeout");
                world.scheduler.finish_claim_write(write.target.clone(), refusal, world.now);
                in_flight.push((step + [0, 0, 1, 8, 20, 1000][rng.below(6) as usize], write));
            }
            in_flight.extract_if(.., |(arrival, _)| *arrival == step).for_each(|(_, write)| world.apply(write));
        }
        world.settle();
        let allocated = world.objects.keys().flat_map(|name| world.devices_of(name)).count();
        assert_eq!(allocated, 4, "seed {seed}: a device is lost");
    }
}
