"""Goal: kubectl's generators make of their flags what kubectl does, and refuse the same mistakes in the same words."""

from pathlib import Path
from typing import Any

import pytest
from knarr.kubectl.commands.autoscale import parse_metric_target
from knarr.kubectl.commands.create.deployment import container_name
from knarr.kubectl.commands.create.ingress import parse_rules, parse_tls_entries
from knarr.kubectl.errors import CommandError
from knarr.kubectl.generators import sources
from knarr.kubectl.generators.objects import build_metadata, parse_int_or_string, parse_labels, parse_quantities
from knarr.kubectl.generators.selectors import parse_label_selector
from knarr.values import config_key, label_value, port_name, qualified_name, subdomain, variable


@pytest.mark.parametrize(
    ("image", "name"),
    [("web", "web"), ("example.com:5000/a/web:1", "web"), ("example.com/web@sha256:0123", "web")],
)
def test_container_name(image: str, name: str) -> None:
    assert container_name(image) == name


def test_unusual_container_names_end_with_random_letters() -> None:
    assert len(container_name("example.com/my_web.x:1")) == len("my-web-x-") + 5


@pytest.mark.parametrize(
    ("text", "selector"),
    [
        ("app=web", {"matchLabels": {"app": "web"}}),
        ("a==1,b = 2", {"matchLabels": {"a": "1", "b": "2"}}),
        ("a!=1", {"matchExpressions": [{"key": "a", "operator": "NotIn", "values": ["1"]}]}),
        ("tier in (b, a)", {"matchExpressions": [{"key": "tier", "operator": "In", "values": ["a", "b"]}]}),
        (
            "c notin (x),!b,a",
            {
                "matchExpressions": [
                    {"key": "a", "operator": "Exists"},
                    {"key": "b", "operator": "DoesNotExist"},
                    {"key": "c", "operator": "NotIn", "values": ["x"]},
                ]
            },
        ),
        ("", {}),
    ],
)
def test_label_selector(text: str, selector: dict[str, Any]) -> None:
    assert parse_label_selector(text) == selector


def test_a_selector_that_makes_no_sense() -> None:
    with pytest.raises(CommandError, match="couldn't parse the selector"):
        parse_label_selector("a=b=c")
    with pytest.raises(CommandError, match='"gt" isn\'t supported'):
        parse_label_selector("a>1")


def test_pairs_and_amounts() -> None:
    assert parse_labels("a=b,c=") == {"a": "b", "c": ""}
    assert parse_quantities("cpu=0.5,memory=1Gi") == {"cpu": "500m", "memory": "1Gi"}
    assert parse_quantities("") == {}
    for wrong in ("a", "a=b=c"):
        with pytest.raises(CommandError, match=f"unexpected label spec: {wrong}"):
            parse_labels(wrong)
        with pytest.raises(CommandError, match="invalid argument syntax"):
            parse_quantities(wrong)


def test_number_or_name() -> None:
    assert [parse_int_or_string(text) for text in ("80", "http", "50%")] == [80, "http", "50%"]


def test_metadata_is_in_the_order_of_kubernetes() -> None:
    assert list(build_metadata("a", labels={"b": "c"}, annotations={})) == ["name", "labels"]


@pytest.mark.parametrize(
    ("resource", "text", "wanted"),
    [
        ("cpu", "70%", {"type": "Utilization", "averageUtilization": 70}),
        ("cpu", "500", {"type": "AverageValue", "averageValue": "500m"}),
        ("memory", "200", {"type": "AverageValue", "averageValue": "200Mi"}),
        ("memory", "1Gi", {"type": "AverageValue", "averageValue": "1Gi"}),
    ],
)
def test_target_of_an_autoscaler(resource: str, text: str, wanted: dict[str, Any]) -> None:
    assert parse_metric_target(resource, text) == wanted


def test_ingress() -> None:
    given = ("a.b/x*=web:80,tls=cert", "a.b/=web:http", "c.d/=web:80,tls=cert", "/all=web:80")
    assert parse_tls_entries(given) == [{"hosts": ["a.b", "c.d"], "secretName": "cert"}]
    found = parse_rules(given)
    assert [rule.get("host") for rule in found] == ["a.b", "c.d", None]
    paths = [(path["path"], path["pathType"]) for path in found[0]["http"]["paths"]]
    assert paths == [("/x", "Prefix"), ("/", "Exact")]
    assert found[0]["http"]["paths"][1]["backend"] == {"service": {"name": "web", "port": {"name": "http"}}}


def test_sources(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "folder").mkdir()
    (tmp_path / "folder" / "b").write_bytes(b"2")
    (tmp_path / "a").write_bytes(b"1")
    given = [f"{tmp_path}/a", f"key={tmp_path}/a", f"{tmp_path}/folder"]
    assert list(sources.read_files(given)) == [("a", b"1"), ("key", b"1"), ("b", b"2")]
    assert list(sources.parse_literals(["a=b=c"])) == [("a", b"b=c")]
    monkeypatch.setenv("FROM_HERE", "x")
    (tmp_path / "env").write_text("\ufeffA=1\r\n# comment\n\n  B=2 \nFROM_HERE\n")
    found = list(sources.read_env_files([f"{tmp_path}/env"], "config"))
    assert found == [("A", b"1"), ("B", b"2 "), ("FROM_HERE", b"x")]


@pytest.mark.parametrize(
    ("source", "why"),
    [
        ("=x", "key name for file path x missing"),
        ("x=", "file path for key name x missing"),
        ("a=b=c", "key names or file paths cannot contain '='"),
        ("absent", "error reading absent: no such file or directory"),
    ],
)
def test_wrong_sources(source: str, why: str) -> None:
    with pytest.raises(CommandError, match=why):
        list(sources.read_files([source]))


def test_hash_of_a_config_map() -> None:
    item = {"kind": "ConfigMap", "metadata": {"name": ""}}
    assert sources.name_with_hash(item, data={}) == "-42745tchd9"  # from kubectl's own test
    assert sources.name_with_hash(item, data={"one": ""}) == "-9g67k2htb6"


def test_formats() -> None:
    for check, valid, wrong in (
        (config_key, ["a", "A.b_c"], ["", "..", "..a", "a/b"]),
        (variable, ["A", "a.b-c"], ["1a", ".."]),
        (subdomain, ["a.b"], ["A", "a_b", ""]),
        (label_value, ["", "a.B"], ["a b", "-a", "a" * 64]),
        (qualified_name, ["a", "example.com/a"], ["", "a/b/c", "/a", "-a"]),
        (port_name, ["http", "a-1"], ["1", "a--b", "-a", "A"]),
    ):
        assert [value for value in valid if check(value)] == []
        assert [value for value in wrong if not check(value)] == []
    assert label_value("a b") == [
        "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start "
        "and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', regex used for "
        "validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')"
    ]
