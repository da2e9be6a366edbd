"""Goal: an entrance that gets worse fails a release, any other does not, and no server gets what would harm it.
Method: a control plane without nodes. The pods are only records, and a server on the loopback address answers."""

import itertools
import json
import socket
import socketserver
import threading

import pytest
from knarr import Cluster
from knarr.client import HttpClient, load_kubeconfig, resources
from knarr.client.wire import Blocking, finish
from knarr.conventions.faults import ref_of
from knarr.conventions.release_gate import LOOP_STATUS, Check, status_of
from knarr.diagnosis.pod_facts import Listener
from knarr.releasing import attempts
from knarr.releasing.probes import Probes
from knarr.releasing.problems import Clock
from knarr.releasing.protocols import protocol_of
from knarr.releasing.survey import Survey

NAMESPACES = (f"probed-{number}" for number in itertools.count())
LABELS = {"app": "web"}


@pytest.fixture(scope="module")
def http():
    with Cluster(controllers=()) as cluster:
        yield HttpClient(load_kubeconfig(cluster.kubeconfig), wire=Blocking())


def simulated_clock():
    slept = []
    return Clock(now=lambda: sum(slept), sleep=slept.append)


def response(status, headers=""):
    return f"HTTP/1.1 {status} Any\r\n{headers}Content-Length: 0\r\n\r\n".encode()


class Server(socketserver.TCPServer):
    """Sends `replies` in turn, and the last one for ever."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), None)
        self.replies = [response(200)]
        self.received = []

    def finish_request(self, request, _):
        self.received.append(request.recv(4096))
        if self.received[-1]:
            request.sendall(self.replies.pop(0) if len(self.replies) > 1 else self.replies[0])


class Site:
    """A Deployment with one pod, and its published port."""

    def __init__(self, http, server, sockets):
        self.http = http
        self.server = server
        self.sockets = sockets
        self.port = server.server_address[1]
        self.namespace = next(NAMESPACES)
        finish(http.create(resources.NAMESPACES, {"metadata": {"name": self.namespace}}))
        finish(http.create(resources.SERVICE_ACCOUNTS, {"metadata": {"name": "default"}}, self.namespace))

    def workload(self, port=8000, **spec):
        ports = [{"name": "main", "containerPort": port}] if port else []
        pod = {"containers": [{"name": "web", "image": "web", "ports": ports}]}
        spec["template"] = {"metadata": {"labels": LABELS}, "spec": pod}
        metadata = {"name": "web", "namespace": self.namespace}
        return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec}

    def add_pod(self, port=8000, name="web"):
        template = self.workload(port)["spec"]["template"]
        template["metadata"] = {"name": name, "labels": {"app": name}}
        finish(self.http.create(resources.PODS, template, self.namespace))
        container = {"name": "web", "containerID": "containerd://1", "ready": True, "image": "web", "imageID": "1"}
        status = {
            "phase": "Running",
            "conditions": [{"type": "Ready", "status": "True"}],
            "containerStatuses": [container | {"restartCount": 0}],
        }
        self.set_status(resources.PODS, name, status)
        self.listen(port or 8000)

    def listen(self, *ports, address="0.0.0.0"):
        self.sockets[:] = [Listener("TCP", address, each, address == "127.0.0.1") for each in ports]

    def set_status(self, resource, name, status):
        finish(self.http.patch(resource, name, {"status": status}, self.namespace, subresource="status"))

    def add_service(self, name="web", **spec):
        item = {"metadata": {"name": name}, "spec": {"selector": LABELS, **spec}}
        return finish(self.http.create(resources.SERVICES, item, self.namespace))

    def publish(self, name="web", protocol="TCP"):
        ports = [{"port": self.port, "targetPort": "main", "protocol": protocol}]
        service = self.add_service(name, type="LoadBalancer", ports=ports)
        self.set_status(resources.SERVICES, name, {"loadBalancer": {"ingress": [{"ip": "127.0.0.1"}]}})
        return service

    def begin(self, *items, leaving=()):
        probes = Probes(self.http, items, leaving)
        probes.try_before()
        return probes


@pytest.fixture
def site(http, monkeypatch):
    sockets = []
    monkeypatch.setattr(Survey, "listeners", lambda self, pod: sockets)
    with Server() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield Site(http, server, sockets)
        server.shutdown()


def failures(probes):
    return [each.text for each in probes.verify(simulated_clock()).failures]


@pytest.mark.parametrize(
    ("before", "after", "is_failure"),
    [
        (200, 200, False),
        (200, 500, True),
        (200, 404, True),
        (302, 400, True),
        (404, 502, True),
        (200, 401, False),
        (200, 301, False),
        (200, 429, False),
        (404, 404, False),
        (500, 500, False),
    ],
)
def test_only_a_worse_status_fails(site, before, after, is_failure):
    site.add_pod()
    site.server.replies = [response(before)]
    probes = site.begin(site.workload(), site.publish())
    site.server.replies = [response(after)]
    text = f"127.0.0.1:{site.port} gave {before} before, and now gives the status {after}"
    assert failures(probes) == [text] * is_failure


def test_a_fault_that_passes_within_seconds_does_not_count(site):
    site.add_pod()
    probes = site.begin(site.workload(), site.publish())
    site.server.replies = [response(502), response(404), response(200)]
    assert failures(probes) == []


@pytest.mark.parametrize(
    ("port", "address", "text"),
    [(8001, "0.0.0.0", "it listens on 0.0.0.0:8001"), (8000, "127.0.0.1", "only at its loopback address")],
)
def test_a_port_that_no_longer_listens_fails_also_after_a_new_start_of_the_command(site, port, address, text):
    site.add_pod()
    items = [site.workload(), site.publish()]
    saved = json.dumps(site.begin(*items).save())
    site.listen(port, address=address)
    probes = Probes(site.http, items)
    probes.restore(json.loads(saved))
    (failure,) = failures(probes)
    assert failure.startswith(f"127.0.0.1:{site.port} answered before") and failure.endswith(text)


def test_a_new_service_fails_if_none_of_its_ports_answers(site):
    site.add_pod()
    site.listen(8001)
    probes = site.begin(site.workload())
    site.publish()
    assert failures(probes) == [], "the Service is not part of this release"
    probes = site.begin(site.workload(), site.publish("other"))
    assert "does not answer: nothing listens on the container's port 8000" in failures(probes)[0]
    lenient = probes.verify(simulated_clock(), is_strict=False)
    assert not lenient.failures and lenient.warnings


def test_a_new_program_gets_all_the_time_to_open_its_first_port(site):
    site.add_pod()
    site.listen()
    service = site.publish()
    probes = Probes(site.http, [site.workload(), service])
    probes.restore([])
    clock, said = simulated_clock(), []

    def sleep(_):
        clock.sleep(100)
        site.listen(*[8000] * (clock.now() >= 500))

    assert probes.verify(Clock(clock.now, sleep), seconds_max=900, say=said.append).failures == []
    assert clock.now() == 500 and len(said) == 1


def test_an_address_whose_workload_is_scaled_to_zero_fails_only_if_it_answered_before(site):
    site.add_pod()
    items = [site.workload(replicas=0), site.publish()]
    probes = site.begin(*items)
    finish(site.http.delete(resources.PODS, "web", site.namespace))
    assert failures(probes) == [f"127.0.0.1:{site.port} answered before, but now its Service selects no pod"]
    assert failures(site.begin(*items)) == []


def test_a_port_that_is_no_longer_published_fails_and_a_removed_one_is_named(site):
    site.add_pod()
    service = site.publish()
    slip = Probes(site.http, [site.workload(), service], unpublished=[ref_of(service)])
    slip.try_before()
    removal = site.begin(site.workload(), leaving=[service])
    finish(site.http.patch(resources.SERVICES, "web", {"spec": {"type": "ClusterIP"}}, site.namespace))
    assert failures(slip) == [f"127.0.0.1:{site.port} answered before, but its Service no longer publishes it"]
    result = removal.verify(simulated_clock())
    assert (result.failures, list(map(str, result.removed))) == ([], [f"127.0.0.1:{site.port}"])


def test_slow_tries_do_not_decide_sooner(site):
    site.add_pod()
    probes = site.begin(site.workload(), site.publish())
    site.server.replies = [b"", b"", response(200)]
    assert probes.verify(Clock(now=itertools.count(step=100).__next__, sleep=lambda _: None)).failures == []


@pytest.mark.parametrize("status", [200, 500])
def test_an_entrance_stays_http_when_the_containers_port_gets_an_unusual_number(site, status):
    site.add_pod()
    probes = site.begin(site.workload(4567), site.publish())
    finish(site.http.delete(resources.PODS, "web", site.namespace))
    site.add_pod(4567)
    site.server.replies = [response(status)]
    assert failures(probes) == [f"127.0.0.1:{site.port} gave 200 before, and now gives the status 500"] * (status > 200)


def test_a_redirect_to_itself_fails_unless_it_was_there_before(site):
    site.add_pod()
    items = [site.workload(), site.publish()]
    probes = site.begin(*items)
    site.server.replies = [response(301, f"Padding: {'x' * 3000}\r\nlocation: /\r\n")]
    assert failures(probes) == [f"127.0.0.1:{site.port} gave 200 before, and now gives a redirect to itself"]
    assert failures(site.begin(*items)) == []


@pytest.mark.parametrize(
    ("location", "is_behind_tls", "is_loop"),
    [
        ("http://SHOP.test:80", False, True),
        ("https://shop.test/", True, True),
        ("https://shop.test/", False, False),
        ("http://www.shop.test/", False, False),
        ("/?lang=en", False, False),
        ("http://[", False, False),
        ("", False, False),
    ],
)
def test_only_the_same_url_is_a_loop(location, is_behind_tls, is_loop):
    check = Check(8000, "/", "shop.test", is_behind_tls=is_behind_tls)
    assert status_of(check, 302, location) == (LOOP_STATUS if is_loop else 302)


@pytest.mark.parametrize(("status", "is_erring"), [(500, True), (502, True), (503, False), (404, False)])
def test_a_new_address_that_gives_an_error_is_no_failure_and_no_success(site, status, is_erring):
    site.add_pod()
    items = [site.workload(), site.publish()]
    site.server.replies = [response(status)]
    probes = Probes(site.http, items)
    probes.restore([])
    result = probes.verify(simulated_clock())
    assert (result.failures, len(result.erring)) == ([], is_erring)
    assert len(site.begin(*items).verify(simulated_clock()).still_erring) == is_erring


@pytest.mark.parametrize("status", [200, 500])
def test_running_pods_are_tried_before_a_route_leads_to_them(site, monkeypatch, status):
    def answer(http, namespace, name, check):
        return attempts.Answer("open", status if name == "green" else 200)

    monkeypatch.setattr(attempts, "try_pod", answer)
    monkeypatch.setattr("knarr.releasing.trials.Trials._portforward_refusal", lambda *_: "")
    site.add_pod()
    site.add_pod(name="green")
    service = site.publish()
    switched = service | {"spec": service["spec"] | {"selector": {"app": "green"}}}
    problems = site.begin(switched).try_ahead([switched], simulated_clock())
    text = f"127.0.0.1:{site.port} gave 200 before, and now gives the status 500"
    assert [each.text for each in problems] == [text] * (status > 200)


@pytest.mark.parametrize(("port", "received"), [(5432, [b"", b""]), (7777, [b"", b""]), (3306, [])])
def test_a_database_gets_no_request(site, port, received):
    site.add_pod(port)
    probes = site.begin(site.workload(port), site.publish())
    assert probes.gate_for(site.workload(port)) == [Check(port)]
    assert failures(probes) == []
    attempts.try_address("127.0.0.1", Check(site.port, "/last"))  # The server takes connections in their order.
    assert site.server.received[:-1] == received


def test_a_server_that_does_not_speak_http_gets_only_one_request(site):
    site.add_pod()
    site.server.replies = [b"\x00\x00\x06\x04"]
    assert failures(site.begin(site.workload(), site.publish())) == []
    assert len(list(filter(None, site.server.received))) == 1


def test_the_gate_asks_the_new_port_for_what_the_old_one_answered(site):
    site.add_pod()
    old = site.publish()
    wanted = [Check(9000, "/", f"127.0.0.1:{site.port}", status_max=399)]
    assert site.begin(site.workload(9000), old).gate_for(site.workload(9000)) == wanted
    renamed = old | {"metadata": old["metadata"] | {"name": "renamed"}}
    assert site.begin(site.workload(9000), renamed, leaving=[old]).gate_for(site.workload(9000)) == wanted
    assert site.begin(site.workload(9000), leaving=[old]).gate_for(site.workload(9000)) == []


@pytest.mark.parametrize(
    ("old_ports", "declared", "is_required"),
    [([8000], 0, True), ([8000, 41234], 0, True), ([8000, 5678], 0, False), ([8000], 9000, False)],
)
def test_a_name_without_ports_must_keep_its_only_port(site, old_ports, declared, is_required):
    site.add_pod(0)
    site.listen(*old_ports)
    probes = site.begin(site.workload(declared), site.add_service(clusterIP="None"))
    assert probes.gate_for(site.workload(declared)) == [Check(8000)] * is_required
    site.listen(9000)
    assert len(failures(probes)) == is_required


def test_what_cannot_be_tried_is_said(site):
    site.add_pod()
    service = site.add_service(ports=[{"port": 80, "targetPort": "main"}])
    (untried,) = site.begin(site.workload(), service).verify(simulated_clock()).untried
    assert untried.startswith(f"web.{site.namespace}:80 could not be tried over HTTP")


def test_a_link_local_address_gets_no_connection(monkeypatch):
    monkeypatch.delattr(socket, "create_connection")
    assert attempts.try_address("fe80::1", Check(80, "/")).state == "untried"


@pytest.mark.parametrize(
    ("number", "container", "service_port", "protocol"),
    [
        (8080, {}, {}, "http"),
        (8443, {}, {}, "https"),
        (4567, {}, {}, "tcp"),
        (4567, {}, {"port": 8080}, "http"),
        (6379, {}, {"port": 8080}, "tcp"),
        (4567, {}, {"name": "http-admin"}, "http"),
        (8080, {}, {"name": "grpc"}, "tcp"),
        (8080, {}, {"appProtocol": "kubernetes.io/h2c"}, "tcp"),
        (8080, {"readinessProbe": {"grpc": {"port": 8080}}}, {}, "tcp"),
        (4567, {"livenessProbe": {"httpGet": {"port": 4567, "scheme": "HTTPS"}}}, {}, "https"),
        (4567, {"readinessProbe": {"exec": {"command": ["sh", "-c", "curl -f localhost:4567"]}}}, {}, "http"),
        (456, {"readinessProbe": {"exec": {"command": ["sh", "-c", "curl -f localhost:4567"]}}}, {}, "tcp"),
    ],
)
def test_a_port_counts_as_http_only_if_something_says_so(number, container, service_port, protocol):
    assert protocol_of({"spec": {"containers": [container]}}, number, service_port) == protocol
