"""Checks that new kinds and fields wait for the end of an upgrade, and that a pod which uses one waits for its node."""

from knarr.api import all_kinds

from tests.manual.upgrade.machines import WAIT_SECONDS, Machine
from tests.support.clusters import eventually

PODS = "/api/v1/namespaces/kube-public/pods"  # apart from the pods whose restarts are counted
DRIVERS, CSI_NODES = "/apis/storage.k8s.io/v1/csidrivers", "/apis/storage.k8s.io/v1/csinodes"
NEW_KINDS = [kind for kind in all_kinds() if kind.feature_level and not kind.virtual]


def pod(name: str, **spec: object) -> dict:
    """A pod that prints its host name."""
    container = {"name": "c", "image": "knarr.dev/busybox:1", "command": ["cat", "/proc/sys/kernel/hostname"]}
    return {"metadata": {"name": name}, "spec": {"containers": [container], "restartPolicy": "Never", **spec}}


def new_kinds(master: Machine) -> set[tuple[int, bool]]:
    """The status codes of their lists, each with whether the kind is in discovery."""
    found = set()
    for kind in NEW_KINDS:
        code, listed = master.request("GET", f"/apis/{kind.group}/{kind.version}")
        is_listed = code == 200 and any(each["name"] == kind.plural for each in listed["resources"])
        found.add((master.request("GET", f"/apis/{kind.group}/{kind.version}/{kind.plural}")[0], is_listed))
    return found


def check_held_back(upgraded: list[Machine], old: Machine) -> None:
    for master in upgraded:
        assert new_kinds(master) == {(404, False)}
        code, status = master.request("POST", PODS, pod("early", hostnameOverride="chosen"))
        assert code == 422 and "`knarr upgrade finish`" in status["message"], status
    # A strict patch fails if the stored object has a field that the master does not know.
    new = upgraded[0]
    new.api("POST", DRIVERS, {"metadata": {"name": "mixed"}, "spec": {}})
    new.api("POST", CSI_NODES, {"metadata": {"name": "mixed"}, "spec": {"drivers": []}})
    pods = [f"/api/v1/namespaces/default/pods/{each['metadata']['name']}" for each in _default_pods(new)]
    for path in (f"{DRIVERS}/mixed", f"{CSI_NODES}/mixed", f"/api/v1/nodes/{new.name}", *pods):
        old.api("PATCH", f"{path}?fieldValidation=Strict&dryRun=All", {"metadata": {"annotations": {"by": "old"}}})


def finish_upgrade(masters: list[Machine]) -> None:
    """All masters are upgraded, and still hold everything back."""
    for master in masters:
        eventually(lambda master=master: "or on `knarr upgrade finish`" in master.knarr("status"), WAIT_SECONDS, 1)
        assert new_kinds(master) == {(404, False)}
    assert "has risen" in masters[-1].knarr("upgrade", "finish")


def _default_pods(master: Machine) -> list[dict]:
    return master.api("GET", "/api/v1/namespaces/default/pods")["items"]


def check_served(masters: list[Machine]) -> None:
    """Also for the masters and their agents that were started before the feature level rose."""

    def is_current(master: Machine) -> bool:
        status = master.api("GET", f"/api/v1/nodes/{master.name}")["status"]
        return new_kinds(master) == {(200, True)} and "declaredFeatures" in status

    eventually(lambda: all(map(is_current, masters)), WAIT_SECONDS, 1)


def create_waiting_pod(master: Machine, old_node: Machine) -> None:
    """The old node still starts other pods."""
    code, status = master.request("POST", PODS, pod("bound", hostnameOverride="chosen", nodeName=old_node.name))
    assert code == 403 and "requires features HostnameOverride" in status["message"], status
    selector = {"kubernetes.io/hostname": old_node.name}
    master.api("POST", PODS, pod("waiting", hostnameOverride="chosen", nodeSelector=selector))
    master.api("POST", PODS, pod("plain", nodeSelector=selector))
    eventually(lambda: master.api("GET", f"{PODS}/plain/log") == "plain\n", WAIT_SECONDS, 1)
    eventually(lambda: "required features" in str(master.api("GET", f"{PODS}/waiting")["status"]), WAIT_SECONDS, 1)
    assert "nodeName" not in master.api("GET", f"{PODS}/waiting")["spec"]


def check_pod_starts(master: Machine) -> None:
    eventually(lambda: master.api("GET", f"{PODS}/waiting/log") == "chosen\n", WAIT_SECONDS, 1)
