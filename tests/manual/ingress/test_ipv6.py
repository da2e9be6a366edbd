"""A running ingress serves on IPv6 once the cluster gets it, and no request fails meanwhile.

Method: one master with real containers and Traefik. The client and pebble are on its bridge, and pebble's names have
only an IPv6 address.
"""

import os
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import patch

import pytest
from knarr.agent.daemons.containerd import import_images
from knarr.cluster.address import bracket_ipv6

from tests.support.clusters import logs, run
from tests.support.hosts import HostCluster, hosts, ipv6_of
from tests.support.ingress import module_proxy, pebble, traefik_image
from tests.support.polling import eventually

NAME = "shop.example.com"
APPLICATION = r"""
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  terminationGracePeriodSeconds: 0
  containers:
    - name: web
      image: knarr.dev/busybox:1
      command: [sh, -c, 'mkdir -p /www/cgi-bin; cd /www/cgi-bin; echo "$SCRIPT" >peer; chmod +x peer; httpd -fh /www']
      env: [{name: SCRIPT, value: "#!/bin/sh\necho; echo -n $HTTP_X_FORWARDED_FOR"}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
"""


@pytest.fixture
def master(tmp_path: Path, images: Path) -> Iterator[HostCluster]:
    with hosts(1, ipv6=True) as [(namespace, address)], patch.dict(os.environ, GOPROXY=module_proxy()):
        virtual = f"{address.rpartition('.')[0]}.100"
        flags = (f"--load-balancer-pool={virtual},{ipv6_of(virtual)}",)
        made = HostCluster(tmp_path / "master", address, 6443, "cri", flags, namespace=namespace)
        try:
            done = made.up()
            assert done.code == 0, done.err + logs(made)
            for archive in (images, traefik_image()):
                import_images(f"unix://{made.socket}", archive)
            yield made
            print(made.kubectl("get", "events,services,pods", "-A").out, logs(made, 10))
        finally:
            made.down("--purge")


def seen_address(address: str, *options: str, scheme: str = "http") -> str:
    """The client's address, as the application gets it."""
    port = 443 if scheme == "https" else 80
    route = f"{NAME}:{port}:{bracket_ipv6(address)}:{port}"
    url = f"{scheme}://{NAME}/cgi-bin/peer"
    return run("curl", "-sf", "-m10", "--noproxy", "*", "--connect-to", route, *options, url).out


def test_ipv6_is_added_to_a_running_ingress(master: HostCluster, tmp_path: Path) -> None:
    client, virtual = (f"{master.address.rpartition('.')[0]}.{number}" for number in (1, 100))
    with pebble(tmp_path, client, resolve_to=ipv6_of(virtual)) as acme:
        master.ok("apply", "-f", "-", stdin=APPLICATION)
        master.ok("create", "ingress", "web", "--class=traefik", f"--rule={NAME}/*=web:80")
        done = master.knarr("ingress", "enable", "--timeout=300", "--no-gateway-api", *acme.flags)
        assert done.code == 0, done.err
        eventually(lambda: seen_address(virtual) == client)

        done = master.knarr("ranges", "add", "fd00:244::/56", "--services", "fd00:96::/112")
        assert done.code == 0, done.err
        failures = []

        def serves_ipv6() -> bool:
            failures.extend(each for each in (virtual, master.address) if seen_address(each) != client)
            return {seen_address(ipv6_of(each), "-m1") for each in (virtual, master.address)} == {ipv6_of(client)}

        eventually(serves_ipv6, step=0.5)
        assert not failures

        asking = "--annotation=kubernetes.io/tls-acme=true"
        master.ok("create", "ingress", "secure", "--class=traefik", f"--rule={NAME}/*=web:80,tls=shop", asking)
        trust = ("--cacert", str(acme.root))
        eventually(lambda: seen_address(ipv6_of(virtual), *trust, scheme="https") == ipv6_of(client), step=1)

        done = master.knarr("ingress", "enable", "--timeout=300", f"--address={virtual},{ipv6_of(virtual)}")
        assert done.code == 0 and ipv6_of(virtual) in done.out + done.err, done
        assert master.json("get", "daemonset/traefik", "-n", "knarr-ingress")["metadata"]["generation"] == 2
