"""Events about pods and about the node itself, like those of a kubelet."""

from collections.abc import Callable, Mapping
from typing import Any

from knarr.client.events import Event, Recorder
from knarr.client.http import HttpClient


class NodeRecorder(Recorder):
    """Call `pod` and `node` from anywhere in the loop; `run` sends the events."""

    def __init__(self, client: HttpClient, node_name: str, node: Callable[[], Mapping[str, Any]]) -> None:
        super().__init__(client, "kubelet", node_name)
        self._node_name = node_name
        self._node = node

    def pod(self, pod: Mapping[str, Any], kind: str, reason: str, message: str, container: str = "") -> None:
        """Record an Event about a pod or one of its containers. kind: Normal or Warning."""
        metadata = pod["metadata"]
        spec = pod["spec"]
        involved = {
            "kind": "Pod",
            "apiVersion": "v1",
            "namespace": metadata["namespace"],
            "name": metadata["name"],
            "uid": metadata["uid"],
            "resourceVersion": metadata.get("resourceVersion", ""),
        }
        if container:
            for field in ("initContainers", "containers", "ephemeralContainers"):
                if any(c["name"] == container for c in spec.get(field) or ()):
                    involved["fieldPath"] = f"spec.{field}{{{container}}}"
        self._record_about(involved, kind, reason, message)

    def claim(self, claim: str, uid: str, kind: str, reason: str, message: str) -> None:
        """Record an Event about the PersistentVolumeClaim NAMESPACE/NAME."""
        namespace, _, name = claim.partition("/")
        involved = {"kind": "PersistentVolumeClaim", "apiVersion": "v1", "namespace": namespace, "name": name}
        self._record_about(involved | {"uid": uid}, kind, reason, message)

    def node(self, kind: str, reason: str, message: str) -> None:
        uid = (self._node().get("metadata") or {}).get("uid", "")
        self._record_about(
            {"kind": "Node", "apiVersion": "v1", "name": self._node_name, "uid": uid}, kind, reason, message
        )

    def _record_about(self, involved: dict[str, Any], kind: str, reason: str, message: str) -> None:
        self.record(Event(involved, reason, message, "Warning" if kind == "Warning" else "Normal"))
