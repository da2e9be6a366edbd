"""The built-in kinds that run pods from a template, and the properties of each kind.

Their API resources are defined in client/workload_resources.py.
"""

from typing import Final, NamedTuple


class WorkloadKind(NamedTuple):
    group: str
    plural: str
    creates: str = "Pod"  # the kind of the objects that this kind controls
    template_path: tuple[str, ...] = ("spec", "template")
    has_selector: bool = True
    has_replicas: bool = False
    has_rollouts: bool = False  # A changed template replaces the pods, and earlier revisions are kept.
    runs_to_completion: bool = False


#: The kinds by name. A kind comes before the kind that it creates, so the first match is the kind that users edit.
WORKLOAD_KINDS: Final = {
    "Deployment": WorkloadKind("apps", "deployments", creates="ReplicaSet", has_replicas=True, has_rollouts=True),
    "StatefulSet": WorkloadKind("apps", "statefulsets", has_replicas=True, has_rollouts=True),
    "DaemonSet": WorkloadKind("apps", "daemonsets", has_rollouts=True),
    "CronJob": WorkloadKind(
        "batch",
        "cronjobs",
        creates="Job",
        template_path=("spec", "jobTemplate", "spec", "template"),
        has_selector=False,
        runs_to_completion=True,
    ),
    "Job": WorkloadKind("batch", "jobs", runs_to_completion=True),
    "ReplicaSet": WorkloadKind("apps", "replicasets", has_replicas=True),
    "ReplicationController": WorkloadKind("", "replicationcontrollers", has_replicas=True),
}

SELECTOR_KINDS: Final = tuple(name for name, kind in WORKLOAD_KINDS.items() if kind.has_selector)
SCALABLE_KINDS: Final = tuple(name for name, kind in WORKLOAD_KINDS.items() if kind.has_replicas)
ROLLOUT_KINDS: Final = tuple(name for name, kind in WORKLOAD_KINDS.items() if kind.has_rollouts)
BATCH_KINDS: Final = tuple(name for name, kind in WORKLOAD_KINDS.items() if kind.runs_to_completion)
#: The kinds that can stand between a pod and the workload that users edit.
INTERMEDIATE_KINDS: Final = tuple(kind.creates for kind in WORKLOAD_KINDS.values() if kind.creates != "Pod")

#: The path to the pod spec, in a pod and in each kind of workload.
POD_SPEC_PATHS: Final[dict[str, tuple[str, ...]]] = {
    "Pod": ("spec",),
    **{name: (*kind.template_path, "spec") for name, kind in WORKLOAD_KINDS.items()},
}


def workload_kind(api_version: str, kind: str) -> WorkloadKind | None:
    """The entry in WORKLOAD_KINDS. None for any other kind, even a custom kind that has a built-in kind's name."""
    found = WORKLOAD_KINDS.get(kind)
    return found if found and found.group == api_version.rpartition("/")[0] else None
