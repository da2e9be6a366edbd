"""Uses kr8s. The Deployment `web` serves the text "web" on port 8080."""

import urllib.request

import kr8s
from kr8s.objects import ConfigMap, Service

settings = ConfigMap({"metadata": {"name": "kr8s", "namespace": "default"}, "data": {"a": "b"}})
settings.create()
settings.patch({"data": {"a": "c"}})
assert ConfigMap.get("kr8s", namespace="default").data["a"] == "c"
settings.delete()

pod = next(iter(kr8s.get("pods", namespace="default", label_selector="app=web")))
pod.wait("condition=Ready", timeout=120)
assert "started" in list(pod.logs())
assert pod.exec(["echo", "out"]).stdout == b"out\n"
assert Service.get("web", namespace="default").proxy_http_get("/").text == "web\n"
with pod.portforward(remote_port=8080, local_port="auto") as port:
    for _ in range(3):
        assert urllib.request.urlopen(f"http://127.0.0.1:{port}", timeout=120).read() == b"web\n"
