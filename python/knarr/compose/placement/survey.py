"""Reads what the placement depends on: nodes, volumes, and the project's workloads."""

from collections.abc import Sequence
from functools import cached_property
from typing import Final

from knarr.client import resources
from knarr.client.errors import Forbidden
from knarr.client.protocol import Resource
from knarr.client.wire import finish
from knarr.compose.component import Component
from knarr.compose.placement.constraints import HOSTNAME, REQUIRED
from knarr.compose.stored import WORKLOADS, Stored, service_of
from knarr.kits.objects import Object, annotations_of, at, is_active, is_ready, labels_of, name_of
from knarr.pods import Placement, host_ports
from knarr.volumes.conventions.backups import PROVISIONED_BY, host_of, is_local_path

#: A claim's annotation that names the node on which to provision the volume. It means nothing once the claim is bound.
SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"
_DIRECTORY_CREATED: Final = "knarr.dev/directory-created"
_DEFAULT_CLASS: Final = "storageclass.kubernetes.io/is-default-class"


def host_name(node: Object) -> str:
    return labels_of(node).get(HOSTNAME, name_of(node))


def selects(pod_spec: Object, node: Object) -> bool:
    return Placement(pod_spec).selects(name_of(node), labels_of(node))


def obstacle_on(node: Object) -> str:
    """Why the node cannot take a project's new pods; empty if it can."""
    if not is_ready(node):
        return "is not ready"
    if at(node, "spec", "unschedulable"):
        return "is cordoned"
    taints = [each["key"] for each in at(node, "spec", "taints") or () if each["effect"] != "PreferNoSchedule"]
    return f"has the taint {taints[0]}" if taints else ""


class Survey:
    """What the placement needs to know about the cluster.

    A list that the user may not read is empty. Raises ApiError.
    """

    def __init__(self, stored: Stored, wanted_claims: Sequence[Object]) -> None:
        self._stored = stored
        self.namespace = stored.namespace
        self.nodes = {host_name(each): each for each in self._list(resources.NODES) or ()}
        self.workloads = {name_of(each): each for each in stored.own(*WORKLOADS)}
        self.claims = {name_of(each): each for each in stored.list_of(resources.PERSISTENT_VOLUME_CLAIMS, {})}
        self._all_claims = {name_of(each): each for each in wanted_claims} | self.claims

    def _list(self, resource: Resource) -> list[Object] | None:
        try:
            items = finish(self._stored.client.list(resource))["items"]
        except Forbidden:
            return None
        return [each | {"apiVersion": resource.api_version, "kind": resource.kind} for each in items]

    @cached_property
    def pods(self) -> list[Object]:
        """The pods of all namespaces that take room on a node."""
        return [each for each in self._list(resources.PODS) or () if is_active(each) and each["spec"].get("nodeName")]

    @cached_property
    def _volumes(self) -> dict[str, Object]:
        """The volumes, by the claim that each is bound to, or reserved for."""
        volumes = {}
        for volume in self._list(resources.PERSISTENT_VOLUMES) or ():
            reference = volume["spec"].get("claimRef") or {}
            uid = at(self.claims.get(reference.get("name", "")), "metadata", "uid")
            if reference.get("namespace") == self.namespace and reference.get("uid") in (None, "", uid):
                volumes[reference["name"]] = volume
        return volumes

    @cached_property
    def _classes(self) -> list[Object]:
        return self._list(resources.STORAGE_CLASSES) or []

    def is_shared(self, claim: str) -> bool:
        """Whether several nodes can mount the claim at once."""
        modes = at(self._all_claims.get(claim), "spec", "accessModes") or ()
        return bool({"ReadWriteMany", "ReadOnlyMany"} & set(modes)) and not self.host_of(claim)

    def is_local(self, claim: str) -> bool:
        """Whether a claim's volume is known to be one of knarr's local directories, now or once it is provisioned."""
        if not self.nodes or claim not in self._all_claims:
            return False
        if volume := self._volumes.get(claim):
            return is_local_path(volume)
        spec = self._all_claims[claim]["spec"]
        if (class_name := spec.get("storageClassName")) is None:
            defaults = [each for each in self._classes if annotations_of(each).get(_DEFAULT_CLASS) == "true"]
            classes = sorted(defaults, key=lambda each: each["metadata"]["creationTimestamp"])[-1:]
        else:
            classes = [each for each in self._classes if name_of(each) == class_name]
        return not spec.get("volumeName") and any(each["provisioner"] == PROVISIONED_BY[1] for each in classes)

    def host_of(self, claim: str) -> str:
        """The host name of the only node that has the claim's volume, or is about to get it. Empty if there is none."""
        if volume := self._volumes.get(claim):
            required = at(volume, "spec", "nodeAffinity", "required") or {}
            keys = {
                each["key"]
                for term in required.get("nodeSelectorTerms", ())
                for each in term.get("matchExpressions", ())
            }
            return host_of(volume) if keys == {HOSTNAME} else ""
        selected = annotations_of(self.claims.get(claim)).get(SELECTED_NODE)
        return self.host_named(selected) if self.is_local(claim) else ""

    def is_unused(self, claim: str) -> bool:
        """Whether no container has used the claim's local volume yet, so that no node has a directory for it."""
        return _DIRECTORY_CREATED not in annotations_of(self._volumes.get(claim))

    def reaches(self, claim: str, node: Object) -> bool:
        required = at(self._volumes.get(claim), "spec", "nodeAffinity", "required")
        return not required or selects({"affinity": {"nodeAffinity": {REQUIRED: required}}}, node)

    def host_named(self, node_name: str | None) -> str:
        return next((host for host, node in self.nodes.items() if name_of(node) == node_name), "")

    def name_of_host(self, host: str) -> str:
        return name_of(self.nodes[host]) if host in self.nodes else host

    def running_template(self, component: Component) -> Object | None:
        template: Object | None = at(self.workloads.get(component.name), "spec", "template")
        return template

    def host_of_local_ports(self, component: Component) -> str:
        """The node that has the service's local ports. It is read from the pods, as release 0.5 did not record it."""
        pods = (each for each in self._stored.pods() if service_of(each) == component.name and is_active(each))
        specs = [each["spec"] for each in pods if any(address for address, _, _ in host_ports(each["spec"]))]
        return next(filter(None, (self.host_named(each.get("nodeName")) for each in specs)), "")
