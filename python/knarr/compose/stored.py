"""A project's objects in the cluster. Only objects with the project's labels are ever changed or deleted."""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final

from knarr.client import resources
from knarr.client.errors import AlreadyExists, Conflict, NotFound
from knarr.client.http import HttpClient
from knarr.client.protocol import Preconditions, Resource
from knarr.client.wire import finish
from knarr.cluster.refusal import Refusal
from knarr.compose.names import NAME, reference_to
from knarr.conventions.rollouts import ROLLBACK_ON_FAILURE, ROLLED_BACK
from knarr.conventions.service_names import UNDERSCORE_NAME
from knarr.kits.objects import Object, name_of

MANAGER: Final = "knarr-compose"
MANAGED: Final = {"app.kubernetes.io/managed-by": MANAGER}
RESOURCES: Final = {
    each.kind: each
    for each in (
        resources.CONFIG_MAPS,
        resources.DEPLOYMENTS,
        resources.INGRESSES,
        resources.JOBS,
        resources.NETWORK_POLICIES,
        resources.PERSISTENT_VOLUME_CLAIMS,
        resources.SECRETS,
        resources.SERVICES,
    )
}
WORKLOADS: Final = ("Deployment", "Job")
ROUTES: Final = ("Ingress", "Service", "NetworkPolicy")
DATA: Final = ("Secret", "ConfigMap")
#: On a Deployment that `compose stop` has scaled to 0: how many replicas it had.
STOPPED_REPLICAS: Final = "knarr.dev/stopped-replicas"
#: A label of the Job and the pod of `compose run`: the name of the service.
ONE_OFF: Final = "knarr.dev/one-off"
_WRITE_ATTEMPTS: Final = 10
#: A write removes these annotations unless the Compose file asks for them. ROLLED_BACK is among them because each
#: `up` is a new attempt.
_REPLACED: Final = (UNDERSCORE_NAME, ROLLBACK_ON_FAILURE, ROLLED_BACK, STOPPED_REPLICAS)


def service_of(item: Object) -> str:
    """The service that an object belongs to; empty for an object of the whole project."""
    return str((item["metadata"].get("labels") or {}).get(NAME, ""))


class Stored:
    """Reads and writes a project's objects. The client must be a blocking one. All methods raise ApiError."""

    def __init__(self, client: HttpClient, namespace: str, labels: dict[str, str]) -> None:
        self.client = client
        self.namespace = namespace
        self._labels = labels

    def list_of(self, resource: Resource, labels: dict[str, str]) -> list[Object]:
        selector = ",".join(f"{key}={value}" for key, value in labels.items())
        items = finish(self.client.list(resource, self.namespace, label_selector=selector))["items"]
        return [each | {"apiVersion": resource.api_version, "kind": resource.kind} for each in items]

    def own(self, *kinds: str) -> list[Object]:
        return [item for kind in kinds for item in self.list_of(RESOURCES[kind], self._labels | MANAGED)]

    def one_offs(self) -> list[Object]:
        """The Jobs of `compose run`. They are not among `own`, so that `up` leaves them running."""
        return [each for each in self.list_of(resources.JOBS, self._labels) if ONE_OFF in each["metadata"]["labels"]]

    def pods(self) -> list[Object]:
        return self.list_of(resources.PODS, self._labels)

    def replica_sets(self) -> list[Object]:
        return self.list_of(resources.REPLICA_SETS, self._labels)

    def find(self, kind: str, name: str) -> Object | None:
        try:
            return finish(self.client.get(RESOURCES[kind], name, self.namespace))
        except NotFound:
            return None

    def find_own(self, wanted: Object) -> Object | None:
        """The live object with this name. Raises Refusal if it belongs to somebody else."""
        present = self.find(wanted["kind"], name_of(wanted))
        if present and not (self._labels | MANAGED).items() <= (present["metadata"].get("labels") or {}).items():
            problem = f"{reference_to(wanted)} in the namespace {self.namespace} does not belong to this project"
            raise Refusal(problem, "delete it, or choose another namespace with -n")
        return present

    def create(self, wanted: Object, *, dry_run: bool = False) -> Object:
        metadata = wanted["metadata"] | {"labels": wanted["metadata"]["labels"] | MANAGED}
        return self._send("POST", wanted | {"metadata": metadata}, "", dry_run)

    def write(self, wanted: Object, *, dry_run: bool = False) -> tuple[Object | None, Object]:
        """Create an object, or replace its whole spec. Returns the object before and after the write. Raises Refusal.

        This does not use server-side apply, which would keep the fields that `rollout undo` or `set env` has written
        even if the Compose file lacks them.
        """
        for _ in range(_WRITE_ATTEMPTS):  # Retry on a conflict, because controllers update the status meanwhile.
            with suppress(Conflict, AlreadyExists):
                present = self.find_own(wanted)
                if present is None:
                    return None, self.create(wanted, dry_run=dry_run)
                return present, self._send("PUT", _with_wanted_content(present, wanted), name_of(wanted), dry_run)
        raise Refusal(f"something else keeps changing {reference_to(wanted)}", "run the command again")

    def _send(self, method: str, item: Object, name: str, dry_run: bool) -> Object:
        query = {"fieldManager": MANAGER, "fieldValidation": "Strict"} | ({"dryRun": "All"} if dry_run else {})
        return finish(self.client.call(method, RESOURCES[item["kind"]].path(self.namespace, name), query, item))

    def patch(self, item: Object, patch: Object) -> None:
        finish(self.client.patch(RESOURCES[item["kind"]], name_of(item), patch, self.namespace))

    def delete(self, items: Iterable[Object]) -> None:
        """Delete objects. An object stays until its pods have gone."""
        for item in items:
            resource = RESOURCES.get(item["kind"], resources.PODS)
            propagation = "Foreground" if item["kind"] in WORKLOADS else ""
            only_this = Preconditions(uid=item["metadata"]["uid"])
            with suppress(NotFound, Conflict):
                finish(
                    self.client.delete(
                        resource, name_of(item), self.namespace, propagation=propagation, preconditions=only_this
                    )
                )

    def remaining(self, deleted: Sequence[Object]) -> list[Object]:
        uids = {each["metadata"]["uid"] for each in deleted}
        return [each for each in self.own(*{each["kind"] for each in deleted}) if each["metadata"]["uid"] in uids]


def _with_wanted_content(present: Object, wanted: Object) -> Object:
    """The present object with the wanted content. Labels and annotations that others have added stay."""
    metadata = present["metadata"]
    annotations = {key: text for key, text in (metadata.get("annotations") or {}).items() if key not in _REPLACED}
    return wanted | {
        "metadata": metadata
        | {
            "labels": metadata["labels"] | wanted["metadata"]["labels"],
            "annotations": annotations | wanted["metadata"].get("annotations", {}),
        }
    }
