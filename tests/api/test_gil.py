"""Goal: hot requests never take the GIL. While a thread holds it, the server still responds to GET, LIST, WATCH and
Lease updates. Method: that thread blocks in libc until the test releases it. A pod with a Python hook proves that the
GIL was really held: it is created only afterwards."""

import json

from tests.support import objects
from tests.support.servers import Composed

PODS = "/api/v1/namespaces/bench/pods"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/bench/leases"
ROUNDS = 50


def test_reads_watches_and_leases_go_on_while_the_gil_is_held(composed: Composed) -> None:
    with composed.connect() as client:
        created = client.many((objects.create_pod(number) for number in range(100)), 16)
        assert not created.failed, created.first_error
        code, lease = client.request("POST", LEASES, json.dumps(objects.lease("l-0", objects.now())).encode())
        assert code == 201, lease
        assert composed.ask("hook") == "hooked"

        assert composed.ask("hold") == "holding"
        try:
            needs_gil = client.start(objects.create_pod(0, "hooked"))
            events = bytearray()
            version = json.loads(lease)["metadata"]["resourceVersion"]
            client.watch(f"{LEASES}?watch=1&resourceVersion={version}", events.extend)
            for number in range(1, ROUNDS + 1):
                code, pod = client.request("GET", f"{PODS}/p-000042")
                assert (code, json.loads(pod)["metadata"]["name"]) == (200, "p-000042")
                code, pods = client.request("GET", PODS)
                assert (code, len(json.loads(pods)["items"])) == (200, 100)
                renewed = json.loads(lease)
                renewed["spec"]["renewTime"] = objects.now()
                code, lease = client.request("PUT", f"{LEASES}/l-0", json.dumps(renewed).encode())
                assert code == 200, lease
                client.until(lambda number=number: events.count(b"\n") == number)
            assert not needs_gil.ended, "the GIL was not held: a Python hook ran meanwhile"
        finally:
            assert composed.ask("release") == "released"
        client.until(lambda: needs_gil.ended)
        assert needs_gil.status == 201, bytes(needs_gil.body)
