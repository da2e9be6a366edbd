"""Goal: a proxy that resolves its server's name only once works after a release, and after its way back. Method: real
containers, and a proxy that knarr does not know."""

import pytest

from tests.support.clusters import run
from tests.support.compose import knarr_compose, write_files
from tests.support.polling import eventually

PROJECT = """
x-busybox: &busybox {image: "knarr.dev/busybox:1", init: true, restart: always}
services:
  web:
    <<: *busybox
    environment: [RELEASE]
    command: sh -c 'echo $$RELEASE >/etc/index.html; exec httpd -f -p 8000 -h /etc'
    healthcheck: {test: "wget -qO- 127.0.0.1:8000", interval: 1s, start_period: 2m}
  proxy:
    <<: *busybox
    command: sh /proxy.sh
    volumes: ["./proxy.sh:/proxy.sh:ro"]
    ports: ["18098:80"]
    depends_on: {web: {condition: service_started, restart: %s}}
  last:
    <<: *busybox
    restart: "no"
    environment: [RELEASE]
    command: sh -c 'test $$RELEASE != bad'
    expose: ["1"]
    profiles: [check]
    depends_on: {web: {condition: service_healthy}, proxy: {condition: service_started}}
"""
PROXY = r"""
until ADDRESS=$(nslookup -type=a web.proxied.svc.cluster.local | sed -n '/^Name/,$s/^Address: *//p' | grep -m 1 .)
do sleep 1; done
mkdir -p /tmp/site/cgi-bin
cat >/tmp/site/cgi-bin/index.cgi <<END
#!/bin/sh
page=\$(timeout 3 wget -qO- $ADDRESS:8000) && status='200 OK' || status='502 Bad Gateway'
printf 'HTTP/1.0 %s\r\n\r\n%s' "\$status" "\$page"
END
chmod +x /tmp/site/cgi-bin/index.cgi
exec httpd -f -p 80 -h /tmp/site
"""


@pytest.mark.parametrize("asks", [False, True], ids=["noticed", "asked-for"])
def test_a_proxy_finds_the_new_container_and_then_that_of_the_way_back(real, tmp_path, asks):
    directory = write_files(tmp_path / "proxied", {"compose.yaml": PROJECT % str(asks).lower(), "proxy.sh": PROXY})

    def compose(*arguments, release="1"):
        return knarr_compose(
            directory, "--data-dir", str(real.data_dir), *arguments, prefix=real.prefix, RELEASE=release
        )

    def page():
        """Waits until `web` has one pod. It asks the public port, because the old proxy may still be stopping."""
        eventually(lambda: real.ok("get", "pods", "-n", "proxied", "-o", "name").count("/web-") == 1)
        return run(*real.prefix, "curl", "-s", "-m", "30", "--noproxy", "*", f"{real.address}:18098").out

    try:
        done = compose("up", "--watch=0")
        assert done.code == 0 and page() == "1", done.err
        done = compose("up", "--watch=0", release="2")
        assert done.code == 0 and page() == "2", done.err
        assert ("proxy has stopped answering" in done.err) != asks, done.err
        done = compose("--profile=check", "up", "--watch=0", release="bad")
        assert "It was taken back, and what worked before works again" in done.err and page() == "2", done.err
        if not asks:
            real.ok("delete", "pods", "-n", "proxied", "-l", "app.kubernetes.io/name=web")
            done = compose("up", release="2")
            assert (done.code, done.out) == (1, "") and "gives the status 502" in done.err, done.err
    finally:
        compose("down")
