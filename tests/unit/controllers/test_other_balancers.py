"""Goal: the built-in load balancer never fights another controller. Method: the controller over plain dicts."""

from __future__ import annotations

from datetime import timedelta

import pytest
from knarr.client.resources import SERVICES

from tests.unit.controllers.test_service_lb import addresses, service, world


@pytest.mark.parametrize(("manager", "address"), [("kube-vip", "192.0.2.9"), ("knarr-controllers", "10.0.0.1")])
def test_only_its_own_addresses_are_replaced(manager: str, address: str) -> None:
    web = service("web")
    fields = {"f:status": {"f:loadBalancer": {"f:ingress": {}}}}
    web["metadata"]["managedFields"] = [{"manager": manager, "fieldsV1": fields}]
    web["status"]["loadBalancer"]["ingress"] = [{"ip": "192.0.2.9", "ports": [{"port": 80, "protocol": "TCP"}]}]
    assert addresses(world(web), "web")[0] == address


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
    assert addresses(made, "web") and "conditions" not in made.objects[SERVICES, "d", "web"]["status"]
