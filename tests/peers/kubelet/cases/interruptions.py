"""Crashes, kills and changes that meet a pod in the middle of something else."""

from collections.abc import Iterator
from typing import Any

from tests.peers.kubelet.cases.base import SERVE, USE_MEMORY, Case, Step, case, container, init, resources, sidecar
from tests.peers.kubelet.cases.lifecycle import DELETE, NEVER, ON_FAILURE, PATIENT, note, probe, serving, shell
from tests.peers.kubelet.cases.resources import SMALL

NEW, MISSING = "knarr.dev/busybox:2", "knarr.dev/none:1"
NEVER_PULLED = "waiting:ErrImageNeverPull"
# The third back-off lasts 20 seconds, which is long enough to observe it.
CRASHING = "restarts:2 waiting:CrashLoopBackOff"
FAILS_ONCE = shell("sleep 2; [ -e /host/ran ] || { touch /host/ran; exit 1; }")


def _image(until: str, name: str, image: str, field: str = "containers") -> tuple[Step]:
    return (Step(until, "patch", {"spec": {field: [{"name": name, "image": image}]}}),)


def cases() -> Iterator[Case]:
    for area in (_crashes, _images, _ends):
        yield from area()


def _crashes() -> Iterator[Case]:
    yield case("crash-loop", container(command=["false"]), until=CRASHING, then=(DELETE,))
    yield case("crash-loop-exit-0", container(command=["true"]), until=CRASHING)
    yield case("crash-loop-init", initContainers=[container("init", command=["false"])], until=CRASHING)
    script = f"[ -e /host/ran ] || {{ touch /host/ran; {USE_MEMORY}; }}; {SERVE}"
    yield case(
        "crash-out-of-memory", container(script=script, resources=resources("", "/24Mi")), until="restarts:1 ready"
    )
    hooked = container(script=serving("main"), lifecycle={"postStart": FAILS_ONCE})
    yield case("crash-start-hook", hooked, **PATIENT, until="restarts:1 ready")
    probed = container(script=serving("main"), startupProbe=probe(FAILS_ONCE))
    yield case("crash-startup-probe", probed, **PATIENT, **ON_FAILURE, until="restarts:1 ready")
    sick = container(script=serving("main"), livenessProbe=probe(shell("! rm /host/sick 2>/dev/null")))
    step = Step("terminated:main", "touch", "sick")
    yield case("crash-one-of-two", sick, container("b"), **NEVER, **PATIENT, then=(step,))
    policy = [{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]
    size = [{"name": "main", "resources": resources("", "300m/")}]
    done = "restarts:1 ready event:ResizeCompleted"
    resized = container(script=SERVE, resources=SMALL, resizePolicy=policy)
    yield case(
        "crash-resized-job",
        resized,
        **ON_FAILURE,
        **PATIENT,
        then=(Step(done, "resize", {"spec": {"containers": size}}),),
    )
    step = Step(done, "resize", {"spec": {"initContainers": size}})
    yield case(
        "crash-resized-sidecar",
        container("b"),
        initContainers=[resized | {"restartPolicy": "Always"}],
        **PATIENT,
        then=(step,),
    )


def _images() -> Iterator[Case]:
    local: dict[str, Any] = {"imagePullPolicy": "Never"}
    yield case(
        "swap-fixes-image", container(image=MISSING, **local), until=NEVER_PULLED, then=_image("ready", "main", NEW)
    )
    yield case(
        "swap-breaks-image", container(script=SERVE, **local), **PATIENT, then=_image(NEVER_PULLED, "main", MISSING)
    )
    yield case("swap-finished-init", initContainers=[init()], then=_image("ready", "init", NEW, "initContainers"))
    then = _image("ready", "init", NEW, "initContainers")
    yield case("swap-fixes-init", initContainers=[init(image=MISSING, **local)], until=NEVER_PULLED, then=then)
    done = container("done", command=["true"])
    yield case(
        "swap-finished",
        done,
        container(),
        **NEVER,
        until="terminated:done running:main",
        then=_image("unready", "done", NEW),
    )


def _ends() -> Iterator[Case]:
    deadline = (Step("ended", "patch", {"spec": {"activeDeadlineSeconds": 1}}),)
    yield case(
        "end-deadline-in-init",
        initContainers=[container("init", serving("init"))],
        **PATIENT,
        until="running:init",
        then=deadline,
    )
    yield case(
        "end-deadline-waiting", container(image=MISSING, imagePullPolicy="Never"), until=NEVER_PULLED, then=deadline
    )
    yield case("end-sidecar-killed", container(script="exit 0"), initContainers=[sidecar()], **NEVER, until="ended")
    hooked = sidecar(script=serving("side"), lifecycle={"preStop": shell(note("hook"))})
    yield case(
        "end-sidecar-hook",
        container(script=serving("main", delay=4)),
        initContainers=[hooked],
        **PATIENT,
        then=(DELETE,),
    )
    starting = sidecar(script=serving("side"), startupProbe=probe({"tcpSocket": {"port": 81}}, failureThreshold=100))
    yield case(
        "end-sidecar-starting",
        initContainers=[starting],
        **PATIENT,
        until="running:side event:Unhealthy",
        then=(DELETE,),
    )
    debug = {"spec": {"ephemeralContainers": [container("debug", serving("debug"), securityContext={"runAsUser": 7})]}}
    steps = (Step("running:debug", "ephemeralcontainers", debug), DELETE)
    yield case("end-with-debugger", container(script=serving("main", delay=2)), **PATIENT, then=steps)
    mounts, volumes = [{"name": "v0", "mountPath": "/v0"}], [{"name": "v0", "emptyDir": {"sizeLimit": "1Mi"}}]
    filler = container(script="head -c 2000000 /dev/zero >/v0/full; exec sleep 3600", volumeMounts=mounts)
    yield case("end-volume-full", filler, volumes=volumes, until="ended")
