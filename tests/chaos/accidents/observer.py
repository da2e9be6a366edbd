"""Reads the state of an application from the API and the disks, once the controllers have nothing left to do."""

import gzip
import json
import time
from base64 import b64decode
from collections.abc import Iterator
from pathlib import Path

from tests.chaos.accidents import judge
from tests.chaos.accidents.api import Api, Object, is_terminating
from tests.chaos.accidents.applications import CLAIMS, LEDGER, RECORDS, Application
from tests.chaos.accidents.judge import Item, Records, State, Volume
from tests.chaos.accidents.mock_operator import next_writes, workload_fields
from tests.chaos.accidents.site import Site, pressed_nodes
from tests.support.polling import eventually

POLL_SECONDS = 0.4
BLOCKED_SECONDS = 4.0  # A pod counts as blocked if it has lacked a volume for this long.
INCOMPLETE_REASONS = ("copy", "purging")


def parse_records(text: str) -> Records:
    return tuple(text.split("\n")[:-1])  # A line that is still being written has no end yet.


def read_records(file: Path) -> Records:
    try:
        return parse_records(file.read_text())
    except FileNotFoundError:
        return ()


class Observer:
    """Its `_require` methods and `_read` raise AssertionError while something is under way."""

    def __init__(self, site: Site, application: Application, api: Api, has_operator: bool) -> None:
        self._site = site
        self._application = application
        self._api = api
        self._has_operator = has_operator
        self._lives: dict[str, str] = {}  # by uid
        self._blocked_since: float | None = None

    def ledger(self) -> Records:
        return read_records(self._application.folder / "host" / LEDGER)

    def bin_entries(self, claim: str) -> dict[str, Path]:
        """The whole entries of a claim, or of all with "*", by id, oldest first."""
        pattern = f".bin/{self._application.name}_{claim}_*"
        paths = [path for node in self._site.nodes.values() for path in node.volumes.glob(pattern)]
        paths.sort(key=lambda path: path.name)
        return {path.name.split("_")[4]: path for path in paths if path.name.split("_")[3] not in INCOMPLETE_REASONS}

    def directories(self) -> dict[str, list[Path]]:
        """Those of the PersistentVolumes that name each claim, whether or not the claim exists."""
        found: dict[str, list[Path]] = {claim: [] for claim in CLAIMS}
        for volume in self._persistent_volumes().values():
            found[volume["spec"]["claimRef"]["name"]].append(Path(volume["spec"]["local"]["path"]))
        return found

    def await_tasks(self) -> None:
        """A backup, restore or move goes on without its command."""

        def have_ended() -> bool:
            tasks = self._api.by_name("/api/v1/namespaces/kube-system/configmaps?labelSelector=knarr.dev/volume-task")
            own = [each["data"] for each in tasks.values() if f'"{self._application.name}/' in each["data"]["request"]]
            return all(json.loads(each.get("state", "{}")).get("phase") in ("done", "failed") for each in own)

        eventually(have_ended, step=1)

    def settle(self, undone: State | None = None) -> State:
        """The state at rest. A running pod has written a record since the call.
        undone: the state that an undo has aimed at. New objects continue the lives of those in it."""
        count = len(self.ledger())
        self._blocked_since = None
        previous: list[object] = []

        def read_twice() -> State | None:
            state = self._read(count, undone or State())
            outline = [state.objects, state.writer, state.is_blocked, list(state.volumes)]
            is_same = outline == previous
            previous[:] = outline
            return state if is_same else None

        return eventually(read_twice, step=POLL_SECONDS)

    def _read(self, ledger_count: int, undone: State) -> State:
        api, application = self._api, self._application
        pod = api.get(f"{application.path('pods')}/db-0")
        assert not is_terminating(pod), "the pod is still stopping"
        workload = api.get(f"{application.path('statefulsets')}/db")
        _require_pod_as_wanted(pod, workload)
        claims = api.by_name(application.path("persistentvolumeclaims"))
        volumes = self._volumes(claims, is_used=bool(pod and pod["spec"].get("nodeName")))
        writer = self._writer(pod, claims, volumes, ledger_count)
        objects = dict(self._objects(workload))
        _require_no_deletion(objects, [*filter(None, [pod]), *claims.values()])
        assert not (self._has_operator and next_writes(api, application)), "the operator is still at work"
        items = {key: self._item(key, found, undone) for key, found in objects.items() if "/sh.helm." not in key}
        return State(items | _release(objects), volumes, writer, is_blocked=bool(pod and not writer))

    def _persistent_volumes(self) -> dict[str, Object]:
        found = self._api.by_name("/api/v1/persistentvolumes")
        namespace = self._application.name
        return {
            name: each for name, each in found.items() if each["spec"].get("claimRef", {}).get("namespace") == namespace
        }

    def _volumes(self, claims: dict[str, Object], is_used: bool) -> dict[str, Volume]:
        assert is_used or not any(map(is_terminating, claims.values())), "an unused claim is still being deleted"
        found = {}
        for name, volume in self._persistent_volumes().items():
            reference = volume["spec"]["claimRef"]
            claim = claims.get(reference["name"])
            if claim is None or reference.get("uid", claim["metadata"]["uid"]) != claim["metadata"]["uid"]:
                is_retained = volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
                assert is_retained and not is_terminating(volume), f"{name} is released, and not yet in the bin"
            elif claim["spec"].get("volumeName") == name:
                directory = Path(volume["spec"]["local"]["path"])
                node = next(key for key, each in self._site.nodes.items() if directory.is_relative_to(each.disk))
                if directory.exists():
                    is_doomed = is_terminating(claim) or is_terminating(volume)
                    found[reference["name"]] = Volume(read_records(directory / RECORDS), node, is_doomed)
        return found

    def _writer(self, pod: Object | None, claims: dict[str, Object], volumes: dict[str, Volume], count: int) -> str:
        if pod is None:
            return ""
        if pod["status"]["phase"] == "Running":
            ledger = self.ledger()
            assert len(ledger) > count, "the pod has not written yet"
            writer = judge.writer_of(ledger[-1])
            for claim in CLAIMS:
                records = volumes[claim].records if claim in volumes else ()
                assert records and judge.writer_of(records[-1]) == writer, f"the pod does not write to {claim}"
            return writer
        lacks_volume = any(each["spec"].get("volumeName") and name not in volumes for name, each in claims.items())
        is_torn = len({each.node for each in volumes.values()}) > 1
        if not (lacks_volume or is_torn or self._is_under_pressure()):
            self._blocked_since = None
            raise AssertionError(f"the pod does not start: {pod['status']}")
        self._blocked_since = self._blocked_since or time.monotonic()
        assert time.monotonic() > self._blocked_since + BLOCKED_SECONDS, "the pod may still get its volumes"
        return ""

    def _is_under_pressure(self) -> bool:
        return any(each.free_share() < 0.5 for each in self._site.nodes.values()) and bool(pressed_nodes(self._api))

    def _objects(self, workload: Object | None) -> Iterator[tuple[str, Object]]:
        api, application = self._api, self._application
        single = {judge.NAMESPACE: api.get(f"/api/v1/namespaces/{application.name}"), "StatefulSet/db": workload}
        if self._has_operator:
            single[judge.DEFINITION] = api.get(application.definition_path)
            single[judge.DATABASE] = api.get(application.database_path)
        yield from ((key, found) for key, found in single.items() if found)
        for kind, plural in (("ConfigMap", "configmaps"), ("Secret", "secrets")):
            found = api.by_name(application.path(plural))
            yield from ((f"{kind}/{name}", each) for name, each in found.items() if name != "kube-root-ca.crt")

    def _item(self, key: str, found: Object, undone: State) -> Item:
        metadata = found["metadata"]
        former = undone.objects.get(key)
        life = self._lives.setdefault(metadata["uid"], former.life if former else metadata["uid"][:8])
        is_operated = self._has_operator and key in ("StatefulSet/db", "Secret/generated")
        return Item(life, _fields(key, found), is_operated)


def _fields(key: str, found: Object) -> dict[str, object]:
    match key.partition("/")[0]:
        case "Namespace":
            return {"team": found["metadata"].get("labels", {}).get("team")}
        case "StatefulSet":
            return workload_fields(found)
        case "Database":
            return {**found["spec"], "status.identity": found.get("status", {}).get("identity")}
        case "Secret":
            return {name: b64decode(value).decode() for name, value in found.get("data", {}).items()}
    return dict(found.get("data", {}))


def _release(objects: dict[str, Object]) -> dict[str, Item]:
    """What Helm takes the release to be: its newest revision. Its life is that of its first revision."""
    secrets = [each for key, each in objects.items() if key.startswith("Secret/sh.helm.release.")]
    if not secrets:
        return {}
    newest = max(secrets, key=lambda each: int(each["metadata"]["labels"]["version"]))
    release = json.loads(gzip.decompress(b64decode(b64decode(newest["data"]["release"]))))
    fields = {"status": release["info"]["status"], "version": release["config"]["version"]}
    return {judge.RELEASE: Item(release["info"]["first_deployed"], fields)}


def _require_pod_as_wanted(pod: Object | None, workload: Object | None) -> None:
    if workload is None:
        return
    status = workload["status"]
    assert status.get("observedGeneration") == workload["metadata"]["generation"], "the StatefulSet is not yet seen"
    assert (pod is not None) == (workload["spec"]["replicas"] > 0), "the StatefulSet is still scaling"
    if pod:
        assert pod["metadata"].get("ownerReferences"), "the pod is not yet adopted"
        is_current = pod["metadata"]["labels"]["controller-revision-hash"] == status["updateRevision"]
        assert is_current or pod["status"]["phase"] != "Running", "the pod is not yet updated"


def _require_no_deletion(objects: dict[str, Object], dependents: list[Object]) -> None:
    for key, found in objects.items():
        assert not is_terminating(found), f"{key} is still being deleted: {found['metadata'].get('finalizers')}"
    everything = [*objects.values(), *dependents]
    uids = {each["metadata"]["uid"] for each in everything}
    for each in everything:
        owners = {owner["uid"] for owner in each["metadata"].get("ownerReferences", ())}
        assert not owners or owners & uids or is_terminating(each), f"{each['metadata']['name']} has lost its owner"
