"""The accidents: the commands of a user that change or delete the application, and when each is possible."""

import json
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import NamedTuple

from tests.chaos.accidents import judge
from tests.chaos.accidents.applications import CLAIMS, LABEL, Application
from tests.chaos.accidents.judge import State

MANIFESTS, HELM, OPERATOR = "manifests", "helm", "operator"
WORKLOAD = "StatefulSet/db"


class Accident(NamedTuple):
    """words: a command of knarr or Helm. stops_pod: it returns at once, while the pod is still being stopped."""

    name: str
    weight: float
    words: tuple[str, ...]
    stops_pod: bool = False


class Accidents:
    """style: how the application is deployed."""

    def __init__(self, application: Application, style: str, random: Random) -> None:
        self._application = application
        self._style = style
        self._random = random
        self._count = 0
        self._chart = application.write_chart(random.choice(("pre-upgrade", "post-upgrade"))) if style == HELM else ""

    def _fresh_value(self) -> str:
        self._count += 1
        return f"v{self._count}"

    def deployment(self, state: State) -> Accident:
        """Creates the application, or brings it to a new version. A definition must be applied first."""
        application, value = self._application, self._fresh_value()
        weight = 1 if WORKLOAD in state.objects else 5
        if self._style == HELM:
            flags = ("--install", "--create-namespace", f"--set=version={value}", "--disable-openapi-validation")
            wait = ("--wait",) if not state.is_blocked and not _is_doomed(state) else ()
            name = "helm upgrade" if judge.RELEASE in state.objects else "helm install"
            return Accident(name, weight + 2, ("helm", "upgrade", "shop", self._chart, *flags, *wait))
        objects = [application.namespace(), *application.settings(value)]
        if self._style == MANIFESTS:
            objects.append(application.stateful_set(value))
        elif judge.DEFINITION in state.objects:
            objects.append(application.database(value))
        else:
            objects = [application.definition()]
        return Accident("apply", weight, ("knarr", "apply", "-f", application.write_manifest("all", objects)))

    def possible(self, state: State, directories: dict[str, list[Path]]) -> list[Accident]:
        """directories: those of each claim's PersistentVolumes, which have their names."""
        found = [self.deployment(state), *self._edits(state), *self._deletions(state, directories)]
        release = state.objects.get(judge.RELEASE)
        if release and release.fields["status"] == "deployed":
            found.append(Accident("helm uninstall", 2, ("helm", "uninstall", "shop", "--wait")))
        if self._style == MANIFESTS and WORKLOAD in state.objects:
            manifest = self._application.write_manifest("rest", self._application.settings(self._fresh_value())[:1])
            kinds = (f"--prune-allowlist={kind}" for kind in ("core/v1/Secret", "apps/v1/StatefulSet"))
            found.append(Accident("prune", 1, ("knarr", "apply", "-f", manifest, "--prune", "-l", LABEL, *kinds), True))
        return found

    def _edits(self, state: State) -> Iterator[Accident]:
        value = self._fresh_value()
        if "ConfigMap/config" in state.objects:
            change = {"data": {self._random.choice(("color", "size")): value}}
            yield Accident("edit ConfigMap", 1, _patch("configmap/config", change))
        if "Secret/login" in state.objects:
            yield Accident("edit Secret", 0.7, _patch("secret/login", {"stringData": {"password": value}}))
        if self._style == OPERATOR:
            if database := state.objects.get(judge.DATABASE):
                name, replicas = self._database, 1 - database.fields["replicas"]
                yield Accident("edit custom object", 0.7, _patch(name, {"spec": {"version": value}}))
                yield Accident("scale custom object", 1.5, _patch(name, {"spec": {"replicas": replicas}}), not replicas)
        elif workload := state.objects.get(WORKLOAD):
            replicas = 1 - workload.fields["replicas"]
            yield Accident("edit workload", 0.5, ("knarr", "set", "env", "statefulset/db", f"VERSION={value}"))
            yield Accident(
                "scale workload", 2, ("knarr", "scale", "statefulset/db", f"--replicas={replicas}"), not replicas
            )

    def _deletions(self, state: State, directories: dict[str, list[Path]]) -> Iterator[Accident]:
        cascade = self._random.choice(("background", "background", "foreground", "orphan"))
        suffix = "" if cascade == "background" else f" ({cascade})"
        claims = [f"pvc/{claim}" for claim in CLAIMS if claim in state.volumes]
        if state.writer:
            yield Accident("delete pod", 3 if _is_doomed(state) else 0.5, _delete("pod/db-0"), True)
        if WORKLOAD in state.objects:
            words = _delete("statefulset/db", f"--cascade={cascade}")
            yield Accident(f"delete workload{suffix}", 3 if _is_doomed(state) else 1.5, words, cascade != "orphan")
            if claims and self._style != OPERATOR:
                yield Accident("delete workload and claims", 1.5, _delete("statefulset/db", *claims), True)
        if claims:
            name = "delete claims in use" if state.writer else "delete claims"
            yield Accident(name, 0.7 if state.writer else 2, _delete(*claims[: self._random.randint(1, 2)]))
        if volumes := directories[CLAIMS[0]]:
            yield Accident("delete volume", 0.3, _delete(f"pv/{volumes[0].name}"))
        if "Secret/login" in state.objects:
            yield Accident("delete Secret", 1, _delete("secret/login"))
        if judge.NAMESPACE in state.objects:
            yield Accident("delete namespace", 2.5, _delete(f"namespace/{self._application.name}"), True)
        if judge.DATABASE in state.objects:
            words = _delete(self._database, f"--cascade={cascade}")
            yield Accident(f"delete custom object{suffix}", 3, words, True)
            yield Accident("delete definition", 1.5, _delete(f"crd/databases.{self._application.group}"), True)

    @property
    def _database(self) -> str:
        return f"databases.{self._application.group}/db"


def _is_doomed(state: State) -> bool:
    return any(each.is_doomed for each in state.volumes.values())


def _patch(target: str, change: object) -> tuple[str, ...]:
    return ("knarr", "patch", target, "--type=merge", "-p", json.dumps(change))


def _delete(*arguments: str) -> tuple[str, ...]:
    return ("knarr", "delete", *arguments, "--wait=false")
