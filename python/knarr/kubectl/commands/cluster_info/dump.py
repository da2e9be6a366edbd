"""kubectl cluster-info dump: everything that helps to diagnose a cluster, including the logs of its pods."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from knarr.client.errors import ApiError
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.printers.output import encoded, shown
from knarr.kubectl.resource.builder import ALL_NAMESPACES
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


class _Out:
    """A file for each name, or everything on standard output."""

    def __init__(self, session: Session) -> None:
        flags = session.flags
        self._session = session
        self._folder = Path(flags.output_directory) if flags.output_directory not in ("", "-") else None
        self._output = flags.output or "json"
        if self._output not in ("json", "yaml"):
            raise CommandError(
                f'unable to match a printer suitable for the output format "{self._output}", '
                "allowed formats are: json,yaml"
            )

    def write(self, name: str, text: str) -> None:
        if self._folder is None:
            self._session.say(text, end="")
            return
        file = self._folder / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def show(self, name: str, item: Object) -> None:
        item = shown(item, self._session.flags)
        self.write(f"{name}.{self._output}", encoded(item, self._output, sort=False))


def _dump(session: Session, _line: Line) -> None:
    flags = session.flags
    out = _Out(session)
    out.show("nodes", session.get("/api/v1/nodes"))
    namespaces = list(flags.namespaces) or ["kube-system", session.namespace]
    if flags.all_namespaces:
        namespaces = [each["metadata"]["name"] for each in session.get("/api/v1/namespaces")["items"] or []]
    for namespace in namespaces:
        found: Object = {}
        for name, path in _KINDS.items():
            found = session.get(path.format(namespace))
            out.show(f"{namespace}/{name}", found)
        for pod in found["items"] or []:
            out.write(f"{namespace}/{pod['metadata']['name']}/logs.txt", _logs(session, pod))
    if flags.output_directory not in ("", "-"):
        session.say(f"Cluster info dumped to {flags.output_directory}")


def _logs(session: Session, pod: Object) -> str:
    meta, spec = pod["metadata"], pod["spec"]
    said = ""
    for container in [*(spec.get("initContainers") or []), *spec["containers"]]:
        title = f"logs for container {container['name']} of pod {meta['namespace']}/{meta['name']} ===="
        path = f"/api/v1/namespaces/{meta['namespace']}/pods/{meta['name']}/log"
        try:
            request = session.http.request("GET", path, params={"container": container["name"]}, accept="*/*")
            text = session.finish(request).decode(errors="replace")
        except ApiError as error:
            text = f"Request log error: {error.message}\n"
        said += f"==== START {title}\n{text}==== END {title}\n"
    return said


COMMAND = Command(
    usage="[--output-directory FOLDER] [--namespaces NAMES | -A]",
    help="Print nodes, workloads, events and logs, to find out what is wrong with a cluster.",
    run=_dump,
    flags=(
        Flag("output", "json or yaml.", short="o"),
        Flag("output-directory", "Write files into this folder."),
        Flag("namespaces", "These namespaces, instead of kube-system and the current one.", default=(), commas=True),
        Flag("show-managed-fields", "Keep managedFields.", default=False),
        ALL_NAMESPACES,
    ),
)
