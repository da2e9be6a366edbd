"""/knarr/v1/missing-volumes?namespace=NAME: the claims whose directory is gone, each with a `MissingVolume`.

The verdict needs PersistentVolumes and Nodes. The server reads them, so that the right to get claims is enough.
"""

import json
import time
from collections.abc import Iterator

from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.http import Reads, Request, Response
from knarr.apiserver.local import Local
from knarr.errors import NotFound, StatusError
from knarr.kits.objects import Object, at, name_of, uid_of
from knarr.volumes.conventions.checks import MISSING_PATH, MissingVolume
lazy from knarr.conventions.faults import is_lasting
lazy from knarr.volumes.conventions import tasks as volume_tasks
lazy from knarr.volumes.conventions.backups import host_of, is_local_path
lazy from knarr.volumes.conventions.verdicts import MISSING, VolumeFacts, claim_ref, judge_claim


def get_missing_volumes(context: RouteContext, request: Request) -> Response:
    if not (namespace := request.query.get("namespace")):
        raise StatusError.bad_request("name a namespace")
    missing = {name: each._asdict() for name, each in _find_missing(context.local, namespace)}
    return Response(200, json.dumps(missing).encode())


def _find_missing(local: Local, namespace: str) -> Iterator[tuple[str, MissingVolume]]:
    volumes = {name: each for name, each in _bound_volumes(local, namespace) if is_local_path(each) and host_of(each)}
    if not volumes:
        return
    hosts = ",".join(sorted(set(map(host_of, volumes.values()))))
    nodes = local.request("list", "", "v1", "nodes", query={"labelSelector": f"kubernetes.io/hostname in ({hosts})"})
    tasks = local.request(
        "list", "", "v1", "configmaps", volume_tasks.NAMESPACE, query={"labelSelector": volume_tasks.LABEL}
    )
    facts = VolumeFacts(nodes["items"], volume_tasks.summarize(tasks["items"]))
    for name, volume in volumes.items():
        for finding in judge_claim(claim_ref(f"{namespace}/{name}"), volume, facts, time.time()).findings:
            if finding.reason == MISSING.code and is_lasting(finding):
                yield name, MissingVolume(finding.message, finding.hint, finding.fields.get("pod", ""))


def _bound_volumes(local: Local, namespace: str) -> Iterator[tuple[str, Object]]:
    """Each claim's name with its volume. The volume must name the claim too, because a claim can name any volume."""
    for claim in local.request("list", "", "v1", "persistentvolumeclaims", namespace)["items"]:
        if not (name := at(claim, "spec", "volumeName")):
            continue
        try:
            volume = local.request("get", "", "v1", "persistentvolumes", name=name)
        except NotFound:
            continue
        if at(volume, "spec", "claimRef", "uid") == uid_of(claim):
            yield name_of(claim), volume


_READS = Reads("persistentvolumeclaims", namespace_from="namespace")
ROUTES = [BuiltInRoute("GET", MISSING_PATH, get_missing_volumes, reads=[_READS])]
