"""Goal: a pod's ports, hostname, DNS and mounts are as in Kubernetes. Method: tables of cases."""

from typing import Any

import pytest
from knarr.agent.pods.env import ConfigError, Sources, environment
from knarr.agent.pods.podspec import (
    dns,
    hosts_file,
    object_references,
    parse_resolv_conf,
    sandbox_spec,
    subpath,
)

from tests.unit.agent.samples import facts, make


def test_host_ports_are_mapped_for_containers_and_sidecars_only() -> None:
    def ports(number: int) -> dict[str, Any]:
        return {"ports": [{"containerPort": 80, "hostPort": number}]}

    subject = make(ports(1), initContainers=[ports(2), ports(3) | {"restartPolicy": "Always"}])
    assert sorted(each.host_port for each in sandbox_spec(subject, facts(), 0).ports) == [1, 3]


@pytest.mark.parametrize(
    ("given", "mapped"),
    [
        ("", [""]),
        ("0.0.0.0", ["0.0.0.0"]),
        ("0::0", ["::"]),
        ("2001:DB8::00001", ["2001:db8::1"]),
        ("::ffff:192.0.2.1", ["192.0.2.1"]),
        ("192.0.2.010", ["192.0.2.10"]),
        ("::/0", []),
        ("2001:db8::1,::2", []),
        ("fe80::1%eth0", []),
        ("localhost", []),
    ],
)
def test_only_a_parsed_host_address_reaches_the_runtime(given: str, mapped: list[str]) -> None:
    subject = make({"ports": [{"containerPort": 80, "hostPort": 6443, "hostIP": given}]})
    assert [each.host_ip for each in sandbox_spec(subject, facts(), 0).ports] == mapped


def test_a_hostname_that_the_kernel_would_reject_is_explained() -> None:
    def hostname(length: int) -> str:
        return sandbox_spec(make(hostname="h" * length, subdomain="s", setHostnameAsFQDN=True), facts(), 0).hostname

    assert len(hostname(41)) == 64
    with pytest.raises(ConfigError, match="64 characters is the max, 65 characters requested"):
        hostname(42)


def test_search_domains_stay_within_the_resolvers_limits() -> None:
    names = [letter * 250 for letter in "abcdefghi"]
    _, searches, _ = dns(make(dnsPolicy="None", dnsConfig={"searches": ["x" * 254, *names]}), facts())
    assert searches == tuple(names[:8])


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        (
            {},
            (
                ("10.96.0.10",),
                ("ns.svc.cluster.local", "svc.cluster.local", "cluster.local", "corp.example"),
                ("ndots:5",),
            ),
        ),
        ({"dnsPolicy": "Default"}, (("1.1.1.1",), ("corp.example",), ("ndots:1", "timeout:2"))),
        ({"hostNetwork": True}, (("1.1.1.1",), ("corp.example",), ("ndots:1", "timeout:2"))),
        (
            {
                "dnsPolicy": "None",
                "dnsConfig": {"nameservers": ["9.9.9.9"], "options": [{"name": "ndots", "value": "3"}]},
            },
            (("9.9.9.9",), (), ("ndots:3",)),
        ),
    ],
)
def test_dns_policies(spec: dict[str, Any], expected: Any) -> None:
    assert dns(make(**spec), facts()) == expected


def test_resolv_conf_takes_the_last_search_line() -> None:
    assert parse_resolv_conf("search a\n# c\nsearch b c # d\nnameserver ::1") == (["::1"], ["b", "c"], [])


def test_hosts_file() -> None:
    subject = make(hostname="web", subdomain="sub", hostAliases=[{"ip": "1.2.3.4", "hostnames": ["x", "y"]}])
    text = hosts_file(subject, ["10.0.0.5"], "cluster.local", "")
    assert "10.0.0.5\tweb.sub.ns.svc.cluster.local\tweb\n" in text
    assert text.endswith("\n# Entries added by HostAliases.\n1.2.3.4\tx\ty\n")
    assert hosts_file(make(hostNetwork=True), [], "c", "127.0.0.1 me\n").splitlines()[1] == "127.0.0.1 me"


def test_subpaths_stay_inside() -> None:
    container = {"name": "c", "env": [{"name": "POD", "value": "a"}]}
    subject = make(container)

    def of(**mount: str) -> str:
        return subpath({"name": "v", **mount}, lambda: environment(subject, container, Sources()))

    assert (of(), of(subPath="x/y"), of(subPathExpr="$(POD)/b")) == ("", "x/y", "a/b")
    for bad in ({"subPath": "/x"}, {"subPath": "a/../../b"}, {"subPathExpr": "$(NOPE)"}):
        with pytest.raises(ConfigError):
            of(**bad)


def test_references_are_all_found() -> None:
    subject = make(
        {
            "envFrom": [{"secretRef": {"name": "a"}}],
            "env": [{"name": "E", "valueFrom": {"configMapKeyRef": {"name": "b"}}}],
        },
        volumes=[
            {"name": "v", "secret": {"secretName": "c"}},
            {"name": "w", "projected": {"sources": [{"configMap": {"name": "d"}}, {"secret": {"name": "e"}}]}},
        ],
        imagePullSecrets=[{"name": "f"}],
    )
    kinds = {"a": "Secret", "b": "ConfigMap", "c": "Secret", "d": "ConfigMap", "e": "Secret", "f": "Secret"}
    assert object_references(subject) == {(kind, name) for name, kind in kinds.items()}


def test_without_a_subdomain_the_full_hostname_is_the_short_one() -> None:
    assert sandbox_spec(make(setHostnameAsFQDN=True), facts(), 0).hostname == "p"
