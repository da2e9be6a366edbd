"""Goal: a pinned digest is the tag's, and nodes copy it once its registry has dropped it, for the pods that may use it.
Method: two nodes with runtimes in memory, and real archives."""

from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent.images.pinned import PinnedImages
from knarr.agent.images.pull import ImageError, ImagePuller
from knarr.agent.images.pull_records import PullRecords
from knarr.agent.runtime import Image, RuntimeCallError
from knarr.agent.runtime.image_names import registry_digest
from knarr.client import NotFound
from knarr.containerd.archive import read

from tests.unit.agent.images.test_image_sync import packed
from tests.unit.agent.images.test_loaded_images import node_object
from tests.unit.agent.images.test_pull_records import OWNER, login

REPOSITORY = "reg.example/private"


class Node:
    """A runtime with its store. refusal: what its registry answers."""

    def __init__(self, directory, archive, digest, peer=None):
        directory.mkdir()
        self.name, self.archive, self.peer = f"{REPOSITORY}@{digest}", archive, peer
        self.present, self.refusal = [], "manifest unknown" if peer else ""
        self.registries = Mock(login=Mock(return_value=None), mirror_logins=lambda _: ())
        self.store = AsyncMock(load=self._load, export=self._export)
        records = PullRecords(directory, self, set)
        report = node_object("peer", "10.0.0.1")
        report["status"]["images"] = [{"names": [self.name]}]
        peers = AsyncMock(return_value=[report])
        self.pinned = PinnedImages(self, lambda: self.store, directory, records, self.registries, peers, self._fetch)
        self.puller = ImagePuller(self, registries=self.registries, records=records, pinned=self.pinned)

    async def images(self):
        return self.present

    async def image(self, _reference):
        return next(iter(self.present), None)

    async def containers(self, _labels):
        return []

    async def pull_image(self, *_):
        if self.refusal:
            raise RuntimeCallError(self.refusal)
        self.present = [Image("sha256:id", digests=(self.name,))]
        return "sha256:id"

    async def _load(self, path):
        with read(path) as archive:
            self.present = [Image("sha256:id", digests=(archive.images[0].name,))]

    async def _export(self, _name):
        yield self.archive.read_bytes()

    async def _fetch(self, _url, digest, query):
        try:
            pieces = await self.peer.pinned.export(digest, query)
        except LookupError:
            raise NotFound(404, "NotFound", "") from None
        async for piece in pieces:
            yield piece

    async def starts(self, *secrets, policy="IfNotPresent"):
        self.puller.forget("pod")
        try:
            await self.puller.ensure("pod", {"image": self.name, "imagePullPolicy": policy}, None, secrets, Mock())
        except ImageError:
            return False
        return True


@pytest.fixture
def new(tmp_path):
    digest = packed(archive := tmp_path / "image.tar").target["digest"]
    return Node(tmp_path / "new", archive, digest, peer=Node(tmp_path / "old", archive, digest))


async def test_a_public_image_is_copied_under_its_digest_and_stays_public(new):
    assert not await new.starts()
    assert await new.peer.starts() and await new.starts(OWNER)
    assert new.present[0].digests == (new.name,) and await new.starts(policy="Never")


async def test_a_private_image_is_copied_only_for_its_secret_and_stays_private(new):
    assert await new.peer.starts(OWNER)
    assert not await new.starts() and not await new.starts(login("stranger", "2")) and not new.present
    assert await new.starts(login("stranger", "2"), OWNER)
    assert not await new.starts() and await new.starts(OWNER, policy="Never")


async def test_an_image_from_a_nodes_login_goes_only_to_nodes_with_that_login(new):
    new.peer.registries.login.return_value = {"username": "node", "password": "secret"}
    assert await new.peer.starts() and not await new.starts()
    new.registries.login = new.peer.registries.login
    assert await new.starts()


async def test_nothing_is_copied_if_the_registry_denies_it_or_the_pod_insists_on_the_registry(new):
    assert await new.peer.starts() and not await new.starts(policy="Always")
    new.refusal = "401 Unauthorized"
    assert not await new.starts()


async def test_an_image_that_knarr_has_not_pulled_is_not_served(new):
    new.peer.present = [Image("sha256:id", digests=(new.name,), pinned=True)]
    assert not await new.starts()


async def test_another_image_than_the_pinned_one_is_rejected(new):
    packed(new.archive, "r.io/other:1")
    assert await new.peer.starts() and not await new.starts() and not new.present


@pytest.mark.parametrize(
    ("digests", "requested", "target", "expected"),
    [
        (("old", "new"), "web:1", "new", "new"),
        (("old", "new"), "web:1@new", "", "new"),
        (("old",), "web:1", "", "old"),
        (("old",), "other:1", "old", ""),
        (("id",), "web:1", "", ""),  # built in a Docker with the containerd image store
        (("id",), "web:1", "id", "id"),  # pulled into one
    ],
)
def test_the_digest_to_pin_is_the_one_that_the_tag_points_to(digests, requested, target, expected):
    image = Image("id", digests=tuple(f"docker.io/library/web@{each}" for each in digests))
    assert registry_digest(image, requested, target) == expected
