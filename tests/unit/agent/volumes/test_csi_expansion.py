"""Goal: a node expands a volume only when it is its turn, and records the outcome. Method: one claim that has 1 byte,
on a volume that has grown to 2."""

from types import SimpleNamespace as Fake

import pytest
from knarr.agent.volumes.csi.expansion import NOT_REQUIRED, Expansion
from knarr.agent.volumes.errors import DriverError, VolumeError
from knarr.client.resources import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES

from tests.support.memory_api import MemoryApi

PENDING = {"allocatedResources": {"storage": "2"}, "allocatedResourceStatuses": {"storage": "NodeResizePending"}}
FAILED = PENDING | {"conditions": [{"type": "NodeResizeError"}]}


class Scene:
    """The claim c with its volume v, and the driver."""

    def __init__(self, status, *, read_only=False, code="", request="2", mode="ReadWriteOnce"):
        self.api = MemoryApi()
        spec = {"accessModes": [mode], "resources": {"requests": {"storage": request}}}
        self.change_claim(spec=spec, status={"capacity": {"storage": "1"}} | status)
        self.resize_volume("2")
        self.sizes = []
        self.events = []
        self._code = code
        context = Fake(pod={"metadata": {"namespace": "ns"}}, warn=self._record, inform=self._record)
        self._expansion = Expansion(Fake(client=self.api, node_name="n"), "c", "v", read_only, context)

    def _record(self, reason, _message):
        self.events.append(reason)

    @property
    def status(self):
        return self.api.find(PERSISTENT_VOLUME_CLAIMS, "c", "ns")["status"]

    def change_claim(self, **fields):
        self.api.put(PERSISTENT_VOLUME_CLAIMS, "c", "ns", **fields)

    def resize_volume(self, size):
        self.api.put(PERSISTENT_VOLUMES, "v", spec={"capacity": {"storage": size}})

    async def _expand(self, size):
        self.sizes.append(size)
        if self._code:
            raise DriverError(self._code, "no")

    async def run(self):
        await self._expansion.run(self._expand)


@pytest.mark.parametrize(
    ("status", "is_expanded"),
    [
        ({}, True),
        (PENDING, True),
        ({"allocatedResources": {"storage": "2"}}, False),
        (PENDING | {"allocatedResourceStatuses": {"storage": "ControllerResizeInProgress"}}, False),
        (PENDING | {"capacity": {"storage": "2"}}, False),
    ],
)
async def test_a_volume_is_expanded_once_when_the_resizer_is_done(status, is_expanded):
    scene = Scene(status, mode="ReadWriteMany")
    before = scene.status["capacity"]
    await scene.run()
    await scene.run()
    assert (scene.sizes, scene.events) == ([2] * is_expanded, ["FileSystemResizeSuccessful"] * is_expanded)
    assert scene.status["capacity"] == ({"storage": "2"} if is_expanded else before)


async def test_a_read_only_volume_is_not_expanded():
    scene = Scene(PENDING, read_only=True)
    await scene.run()
    assert (scene.sizes, scene.events) == ([], ["FileSystemResizeFailed"])


@pytest.mark.parametrize(
    ("mode", "annotations", "sizes"),
    [("ReadWriteMany", {}, [2]), ("ReadWriteMany", {NOT_REQUIRED: "true"}, []), ("ReadWriteOnce", {}, [])],
)
async def test_a_shared_volume_is_expanded_on_each_node(mode, annotations, sizes):
    scene = Scene({}, mode=mode)
    scene.change_claim(metadata={"annotations": annotations})
    scene.resize_volume("1")
    await scene.run()
    scene.resize_volume("2")
    scene.change_claim(status={"capacity": {"storage": "2"}})
    await scene.run()
    assert (scene.sizes, scene.status) == (sizes, {"capacity": {"storage": "2"}})


@pytest.mark.parametrize(
    ("status", "code", "size", "stage", "errors"),
    [
        (PENDING, "OutOfRange", "2", "NodeResizeInfeasible", 1),
        (PENDING, "Internal", "3", "NodeResizeInProgress", 1),
        (FAILED, "Internal", "2", "NodeResizeInProgress", 1),
        (FAILED, "Internal", "3", "NodeResizeInfeasible", 1),
        (PENDING, "Unavailable", "2", "NodeResizeInProgress", 0),
        ({}, "OutOfRange", "2", None, 0),
    ],
)
async def test_a_final_failure_is_recorded_in_the_claim(status, code, size, stage, errors):
    scene = Scene(status, code=code, request=size)
    with pytest.raises(VolumeError, match=code):
        await scene.run()
    assert scene.status.get("allocatedResourceStatuses", {}).get("storage") == stage
    assert len(scene.status.get("conditions", ())) == errors


async def test_a_driver_that_cannot_expand_a_used_volume_is_asked_once():
    scene = Scene(PENDING, code="FailedPrecondition")
    await scene.run()
    await scene.run()
    assert (scene.sizes, scene.events) == ([2], ["VolumeResizeFailed"])
