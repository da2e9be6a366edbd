"""A running copy of the application, and one release of it while clients write records."""

import re
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager

from knarr.agent.daemons.containerd import import_images

from tests.chaos.accidents.api import Api, Object, is_terminating
from tests.chaos.accidents.terminal import Outcome
from tests.chaos.releases.application import APPLY, Shop, Version, build_images
from tests.chaos.releases.causes import Expected
from tests.chaos.releases.files import release_command
from tests.chaos.releases.judge import Result
from tests.chaos.verdicts.clients import Clients, clock, get
from tests.chaos.verdicts.site import POLL_SECONDS, Site
from tests.support.polling import eventually

PAUSE_SECONDS = 0.1
SETTLE_SECONDS = 3.0  # for routes and DNS to follow the last pod
_COMPARED = ("/apis/apps/v1/{}/deployments", "/apis/apps/v1/{}/statefulsets", "/api/v1/{}/services")
_COMPARED += ("/apis/networking.k8s.io/v1/{}/ingresses",)
_PRINTED_UNDO = re.compile(r"`knarr (undo [^`]+)`")


def load_images(site: Site) -> None:
    archive = build_images(site.folder)
    for host in site.hosts:
        import_images(f"unix://{host.socket}", archive)


class RunningShop:
    """For one thread at a time."""

    def __init__(self, site: Site, shop: Shop) -> None:
        self.shop = shop
        self._site = site
        self._addresses = [each.address for each in site.hosts]
        self._clients = Clients(shop, self._addresses)

    def deploy(self, version: Version) -> None:
        if self.shop.way == APPLY:
            self._request("POST", "/api/v1/namespaces", {"metadata": {"name": self.shop.name}})
        done = self._site.knarr(*self.command(version, watch=0))
        assert done.code == 0, f"the first release has failed:\n{done.output}"

        def works() -> bool:
            seen = self._clients.check()
            assert seen.is_harmless, seen
            return True

        eventually(works, step=POLL_SECONDS)

    def remove(self) -> None:
        self._request("DELETE", f"/api/v1/namespaces/{self.shop.name}")

    def command(self, version: Version, **seconds: int | None) -> list[str]:
        """Writes the files that the command reads. seconds: the values of flags."""
        unit = "s" if self.shop.way == APPLY else ""
        flags = [f"--{name}={value}{unit}" for name, value in seconds.items() if value is not None]
        return [*release_command(self.shop, version, self._site.folder / self.shop.name), *flags]

    @contextmanager
    def observed(self, result: Result) -> Iterator[None]:
        """Fills in what happens to the clients and to the database, until the pods are at rest after the block."""
        began = clock()
        database = self._database()
        with self._clients.polling(result.during, PAUSE_SECONDS):
            yield
            eventually(lambda: not any(map(is_terminating, self._list("/api/v1/{}/pods"))), step=POLL_SECONDS)
            time.sleep(SETTLE_SECONDS)
        result.has_stopped_database = self._database() != database
        result.afterwards = self._clients.check()
        result.serving = self.serving()
        if result.faults:
            result.transcript += [f"# {each}" for each in self._events() if each >= began]

    def try_release(self, words: Sequence[str], result: Result) -> None:
        """If the release leaves a workload or a route changed, it follows the hint, as a user would."""
        before = self._specs()

        def changed() -> list[str]:
            after = self._specs()
            return sorted(name for name in before.keys() | after.keys() if before.get(name) != after.get(name))

        with self.observed(result):
            began = time.monotonic()
            done = self.run(words, result)
            result.code, result.output = done
            result.seconds = time.monotonic() - began
            if result.expected is not Expected.RELEASED and changed() and (hint := _PRINTED_UNDO.search(done.output)):
                result.needed_undo = True
                self.run([*hint[1].split(), "--yes"], result)
            result.changed = changed()

    def run(self, words: Sequence[str], result: Result) -> Outcome:
        began = clock()
        done = self._site.knarr(*words)
        lines = [line for line in done.output.splitlines() if line and not line.endswith(" unchanged")]
        result.transcript += [f"$ knarr {' '.join(words)}", *lines, f"exit code {done.code}, {began} to {clock()}"]
        assert "Traceback (most recent call last)" not in done.output, "the command has crashed"
        return done

    def serving(self) -> set[str]:
        responses = (get(each, address, "/release") for each in self.shop.web_entrances for address in self._addresses)
        return {each.body.split()[-1] if each.is_ok else "none" for each in responses}

    def _database(self) -> list[Object]:
        """The containers that run it."""
        pods = (each for each in self._list("/api/v1/{}/pods") if each["metadata"]["name"].startswith("db-"))
        statuses = (each for pod in pods for each in pod["status"].get("containerStatuses", ()))
        return [{"id": each.get("containerID"), "state": each["state"]} for each in statuses]

    def _specs(self) -> dict[str, Object]:
        items = ((path.rpartition("/")[2], each) for path in _COMPARED for each in self._list(path))
        return {f"{plural}/{each['metadata']['name']}": each["spec"] for plural, each in items}

    def _events(self) -> list[str]:
        """Each begins with its time of day."""
        return sorted(
            f"{each['metadata']['creationTimestamp'][11:19]} {each['involvedObject']['name']}: {each.get('message')}"
            for each in self._list("/api/v1/{}/events")
        )

    def _list(self, path: str) -> list[Object]:
        return self._request("GET", path.format(f"namespaces/{self.shop.name}"))["items"] or []

    def _request(self, method: str, path: str, body: Object | None = None) -> Object:
        with closing(Api(self._site.hosts[0])) as api:
            response = api.request(method, path, body)
        assert response is not None, f"{method} {path} was rejected"
        return response
