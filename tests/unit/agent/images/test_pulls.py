"""Goal: an image is pulled when its policy says so, with each login in turn, and a failure backs off. Method: the real
puller with a runtime in memory and a clock that the test sets."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.images import pull_records
from knarr.agent.images.pull import ImageError, ImagePuller, default_policy, with_default_tag
from knarr.agent.images.pull_records import PullRecords
from knarr.agent.runtime import Image, RuntimeCallError
from knarr.agent.runtime.pull_watch import PullStalled

from tests.unit.agent.images.test_images import IMAGE, secret

PULLED = Image("sha256:1", (IMAGE,), size=5)


class Node:
    """`accepted` is the user whose login works. `tried` has the user of each attempt."""

    def __init__(self, registries=None):
        self.now, self.present, self.accepted = 0.0, None, None
        self.tried, self.events = [], []
        self.error = RuntimeCallError("denied")
        self.puller = ImagePuller(self, lambda: self.now, registries)

    async def image(self, _reference):
        return self.present

    async def images(self):
        return [self.present] if self.present else []

    async def pull_image(self, _reference, login, _sandbox):
        self.tried.append(login and login["username"])
        if self.tried[-1] != self.accepted:
            raise self.error
        self.present = PULLED
        return PULLED.id

    async def ensure(self, *users, uid="u", image=IMAGE, policy=None):
        """The image's id, or the reason of the error."""
        self.events.clear()
        container = {"image": image, "imagePullPolicy": policy}
        secrets = list(map(secret, users))
        try:
            return (await self.puller.ensure(uid, container, None, secrets, lambda *event: self.events.append(event)))[
                0
            ]
        except ImageError as error:
            return error.reason

    def reasons(self):
        return [reason for _, reason, _ in self.events]


@pytest.mark.parametrize(
    ("options", "is_present", "result", "reasons"),
    [
        ({}, True, PULLED.id, ["Pulled"]),
        ({}, False, PULLED.id, ["Pulling", "Pulled"]),
        ({"policy": "Always"}, True, PULLED.id, ["Pulling", "Pulled"]),
        ({"image": "web"}, True, PULLED.id, ["Pulling", "Pulled"]),
        ({"policy": "Never"}, False, "ErrImageNeverPull", ["ErrImageNeverPull"]),
        ({"image": "Web"}, True, "InvalidImageName", ["InspectFailed"]),
    ],
)
async def test_the_policy_decides_whether_to_pull(options, is_present, result, reasons):
    node = Node()
    node.present = PULLED if is_present else None
    assert await node.ensure(**options) == result and node.reasons() == reasons
    assert "Pulling" not in reasons or node.events[-1][2].endswith("Image size: 5 bytes.")


async def test_a_runtime_that_cannot_inspect_is_not_asked_to_pull():
    node = Node()
    node.image = AsyncMock(side_effect=RuntimeCallError("down"))
    assert await node.ensure() == "ImageInspectError" and not node.tried


@pytest.mark.parametrize(
    ("image", "policy"),
    [("web", "Always"), ("r.io:5000/web", "Always"), ("web:1", "IfNotPresent"), ("Web", "IfNotPresent")],
)
def test_only_the_tag_latest_is_always_pulled(image, policy):
    assert default_policy(image) == policy


@pytest.mark.parametrize(
    ("image", "repository"),
    [
        *(("Web:1", "library/Web"), ("team/Web", "team/Web"), ("web:A!", None)),
        *((f"{host}/Web", "Web") for host in ("localhost", "r.io", "r:5000", "Host")),
    ],
)
def test_capital_letters_in_a_repository_are_pointed_out(image, repository):
    with pytest.raises(ValueError, match="invalid reference format") as raised:
        with_default_tag(image)
    assert str(raised.value).endswith(f"({repository}) must be lowercase" if repository else "format")


async def test_the_back_off_doubles_up_to_a_limit_and_ends_with_a_success_or_the_pod():
    node = Node()
    node.accepted = "owner"
    for delay in (10, 20, 40, 80, 160, 300, 300):
        assert await node.ensure() == "ErrImagePull" and node.reasons() == ["Pulling", "Failed"]
        node.now += delay - 1
        assert await node.ensure() == "ImagePullBackOff" and node.reasons() == ["BackOff"]
        node.now += 1
    assert await node.ensure("owner") == PULLED.id
    for _ in range(2):
        assert await node.ensure(policy="Always") == "ErrImagePull"
        node.now += 10
    node.now -= 1
    node.puller.forget("other")
    assert await node.ensure(policy="Always") == "ImagePullBackOff"
    node.puller.forget("u")
    assert await node.ensure(policy="Always") == "ErrImagePull"


@pytest.mark.parametrize(
    ("own", "accepted", "tried"),
    [
        ("node", "mirror", ["mirror"]),
        ("node", "second", ["mirror", "first", "second"]),
        ("node", "node", ["mirror", "first", "second", "node"]),
        (None, "nobody", ["mirror", "first", "second"]),
    ],
)
async def test_the_logins_of_mirrors_the_pod_and_the_node_are_tried_in_turn(own, accepted, tried):
    registries = Mock(mirror_logins=lambda _: [{"username": "mirror"}], login=lambda _: own and {"username": own})
    node = Node(registries)
    node.accepted = accepted
    assert await node.ensure("first", "second") == (PULLED.id if accepted in tried else "ErrImagePull")
    assert node.tried == tried and registries.refresh.call_count == 1


@pytest.mark.parametrize("mirrors", [[], [{"username": "mirror"}]])
async def test_no_other_login_is_tried_after_a_stall(mirrors):
    node = Node(Mock(mirror_logins=lambda _: mirrors))
    node.error = PullStalled("no progress")
    assert await node.ensure("first", "second") == "ErrImagePull" and len(node.tried) == 1


async def test_a_pull_lasts_until_its_last_pod_has_gone():
    node, pulls = Node(), []

    async def pull_image(*_):
        pulls.append(asyncio.Future())
        await pulls[-1]

    async def settle():
        for _ in range(20):
            await asyncio.sleep(0)

    node.pull_image = pull_image
    pods = [asyncio.create_task(node.ensure(uid=uid)) for uid in "ab"]
    for pod in pods:
        await settle()
        assert [each.cancelled() for each in pulls] == [False]
        pod.cancel()
    await settle()
    assert pulls[0].cancelled()


@pytest.fixture
async def private(tmp_path):
    """A node with an image that the user `owner` has pulled."""
    node = Node()
    node.accepted, node.containers = "owner", AsyncMock(return_value=[])
    node.records = PullRecords(tmp_path, node, set)
    node.puller = ImagePuller(node, records=node.records)
    assert await node.ensure("owner") == PULLED.id
    return node


async def test_a_record_goes_only_with_its_image(private, tmp_path):
    await private.records.prune([])  # The list is older than the pull.
    assert not private.records.is_public(PULLED)
    private.present = None
    await private.records.prune([PULLED])
    assert not private.records.is_public(PULLED)
    await private.records.prune([])
    assert private.records.is_public(PULLED) and not list(tmp_path.iterdir())


async def test_a_record_that_cannot_be_removed_is_logged(private, tmp_path, caplog):
    (record,) = tmp_path.iterdir()
    record.unlink()
    record.mkdir()
    private.present = None
    await private.records.prune([])
    assert "could not prune" in caplog.text and not private.records.is_public(PULLED)


async def test_an_image_that_is_missing_after_its_pull_is_an_error(private):
    private.present = None
    with pytest.raises(RuntimeCallError, match="does not have it"):
        await private.records.record(IMAGE, PULLED.id, None)


async def test_a_pull_that_an_earlier_agent_left_keeps_its_repository_private(private, tmp_path, monkeypatch):
    unnamed, other = Image("sha256:2"), Image("sha256:3", ("r.io/other:1",))
    with pytest.raises(KeyError):
        async with private.records.private_pull(IMAGE):
            raise KeyError("the agent has crashed")
    records = PullRecords(tmp_path, private, set)
    for seconds, unfinished in ((1e9, 1), (0, 0)):
        monkeypatch.setattr(pull_records, "ABANDONED_SECONDS", seconds)
        await records.prune([PULLED, unnamed, other])
        assert len(list(tmp_path.glob("pulling-*"))) == unfinished
        assert not records.is_public(unnamed) and records.is_public(other)
