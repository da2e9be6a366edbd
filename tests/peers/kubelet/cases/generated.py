"""Pods that combine the fields of the written cases at random. Each is determined by its number."""

from collections.abc import Iterator
from random import Random
from typing import Any

from tests.peers.kubelet.cases import environment, security
from tests.peers.kubelet.cases.base import BUSYBOX, Case, case, container, init, resources, sidecar
from tests.peers.kubelet.cases.volumes import SOURCES

COUNT = 70


def cases() -> Iterator[Case]:
    return map(_case, range(COUNT))


def _case(number: int) -> Case:
    random = Random(number)
    sources = random.sample(list(SOURCES.values()), random.randint(0, 3))
    volumes = [{"name": f"v{n}", **source} for n, source in enumerate(sources)]
    spec: dict[str, Any] = {"volumes": volumes, "serviceAccountName": "robot"}
    spec["restartPolicy"] = random.choice(("Always", "OnFailure", "Never"))
    spec["securityContext"] = _merged(random, security.PODS)
    for field in ("automountServiceAccountToken", "enableServiceLinks", "shareProcessNamespace"):
        spec[field] = random.random() < 0.3
    if random.random() < 0.5:
        spec |= random.choice(list(environment.NETWORKS.values()))
    if random.random() < 0.15:
        spec["runtimeClassName"] = "heavy"
    if random.random() < 0.15:
        spec["resources"] = resources("100m/300Mi", random.choice(("", "2/1Gi", "/1Gi")))
    kinds = random.choice(((), (), (), (init,), (sidecar,), (sidecar, init), (init, sidecar)))
    spec["initContainers"] = [kind(f"init{n}", **_fields(random, volumes)) for n, kind in enumerate(kinds)]
    names = ("main", "b")[: random.choice((1, 1, 1, 2))]
    containers = [container(name, **_fields(random, volumes)) for name in names]
    return case(f"generated-{number}", *containers, metadata=environment.METADATA, **spec)


def _merged(random: Random, contexts: dict[str, dict[str, Any]]) -> dict[str, Any]:
    chosen = random.sample([each for each in contexts.values() if "runAsNonRoot" not in each], random.randint(0, 3))
    return {key: value for each in chosen for key, value in each.items()}


def _fields(random: Random, volumes: list[dict[str, Any]]) -> dict[str, Any]:
    def quantities(cpu: range, memory: range) -> str:
        unit = random.choice(("Mi", "M"))
        return "/".join(
            text * (random.random() < 0.7) for text in (f"{random.choice(cpu)}m", f"{random.choice(memory)}{unit}")
        )

    variables = [*environment.LITERALS, *environment.FIELD_REFS, *environment.RESOURCE_REFS, *environment.KEY_REFS]
    size = resources(quantities(range(1, 25), range(1, 30)), quantities(range(200, 900), range(40, 70)))
    if "cpu" in size["limits"]:
        size["requests"].setdefault("cpu", "5m")  # the default, the limit, would not fit on a small node
    return {
        "image": random.choice((BUSYBOX, BUSYBOX, "knarr.dev/user:group", "knarr.dev/user:name", "knarr.dev/entry:1")),
        "env": random.sample(variables, random.randint(0, 10)),
        "envFrom": random.sample(environment.FROM, random.randint(0, 2)),
        "resources": size if random.random() < 0.7 else {},
        "securityContext": _merged(random, security.CONTAINERS),
        "volumeMounts": [_mount(random, volume) for volume in volumes if random.random() < 0.8],
    }


def _mount(random: Random, volume: dict[str, Any]) -> dict[str, Any]:
    mount = {"name": volume["name"], "mountPath": f"/{volume['name']}", "readOnly": random.random() < 0.3}
    if "emptyDir" in volume and random.random() < 0.4:
        mount["subPath"] = random.choice(("a", "a/b"))
    return mount
