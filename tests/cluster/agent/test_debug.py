"""Goal: a running pod can be debugged. Method: `kubectl debug` adds a container that sees another one's processes;
`kubectl get --raw` reaches a pod and a Service through the API server."""

import json

import pytest

from tests.support.hosts import HostCluster
from tests.support.polling import eventually

PAGE = """
apiVersion: v1
kind: Pod
metadata: {name: page, labels: {app: page}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: c
    image: knarr.dev/busybox:1
    command:
    - sh
    - -c
    - |
      mkdir /w; cd /w
      echo '<a href="/x">x</a>' > index.html
      echo here > x
      exec httpd -f -p 8080
    ports: [{containerPort: 8080}]
    readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: page}
spec: {selector: {app: page}, ports: [{name: web, port: 80, targetPort: 8080}]}
"""


@pytest.fixture
def space(real: HostCluster) -> str:
    real.ok("create", "namespace", "look")
    real.ok("apply", "-n", "look", "-f", "-", stdin=PAGE)
    real.ok("wait", "-n", "look", "pod/page", "--for=condition=Ready", "--timeout=120s")
    return "look"


def check_proxy_with_only_a_slice(real: HostCluster, space: str) -> None:
    """A Service needs no Endpoints object, but its endpoint must name the pod that has the address."""
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "sliced"}, "spec": {"ports": [{"port": 80}]}}
    real.ok("apply", "-n", space, "-f", "-", stdin=json.dumps(service))
    address = real.json("get", "pod", "page", "-n", space)["status"]["podIP"]
    for pod, expected in (("other", "no endpoints available"), ("page", "here")):
        endpoint_slice = {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {"name": "sliced", "labels": {"kubernetes.io/service-name": "sliced"}},
            "addressType": "IPv4",
            "ports": [{"port": 8080}],
            "endpoints": [{"addresses": [address], "targetRef": {"namespace": space, "name": pod}}],
        }
        real.ok("apply", "-n", space, "-f", "-", stdin=json.dumps(endpoint_slice))
        done = real.kubectl("get", "--raw", f"/api/v1/namespaces/{space}/services/sliced/proxy/x")
        assert expected in done.out + done.err


def test_a_look_into_a_pod(real: HostCluster, space: str) -> None:
    try:
        pod = f"/api/v1/namespaces/{space}/pods/page"
        led = f'<a href="{pod}/proxy/x">x</a>\n'
        assert real.ok("get", "--raw", f"{pod}/proxy/") == led, "links lead back through the proxy"
        assert real.ok("get", "--raw", f"{pod}:8080/proxy/x") == "here\n"
        for name in ("page:web", "page:80", "http:page:web"):
            service = f"/api/v1/namespaces/{space}/services/{name}/proxy/x"
            assert eventually(lambda path=service: real.kubectl("get", "--raw", path).out) == "here\n"
        assert "no service port 81 found" in real.fails(
            "get", "--raw", f"/api/v1/namespaces/{space}/services/page:81/proxy/"
        )
        check_proxy_with_only_a_slice(real, space)

        look = "ps | grep [h]ttpd; sleep 3600"
        debug = ["debug", "-n", space, "page", "--image=knarr.dev/busybox:1", "--image-pull-policy=IfNotPresent"]
        real.ok(*debug, "--container=eye", "--target=c", "--", "sh", "-c", look)
        seen = eventually(lambda: real.kubectl("logs", "-n", space, "page", "-c", "eye").out)
        assert "httpd -f -p 8080" in seen
        running = "jsonpath={.status.ephemeralContainerStatuses[0].state.running.startedAt}"
        assert eventually(lambda: real.ok("get", "pod", "-n", space, "page", "-o", running))
        again = real.fails(*debug, "--container=c", "--", "true")
        assert "Duplicate value" in again, again
    finally:
        real.ok("delete", "namespace", space, "--wait=false")
