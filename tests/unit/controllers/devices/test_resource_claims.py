"""Goal: a pod gets one claim for each template, and a claim keeps its devices exactly as long as a pod may use them."""

import pytest
from knarr.client.protocol import Object
from knarr.client.resources import NAMESPACES, PODS, RESOURCE_CLAIM_TEMPLATES, RESOURCE_CLAIMS
from knarr.controllers import load
from knarr.conventions.resource_claims import ADMIN_ACCESS_LABEL, FINALIZER, POD_CLAIM_ANNOTATION, pod_claims
from knarr.settings.parsing import DNS_1123_SUBDOMAIN

from tests.peers.differential.devices import claim
from tests.unit.controllers.devices.device_world import (
    GENERATED,
    NAMED,
    allocated,
    consumer,
    pod,
    run_pod,
    run_pod_with_extended_resource,
    template,
)
from tests.unit.controllers.support import World


@pytest.fixture
def w() -> World:
    return World(*load(["resource_claim", "resource_claim_template"]))


def the_claim(w: World) -> Object:
    (found,) = w.of(RESOURCE_CLAIMS)
    return found


def claim_names(w: World) -> list[str | None]:
    return [each.name for each in pod_claims(w.of(PODS)[0])]


def generate(w: World, item: Object) -> Object:
    w.put(RESOURCE_CLAIM_TEMPLATES, template())
    w.put(PODS, item)
    w.settle()
    return the_claim(w)


def finish(w: World, stored: Object) -> None:
    w.put(PODS, stored | {"status": stored.get("status", {}) | {"phase": "Succeeded"}})
    w.settle()


def test_a_claim_is_created_as_soon_as_its_template_exists(w: World) -> None:
    w.put(PODS, pod(GENERATED))
    assert w.settle() == 0
    assert [reason for reason, _ in w.events] == ["FailedResourceClaimCreation"]
    w.put(RESOURCE_CLAIM_TEMPLATES, template(labels={"a": "b"}, annotations={"c": "d"}))
    assert w.settle() == 2
    metadata = the_claim(w)["metadata"]
    assert metadata["labels"] == {"a": "b"}
    assert metadata["annotations"] == {"c": "d", POD_CLAIM_ANNOTATION: "gpu"}
    assert claim_names(w) == [metadata["name"]]


def test_a_crash_and_a_stale_view_cause_no_second_claim(w: World) -> None:
    w.put(RESOURCE_CLAIM_TEMPLATES, template())
    w.put(PODS, pod(GENERATED))
    w.stalled.add(RESOURCE_CLAIMS)
    w.write(w.plan("resource-claim-template", "default/web").writes[0])
    w.step("resource-claim-template", "default/web")
    w.stalled.clear()
    w.put(RESOURCE_CLAIMS, the_claim(w))
    w.settle()
    assert claim_names(w) == [the_claim(w)["metadata"]["name"]]


def test_a_deleted_claim_is_created_again(w: World) -> None:
    w.end(generate(w, pod(GENERATED)), RESOURCE_CLAIMS)
    w.settle()
    assert claim_names(w) == [the_claim(w)["metadata"]["name"]]


def test_a_claim_that_the_pod_does_not_own_is_replaced(w: World) -> None:
    first = generate(w, pod(GENERATED))
    w.put(RESOURCE_CLAIMS, first | {"metadata": first["metadata"] | {"ownerReferences": []}})
    w.settle()
    _, second = w.of(RESOURCE_CLAIMS)
    assert claim_names(w) == [second["metadata"]["name"]]


def test_an_entry_whose_status_has_no_name_gets_no_claim(w: World) -> None:
    w.put(RESOURCE_CLAIM_TEMPLATES, template())
    w.put(PODS, pod(GENERATED) | {"status": {"resourceClaimStatuses": [{"name": "gpu"}]}})
    assert w.settle() == 0


@pytest.mark.parametrize(("name", "entry"), [("a", "e" * 63), ("a." * 126 + "a", "e"), ("a" * 253, "e" * 63)], ids=len)
def test_long_names_give_a_valid_name(w: World, name: str, entry: str) -> None:
    made = generate(w, pod(GENERATED | {"name": entry}, name=name))["metadata"]["name"]
    assert len(made) <= 63 and DNS_1123_SUBDOMAIN.fullmatch(made)


def test_a_generated_claim_is_reserved_for_its_bound_pod_and_deleted_when_that_ends(w: World) -> None:
    w.put(RESOURCE_CLAIMS, allocated(generate(w, pod(GENERATED, nodeName="n1"))))
    w.settle()
    assert the_claim(w)["status"]["reservedFor"] == [consumer(w.of(PODS)[0])]
    finish(w, w.of(PODS)[0])
    assert not w.of(RESOURCE_CLAIMS)


def test_the_claim_of_extended_resources_is_deleted_when_its_pod_ends(w: World) -> None:
    finish(w, run_pod_with_extended_resource(w))
    assert not w.of(RESOURCE_CLAIMS)


def test_a_shared_claim_is_deallocated_after_its_last_pod_is_gone(w: World) -> None:
    first = run_pod(w)
    second = w.put(PODS, pod(NAMED, name="second", nodeName="n1"))
    w.put(PODS, pod(NAMED, name="unscheduled"))
    finish(w, first)
    w.end(second, grace=30)
    w.settle()
    assert the_claim(w)["status"]["reservedFor"] == [consumer(second)]
    w.end(second)
    w.settle()
    assert the_claim(w)["status"] == {}
    assert "finalizers" not in the_claim(w)["metadata"]


def test_a_pod_that_was_replaced_by_a_namesake_is_released(w: World) -> None:
    w.end(run_pod(w))
    w.put(PODS, pod(NAMED))
    w.settle()
    assert the_claim(w)["status"] == {}


def test_a_pod_that_the_view_lacks_keeps_its_reservation(w: World) -> None:
    earlier = w.put(PODS, pod(NAMED))
    w.stalled.add(PODS)
    w.end(earlier)
    stored = w.put(RESOURCE_CLAIMS, allocated(claim(), w.put(PODS, pod(NAMED))))
    w.step("resource-claim", "default/devices")
    assert the_claim(w) == stored


def test_a_reservation_that_the_view_lacks_prevents_the_deallocation(w: World) -> None:
    first = run_pod(w)
    w.stalled.add(RESOURCE_CLAIMS)
    stored = w.put(RESOURCE_CLAIMS, allocated(claim(), first, w.put(PODS, pod(NAMED, name="second"))))
    w.end(first)
    w.step("resource-claim", "default/devices")
    assert the_claim(w) == stored


def test_a_consumer_that_is_no_pod_stays(w: World) -> None:
    item = allocated(claim())
    item["status"]["reservedFor"] = [{"apiGroup": "a.b", "resource": "pods", "name": "web", "uid": "u"}]
    w.put(RESOURCE_CLAIMS, item)
    assert w.settle() == 0


@pytest.mark.parametrize("change", [{}, {"status": {}}])
def test_an_unused_claim_keeps_its_finalizer_until_it_is_deleted(w: World, change: Object) -> None:
    stored = w.put(RESOURCE_CLAIMS, allocated(claim()) | change)
    assert w.settle() == 0
    assert stored["metadata"]["finalizers"] == [FINALIZER]
    w.end(stored, RESOURCE_CLAIMS)
    w.settle()
    assert not w.of(RESOURCE_CLAIMS)


def test_a_pod_waits_for_a_place_among_the_consumers(w: World) -> None:
    pods = [w.put(PODS, pod(NAMED, name=f"p{number}", nodeName="n1")) for number in range(257)]
    w.put(RESOURCE_CLAIMS, allocated(claim()))
    w.settle()
    assert len(the_claim(w)["status"]["reservedFor"]) == 256
    finish(w, pods[0])
    assert the_claim(w)["status"]["reservedFor"] == [consumer(each) for each in pods[1:]]


@pytest.mark.parametrize("item", [allocated(claim({"adminAccess": True})), allocated(claim(), adminAccess=True)])
def test_admin_access_needs_the_label_to_be_reserved_but_not_to_be_released(w: World, item: Object) -> None:
    first = w.put(PODS, pod(NAMED, nodeName="n1"))
    w.put(RESOURCE_CLAIMS, item)
    assert w.settle() == 0
    w.put(NAMESPACES, {"metadata": {"name": "default", "labels": {ADMIN_ACCESS_LABEL: "true"}}})
    assert w.settle() == 1
    w.put(NAMESPACES, {"metadata": {"name": "default"}})
    w.put(PODS, pod(NAMED, name="second", nodeName="n1"))
    finish(w, first)
    assert the_claim(w)["status"] == {}


def test_a_pod_of_another_namespace_gets_no_reservation(w: World) -> None:
    w.put(PODS, pod(NAMED, nodeName="n1") | {"metadata": {"namespace": "other", "name": "web"}})
    w.put(RESOURCE_CLAIMS, allocated(claim()))
    assert w.settle() == 0


def test_claims_are_created_one_at_a_time(w: World) -> None:
    w.put(RESOURCE_CLAIM_TEMPLATES, template())
    w.put(PODS, pod(*(GENERATED | {"name": name} for name in "abc")))
    assert w.settle() == 6  # each claim is followed by the pod's status
    assert claim_names(w) == sorted(each["metadata"]["name"] for each in w.of(RESOURCE_CLAIMS))


def test_a_pod_with_more_claims_than_the_scheduler_accepts_gets_none(w: World) -> None:
    w.put(RESOURCE_CLAIM_TEMPLATES, template())
    w.put(PODS, pod(*(GENERATED | {"name": f"gpu-{number}"} for number in range(101))))
    assert w.settle() == 0
    assert w.events == [("FailedResourceClaimCreation", "the pod has more than 100 resource claims")]
