"""The decisions about APIServices: why a Service leads nowhere, and which local ones the leader writes."""

from typing import Any

import pytest
from knarr.apiserver.aggregation.api_services import LOCAL, service_problem, with_availability
from knarr.apiserver.aggregation.documents import convert_legacy_resources
from knarr.apiserver.aggregation.registration import local_api_services, needed_writes

REFERENCE = {"namespace": "n", "name": "s", "port": 443}
PORT = {"name": "https", "port": 443}


def endpoints(ready: bool | None, port: str = "https") -> dict[str, Any]:
    return {"ports": [{"name": port, "port": 8443}], "endpoints": [{"conditions": {"ready": ready}}]}


@pytest.mark.parametrize(
    ("ports", "slices", "reason"),
    [
        ([{"port": 80}], [endpoints(True)], "ServicePortError"),
        ([PORT], [], "EndpointsNotFound"),
        ([PORT], [endpoints(False), endpoints(True, "other"), {}], "MissingEndpoints"),
        ([PORT], [endpoints(False), endpoints(None)], None),
    ],
)
def test_a_service_needs_a_ready_endpoint_with_the_port(
    ports: list[Any], slices: list[Any], reason: str | None
) -> None:
    problem = service_problem(REFERENCE, {"spec": {"type": "ClusterIP", "ports": ports}}, slices)
    assert (problem and problem.reason) == reason


def test_edits_of_local_api_services_are_undone_as_their_label_says() -> None:
    desired = local_api_services([{"group": "apps", "version": "v1"}, {"group": "a.b", "version": "v1", "custom": {}}])
    edited = {
        name: with_availability(each | {"spec": each["spec"] | {"versionPriority": 1}}, LOCAL)
        for name, each in desired.items()
    }

    def restored(existing: dict[str, Any], *, starting: bool) -> list[str]:
        return sorted(body["metadata"]["name"] for _, body, _ in needed_writes(desired, existing, starting=starting))

    assert restored(edited, starting=False) == ["v1.a.b"]
    assert restored(edited, starting=True) == restored({}, starting=False) == ["v1.a.b", "v1.apps"]
    unlabelled = {name: each | {"metadata": {"name": name}} for name, each in edited.items()}
    assert restored(unlabelled, starting=True) == []


def test_a_subresource_without_a_parent_gets_one() -> None:
    (pods,) = convert_legacy_resources(
        [{"name": "pods/requests", "namespaced": True, "kind": "MetricValueList", "verbs": ["get"]}]
    )
    assert (pods["resource"], pods["scope"], pods["subresources"][0]["subresource"]) == (
        "pods",
        "Namespaced",
        "requests",
    )
