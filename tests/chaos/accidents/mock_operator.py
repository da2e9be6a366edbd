"""An operator of the custom kind Database, which behaves like those of real databases.

It gives a new Database a random identity in its status, a Secret with a random password, and a StatefulSet. Its
finalizer deletes the StatefulSet and the claims.
"""

import os
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress

from tests.chaos.accidents.api import Api, Object, Unanswered, is_terminating
from tests.chaos.accidents.applications import CLAIMS, Application
from tests.support.clusters import Cluster

FINALIZER = "example.com/cleanup"
POLL_SECONDS = 0.5
ROLE_BINDING = {
    "metadata": {"name": "operators"},
    "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
    "subjects": [
        {"apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": "system:serviceaccounts:operators"}
    ],
}
Write = tuple[str, str, Object | None]  # method, path, body


def next_writes(api: Api, application: Application) -> list[Write]:
    """What the operator would do now. It is at rest if that is nothing."""
    path = application.database_path
    if (database := api.get(path)) is None:
        return []
    version = {"resourceVersion": database["metadata"]["resourceVersion"]}
    finalizers = database["metadata"].get("finalizers", [])
    if is_terminating(database):
        if FINALIZER not in finalizers:
            return []
        others = [each for each in finalizers if each != FINALIZER]
        claims = (f"{application.path('persistentvolumeclaims')}/{claim}" for claim in CLAIMS)
        deletions = [("DELETE", each, None) for each in (f"{application.path('statefulsets')}/db", *claims)]
        return [*deletions, ("PATCH", path, {"metadata": version | {"finalizers": others}})]
    if FINALIZER not in finalizers:
        return [("PATCH", path, {"metadata": version | {"finalizers": [*finalizers, FINALIZER]}})]
    if "identity" not in database.get("status", {}):
        return [("PATCH", f"{path}/status", {"metadata": version, "status": {"identity": os.urandom(4).hex()}})]
    return list(_dependents(api, application, database))


def _dependents(api: Api, application: Application, database: Object) -> Iterator[Write]:
    owner = {key: database[key] for key in ("apiVersion", "kind")}
    owner |= {"name": "db", "uid": database["metadata"]["uid"], "controller": True, "blockOwnerDeletion": True}
    secrets, stateful_sets = application.path("secrets"), application.path("statefulsets")
    if api.get(f"{secrets}/generated") is None:
        metadata = {"name": "generated", "ownerReferences": [owner]}
        yield "POST", secrets, {"metadata": metadata, "stringData": {"password": os.urandom(4).hex()}}
    wanted = application.stateful_set(database["spec"]["version"], database["spec"]["replicas"])
    wanted["metadata"] = {"name": "db", "ownerReferences": [owner]}
    if (found := api.get(f"{stateful_sets}/db")) is None:
        yield "POST", stateful_sets, wanted
    elif not is_terminating(found) and workload_fields(found) != workload_fields(wanted):
        yield "PATCH", f"{stateful_sets}/db", {"spec": {key: wanted["spec"][key] for key in ("replicas", "template")}}


def workload_fields(stateful_set: Object) -> dict[str, object]:
    spec = stateful_set["spec"]
    return {"replicas": spec["replicas"], "version": spec["template"]["spec"]["containers"][0]["env"][0]["value"]}


@contextmanager
def running_operator(master: Cluster, application: Application) -> Iterator[None]:
    """It runs as a ServiceAccount, in a thread."""
    stopping = threading.Event()
    headers = {"Impersonate-User": f"system:serviceaccount:operators:{application.name}", "User-Agent": "mock-operator"}

    def reconcile_until_stopped() -> None:
        with closing(Api(master, headers)) as api:
            while not stopping.wait(POLL_SECONDS):
                with suppress(Unanswered):
                    for write in next_writes(api, application):
                        api.request(*write)

    thread = threading.Thread(target=reconcile_until_stopped)
    thread.start()
    try:
        yield
    finally:
        stopping.set()
        thread.join()
