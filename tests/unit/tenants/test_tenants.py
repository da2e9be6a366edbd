"""Goal: `knarr tenant` rejects bad options, and finds the host names and rights that others have. Method: its pure
functions. tests/unit/cli/test_tenant.py has the server."""

import pytest
from knarr.cluster.refusal import Refusal
from knarr.tenants import hosts, objects, rights
from knarr.tenants.settings import HOSTS, OPTIONS, POD_SECURITY, Tenant, check_namespace, parse_changes

TEAM = Tenant("team", users=["alice"], groups=["staff"])


@pytest.mark.parametrize(
    "host",
    ["", "*", "shop", "a.*.com", "*a.com", "a.com.", "a.com:80", "https://a.com", "10.0.0.1", "a.com,", "é.com",
     "a" * 64 + ".com", "a." * 127 + "com"],
)  # fmt: skip
def test_a_bad_host_is_rejected(host):
    with pytest.raises(Refusal, match="--host"):
        parse_changes({"hosts": (host,)})


@pytest.mark.parametrize(
    "flags",
    [
        {"cpu": "two"},
        {"memory": "4"},
        {"storage": "-1"},
        {"users": ("",)},
        {"groups": ("none", "a")},
        {"reach": ("a,b",)},
    ],
)
def test_a_bad_option_is_rejected(flags):
    with pytest.raises(Refusal, match=f"--{next(iter(flags)).rstrip('s')}"):
        parse_changes(flags)


@pytest.mark.parametrize("name", ["default", "kube-system", "knarr-ingress", "svc", "Team", "a.b", "a/b", "", "a" * 64])
def test_a_namespace_that_cannot_be_given_away_is_rejected(name):
    with pytest.raises(Refusal):
        check_namespace(name)


def test_only_given_options_are_changes():
    flags = {"hosts": ("B.com, *.a.com", "b.com"), "users": ("none",), "groups": (), "cpu": None, "ports": 0}
    assert parse_changes(flags) == {"hosts": ["*.a.com", "b.com"], "users": [], "ports": 0}


def test_the_options_are_read_back_from_the_namespace():
    tenant = Tenant(
        "team", ["alice"], [], ["*.a.com", "b.com"], memory="1Gi", local_volumes=True, ports=2, reach=["db"]
    )
    assert Tenant.of(objects.namespace(tenant)) == tenant


def test_a_restricted_namespace_stays_so():
    namespace = {"metadata": {"name": "team", "labels": {f"{POD_SECURITY}enforce": "restricted"}}}
    assert Tenant.of(namespace).pod_security == "restricted"


@pytest.mark.parametrize(
    "text", ["{", "1", '{"users": "alice"}', '{"users": [1]}', '{"cpu": "x"}', '{"pod_security": "privileged"}']
)
def test_damaged_options_are_reported(text):
    with pytest.raises(Refusal, match="is damaged"):
        Tenant.of({"metadata": {"name": "team", "annotations": {OPTIONS: text}}})


@pytest.mark.parametrize(
    ("ours", "theirs", "overlaps"),
    [
        ("a.com", "a.com", True),
        ("*.a.com", "x.y.a.com", True),
        ("*.x.a.com", "*.a.com", True),
        ("x.a.com", "b.com, *.A.com", True),
        ("*.a.com", "a.com", False),
        ("*.a.com", "xa.com", False),
        ("a.com", "", False),
    ],
)
def test_tenants_cannot_share_a_host(ours, theirs, overlaps):
    namespace = {"metadata": {"name": "other", "annotations": {HOSTS: theirs}}}
    assert bool(hosts.conflicts("team", [ours], [namespace], [])) == overlaps
    assert not hosts.conflicts("other", [ours], [namespace], [])


@pytest.mark.parametrize(
    ("ours", "kind", "spec", "is_taken"),
    [
        ("*.a.com", "Ingress", {"rules": [{}, {"host": "x.a.com"}]}, True),
        ("x.a.com", "Ingress", {"tls": [{"hosts": ["x.a.com"]}]}, True),
        ("x.a.com", "Ingress", {"rules": [{"host": "*.a.com"}]}, True),
        ("x.y.a.com", "Ingress", {"rules": [{"host": "*.a.com"}]}, False),
        ("x.a.com", "Ingress", {"rules": [{}], "tls": [{"hosts": ["*.a.com"]}]}, False),
        ("x.y.a.com", "HTTPRoute", {"hostnames": ["*.a.com"]}, True),
        ("*.a.com", "Gateway", {"listeners": [{"hostname": "x.a.com"}], "tls": {"frontend": {}}}, True),
        ("x.a.com", "Gateway", {"listeners": [{}, {"hostname": "*.a.com"}]}, False),
    ],
)
def test_a_tenant_cannot_have_a_host_that_others_serve(ours, kind, spec, is_taken):
    route = {"kind": kind, "metadata": {"namespace": "other", "name": "web"}, "spec": spec}
    assert bool(hosts.conflicts("team", [ours], [], [route])) == is_taken
    assert not hosts.conflicts("other", [ours], [], [route])


ALICE, ACCOUNT = {"kind": "User", "name": "alice"}, {"kind": "ServiceAccount", "name": "app", "namespace": "team"}


@pytest.mark.parametrize(
    ("namespace", "subject", "rule", "expected"),
    [
        ("team", ALICE, ("*", "*", "*"), "change everything"),
        ("team", ALICE, ("delete", "", "resourcequotas"), "change resourcequotas"),
        ("team", {"kind": "ServiceAccount", "name": "app"}, ("patch", "", "services/status"), "change services/status"),
        ("", {"kind": "Group", "name": "staff"}, ("bind", objects.RBAC, "clusterroles"), "grant itself more"),
        ("", ACCOUNT, ("get", "", "secrets"), "rights outside it"),
        ("other", {"kind": "Group", "name": "system:serviceaccounts:team"}, ("get", "", "pods"), "rights outside it"),
        ("other", {"kind": "User", "name": "system:serviceaccount:team:a"}, ("get", "", "pods"), "rights outside it"),
        ("other", ALICE, ("*", "*", "*"), None),
        ("", ALICE, ("list", "*", "*"), None),
        ("team", ACCOUNT, ("*", "apps", "deployments"), None),
        ("team", {"kind": "User", "name": "root"}, ("*", "*", "*"), None),
    ],
)
def test_bindings_that_give_a_tenant_more_are_found(namespace, subject, rule, expected):
    verb, group, resource = rule
    rules = [{"verbs": [verb], "apiGroups": [group], "resources": [resource]}]
    role = {"kind": "ClusterRole", "metadata": {"name": "more"}, "rules": rules}
    binding = {
        "kind": "RoleBinding" if namespace else "ClusterRoleBinding",
        "metadata": {"name": "old", "namespace": namespace},
        "roleRef": {"kind": "ClusterRole", "name": "more"},
        "subjects": [subject],
    }
    found = list(rights.excessive_rights(TEAM, [binding], [role]))
    assert [expected in each for each in found] == ([True] if expected else [])
