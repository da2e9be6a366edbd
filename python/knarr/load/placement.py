"""Sends the pods of a run's namespaces to its hollow nodes.

The scenario's own templates get a node selector and a toleration here. A MutatingAdmissionPolicy adds the same to the
pods that others create, such as an operator.
"""

from __future__ import annotations

import asyncio
import json
import time
from contextlib import suppress
from typing import Final

from knarr.client.discovery import discover, find_by_name
from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.client.protocol import Object, Resource
from knarr.client.resources import MUTATING_ADMISSION_POLICIES, MUTATING_ADMISSION_POLICY_BINDINGS, PODS
from knarr.conventions.load_runs import LABEL
from knarr.kits.objects import at

_TOLERATION: Final = {"key": LABEL, "operator": "Exists"}
_ACTIVATION_SECONDS_MAX: Final = 10.0  # Kubernetes loads new policies once a second.
_POLL_SECONDS: Final = 0.1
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
    served, _ = await discover(client)
    policies = find_by_name(served, MUTATING_ADMISSION_POLICIES.group_resource)
    bindings = find_by_name(served, MUTATING_ADMISSION_POLICY_BINDINGS.group_resource)
    if policies is None or bindings is None:
        return False
    name = f"knarr-load-{run}"

    async def create(resource: Resource, spec: Object) -> None:
        metadata = {"name": name, "labels": {LABEL: run}}
        await client.create(
            resource, {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, "spec": spec}
        )

    await create(policies.resource, _policy_spec(run))
    await create(bindings.resource, {"policyName": name})
    return True


async def wait_for_policy(client: HttpClient, namespace: str) -> None:
    """Wait until the policy changes a pod in a dry run. A webhook may reject that pod, so this gives up after some
    seconds. A pod that then gets a real node stops the run."""
    end = time.monotonic() + _ACTIVATION_SECONDS_MAX
    while time.monotonic() < end:
        with suppress(ApiError):
            pod = await client.call("POST", PODS.path(namespace), {"dryRun": "All"}, _PROBE)
            if at(pod, "spec", "nodeSelector", LABEL):
                return
        await asyncio.sleep(_POLL_SECONDS)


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
