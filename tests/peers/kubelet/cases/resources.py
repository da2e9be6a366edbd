"""The cgroups of pods and containers, and resizes."""

from collections.abc import Iterator
from typing import Any

from tests.peers.kubelet.cases.base import SERVE, USE_MEMORY, Case, Step, case, container, init, resources, sidecar

SIZES = {
    "none": resources(),
    "guaranteed": resources("50m/32Mi", "50m/32Mi"),
    "limits": resources("", "60m/48Mi"),
    "requests": resources("25m/20Mi"),
    "burstable": resources("10m/16Mi", "1500m/100M"),
    "cpu-request": resources("1m/"),
    "memory-limit": resources("", "/33333333"),
    "zero-requests": resources("0/0", "200m/64Mi"),
    "zeros": resources("0/0", "0/0"),
    "fractions": resources("0.0125/0.03Gi", "0.3333/0.1Gi"),
    "large-request": resources("/1Gi"),
    "storage": {"requests": {"ephemeral-storage": "1Mi"}, "limits": {"ephemeral-storage": "10Mi"}},
}
SMALL, BURSTABLE = resources("20m/32Mi", "200m/64Mi"), SIZES["burstable"]


def _resize(until: str = "ready", field: str = "containers", **sizes: dict[str, Any]) -> Step:
    return Step(until, "resize", {"spec": {field: [{"name": name, "resources": size} for name, size in sizes.items()]}})


def cases() -> Iterator[Case]:
    for name, size in SIZES.items():
        yield case(f"cgroup-{name}", container(resources=size))
    main = container(resources=SMALL)
    yield case("cgroup-two", main, container("b", resources=BURSTABLE))
    yield case("cgroup-one-unlimited", main, container("b"))
    yield case("cgroup-large-init", main, initContainers=[init(resources=resources("70m/100Mi", "1/200Mi"))])
    yield case("cgroup-unlimited-init", main, initContainers=[init()])
    yield case("cgroup-only-init", initContainers=[init(resources=SMALL)])
    yield case("cgroup-sidecar", container(resources=resources("10m/1Gi")), initContainers=[sidecar(resources=SMALL)])
    yield case("cgroup-init-after-sidecar", main, initContainers=[sidecar(resources=SMALL), init(resources=BURSTABLE)])
    yield case("cgroup-overhead", main, runtimeClassName="heavy")
    yield case("cgroup-overhead-alone", runtimeClassName="heavy")
    yield case("cgroup-node-critical", main, priorityClassName="system-node-critical")
    yield case("cgroup-cluster-critical", main, priorityClassName="system-cluster-critical")
    yield case("cgroup-pod-guaranteed", container(), container("b"), resources=resources("80m/96Mi", "80m/96Mi"))
    yield case("cgroup-pod-and-container", main, container("b"), resources=resources("50m/1Gi", "500m/2Gi"))
    yield case("cgroup-pod-requests", main, resources=resources("50m/200Mi"))
    yield case("cgroup-pod-memory-limit", resources=resources("", "/80Mi"))
    hog = container(command=["sh", "-c", USE_MEMORY], resources=resources("", "/24Mi"))
    yield case("cgroup-out-of-memory", hog, restartPolicy="Never", until="ended")
    yield from _resizes(main)


def _resizes(main: dict[str, Any]) -> Iterator[Case]:
    done = "ready event:ResizeCompleted"
    for name, size in {
        "cpu-up": resources("40m/", "400m/"),
        "cpu-down": resources("5m/", "100m/"),
        "memory-up": resources("/48Mi", "/128Mi"),
        "memory-down": resources("/16Mi", "/48Mi"),
        "memory-request": resources("/40Mi"),
        "both": resources("30m/20Mi", "150m/90Mi"),
    }.items():
        yield case(f"resize-{name}", main, then=(_resize(done, main=size),))
    guaranteed = container(resources=SIZES["guaranteed"])
    yield case("resize-guaranteed", guaranteed, then=(_resize(done, main=resources("70m/48Mi", "70m/48Mi")),))
    yield case(
        "resize-adds-limits",
        container(resources=SIZES["requests"]),
        then=(_resize(done, main=resources("", "300m/80Mi")),),
    )
    yield case("resize-adds-requests", main, container("b"), then=(_resize(done, b=SIZES["requests"]),))
    swap = _resize(done, main=resources("10m/", "100m/96Mi"), b=resources("30m/", "300m/32Mi"))
    yield case("resize-two", main, container("b", resources=SMALL), then=(swap,))
    step = _resize(done, "initContainers", side=resources("30m/", "300m/96Mi"))
    yield case("resize-sidecar", main, initContainers=[sidecar(resources=SMALL)], then=(step,))
    policy = [{"resourceName": "memory", "restartPolicy": "RestartContainer"}]
    restarting = container(script=SERVE, resources=SMALL, resizePolicy=policy)
    patient = {"terminationGracePeriodSeconds": 30}
    yield case(
        "resize-restarts", restarting, then=(_resize(f"{done} restarts:1", main=resources("", "/96Mi")),), **patient
    )
    yield case("resize-needs-no-restart", restarting, then=(_resize(done, main=resources("", "300m/")),))
    # A lack of room would defer it too, but the message would depend on the other cases.
    term = {"matchExpressions": [{"key": "defer", "operator": "DoesNotExist"}]}
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}}
    steps = (
        Step("ready", "label-node", {"defer": "yes"}),
        _resize("ready condition:PodResizePending", main=resources("30m/", "300m/")),
        _resize("ready", main=SMALL),
    )
    yield case("resize-deferred", main, affinity=affinity, then=steps)
    step = _resize("running:init event:ResizeCompleted", "initContainers", init=resources("30m/", "300m/96Mi"))
    yield case(
        "resize-init", main, initContainers=[container("init", resources=SMALL)], until="running:init", then=(step,)
    )
    shared = resources("40m/64Mi", "300m/128Mi")
    up, down = (
        {"spec": {"resources": resources(*size)}} for size in (("50m/80Mi", "400m/160Mi"), ("30m/", "250m/96Mi"))
    )
    inheriting = container("b"), container("c", resources=resources("5m/", "200m/"))
    for name, change in (("up", up), ("down", down)):
        yield case(f"resize-pod-{name}", main, *inheriting, resources=shared, then=(Step(done, "resize", change),))
    yield case("resize-pod-only", main, resources=shared, runtimeClassName="heavy", then=(Step(done, "resize", up),))
    yield case("resize-pod-added", main, then=(Step(done, "resize", up),))
    step = Step(f"{done} restarts:1", "resize", up)
    yield case(
        "resize-pod-restarts", container(script=SERVE, resizePolicy=policy), resources=shared, then=(step,), **patient
    )
    volumes = [
        {
            "name": "v0",
            "downwardAPI": {
                "items": [{"path": "m", "resourceFieldRef": {"containerName": "main", "resource": "limits.memory"}}]
            },
        }
    ]
    reader = container(resources=SMALL, volumeMounts=[{"name": "v0", "mountPath": "/v0"}])
    yield case(
        "resize-downward",
        reader,
        volumes=volumes,
        then=(_resize(f"{done} file:99999744", main=resources("", "/99999744")),),
    )
