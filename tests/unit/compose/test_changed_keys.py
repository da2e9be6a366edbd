"""Goal: a plan names the keys that the user has edited, and none of their side effects."""

import pytest
from knarr.compose.changed_keys import changed_keys

from tests.unit.compose.projects import component, port, volume

WEB = {"ports": [port(80, 8080)], "environment": {"A": "1"}}


@pytest.mark.parametrize(
    ("edit", "keys"),
    [
        ({}, []),
        ({"image": "web:2"}, ["image (web:1 -> web:2)"]),
        ({"image": "web:to-be-built"}, ["build"]),
        ({"scale": 3}, ["scale (1 -> 3)"]),
        ({"environment": {"A": "secret"}, "command": ["run"]}, ["command", "environment.A"]),
        ({"entrypoint": ["run"]}, ["entrypoint"]),
        ({"ports": [port(81, 8080)]}, ["ports"]),
        ({"ports": []}, ["ports"]),
        ({"volumes": [volume("data")]}, ["volumes"]),
        ({"tmpfs": ["/cache"]}, ["tmpfs"]),
        ({"healthcheck": {"test": ["CMD", "true"]}}, ["healthcheck"]),
        ({"x-knarr": {"host": "shop.example.com"}}, ["ports", "x-knarr"]),
        ({"stop_grace_period": "1s"}, ["stop_grace_period"]),
        ({"user": "app"}, ["user"]),
        ({"labels": {"team": "a"}}, ["labels"]),
        ({"container_name": "front"}, ["the name front"]),
        ({"restart": "no", "ports": []}, ["restart"]),
    ],
)
def test_the_edited_keys_are_named(edit, keys):
    before, after = ([*each.names, each.workload, *each.routes] for each in (component(WEB), component(WEB | edit)))
    assert sorted(changed_keys(before, after)) == keys
