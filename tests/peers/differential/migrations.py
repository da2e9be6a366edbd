"""Valid and invalid StorageVersionMigrations, with their updates and statuses."""

from collections.abc import Callable, Iterator
from typing import Any

Object = dict[str, Any]

MIGRATION = {
    "apiVersion": "storagemigration.k8s.io/v1",
    "kind": "StorageVersionMigration",
    "metadata": {"name": "m"},
    "spec": {"resource": {"group": "apps", "resource": "deployments"}},
}


def migrations(change: Callable[..., Object]) -> Iterator[tuple[str, Object]]:
    yield "plain", MIGRATION
    yield "core group", change(MIGRATION, spec__resource={"resource": "secrets"})
    yield "no resource", change(MIGRATION, spec={})
    yield "bad names", change(MIGRATION, spec__resource={"group": "A_", "resource": "1.b"})
    yield "long resource", change(MIGRATION, spec__resource__resource="a" * 64)
    yield "bad name", change(MIGRATION, metadata__name="M")
    yield "with a status", change(MIGRATION, status={"resourceVersion": "5"})


def migration_updates() -> Iterator[tuple[str, Object, Object]]:
    yield "migration's labels", MIGRATION, {"metadata__labels": {"a": "b"}, "status": {"resourceVersion": "5"}}
    yield "migration's resource", MIGRATION, {"spec__resource__resource": "replicasets"}
    yield "migration's group becomes invalid", MIGRATION, {"spec__resource__group": "A"}


def _conditions(**statuses: bool) -> Object:
    rest = {"lastTransitionTime": "2024-01-02T03:04:05Z", "reason": "R", "message": "m"}
    return {"conditions": [{"type": kind, "status": str(status)} | rest for kind, status in statuses.items()]}


def migration_statuses() -> Iterator[tuple[str, Object, Object, Object]]:
    yield "migration runs", MIGRATION, {}, _conditions(Running=True) | {"resourceVersion": "9" * 30}
    for version in ("0", "07", "-1", "x"):
        yield f"migration at {version}", MIGRATION, {}, {"resourceVersion": version}
    yield "migration's version changes", MIGRATION, {"resourceVersion": "5"}, {"resourceVersion": "6"}
    yield "migration's version is removed", MIGRATION, {"resourceVersion": "5"}, {}
    yield "migration ends while running", MIGRATION, {}, _conditions(Running=True, Succeeded=True)
    yield "migration has two outcomes", MIGRATION, {}, _conditions(Succeeded=True, Failed=True)
    yield "migration's success is undone", MIGRATION, _conditions(Succeeded=True), _conditions(Succeeded=False)
    yield "migration's failure is removed", MIGRATION, _conditions(Failed=True), {}
    yield "migration's condition is invalid", MIGRATION, {}, {"conditions": [{"type": "A b", "status": "Yes"}]}
