"""Goal: a proxy that resolves names once is known by the command that it really runs. Method: converted services."""

from dataclasses import replace

import pytest
from knarr.compose.image_records import KnownImage
from knarr.compose.proxies import resolves_once
from knarr.conventions.image_reports import ImageConfig

from tests.unit.compose.projects import ON_A_NODE, component

NGINX = ImageConfig(entrypoint=("/docker-entrypoint.sh",), command=("nginx", "-g", "daemon off;"))


@pytest.mark.parametrize(
    ("config", "keys", "expected"),
    [
        (NGINX, {}, True),
        (NGINX, {"command": ["sh", "-c", "envsubst <a >b && exec /usr/sbin/nginx"]}, True),
        (NGINX, {"command": ["cp", "/etc/nginx/nginx.conf", "/out"]}, False),
        (NGINX, {"entrypoint": ["sleep", "9"]}, False),
        (ImageConfig(entrypoint=("haproxy",)), {"command": ["-f", "/a.cfg"]}, True),
        (None, {}, False),
    ],
)
def test_the_files_command_comes_before_the_images(config, keys, expected):
    target = replace(ON_A_NODE, images={"web": KnownImage("web:1", "web:1", config)})
    assert resolves_once(component(keys, target=target).workload) == expected
