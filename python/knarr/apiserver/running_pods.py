"""The few fields of running pods that their metrics need.

A tenant can make a pod very large, and decoding a pod takes twenty times its size in memory. So the core extracts the
fields from the JSON text, a page at a time.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

from knarr import _core, codec
from knarr.apiserver.local import Local
from knarr.apiserver.usage import CPU_ANNOTATION, MEMORY_ANNOTATION
from knarr.client.pages import follow_tokens

_NAMESPACE_PAGE: Final = 20
_CLUSTER_PAGE: Final = 500
_FIELDS: Final = (
    "spec.nodeName",
    "status.phase",
    "metadata.labels",
    "status.initContainerStatuses",
    "status.containerStatuses",
    *(f"metadata.annotations['{name}']" for name in (CPU_ANNOTATION, MEMORY_ANNOTATION)),
)


class RunningPod(NamedTuple):
    namespace: str
    name: str
    node: str
    labels: bytes  # The pod's labels, as JSON.
    containers: list[str]  # The names of the running containers.
    annotations: Mapping[str, str]  # Only the annotations that set the usage on hollow nodes.


def list_running(local: Local, namespace: str, selectors: Mapping[str, str]) -> Iterator[RunningPod]:
    """List the running pods that match the query parameters in `selectors`. Raises StatusError."""
    fields = ",".join(filter(None, ("status.phase=Running", selectors.get("fieldSelector"))))
    query = {**selectors, "fieldSelector": fields, "limit": str(_NAMESPACE_PAGE if namespace else _CLUSTER_PAGE)}
    for pods in follow_tokens(lambda params: _read_page(local.read_text("pods", namespace, "", params)), query):
        yield from pods


def get_running(local: Local, namespace: str, name: str) -> list[RunningPod]:
    """A list with the pod if it is running, otherwise empty. Raises StatusError if the pod does not exist."""
    return _read_page(b'{"items":[%b]}' % local.read_text("pods", namespace, name, {}))[0]


def _read_page(text: bytes) -> tuple[list[RunningPod], str]:
    """The running pods of a page, and its continue token."""
    view = _core.View(_FIELDS)
    view.begin()
    version, token = view.page(text)
    view.finish(version)
    rows = view.lens(tuple, _FIELDS)
    pods = (_parse_row(rows.get(namespace, name)) for namespace, name, *_ in sorted(view.lens(tuple, ()).all()))
    return [pod for pod in pods if pod is not None], token


def _parse_row(row: Any) -> RunningPod | None:
    namespace, name, _uid, _revision, node, phase, labels, init_statuses, statuses, cpu, memory = row
    if not node or phase != "Running":
        return None
    states = (*(init_statuses or ()), *(statuses or ()))
    containers = [state["name"] for state in states if "running" in (state.get("state") or {})]
    annotations = {key: value for key, value in ((CPU_ANNOTATION, cpu), (MEMORY_ANNOTATION, memory)) if value}
    return RunningPod(namespace, name, node, codec.json_dumps(labels), containers, annotations)
