"""Goal: a pod's image is pulled with the pod's own credentials. Method: a minimal registry instead of a runtime."""

import asyncio
import base64
import json
from typing import Any, cast
from unittest.mock import AsyncMock

import pytest
from knarr.agent.images.garbage_collection import shortage_message
from knarr.agent.images.pull import ImageError, ImagePuller
from knarr.agent.images.pull_secrets import credentials
from knarr.agent.node.pressure import Observation
from knarr.agent.runtime import Image, Runtime, RuntimeCallError
from knarr.agent.runtime.image_names import digest_name
from knarr.agent.runtime.pull_watch import PullStalled
from knarr.kits.shares import TENANT

IMAGE = "reg.example/private:1"


class Registry:
    """Provides the image to callers with credentials, after a moment."""

    def __init__(self) -> None:
        self.pulls = 0

    async def image(self, _reference: str) -> Image | None:
        return None

    async def pull_image(self, reference: str, login: dict[str, str] | None, _sandbox: Any) -> str:
        self.pulls += 1
        await asyncio.sleep(0.01)
        if login is None:
            raise RuntimeCallError("401 Unauthorized")
        return f"sha256:{reference}"


def secret(user: str) -> dict[str, Any]:
    return secret_with({"auths": {"reg.example": {"username": user, "password": "p"}}})


def secret_with(document: object) -> dict[str, Any]:
    text = json.dumps(document)
    return {"data": {".dockerconfigjson": base64.b64encode(text.encode()).decode()}}


async def test_pods_share_a_pull_only_with_the_same_logins() -> None:
    registry = Registry()
    images = ImagePuller(cast(Runtime, registry))

    async def pull(uid: str, *secrets: dict[str, Any]) -> str:
        found, _ = await images.ensure(uid, {"image": IMAGE}, cast(Any, None), secrets, lambda *_: None)
        return found

    stranger, *others = await asyncio.gather(
        pull("a"), pull("b", secret("u")), pull("c", secret("u")), pull("d", secret("v")), return_exceptions=True
    )
    assert isinstance(stranger, ImageError) and stranger.reason == "ErrImagePull"
    assert others == [f"sha256:{IMAGE}"] * 3
    assert registry.pulls == 3
    with pytest.raises(ImageError, match="Back-off pulling image"):
        await pull("a")


@pytest.mark.parametrize(
    ("key", "image", "matches"),
    [
        ("https://reg.example/v1/", "reg.example/a:1", True),
        ("http://reg.example/v2/", "reg.example/a@sha256:00", True),
        ("reg.example/v2/team", "reg.example/team/a", True),
        ("reg.example/team", "reg.example/other/a", False),
        ("*.example.com", "eu.example.com/a", True),
        ("*.example.com", "example.com/a", False),
        ("*.example.com", "a.eu.example.com/a", False),
        ("reg.example", "reg.example.org/a", False),
        ("reg.example", "reg.example:5000/a", False),
        ("reg.*:5000", "reg.example:5000/a", True),
        ("https://index.docker.io/v1/", "busybox", True),
        ("https://index.docker.io/v1/", "index.docker.io/me/a", True),
        ("https://index.docker.io/v1/", "reg.example/a", False),
        ("index.docker.io.example", "busybox", False),
        ("docker.io/me", "me/a", True),
        ("docker.io/me", "you/a", False),
        ("docker.io/library", "docker.io/busybox", True),
    ],
)
def test_keys_of_pull_secrets_match_as_in_kubelet(key: str, image: str, matches: bool) -> None:
    login = {"username": "u", "password": "p"}
    assert credentials(image, [secret_with({"auths": {key: login}})]) == ([(login, "")] if matches else [])


def test_malformed_pull_secrets_do_not_hide_a_good_one() -> None:
    entries = [5, {"auth": "x"}, {"auth": 5}, {"username": ["u"]}, {"auth": "dTpwcA"}]
    documents = [[], {"auths": []}, *({"auths": {"reg.example": entry}} for entry in entries)]
    assert credentials(IMAGE, [secret_with(each) for each in documents]) == [({"username": "u", "password": "pp"}, "")]


@pytest.mark.parametrize(
    "document",
    [
        {"auths": {"reg.example": {"Username": "u", "PASSWORD": "p"}}},
        {"Auths": {"reg.example": {"Auth": "dTpw"}}},
        {"auths": None, "AUTHS": {"reg.example": {"username": "u", "Password": "p", "password": None}}},
    ],
)
def test_the_fields_of_a_pull_secret_may_have_any_case(document) -> None:
    assert credentials(IMAGE, [secret_with(document)]) == [({"username": "u", "password": "p"}, "")]


async def test_a_stalled_pull_is_reported_instead_of_trying_the_next_login():
    registry, events, secrets = Registry(), [], [secret("u"), secret("v")]
    registry.pull_image = AsyncMock(side_effect=[PullStalled("no progress"), RuntimeCallError("401 Unauthorized")])
    with pytest.raises(ImageError, match="no progress"):
        await ImagePuller(registry).ensure("a", {"image": IMAGE}, None, secrets, lambda *event: events.append(event))
    assert events[-1] == ("Warning", "Failed", f'Failed to pull image "{IMAGE}": no progress')


@pytest.mark.parametrize(
    ("requested", "expected"),
    [("b:1", "b@sha256:2"), ("docker.io/library/b@sha256:3", "b@sha256:3"), ("loaded:1", "sha256:id")],
)
def test_an_image_is_named_in_the_repository_of_the_pod(requested, expected):
    assert digest_name(Image("sha256:id", digests=("a@sha256:1", "b@sha256:2", "b@sha256:3")), requested) == expected


async def test_stalled_pulls_hold_up_only_their_own_namespace():
    registry, stalled = Registry(), []

    async def pull_image(reference, *_):
        if TENANT.get() == "noisy":
            stalled.append(reference)
            await asyncio.Event().wait()
        return "sha256:1"

    async def pull(namespace, number):
        TENANT.set(namespace)
        return await images.ensure(f"{namespace}-{number}", {"image": f"web:{number}"}, None, [], lambda *_: None)

    registry.pull_image = pull_image
    images = ImagePuller(registry)
    noisy = [asyncio.create_task(pull("noisy", number)) for number in range(100)]
    assert await asyncio.create_task(pull("other", 99)) == ("sha256:1", None)
    assert len(stalled) == 16
    for task in noisy:
        task.cancel()
    await asyncio.wait(noisy)


async def test_a_pull_is_cancelled_when_its_last_pod_is_gone():
    registry, pulls = Registry(), []

    async def never_ends(*_):
        pulls.append(asyncio.current_task())
        await asyncio.Event().wait()

    registry.pull_image = never_ends
    images = ImagePuller(registry)
    pods = [asyncio.create_task(images.ensure(uid, {"image": IMAGE}, None, [], lambda *_: None)) for uid in "ab"]
    for _ in range(10):
        await asyncio.sleep(0)
    [pull] = pulls
    for pod in pods:
        assert not pull.cancelling()
        pod.cancel()
        await asyncio.wait([pod])
    assert pull.cancelling()


@pytest.mark.parametrize(
    ("secrets", "message"),
    [
        ([secret(str(number)) for number in range(65)], "64 logins for this image"),
        ([secret_with({"auths": {str(number): {} for number in range(2001)}})], "2000 logins"),
        ([secret(letter * 900_000) for letter in "ab"], "2 MiB"),
    ],
)
async def test_pull_secrets_beyond_a_limit_fail_the_pull(secrets, message):
    registry = Registry()
    with pytest.raises(ImageError, match=message):
        await ImagePuller(registry).ensure("a", {"image": IMAGE}, None, secrets, lambda *_: None)
    assert registry.pulls == 0


def test_a_secret_that_is_named_many_times_counts_once():
    assert credentials(IMAGE, [secret("u")] * 10_000) == [({"username": "u", "password": "p"}, "")]


def test_a_full_disk_is_described_as_by_kubelet():
    message = shortage_message(Observation(1 << 30, 10 << 30), 5)
    assert "(90% of 10.0 GiB used)" in message and "(freed 5 bytes)" in message
