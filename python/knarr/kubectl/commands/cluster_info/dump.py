"""kubectl cluster-info dump: everything that helps to diagnose a cluster, including the logs of its pods."""

import os
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout
from pathlib import Path
from typing import Final

from knarr.client.errors import ApiError
from knarr.kubectl.command import Command
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.printers.output import PRINT, format_printer
from knarr.kubectl.resource.builder import ALL_NAMESPACES, with_type_meta
from knarr.kubectl.session import Object, Session

_KINDS: Final = {
    "events": "/api/v1/namespaces/{}/events",
    "replication-controllers": "/api/v1/namespaces/{}/replicationcontrollers",
    "services": "/api/v1/namespaces/{}/services",
    "daemonsets": "/apis/apps/v1/namespaces/{}/daemonsets",
    "deployments": "/apis/apps/v1/namespaces/{}/deployments",
    "replicasets": "/apis/apps/v1/namespaces/{}/replicasets",
    "pods": "/api/v1/namespaces/{}/pods",
}


@contextmanager
def _redirect_output(directory: str, name: str) -> Iterator[None]:
    """Redirect standard output to a file in `directory`, unless that is "" or `-`."""
    if directory in ("", "-"):
        yield
        return
    path = Path(directory, name)
    previous = os.umask(0o077)  # Logs and pods may contain secrets.
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("w") as file, redirect_stdout(file):
            yield
    finally:
        os.umask(previous)


def _dump(session: Session, _line: Line) -> None:
    flags = session.flags
    output = flags.output or "json"
    if flags.template and not flags.is_given("output"):
        output = "go-template"
    show = format_printer(session, output, sort=False)
    suffix = output if output in ("json", "yaml") else "txt"

    def dump(name: str, path: str) -> Object:
        found: Object = session.get(path)
        with _redirect_output(flags.output_directory, f"{name}.{suffix}"):
            show(
                found | {"items": [with_type_meta(item, found) for item in found["items"]]}
                if output == "name"
                else found
            )
        return found

    dump("nodes", "/api/v1/nodes")
    namespaces = list(flags.namespaces) or ["kube-system", session.namespace]
    if flags.all_namespaces:
        namespaces = [each["metadata"]["name"] for each in session.get("/api/v1/namespaces")["items"] or []]
    for namespace in namespaces:
        found = {name: dump(f"{namespace}/{name}", path.format(namespace)) for name, path in _KINDS.items()}
        for pod in found["pods"]["items"] or []:
            with _redirect_output(flags.output_directory, f"{namespace}/{pod['metadata']['name']}/logs.txt"):
                session.write(_fetch_pod_logs(session, pod))
    if flags.output_directory not in ("", "-"):
        session.say(f"Cluster info dumped to {flags.output_directory}")


def _fetch_pod_logs(session: Session, pod: Object) -> str:
    meta, spec = pod["metadata"], pod["spec"]
    message = ""
    for container in [*(spec.get("initContainers") or []), *spec["containers"]]:
        title = f"logs for container {container['name']} of pod {meta['namespace']}/{meta['name']} ===="
        path = f"/api/v1/namespaces/{meta['namespace']}/pods/{meta['name']}/log"
        try:
            request = session.http.request("GET", path, params={"container": container["name"]}, accept="*/*")
            text = session.finish(request).decode(errors="replace")
        except ApiError as error:
            text = f"Request log error: {error.message}\n"
        message += f"==== START {title}\n{text}==== END {title}\n"
    return message


COMMAND = Command(
    usage="[--output-directory FOLDER] [--namespaces NAMES | -A]",
    help="Print nodes, workloads, events and logs, to find out what is wrong with a cluster.",
    run=_dump,
    flags=(
        *PRINT,
        Flag("output-directory", "Write files into this folder."),
        Flag("namespaces", "These namespaces, instead of kube-system and the current one.", default=(), commas=True),
        Flag("pod-running-timeout", "Has no effect, as in kubectl.", default=20.0),
        ALL_NAMESPACES,
    ),
)
