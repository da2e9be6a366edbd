"""Goal: exactly the keys that a pod template uses count as its configuration. Method: a table of uses and changes."""

import pytest
from knarr.conventions.config_sources import Source, content_digest, find_uses

DATA = {"data": {"a": "1", "b": "1"}, "binaryData": {"c": "MQ=="}}
ITEMS = [{"key": "a", "path": "one/a.conf"}, {"key": "b", "path": "two"}]


def variable(**fields):
    return {"env": [{"name": "X", "value": "1"}, {"name": "A", "valueFrom": {"configMapKeyRef": fields}}]}


def mounted(source, *mounts):
    container = {"volumeMounts": [{"name": "v", "mountPath": "/v", **each} for each in mounts or [{}]]}
    return {"containers": [container], "volumes": [{"name": "v", **source}]}


def digest(spec, source):
    (use,) = find_uses(spec).values()
    return content_digest(use, source)


@pytest.mark.parametrize(
    ("spec", "used"),
    [
        ({"containers": [variable(name="app", key="a")]}, "a"),
        ({"initContainers": [variable(name="app", key="b")], "containers": [{}]}, "b"),
        ({"containers": [variable(name="app", key="a"), variable(name="app", key="b")]}, "ab"),
        ({"containers": [variable(name="app", key="d", optional=True)]}, "d"),
        ({"containers": [{"envFrom": [{"configMapRef": {"name": "app"}}]}]}, "abd"),
        (mounted({"configMap": {"name": "app"}}), "abcd"),
        (mounted({"secret": {"secretName": "app"}}), "abcd"),
        (mounted({"configMap": {"name": "app", "items": ITEMS[:1]}}), "a"),
        (mounted({"configMap": {"name": "app"}}, {"subPath": "./c"}), "c"),
        (mounted({"configMap": {"name": "app"}}, {"subPath": "a"}, {}), "abcd"),
        (mounted({"configMap": {"name": "app"}}, {"subPathExpr": "$(A)"}), "abcd"),
        (mounted({"configMap": {"name": "app", "items": ITEMS}}, {"subPath": "one/a.conf"}), "a"),
        (mounted({"projected": {"sources": [{"downwardAPI": {}}, {"secret": {"name": "app", "items": ITEMS}}]}}), "ab"),
    ],
)
def test_only_the_used_keys_count(spec, used):
    def changed(key):
        part = "binaryData" if key == "c" else "data"
        return DATA | {part: DATA[part] | {key: "Mg=="}}

    assert "".join(key for key in "abcd" if digest(spec, changed(key)) != digest(spec, DATA)) == used


def test_what_no_container_reads_is_no_source():
    volumes = [{"name": "v", "secret": {"secretName": "unmounted"}}]
    assert not find_uses({"containers": [{}], "volumes": volumes, "imagePullSecrets": [{"name": "registry"}]})


def test_a_config_map_and_a_secret_may_have_one_name():
    spec = {"containers": [{"envFrom": [{"secretRef": {"name": "app"}}, {"configMapRef": {"name": "app"}}]}]}
    assert list(find_uses(spec)) == [Source("ConfigMap", "app"), Source("Secret", "app")]


@pytest.mark.parametrize(
    ("spec", "source", "can_start"),
    [
        ({"containers": [variable(name="app", key="a")]}, None, False),
        ({"containers": [variable(name="app", key="d")]}, DATA, False),
        ({"containers": [variable(name="app", key="a", optional=True)]}, None, True),
        (mounted({"configMap": {"name": "app"}}), None, False),
        (mounted({"configMap": {"name": "app"}}), {}, True),
        (mounted({"configMap": {"name": "app", "items": ITEMS}}, {"subPath": "two"}), {"data": {"b": ""}}, False),
        (mounted({"configMap": {"name": "app", "items": ITEMS, "optional": True}}), {}, True),
    ],
)
def test_there_is_no_digest_if_a_pod_could_not_start(spec, source, can_start):
    assert bool(digest(spec, source)) == can_start


def test_the_border_between_key_and_value_counts():
    spec = mounted({"configMap": {"name": "app"}})
    assert digest(spec, {"data": {"ab": "c"}}) != digest(spec, {"data": {"a": "bc"}})
