"""The load during an upgrade: clients that create ConfigMaps and record what was acknowledged."""

import http.client
import itertools
import json
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager

from tests.manual.upgrade.machines import API_PORT, WAIT_SECONDS, Machine
from tests.support.clusters import eventually

CONFIG_MAPS = "/api/v1/namespaces/load/configmaps"
PAUSE_SECONDS = 0.05


class Writers:
    """One client for each master. A failed write is not repeated: it may or may not have been stored."""

    def __init__(self, masters: Sequence[Machine]) -> None:
        self.masters = masters
        self.acknowledged: dict[str, dict] = {}
        self.times: dict[str, list[float]] = {master.name: [] for master in masters}
        self.stopping = threading.Event()
        self.numbers = {master.name: itertools.count() for master in masters}
        masters[0].api("POST", "/api/v1/namespaces", {"metadata": {"name": "load"}})

    @contextmanager
    def running(self) -> Iterator[None]:
        self.stopping.clear()
        threads = [threading.Thread(target=self.write, args=(master,)) for master in self.masters]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            self.stopping.set()
            for thread in threads:
                thread.join()

    def write(self, master: Machine) -> None:
        context = master.tls_context()
        with closing(http.client.HTTPSConnection(master.address, API_PORT, timeout=30, context=context)) as connection:
            for number in self.numbers[master.name]:
                if self.stopping.wait(PAUSE_SECONDS):
                    return
                name = f"{master.name}-{number}"
                body = json.dumps({"metadata": {"name": name}, "data": {"value": name * 20}})
                try:
                    connection.request("POST", CONFIG_MAPS, body, {"Content-Type": "application/json"})
                    response = connection.getresponse()
                    content = response.read()
                except OSError, http.client.HTTPException:
                    connection.close()  # the next request connects again
                    continue
                if response.status == 201:
                    self.acknowledged[name] = json.loads(content)
                    self.times[master.name].append(time.monotonic())

    def wait_for_writes(self, *masters: Machine) -> None:
        """Wait until each of these masters has acknowledged further writes."""
        before = {master.name: len(self.times[master.name]) for master in masters}
        eventually(lambda: all(len(self.times[name]) > count + 10 for name, count in before.items()), WAIT_SECONDS)

    def longest_pause(self) -> float:
        """The longest time in which no master acknowledged a write."""
        times = sorted(itertools.chain(*self.times.values()))
        return max(later - earlier for earlier, later in itertools.pairwise(times))

    def check(self) -> None:
        """Every master has every acknowledged object, exactly as it was acknowledged."""
        for master in self.masters:
            items = master.api("GET", CONFIG_MAPS)["items"]
            stored = {each["metadata"]["name"]: {"apiVersion": "v1", "kind": "ConfigMap"} | each for each in items}
            lost = [name for name, written in self.acknowledged.items() if stored.get(name) != written]
            assert not lost, f"{master.name} has lost or changed {len(lost)} writes: {lost[:10]}"
