"""Goal: the API rejects a device selector that the scheduler could not evaluate."""

import re
from collections.abc import Iterator
from typing import Any

import pytest
from knarr import Cluster
from knarr.errors import Invalid
from knarr.sdk.sync import SyncClient

from tests.peers.differential.devices import build, claim


@pytest.fixture(scope="module")
def api() -> Iterator[SyncClient]:
    with Cluster(controllers=()) as cluster:
        yield cluster.client


def selectors(*expressions: str) -> dict[str, Any]:
    return {"selectors": [{"cel": {"expression": expression}} for expression in expressions]}


@pytest.mark.parametrize(
    ("expression", "message"),
    [
        ("device.model == 'a'", "compilation failed: ERROR: <input>:1:7: undefined field 'model'"),
        ("1", "must evaluate to bool or the unknown type, not int"),
        ("device.attributes.all(x, " * 4 + "true))))", "Forbidden: too complex, exceeds cost limit"),
    ],
    ids=["field", "type", "cost"],
)
def test_an_invalid_selector_is_rejected_in_each_kind(api: SyncClient, expression: str, message: str) -> None:
    fields = selectors("true", expression)
    request = {"name": "r", "firstAvailable": [{"name": "s", "deviceClassName": "c"} | fields]}
    template = build("ResourceClaimTemplate", {"spec": {"devices": {"requests": [request]}}})
    for path, wanted in {
        "spec": build("DeviceClass", fields),
        "spec.devices.requests[0].exactly": claim(fields),
        "spec.spec.devices.requests[0].firstAvailable[0]": template,
    }.items():
        with pytest.raises(Invalid, match=re.escape(f" {path}.selectors[1].cel.expression: ") + f".*{message}"):
            api.create(wanted)


def test_the_selectors_of_an_object_share_a_limit(api: SyncClient) -> None:
    long = [f"device.driver != '{index:09000}'" for index in range(12)]
    api.create(build("DeviceClass", selectors(*long[:11])))
    with pytest.raises(Invalid, match="too complex"):
        api.create(claim(selectors(*long)))
