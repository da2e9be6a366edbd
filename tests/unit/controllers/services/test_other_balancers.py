"""Goal: the built-in load balancer never fights another controller. Method: the controller over plain dicts."""

from datetime import timedelta

import pytest
from knarr.client.protocol import Object
from knarr.client.resources import NODES, SERVICES
from knarr.kits.objects import find_condition
from knarr.network.balancer_status import CONFLICT_CONDITION

from tests.unit.controllers.services.test_service_lb import addresses, node, service, world


def written(web: Object, manager: str, address: str = "") -> Object:
    """The Service with this manager of its status, and with this address if one is given."""
    managers = [{"manager": manager, "fieldsV1": {"f:status": {"f:loadBalancer": {"f:ingress": {}}}}}]
    ingress = [{"ip": address, "ports": [{"port": 80, "protocol": "TCP"}]}]
    status = {"loadBalancer": {"ingress": ingress}} if address else {}
    return web | {"metadata": web["metadata"] | {"managedFields": managers}, "status": web["status"] | status}


@pytest.mark.parametrize(("manager", "address"), [("kube-vip", "192.0.2.9"), ("knarr-controllers", "10.0.0.1")])
def test_only_its_own_addresses_are_replaced(manager: str, address: str) -> None:
    """An earlier release left no record, and its node has another address now, as after a restore."""
    assert addresses(world(written(service("web"), manager, "192.0.2.9")), "web")[0] == address


def test_forged_managers_neither_switch_it_off_nor_on() -> None:
    made = world(written(service("web"), "metallb", "10.0.0.1"))
    assert addresses(made, "web") == ["10.0.0.1", "10.0.0.2"]
    made.remove(NODES, "", "a")
    made.put(NODES, node("b", "10.0.0.9"))
    made.settle()
    assert addresses(made, "web") == ["10.0.0.9"]
    made.put(SERVICES, written(made.objects[SERVICES, "d", "web"], "knarr-controllers", "192.0.2.9"))
    assert made.settle() == 0


def test_it_gives_way_to_a_controller_that_keeps_writing_a_nodes_address() -> None:
    made = world(service("web"))
    for _ in range(4):
        made.put(SERVICES, written(made.objects[SERVICES, "d", "web"], "other", "10.0.0.1"))
        if executed := made.step("service-lb", "d/web").executed:
            executed(None)
    assert made.settle() == 0 and addresses(made, "web") == ["10.0.0.1"]


def test_it_pauses_while_another_controller_keeps_removing_its_addresses() -> None:
    made = world()
    for _ in range(4):
        made.put(SERVICES, service("web"))
        if executed := made.step("service-lb", "d/web").executed:
            executed(None)
    assert made.settle() == 0 and addresses(made, "web") == []
    assert made.objects[SERVICES, "d", "web"]["status"]["conditions"][0]["reason"] == "AddressesRemoved"
    made.now += timedelta(seconds=made.plan("service-lb", "d/web").requeue_after)
    made.look_again("service-lb", "d/web")
    made.settle()
    assert addresses(made, "web")
    assert not find_condition(made.objects[SERVICES, "d", "web"]["status"]["conditions"], CONFLICT_CONDITION)
