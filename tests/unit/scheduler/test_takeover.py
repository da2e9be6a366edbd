"""Goal: a `knarr scheduler` that takes over knows the former leader's allocations. Method: a server whose watches and
cached lists never show the claim that has the only device."""

import json
import queue
import threading
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from knarr._core import RemoteScheduler
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import connect

from tests.support.polling import DEADLINE_SECONDS


def item(name: str, **fields: Any) -> dict[str, Any]:
    return {"metadata": {"name": name, "namespace": "ns", "uid": name, "resourceVersion": "1"}, **fields}


POOL = {"name": "pool", "resourceSliceCount": 1}
REQUEST = {"name": "r", "exactly": {"deviceClassName": "gpu", "allocationMode": "ExactCount", "count": 1}}
RESULT = {"request": "r", "driver": "d", "pool": "pool", "device": "only"}
CACHED = {
    "nodes": [item("node", status={"allocatable": {"pods": "9"}})],
    "deviceclasses": [item("gpu")],
    "resourceslices": [item("s", spec={"driver": "d", "allNodes": True, "pool": POOL, "devices": [{"name": "only"}]})],
    "resourceclaims": [item("new", spec={"devices": {"requests": [REQUEST]}})],
    "pods": [item("p", spec={"schedulerName": "default-scheduler", "resourceClaims": [{"resourceClaimName": "new"}]})],
}
ALLOCATED = item("old", status={"allocation": {"devices": {"results": [RESULT]}}})


def test_a_new_leader_does_not_trust_its_watch(tmp_path: Path) -> None:
    patches: queue.Queue[bytes] = queue.Queue()
    is_watching, is_over = threading.Event(), threading.Event()

    class Server(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            resource, _, query = self.path.rpartition("/")[2].partition("?")
            items = CACHED.get(resource, [])
            if "watch=true" in query:
                if resource == "resourceclaims":
                    is_watching.set()
                is_over.wait()
                return
            if resource == "resourceclaims" and "resourceVersion=0" not in query:
                items = [*items, ALLOCATED]
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps({"metadata": {"resourceVersion": "1"}, "items": items}).encode())

        def do_PATCH(self) -> None:
            patches.put(self.rfile.read(int(self.headers["Content-Length"])))

    with ThreadingHTTPServer(("127.0.0.1", 0), Server) as server, ExitStack() as stack:
        threading.Thread(target=server.serve_forever).start()
        stack.callback(server.shutdown)
        stack.callback(is_over.set)
        config = {
            "clusters": [{"name": "c", "cluster": {"server": f"http://127.0.0.1:{server.server_port}"}}],
            "contexts": [{"name": "c", "context": {"cluster": "c"}}],
            "current-context": "c",
        }
        (tmp_path / "config").write_text(json.dumps(config))
        scheduler = RemoteScheduler(HttpClient(connect(str(tmp_path / "config"))).transport)
        stack.callback(scheduler.stop)
        assert is_watching.wait(DEADLINE_SECONDS)
        scheduler.lead_for(DEADLINE_SECONDS)
        assert b"1 in use" in patches.get(timeout=DEADLINE_SECONDS)
