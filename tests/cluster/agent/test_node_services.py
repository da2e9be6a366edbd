"""Goal: a node serves those who ask it directly: clients of a load balancer, Prometheus with its token, an older
kubectl that streams over SPDY. Method: a page that prints its client's address, asked from outside of the cluster."""

import ssl
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator

import pytest

from tests.support.clusters import KUBECTL, eventually, run
from tests.support.hosts import HostCluster

WHO = """
apiVersion: v1
kind: Pod
metadata: {name: who, labels: {app: who}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: c
    image: knarr.dev/busybox:1
    command:
    - sh
    - -c
    - |
      mkdir -p /w/cgi-bin; cd /w
      printf '#!/bin/sh\\necho Content-type: text/plain; echo; echo $REMOTE_ADDR\\n' > cgi-bin/who
      chmod +x cgi-bin/who
      exec httpd -f -p 8080
    readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: first}
spec: {type: LoadBalancer, selector: {app: who}, ports: [{port: 80, targetPort: 8080}]}
"""


@pytest.fixture
def who(real: HostCluster) -> Iterator[HostCluster]:
    real.ok("apply", "-f", "-", stdin=WHO)
    real.ok("wait", "pod/who", "--for=condition=Ready", "--timeout=120s")
    yield real
    real.ok("delete", "pod/who", "service/first")  # and wait: the next test makes them anew


def fetch(url: str, token: str = "") -> tuple[int, str]:
    """Code and text; 0 for no answer."""
    request = urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"} if token else {})
    try:
        with urllib.request.urlopen(request, timeout=5, context=ssl._create_unverified_context()) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except OSError:
        return 0, ""


def test_a_load_balancer_shows_pods_their_clients(who: HostCluster) -> None:
    client = who.address.rpartition(".")[0] + ".1"
    url = f"http://{who.address}/cgi-bin/who"
    # httpd writes it as an IPv6 address
    assert eventually(lambda: fetch(url)[1].strip().strip("[]").removeprefix("::ffff:") == client), fetch(url)
    assert who.address in who.ok("get", "service", "first")
    try:
        who.ok("create", "service", "loadbalancer", "second", "--tcp=80:8080")
        said = eventually(lambda: who.ok("get", "events", "--field-selector=reason=SyncLoadBalancerFailed"))
        assert "port 80/TCP is taken by Service default/first" in said
        assert "<pending>" in who.ok("get", "service", "second")
    finally:
        who.ok("delete", "service", "second")


def test_a_token_opens_what_its_user_may_see(who: HostCluster) -> None:
    who.ok("create", "serviceaccount", "prometheus")
    who.ok("create", "clusterrole", "see-metrics", "--verb=get", "--resource=nodes/metrics")
    who.ok(
        "create",
        "clusterrolebinding",
        "see-metrics",
        "--clusterrole=see-metrics",
        "--serviceaccount=default:prometheus",
    )
    token = who.ok("create", "token", "prometheus").strip()
    node = f"https://{who.address}:10250"
    code, text = fetch(f"{node}/metrics/cadvisor", token)
    assert code == 200 and 'pod="who"' in text
    assert fetch(f"{node}/pods", token)[0] == 403
    assert fetch(f"{node}/metrics")[0] == 401
    who.ok("delete", "clusterrolebinding/see-metrics", "clusterrole/see-metrics", "serviceaccount/prometheus")


def test_the_host_reaches_the_node_at_kubelets_loopback_ports(who: HostCluster) -> None:
    def get(url: str) -> str:
        return run(*who.prefix, "curl", "-sk", "--noproxy", "*", "-w", " %{http_code}", url).out

    assert get("https://127.0.0.1:10250/pods").endswith(" 401")
    assert get("http://127.0.0.1:10248/healthz") == "ok 200"
    assert get("http://127.0.0.1:10248/metrics").endswith(" 404")
    assert get(f"http://{who.address}:10248/healthz") == " 000"


def test_an_older_kubectl_streams_over_spdy(who: HostCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """These switches make kubectl do what it did before version 1.31."""
    monkeypatch.setenv("KUBECTL_REMOTE_COMMAND_WEBSOCKETS", "false")
    monkeypatch.setenv("KUBECTL_PORT_FORWARD_WEBSOCKETS", "false")
    text = "line\n" * 10_000
    assert who.ok("exec", "-i", "who", "--", "cat", stdin=text) == text
    done = who.kubectl("exec", "who", "--", "sh", "-c", "echo bad >&2; exit 7")
    assert (done.code, done.err.splitlines()[0]) == (7, "bad")
    command = [*who.prefix, str(KUBECTL), f"--kubeconfig={who.kubeconfig}", "port-forward", "pod/who", ":8080"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as forward:
        try:
            assert forward.stdout is not None
            port = forward.stdout.readline().split(" -> ")[0].rpartition(":")[2]
            ask = f"import urllib.request as u; print(u.urlopen('http://127.0.0.1:{port}/cgi-bin/who').read().decode())"
            done = run(*who.prefix, sys.executable, "-c", ask)
            assert "127.0.0.1" in done.out, done.err
        finally:
            forward.terminate()
