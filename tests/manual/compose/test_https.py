"""Goal: `x-knarr` serves a verified HTTPS name, a release loses no request, and a bad one is taken back.
Method: one host with Traefik, and pebble in place of Let's Encrypt."""

import os
import subprocess
from unittest.mock import patch

from knarr.agent.daemons.containerd import import_images

from tests.support.clusters import eventually, run
from tests.support.compose import knarr_compose, write_files
from tests.support.host_clusters import cluster_of
from tests.support.ingress import module_proxy, pebble, traefik_image

PROJECT = """
services:
  web:
    image: knarr.dev/busybox:1
    init: true
    environment: [RELEASE]
    command: sh -c 'test $$RELEASE != bad && echo $$RELEASE >/www/index.html && httpd -f -p 8000 -h /www'
    healthcheck: {test: "wget -qO- 127.0.0.1:8000", interval: 1s, start_period: 2m}
    x-knarr: {host: shop.test, port: 8000}
"""


def test_a_site_is_served_through_good_and_bad_releases(tmp_path, images):
    directory = write_files(tmp_path / "shop", {"compose.yaml": PROJECT})
    with (
        cluster_of(tmp_path, images, masters=1, nodes=0) as (host,),
        patch.dict(os.environ, GOPROXY=module_proxy()),
        pebble(tmp_path, f"{host.address.rpartition('.')[0]}.1", resolve_to=host.address) as acme,
    ):

        def up(release):
            return knarr_compose(directory, "up", prefix=host.prefix, KUBECONFIG=str(host.kubeconfig), RELEASE=release)

        assert "knarr ingress enable" in up("1").err
        import_images(f"unix://{host.socket}", traefik_image())
        assert host.knarr("ingress", "enable", *acme.flags).code == 0
        done = up("1")
        assert done.out == "shop is up, in the namespace shop\nweb  https://shop.test\n", done.err

        curl = f"curl -sSL -m 30 --noproxy '*' --cacert {acme.root} --connect-to ::{host.address}: http://shop.test"
        eventually(lambda: run("sh", "-c", curl).out == "1\n")
        loop = f"for _ in $(seq 5000); do [ -e {tmp_path}/stop ] && break; {curl} 2>&1; sleep 0.1; done"
        with subprocess.Popen(["sh", "-c", loop], stdout=subprocess.PIPE, text=True) as client:
            try:
                assert up("2").code == 0
                done = up("bad")
                assert done.code == 1 and "web keeps exiting, with code 1" in done.err, done.err
                assert "It was taken back" in done.err
                assert "web  unchanged" in up("2").err
            finally:
                (tmp_path / "stop").touch()
            assert set(client.stdout.read().splitlines()) == {"1", "2"}
