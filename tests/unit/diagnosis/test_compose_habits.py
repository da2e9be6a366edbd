"""Goal: `why` names the habits from Docker Compose that the API accepts, and raises no false alarm. Method: objects
from memory, with the logs of common programs."""

import json

import pytest
from knarr.client.resources import PODS, SERVICES

from tests.unit.diagnosis.fake_api import FakeApi, container, exited, pod, service, stored, waiting


class Node(FakeApi):
    """Its pods listen on these ports."""

    def __init__(self, objects, log="", ports=(8000,)):
        super().__init__(objects, log)
        listeners = [["TCP", "0.0.0.0", port] for port in ports]
        self.facts = {"Pod-p": {"listeners": listeners, "redirects": False, "oldImages": [], "sources": {}}}

    async def request(self, method, path, params=None, **options):
        if path.endswith("pod-facts"):
            return json.dumps(self.facts)
        return await super().request(method, path, params, **options)


def app(env=None, state=None, **fields):
    variables = [{"name": name, "value": value} for name, value in (env or {}).items()]
    made = pod(containers=[container(env=variables, **fields)], state=state)
    made["status"]["containerStatuses"][0]["containerID"] = "containerd://1"
    return made


def named_service(name, port, **spec):
    return stored("Service", name, {"ports": [{"port": port, "targetPort": 8000, "protocol": "TCP"}], **spec})


OTHERS = [
    named_service("api", 80),
    named_service("headless", 80, clusterIP="None"),
    stored("StatefulSet", "db"),
]


def warnings(ready, **options):
    return [(each.reason, each.message) for each in Node([ready, *OTHERS], **options).why(PODS, "p").findings]


@pytest.mark.parametrize(
    ("env", "reason", "words"),
    [
        ({"PASSWORD": "${DB_PASSWORD}"}, "UnfilledVariable", "PASSWORD of container c has a reference"),
        ({"MODE": "${MODE:-fast}"}, "UnfilledVariable", "MODE of"),
        ({"PASSWORD": "$DB_PASSWORD"}, "UnfilledVariable", "PASSWORD of"),
        ({"URL": "x:$(PASSWORD)", "PASSWORD": "a"}, "UnfilledVariable", "URL of"),
        ({"URL": "x:$(NOWHERE)"}, "UnfilledVariable", "URL of"),
        ({"PATH": "/app/bin:$PATH"}, "UnfilledVariable", "PATH of"),
        ({"PATH": "/app/bin:$(PATH)"}, "UnfilledVariable", "PATH of"),
        ({"API": "http://host.docker.internal:81/v1"}, "DockerHostAddress", "API of"),
        ({"MAIL_HOST": "host.docker.internal"}, "DockerHostAddress", "MAIL_HOST of"),
        ({"URL": "postgresql+psycopg://u:secret@localhost/shop"}, "LocalhostAddress", "URL of container c names local"),
        ({"DB_HOST": "127.0.0.1"}, "LocalhostAddress", "127.0.0.1"),
        ({"PGHOST": "db"}, "NoServiceForHost", "the host db, which has no Service"),
        ({"API": "http://api:8000/v1"}, "PortNotInService", "port 8000, which Service api lacks"),
        ({"REDIS_HOST": "api"}, "PortNotInService", "port 6379"),
    ],
)
def test_a_variable_that_cannot_work_is_a_warning_without_its_value(env, reason, words):
    ((found, message),) = warnings(app(env))
    assert found == reason and words in message and "secret" not in message


@pytest.mark.parametrize("value", ["$HUNTER_2", "ab${HUNTER2}cd", "ab$(HUNTER2)cd"])
def test_no_part_of_an_unfilled_value_is_shown(value):
    (finding,) = Node([app({"TOKEN": value})]).why(PODS, "p").findings
    assert "TOKEN" in finding.message and "HUNTER" not in repr(finding)


@pytest.mark.parametrize("host", ["db", "host.docker.internal"])
def test_a_pod_that_looks_up_hosts_its_own_way_needs_no_service(host):
    for fields in ({"dnsPolicy": "None"}, {"hostAliases": [{"ip": "10.0.0.1", "hostnames": [host]}]}):
        ready = app({"DB_HOST": host})
        ready["spec"].update(fields)
        assert warnings(ready) == []


def test_the_check_of_a_namespace_warns_too():
    diagnosis = Node([app({"A": "${B}"})]).why()
    assert diagnosis.status == "healthy" and [each.reason for each in diagnosis.findings] == ["UnfilledVariable"]


@pytest.mark.parametrize(
    "healthy",
    [
        app({"PASSWORD": "$ECRET", "HASH": "$2y$10$ABC", "TEXT": "a ${b}"}),
        app({"PASSWORD": "a", "URL": "x:$(PASSWORD)", "SHOWN": "$$(LAST)", "LAST": "a"}),
        app({"JAVA_OPTS": "-Da=${HOME}", "SPRING_DATASOURCE_URL": "${URL}", "RUN": "a\n${B}"}),
        app({"A": "$(NOWHERE)"}, envFrom=[{"prefix": "A"}]),
        app({"A": "$(API_SERVICE_HOST):$(API_SERVICE_PORT)", "B": "$(date)", "NO_PROXY": "host.docker.internal"}),
        app({"GREETING": "${NAME}"}, command=["sh", "-c", "envsubst <a >b"]),
        app({"PUBLIC_URL": "http://localhost:3000", "HOST": "localhost", "MYSQL_ROOT_HOST": "localhost"}),
        app({"DB_HOST": "localhost", "DB_PORT": "8000"}),
        app({"URL": "postgres://localhost/shop?host=/run/postgresql"}),
        app({"API": "http://api/v1", "ANY": "http://headless:1", "DB_HOST": "backup", "PGHOST": "db.example.com"}),
        app({"REDIS_HOST": "api", "REDIS_PORT": "80"}),
        app({"REDIS_HOST": "api"}, envFrom=[{"prefix": "A"}]),
    ],
)
def test_variables_that_can_work_raise_no_alarm(healthy):
    assert warnings(healthy) == []


def test_localhost_is_right_for_a_database_in_the_same_pod():
    assert warnings(app({"DB_HOST": "localhost"}), ports=(8000, 5432)) == []


def cannot_start(message):
    return exited(128, "StartError", message)


def probed(**handler):
    probe = {"periodSeconds": 1, "failureThreshold": 1, **handler}
    return app(state={"running": {"startedAt": "2020-01-01T00:00:00Z"}}, readinessProbe=probe)


CRASH = exited(1)
MOUNT = [{"name": "a", "mountPath": "/etc/a.conf"}]


@pytest.mark.parametrize(
    ("broken", "log", "hint"),
    [
        (
            app(state=cannot_start('exec: "--fast": executable file not found'), command=["--fast"]),
            "",
            "`command` repl",
        ),
        (
            app(state=cannot_start('exec: "serve": executable file not found'), command=["serve"]),
            "",
            "belongs in `args`",
        ),
        (app(state=cannot_start("executable file `a b` not found"), command=["a b"]), "", "not split at spaces"),
        (app(state=cannot_start("error mounting: not a directory"), volumeMounts=MOUNT), "", "subPath"),
        (
            app(state=CRASH, command=["postgres"]),
            '"root" execution of the server is not permitted',
            "belongs in `args`",
        ),
        (app(state=CRASH, args=["web --fast"]), "exec: web --fast: not found", "not split at spaces"),
        (app(state=CRASH, command=["migrate", "&&", "web"]), "", "no shell runs it"),
        (app(state=CRASH, args=["--port=${PORT}"]), "'${PORT}' is not a valid port", "write $(NAME)"),
        (app({"DB_HOST": "localhost"}, CRASH), "Connection refused", "localhost is the pod itself"),
        (app(state=CRASH), "connect ECONNREFUSED 127.0.0.1:5432", "localhost is the pod itself"),
        (app(state=CRASH), 'could not translate host name "db" to address', "create a Service"),
        (app(state=CRASH), "getaddrinfo ENOTFOUND cache", "create a Service"),
        (app({"DB_HOST": "mysql"}, CRASH), "[Errno -2] Name or service not known", "create a Service"),
        (app(state=CRASH), "invalid literal for int(): 'tcp://10.96.0.7:5432'", "enableServiceLinks"),
        (app(state=waiting("InvalidImageName"), image="web:${TAG}"), "", "nothing fills in variables"),
        (probed(exec={"command": ["CMD", "curl"]}), "", "remove CMD"),
        (probed(exec={"command": ["CMD-SHELL", "a"]}), "", "instead of CMD-SHELL"),
        (probed(exec={"command": ["pg_isready -q"]}), "", "not split at spaces"),
        (probed(httpGet={"host": "localhost", "port": 80}), "", "remove the probe's `host`"),
        (app(state=CRASH, command=["sh", "-c", "sleep", "9999"]), "", "the whole command as one item"),
        (app(state=CRASH), "getaddrinfo ENOTFOUND host.docker.internal", "status.hostIP"),
        (app(state=CRASH), "connect ECONNREFUSED 127.0.0.1:8125\nno licence", "Otherwise, see the whole log"),
        # Nothing points to a slip in these:
        (app(state=CRASH, command=["sh", "-c", "$0", "web"]), "", "see the whole log"),
        (app(state=CRASH), "getaddrinfo ENOTFOUND api", "see the whole log"),
        (app(state=CRASH), "getaddrinfo ENOTFOUND db.example.com", "see the whole log"),
        (app(state=CRASH), "listening on 127.0.0.1:80\nconnect to db: refused", "see the whole log"),
        (app(state=CRASH), "Error connecting to tcp://10.96.0.7:5432, port refused", "see the whole log"),
        (app(state=CRASH, command=["/bin/sh", "-c", "a ${PORT}"]), "a ${PORT}", "see the whole log"),
        (app(state=CRASH, args=["--port=${PORT}"]), "disk full", "see the whole log"),
    ],
)
def test_a_failure_is_explained_by_the_slip_that_it_shows(broken, log, hint):
    assert hint in Node([broken, *OTHERS], log).why(PODS, "p").findings[0].hint


def test_a_refusal_before_the_last_error_is_not_blamed():
    log = "metrics: 127.0.0.1:8125 refused\nKeyError: 'NAME'"
    assert Node([app(state=CRASH)], log).why(PODS, "p").findings[0].hint.startswith("see the whole log")


@pytest.mark.parametrize(("address", "reasons"), [("None", []), ("10.96.0.9", ["SelectorMismatch"])])
def test_only_a_headless_service_may_outlive_the_pods_of_its_job(address, reasons):
    name = service("migrate")
    name["spec"]["clusterIP"] = address
    job = stored("Job", "migrate", {"template": {"metadata": {"labels": {"app": "web"}}}})
    assert [each.reason for each in FakeApi([name, job]).why(SERVICES, "migrate").findings] == reasons
