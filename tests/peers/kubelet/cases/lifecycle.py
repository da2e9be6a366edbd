"""Init containers and sidecars, restarts, probes, hooks, termination, statuses and log files."""

from collections.abc import Iterator
from typing import Any

from tests.peers.kubelet.cases.base import BUSYBOX, SERVE, Case, Step, case, container, init, sidecar

NEVER, ON_FAILURE = {"restartPolicy": "Never"}, {"restartPolicy": "OnFailure"}
PATIENT = {"terminationGracePeriodSeconds": 60}
DELETE = Step("deleted", "delete")
FAIL_ONCE = "[ -e /host/ran ] || { touch /host/ran; echo first; exit 3; }; echo second"
WEB = "trap 'exit 0' TERM; httpd -f -p 8080 -h /host & wait"


def note(word: str) -> str:
    return f"echo {word} >>/host/journal"


def serving(name: str, code: int = 0, delay: int = 0) -> str:
    """A script that notes its SIGTERM. /host/NAME exists once it can."""
    return f"trap 'sleep {delay}; {note(f'{name}-ends')}; exit {code}' TERM; touch /host/{name}; sleep 3600 & wait"


def shell(script: str) -> dict[str, Any]:
    return {"exec": {"command": ["sh", "-c", script]}}


def probe(action: dict[str, Any], **fields: Any) -> dict[str, Any]:
    return {"periodSeconds": 2, "timeoutSeconds": 20, "failureThreshold": 1, "initialDelaySeconds": 3} | action | fields


def cases() -> Iterator[Case]:
    for area in (_termination, _probes, _init_containers, _statuses, _changes):
        yield from area()


def _statuses() -> Iterator[Case]:
    for policy, code in (("Never", 0), ("Never", 3), ("OnFailure", 0)):
        yield case(
            f"status-{policy.lower()}-exit-{code}",
            container(script=f"exit {code}"),
            restartPolicy=policy,
            until="ended",
        )
    yield case("status-retry-succeeds", container(script=FAIL_ONCE), **ON_FAILURE, until="ended")
    yield case("status-restarted", container(script=f"{FAIL_ONCE}; {SERVE}"), until="restarts:1 ready")
    yield case("status-one-fails", container("z", "exit 0"), container("a", "exit 1"), **NEVER, until="ended")
    yield case(
        "status-one-ends", container("z", "exit 0"), container("a"), **ON_FAILURE, until="terminated:z running:a"
    )
    yield case(
        "status-one-fails-one-runs", container("z", "exit 1"), container("a"), **NEVER, until="terminated:z running:a"
    )
    yield case("status-start-error", container(command=["/none"]), **NEVER, until="ended")
    yield case("status-deadline", container(script=serving("main")), activeDeadlineSeconds=25, **PATIENT, until="ended")
    gate = {"type": "example.com/gate", "status": "False"}
    steps = tuple(
        Step(until, "status", {"status": {"conditions": [gate | {"status": status}]}})
        for until, status in (("unready", "False"), ("ready", "True"))
    )
    yield case(
        "status-readiness-gate", readinessGates=[{"conditionType": gate["type"]}], until="running:main", then=steps
    )
    fallback = {"terminationMessagePolicy": "FallbackToLogsOnError"}
    for name, (script, fields) in {
        "file": ("echo done >/dev/termination-log", {}),
        "path": (
            "printf bye >/tmp/last; exit 1",
            {"terminationMessagePath": "/tmp/last", "securityContext": {"runAsUser": 9}},
        ),
        "long": ("seq 2000 >/dev/termination-log", {}),
        "logs": ("echo why; printf not; exit 1", fallback),
        "many-lines": ("seq 100; exit 1", fallback),
        "long-lines": ("seq -s, 900; exit 1", fallback),
        "success": ("echo fine", fallback),
        "file-first": ("echo log; echo file >/dev/termination-log; exit 1", fallback),
    }.items():
        yield case(f"message-{name}", container(script=script, **fields), **NEVER, until="ended")
    writers = [container(name, "seq 2000 >/dev/termination-log") for name in "abcd"]
    yield case("message-shared-limit", *writers, **NEVER, until="ended")
    yield case(
        "log-streams", container(script="echo out; echo err >&2; seq -s, 5000; printf end"), **NEVER, until="ended"
    )
    yield case("log-terminal", container(script=f"echo out; echo err >&2; {SERVE}", tty=True))


def _init_containers() -> Iterator[Case]:
    first, second = (container(name, note(name)) for name in ("z-first", "a-second"))
    main = container(script=f"{note('main')}; {SERVE}")
    yield case("init-order", main, initContainers=[first, second])
    waiting = container("init", "until [ -e /host/go ]; do sleep 1; done")
    yield case(
        "init-running",
        main,
        initContainers=[waiting, second],
        until="running:init",
        then=(Step("ready", "touch", "go"),),
    )
    yield case("init-fails", main, initContainers=[first, container("init", "exit 2"), second], **NEVER, until="ended")
    yield case("init-retried", main, initContainers=[container("init", FAIL_ONCE)])
    broken = init(envFrom=[{"secretRef": {"name": "none"}}])
    yield case("init-config-error", main, initContainers=[broken], until="waiting:CreateContainerConfigError")
    yield case(
        "init-deleted",
        main,
        initContainers=[container("init", serving("init", 7)), second],
        **PATIENT,
        until="running:init",
        then=(DELETE,),
    )
    yield case("init-then-done", container(script="exit 0"), initContainers=[first], **NEVER, until="ended")
    side = sidecar(script=serving("side", 1))
    after = "until [ -e /host/side ]; do sleep 1; done"
    yield case("sidecar-runs", main, initContainers=[first, side, second])
    for name, code, policy in (("succeeds", 0, ON_FAILURE), ("fails", 1, NEVER)):
        job = container(script=f"{after}; exit {code}")
        yield case(f"sidecar-job-{name}", job, initContainers=[side], **policy, **PATIENT, until="ended")
    yield case(
        "sidecar-init-fails",
        main,
        initContainers=[side, container("init", f"{after}; exit 1")],
        **NEVER,
        **PATIENT,
        until="ended",
    )
    once = sidecar(script="[ -e /host/go ] && exec sleep 3600; until [ -e /host/go ]; do sleep 1; done")
    yield case("sidecar-restarts", initContainers=[once], **NEVER, then=(Step("restarts:1 ready", "touch", "go"),))
    gated = {"httpGet": {"port": 8080, "path": "/go"}}
    go = (Step("ready", "touch", "go"),)
    slow = sidecar(script=WEB, startupProbe=probe(gated, failureThreshold=100))
    yield case("sidecar-startup", main, initContainers=[slow, second], until="running:side event:Unhealthy", then=go)
    unready = sidecar(script=WEB, readinessProbe=probe(gated))
    yield case("sidecar-readiness", main, initContainers=[unready], until="running:main event:Unhealthy", then=go)


def _probes() -> Iterator[Case]:
    go = (Step("ready", "touch", "go"),)
    failing = "running:main event:Unhealthy"
    ports = [{"name": "web", "containerPort": 8080}]
    for name, action in {
        "http": {"httpGet": {"port": "web", "path": "go?x=1"}},
        "exec": shell("echo out; echo err >&2; [ -e /host/$(FILE) ]"),
    }.items():
        main = container(script=WEB, ports=ports, env=[{"name": "FILE", "value": "go"}], readinessProbe=probe(action))
        yield case(f"probe-{name}", main, until=failing, then=go)
    yield case("probe-tcp", container(script=WEB, ports=ports, readinessProbe=probe({"tcpSocket": {"port": "web"}})))
    redirect = container(
        script=f"mkdir /host/d; touch /host/d/index.html; {WEB}",
        readinessProbe=probe({"httpGet": {"port": 8080, "path": "/d"}}),
    )
    yield case("probe-redirect", redirect)
    for name, action in {
        "tcp-refused": {"tcpSocket": {"port": 81}},
        "http-refused": {"httpGet": {"port": 81, "path": "/a b"}},
        "grpc-refused": {"grpc": {"port": 81}, "timeoutSeconds": 1},
        "unknown-port": {"httpGet": {"port": "none"}},
        "exec-timeout": {"exec": {"command": ["sleep", "5"]}, "timeoutSeconds": 1, "periodSeconds": 10},
        "exec-missing": {"exec": {"command": ["/none"]}, "periodSeconds": 10},
    }.items():
        yield case(f"probe-{name}", container(readinessProbe=probe(action)), until=failing)
    sick = probe(shell("! rm /host/sick 2>/dev/null"))
    main = container(script=serving("main"), readinessProbe=probe(shell("[ ! -e /host/sick ]")))
    yield case("probe-turns-unready", main, then=(Step("unready", "touch", "sick"),))
    main = container(script=serving("main"), livenessProbe=sick, lifecycle={"preStop": shell(note("hook"))})
    yield case("probe-liveness", main, **PATIENT, then=(Step("restarts:1 ready", "touch", "sick"),))
    yield case(
        "probe-liveness-on-failure", main, **PATIENT, **ON_FAILURE, then=(Step("restarts:1 ready", "touch", "sick"),)
    )
    yield case("probe-liveness-never", main, **PATIENT, **NEVER, then=(Step("ended", "touch", "sick"),))
    stubborn = container(script="exec sleep 3600", livenessProbe=sick | {"terminationGracePeriodSeconds": 1})
    yield case(
        "probe-own-grace",
        stubborn,
        terminationGracePeriodSeconds=600,
        then=(Step("restarts:1 ready", "touch", "sick"),),
    )
    startup = probe({"httpGet": {"port": 8080, "path": "/go"}}, failureThreshold=100)
    yield case(
        "probe-startup",
        container(script=WEB, startupProbe=startup, livenessProbe=startup | {"failureThreshold": 1}),
        until=failing,
        then=go,
    )
    yield case(
        "probe-startup-fails",
        container(script=serving("main", 4), startupProbe=probe(shell("false"))),
        **NEVER,
        **PATIENT,
        until="ended",
    )
    side = sidecar(script=serving("side"), livenessProbe=sick)
    yield case(
        "probe-sidecar-liveness", initContainers=[side], **PATIENT, then=(Step("restarts:1 ready", "touch", "sick"),)
    )


def _termination() -> Iterator[Case]:
    def deleted(name: str, *containers: dict[str, Any], step: Step = DELETE, **spec: Any) -> Case:
        return case(f"delete-{name}", *containers, **PATIENT | spec, then=(step,))

    yield deleted("exit-0", container(script=serving("main")))
    yield deleted("exit-5", container(script=serving("main", 5)))
    yield deleted("killed", terminationGracePeriodSeconds=2)
    yield deleted("shorter-grace", step=Step("deleted", "delete", 1), terminationGracePeriodSeconds=600)
    yield deleted("message", container(script="trap 'echo bye >/dev/termination-log; exit 1' TERM; sleep 3600 & wait"))
    yield deleted("after-restart", container(script=f"{FAIL_ONCE}; {SERVE}"), until="restarts:1 ready")
    yield deleted("finished", container(script="exit 0"), **NEVER, until="ended")
    yield deleted("waiting", container(image="none:1", imagePullPolicy="Never"), until="waiting:ErrImageNeverPull")
    missing = {"volumes": [{"name": "v0", "secret": {"secretName": "none"}}], "until": "event:FailedMount"}
    yield deleted("unmounted", container(volumeMounts=[{"name": "v0", "mountPath": "/v0"}]), **missing)
    sidecars = [sidecar(name, serving(name, delay=delay)) for name, delay in (("one", 0), ("two", 1))]
    yield deleted("sidecars-last", container(script=serving("main", delay=2)), initContainers=sidecars)
    for name, hook in {
        "exec": shell(f"sleep 1; {note('hook')}"),
        "fails": shell(f"{note('hook')}; exit 1"),
        "sleep": {"sleep": {"seconds": 2}},
        "http-refused": {"httpGet": {"port": 81}},
    }.items():
        yield deleted(f"hook-{name}", container(script=serving("main"), lifecycle={"preStop": hook}))
    endless = container(script=serving("main"), lifecycle={"preStop": shell("sleep 600")})
    yield deleted("hook-too-slow", endless, terminationGracePeriodSeconds=3)
    hooked = container("a", SERVE, lifecycle={"postStart": shell(f"sleep 2; {note('hook')}")})
    yield case("hook-holds-next", hooked, container("b", f"{note('b')}; {SERVE}"))
    failing = container(script=serving("main", 6), lifecycle={"postStart": shell("sleep 2; echo no; exit 1")})
    yield case("hook-start-fails", failing, **NEVER, **PATIENT, until="ended")


def _changes() -> Iterator[Case]:
    def new_image(field: str, name: str) -> Step:
        return Step("restarts:1 ready", "patch", {"spec": {field: [{"name": name, "image": "knarr.dev/busybox:2"}]}})

    main = container(script=serving("main"))
    yield case("change-image", main, container("b"), **PATIENT, then=(new_image("containers", "main"),))
    yield case("change-image-never", main, **NEVER, **PATIENT, then=(new_image("containers", "main"),))
    yield case(
        "change-sidecar-image",
        initContainers=[sidecar(script=SERVE)],
        **PATIENT,
        then=(new_image("initContainers", "side"),),
    )
    yield case(
        "change-deadline", main, **PATIENT, then=(Step("ended", "patch", {"spec": {"activeDeadlineSeconds": 1}}),)
    )
    for name, until, fields in (
        ("runs", "running:debug", {"command": ["sleep", "3600"], "targetContainerName": "main"}),
        ("ends", "terminated:debug", {"command": ["false"]}),
    ):
        debug = {"spec": {"ephemeralContainers": [{"name": "debug", "image": BUSYBOX, **fields}]}}
        yield case(f"change-debug-{name}", then=(Step(until, "ephemeralcontainers", debug),))
    counted = container("init", note("init"))
    yield case("change-sandbox-lost", initContainers=[counted], then=(Step("restarts:2 ready", "kill-sandbox"),))
    yield case("change-sandbox-lost-never", **NEVER, then=(Step("ended", "kill-sandbox"),))
