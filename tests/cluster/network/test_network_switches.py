"""Goal: the parts of the network hand over to replacements, and come back, without cutting off running pods.
Method: one node with real containers. The plugin ptp stands in for Calico; tests/manual/addons has real programs."""

import json
from pathlib import Path

from tests.support.clusters import eventually
from tests.support.web_pods import await_response, await_status, create_pod, disable, isolate, nodes, shell, start_pod


def test_the_network_is_handed_over_and_taken_back(tmp_path: Path, images: Path) -> None:
    ipam = {
        "type": "host-local",
        "dataDir": str(tmp_path),
        "subnet": "10.244.200.0/24",
        "routes": [{"dst": "0.0.0.0/0"}],
    }
    ptp = json.dumps({"cniVersion": "0.3.1", "name": "other", "type": "ptp", "ipam": ipam})
    with nodes(tmp_path, images, 1) as (node,):
        other = node.data_dir / "agent/cni/net.d/10-calico.conf"
        old = start_pod(node, "old", host_port=8081)
        isolate(node, "new")

        other.write_text(ptp)
        await_status(node, "new pods use the CNI configuration 10-calico.conf")
        new = start_pod(node, "new")
        await_response(node, "new", old, "old")
        await_response(node, "old", new, "")

        disable(node, "pod-network,network-policy,service-proxy,dns")
        await_response(node, "old", new, "new")
        await_status(node, "no known policy engine enforces them")
        eventually(lambda: not node.json("get", "services,endpointslices", "-n", "kube-system")["items"], step=1)
        node.ok("delete", "pod", "old")
        leftovers = "(nft list tables; ip address; iptables-save) | grep -E 'ip knarr|knarr-policies|knarr0|10.96.0.10'"
        eventually(lambda: not shell(node, leftovers), step=1)
        assert list(other.parent.iterdir()) == [other]

        other.unlink()
        await_status(node, "is not ready")
        create_pod(node, "waiting")
        eventually(lambda: "network is not ready: there is no CNI configuration" in node.ok("get", "events"), step=1)
        node.ok("delete", "pod", "new")

        disable(node, "none")
        node.ok("expose", "pod", "waiting")
        await_response(node, "waiting", "waiting.default", "waiting")
        eventually(lambda: node.kubectl("get", "service", "kube-dns", "-n", "kube-system").code == 0, step=1)
        eventually(lambda: "knarr.dev/conflicts" not in node.json("get", "node", "n0")["metadata"]["labels"], step=1)

        other.write_text(ptp.replace("ptp", "uninstalled"))
        done = node.down()
        assert done.code == 0, done.err
        assert list(other.parent.iterdir()) == [other]
