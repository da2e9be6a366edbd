"""Sends the pods of a run's namespaces to its hollow nodes, and protects other workloads from these nodes.

The scenario's own templates get a node selector and a toleration here. A MutatingAdmissionPolicy adds both to the
pods that an operator or another client creates.

Another workload's pod can still land on a hollow node if it tolerates all taints. If that happens, the run stops. A
ValidatingAdmissionPolicy also keeps such a pod's claims from being bound to a hollow node.
"""

import json
from contextlib import suppress
from typing import Final
from urllib.parse import urlencode

from knarr import _core
from knarr.client import resources
from knarr.client.discovery import discover, find_by_name
from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.client.protocol import Object, Resource
from knarr.client.resources import PODS
from knarr.cluster.refusal import Refusal
from knarr.codec import json_loads
from knarr.conventions.load_runs import LABEL, node_prefix
from knarr.kits.objects import at, controller_of
from knarr.kits.polling import Polls

_TOLERATION: Final = {"key": LABEL, "operator": "Exists"}
_ACTIVATION_SECONDS_MAX: Final = 10.0  # Kubernetes loads new policies once a second.
_POLL_SECONDS: Final = 0.1
_PODS_PER_CHECK: Final = 2000  # a limit, so that one check does not block the event loop for long
_SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"
_PROBE: Final = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "knarr-load-probe"},
    "spec": {
        "containers": [
            {
                "name": "probe",
                "image": "registry.k8s.io/pause:3.10",
                "securityContext": {  # for namespaces with the Pod Security level `restricted`
                    "allowPrivilegeEscalation": False,
                    "capabilities": {"drop": ["ALL"]},
                    "runAsNonRoot": True,
                    "seccompProfile": {"type": "RuntimeDefault"},
                },
            }
        ]
    },
}


def with_run_label(item: Object, run: str, *, hollow: bool) -> Object:
    """Add the run's label to an object and its pod template. With `hollow`, allow only the run's own nodes."""
    metadata = dict(item.get("metadata") or {})
    labelled = item | {"metadata": metadata | {"labels": {**(metadata.get("labels") or {}), LABEL: run}}}
    spec = labelled.get("spec")
    if not isinstance(spec, dict):
        return labelled
    if name := next((each for each in ("template", "jobTemplate") if isinstance(spec.get(each), dict)), None):
        labelled["spec"] = spec | {name: with_run_label(spec[name], run, hollow=hollow)}
    elif hollow and "containers" in spec:
        labelled["spec"] = spec | {
            "nodeSelector": {**(spec.get("nodeSelector") or {}), LABEL: run},
            "tolerations": [*(spec.get("tolerations") or []), _TOLERATION],
        }
    return labelled


async def create_policy(client: HttpClient, run: str) -> bool:
    """Create the policy for the run's namespaces. Returns False if the server has no such kind. Raises ApiError."""
    kinds = resources.MUTATING_ADMISSION_POLICIES, resources.MUTATING_ADMISSION_POLICY_BINDINGS
    return await _create_bound_policy(client, run, f"knarr-load-{run}", kinds, _policy_spec(run), {})


def claim_guard_name(run: str) -> str:
    return f"knarr-load-{run}-claims"


async def create_claim_guard(client: HttpClient, run: str) -> None:
    """Create a policy that keeps the scheduler from choosing a hollow node for another workload's claim.

    Such a claim would stay bound to the hollow node after the run. Does nothing if the server lacks
    ValidatingAdmissionPolicies. Raises ApiError.
    """
    claims = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"]}
    others = {"matchExpressions": [{"key": LABEL, "operator": "NotIn", "values": [run]}]}
    node = f"object.metadata.?annotations[?'{_SELECTED_NODE}'].orValue('')"
    message = "the selected node is a hollow node of a load test, and cannot hold a volume"
    spec = {
        "matchConstraints": {
            "namespaceSelector": others,
            "resourceRules": [claims | {"resources": ["persistentvolumeclaims"]}],
        },
        "validations": [{"expression": f"!{node}.startsWith('{node_prefix(run)}')", "message": message}],
        "failurePolicy": "Ignore",
    }
    kinds = resources.VALIDATING_ADMISSION_POLICIES, resources.VALIDATING_ADMISSION_POLICY_BINDINGS
    await _create_bound_policy(client, run, claim_guard_name(run), kinds, spec, {"validationActions": ["Deny"]})


class ForeignPods:
    """Follows the pods that belong to no run."""

    def __init__(self, client: HttpClient, run: str, namespaces: list[str]) -> None:
        self._journal = _core.Journal(client.transport, f"{PODS.path()}?{urlencode({'labelSelector': f'!{LABEL}'})}")
        self._prefix = node_prefix(run)
        self._namespaces = set(namespaces)
        self._position = 0

    def refuse_any_on_hollow_nodes(self) -> None:
        """Raise Refusal if a pod from outside the run is assigned to one of its hollow nodes.

        DaemonSet pods are ignored.
        """
        for position, key, _, encoded in self._journal.after(self._position, _PODS_PER_CHECK):
            self._position = position
            if encoded is None or key.partition("/")[0] in self._namespaces:
                continue
            pod = json_loads(encoded)
            node = at(pod, "spec", "nodeName") or at(pod, "status", "nominatedNodeName") or ""
            if node.startswith(self._prefix) and at(controller_of(pod), "kind") != "DaemonSet":
                raise Refusal(
                    f"pod {key} is not of this run, and got the hollow node {node}, where it cannot start",
                    "the run has ended, so that its controller can replace it; if it has none, create it again. "
                    "Before the next run, limit its tolerations to certain keys, or use --nodes 0",
                )

    def close(self) -> None:
        self._journal.cancel()


async def _create_bound_policy(
    client: HttpClient, run: str, name: str, kinds: tuple[Resource, Resource], policy: Object, binding: Object
) -> bool:
    """Create a policy and its binding from their specs. Returns False if the server lacks these kinds."""
    served, _ = await discover(client)
    policies, bindings = (find_by_name(served, kind.group_resource) for kind in kinds)
    if policies is None or bindings is None:
        return False

    async def create(resource: Resource, spec: Object) -> None:
        metadata = {"name": name, "labels": {LABEL: run}}
        await client.create(
            resource, {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, "spec": spec}
        )

    await create(policies.resource, policy)
    await create(bindings.resource, binding | {"policyName": name})
    return True


async def wait_for_policy(client: HttpClient, namespace: str) -> None:
    """Wait until the policy is active: create a test pod in dry-run mode until the policy mutates that pod.

    A webhook may reject the test pod, so this gives up after some seconds. If the policy is not active then, and one of
    the run's pods lands on a real node, the run stops.
    """
    async for _ in Polls(_ACTIVATION_SECONDS_MAX, _POLL_SECONDS):
        with suppress(ApiError):
            pod = await client.call("POST", PODS.path(namespace), {"dryRun": "All"}, _PROBE)
            if at(pod, "spec", "nodeSelector", LABEL):
                return


def _policy_spec(run: str) -> Object:
    selector = _add("nodeSelector", LABEL.replace("/", "~1"), run, {LABEL: run})
    toleration = _add("tolerations", "-", _TOLERATION, [_TOLERATION])
    pods = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}
    is_unplaced = f"!has(object.spec.nodeSelector) || !('{LABEL}' in object.spec.nodeSelector)"
    return {
        "matchConstraints": {"namespaceSelector": {"matchLabels": {LABEL: run}}, "resourceRules": [pods]},
        "matchConditions": [{"name": "unplaced", "expression": is_unplaced}],
        "failurePolicy": "Fail",
        "reinvocationPolicy": "IfNeeded",
        "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": each}} for each in (selector, toleration)],
    }


def _add(field: str, member: str, value: object, whole: object) -> str:
    """CEL for a patch that adds a member to a field of the pod's spec, or sets the whole field if that is absent."""

    def patch(path: str, content: object) -> str:
        return f"[JSONPatch{{op: 'add', path: '/spec/{path}', value: {json.dumps(content)}}}]"

    return f"has(object.spec.{field}) ? {patch(f'{field}/{member}', value)} : {patch(field, whole)}"
