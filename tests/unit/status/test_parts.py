"""Goal: `knarr status` reports on addresses, claims, audit, login, security, manifests and the built-in parts.
Method: the whole command runs on the healthy master of conftest.py, with more objects in its API."""

import json
import re
from types import SimpleNamespace

import pytest
from knarr.client.protocol import Resource
from knarr.client.resources import (
    CLUSTER_ROLES,
    CONFIG_MAPS,
    INGRESS_CLASSES,
    LEASES,
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    PODS,
    SECRETS,
    SERVICES,
    STORAGE_CLASSES,
)
from knarr.cluster.backup import backup_state
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import security, synced
from knarr.conventions import node_reports
from knarr.conventions.old_hosts import AGENT_ANNOTATION
from knarr.conventions.shared_settings import settings_annotation
from knarr.manifests import directory, records
from knarr.network.balancer_status import CONFLICT_CONDITION
from knarr.network.virtual import pool, record
from knarr.network.virtual.record import Record
from knarr.settings import registration
from knarr.status import address_status, backup_status, parts_status, pool_change, security_status

from tests.support.memory_api import api_error, condition

API_SERVICES = Resource("apiregistration.k8s.io", "v1", "apiservices", "APIService", namespaced=False)
ADDRESS = "192.0.2.200"
DELETED = {"deletionTimestamp": "2026-01-01T00:00:00Z"}
DEFAULT_CLASS = {"annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}


def balancer(host, name, address, *conditions, **spec):
    ingress = [{"ip": address, "ports": [{"port": 80}]}] if address else []
    status = {"loadBalancer": {"ingress": ingress}, "conditions": list(conditions)}
    host.api.put(SERVICES, name, "shop", spec={"type": "LoadBalancer", **spec}, status=status)


def assigned(message=f"{pool.CANDIDATES_PREFIX}m1, n2"):
    return condition(pool.CONDITION, message=message)


def lease(host, name, namespace=record.NODE_NAMESPACE, **fields):
    metadata = {"annotations": {record.ANNOTATION: Record(**fields).encode()}, "labels": {record.API_LABEL: ""}}
    host.api.put(LEASES, name, namespace, metadata=metadata)


def test_the_addresses_of_services(host):
    host.configure(load_balancer_pool=("192.0.2.200-192.0.2.209",))
    balancer(host, "a", ADDRESS, assigned())
    balancer(host, "b", "", assigned("the pool is used up"))
    balancer(host, "c", "192.0.2.201", assigned(pool.NO_ENDPOINTS))
    balancer(host, "d", "")
    lease(host, "n2", beacon="2", claims={ADDRESS: 1})
    assert host.lines("address") == [
        "192.0.2.200 for Service shop/a (held by n2)",
        "none for Service shop/b (the pool is used up)",
        f"192.0.2.201 for Service shop/c ({pool.NO_ENDPOINTS})",
    ]
    assert not host.problem() and host.now == 0
    lease(host, "n2", beacon="2", conflicts={ADDRESS: "aa:bb"})
    assert re.search("aa:bb uses 192.0.2.200, the address of Service shop/a\n.*--load-balancer-pool", host.problem())
    assert host.now == 0
    lease(host, "n2", beacon="2")
    assert re.search("no host holds 192.0.2.200.*\nhint: a node in its subnet.*agent.log", host.problem())
    host.configure(disable=("load-balancer",))
    assert not host.lines("address")


def test_the_lease_of_an_earlier_release_counts_only_if_it_changes(host):
    def renew():
        lease(host, f"{record.API_PREFIX}m2", record.API_NAMESPACE, nonce=str(host.now), claims={ADDRESS: 1})

    host.configure(api_address=ADDRESS)
    balancer(host, "a", "192.0.2.201", assigned())
    renew()
    assert host.lines("address") == ["192.0.2.200 for the API (no holder)"]
    assert re.search("no host holds.*\nhint: a master in its subnet.*server.log", host.problem())
    host.on_sleep = renew
    assert host.lines("address") == ["192.0.2.200 for the API (held by m2)"]


def test_a_node_lists_the_addresses_that_it_holds(host, monkeypatch):
    host.become_node()
    monkeypatch.setattr(address_status, "virtual_addresses", lambda: {"192.0.2.201", ADDRESS})
    assert not host.lines("address")
    host.configure(api_address=ADDRESS)
    assert host.lines("address") == ["192.0.2.200 for the API (held by m1)", "192.0.2.201 for a Service (held by m1)"]


@pytest.mark.parametrize(("former", "said"), [("201", "1 Service loses"), ("202", "2 Services lose"), ("200", "^$")])
def test_a_smaller_pool_names_the_services_that_lose_their_address(host, former, said):
    host.configure(load_balancer_pool=(ADDRESS,))
    for number in "012":
        balancer(host, f"s{number}", f"192.0.2.20{number}", assigned())
    lines = []
    pool_change.report(host.config, (f"{ADDRESS}-192.0.2.{former}",), lines.append)
    assert re.search(said, "".join(lines))


def held_claim(host, name, policy="Delete", claim=DELETED, pod=None, node="m1"):
    host.api.put(PERSISTENT_VOLUMES, f"pv-{name}", spec={"persistentVolumeReclaimPolicy": policy})
    host.api.put(PERSISTENT_VOLUME_CLAIMS, name, "db", metadata=claim, spec={"volumeName": f"pv-{name}"})
    volume = {"name": "data", "persistentVolumeClaim": {"claimName": name}}
    spec = {"nodeName": node, "containers": [], "volumes": [volume]}
    host.api.put(PODS, f"{name}-0", "db", metadata=pod or {}, spec=spec)


def test_deleted_claims_that_running_pods_use(host):
    host.api.page_size = 2
    held_claim(host, "alive", claim={})
    held_claim(host, "ending", pod=DELETED)
    held_claim(host, "pending", node="")
    held_claim(host, "unbound")
    host.api.put(PERSISTENT_VOLUME_CLAIMS, "unbound", "db", spec={"volumeName": None})
    held_claim(host, "kept", "Retain")
    assert host.lines("warning") == ["the claim db/kept was deleted while pod kept-0 uses it; its volume is retained"]
    assert not host.problem()
    for number in range(5):
        held_claim(host, f"z{number}")
    host.set_conditions(condition("MemoryPressure"))
    assert re.search("^error: .* z0 is being deleted, and its data goes.*\n.*pv-z0", host.problem())
    assert [each[:15] for each in host.lines("warning")[4:]] == ["the claim db/z4", "1 more deleted "]


def test_audit_backends_and_login_providers(host):
    backend = {"name": "log", "destination": "/audit", "events": 9, "lost": 2, "error": ""}
    provider = {"issuer": "https://id", "keys": 3, "error": ""}
    host.api.responses |= {"/knarr/v1/audit": {"backends": [backend]}, "/knarr/v1/login": {"providers": [provider]}}
    assert not host.lines("audit") and not host.lines("login")
    host.configure(audit_policy_file="/nonexistent", oidc_issuer_url="https://id")
    assert host.lines("audit") == ["/audit (9 events, 2 lost)"] and not host.problem()
    assert host.lines("login") == ["https://id (3 signing keys)"]
    host.configure(oidc_issuer_url="", authentication_config="/nonexistent")
    provider["error"] = "timeout"
    assert "the keys of https://id cannot be fetched: timeout" in host.problem()
    backend["error"] = "disk full"
    assert "cannot be delivered to /audit: disk full\nhint: free some space" in host.problem()


@pytest.mark.parametrize(
    ("level", "prefix", "is_warned"), [(6, "", True), (6, "oidc:", False), (7, "", False), (None, "", False)]
)
def test_an_upgrade_warns_before_it_rejects_reserved_names(host, level, prefix, is_warned):
    host.api.responses["/knarr/v1/login"] = {"providers": []}
    claims = {"oidc_username_claim": "email", "oidc_groups_claim": "groups", "oidc_groups_prefix": prefix}
    host.configure(oidc_issuer_url="https://id", oidc_client_id="knarr", **claims)
    if level:
        masters = {"olderMasters": [], "absentMasters": []}
        host.cluster["upgrade"] = {"level": level, "nextLevel": level + 1, "heldBack": [], "secondsLeft": 9} | masters
    assert any("such tokens get 401" in each for each in host.lines("warning")) == is_warned
    assert not host.problem()


@pytest.mark.parametrize(
    ("response", "member", "shown"),
    [
        ("equal", {}, []),
        ("equal", {"heard": False, "lag": None}, []),
        ("equal", {"heard": False}, ["m2 could not be compared"]),
        ({"fingerprints": {}}, {}, ["m2 differs in api-audiences"]),
        (api_error(404), {}, ["m2 differs in api-audiences"]),
        (api_error(500), {}, ["m2 could not be compared"]),
        (b"<html>", {}, ["m2 could not be compared"]),
    ],
)
def test_the_security_settings_of_other_masters(host, response, member, shown):
    host.configure(api_audiences=("a",))
    host.cluster["standing"]["leads"] = False
    ours = host.api.responses[security_status.PATH] = {"fingerprints": security.host_fingerprints(host.config)}
    host.add_member("m2", **member).responses[security_status.PATH] = ours if response == "equal" else response
    assert host.lines("security") == shown
    assert ("master m2 differs from m1" in host.problem()) == ("differs" in str(shown))


def test_the_files_of_security_settings(host, monkeypatch):
    host.api.responses[security_status.PATH] = {"manifestErrors": ["a.yaml is wrong"]}
    assert host.report()["security"] == {"differences": {}, "notCompared": []}
    host.configure(admission_control_config_file="/nonexistent")
    monkeypatch.setattr(security, "changed_files", lambda _: ["changed"])
    monkeypatch.setattr(security_status.exposed_files, "warnings", lambda _: ["exposed"])
    assert host.lines("security") == ["changed", "exposed"] and "cannot be loaded: a.yaml is wrong" in host.problem()
    host.become_node()
    assert "manifestErrors" not in host.report()["security"]


def test_the_outcome_of_each_manifest(host, tmp_path):
    def note(**outcome):
        state = {"stamp": directory.stamp_of(file), "digest": "d", "objects": 1, "errors": []} | outcome
        host.config.paths.manifest_state.write_text(json.dumps({"a.yaml": state}))

    def in_force(digest):
        data = {"digest": digest, "masters": "m2"}
        host.api.put(SECRETS, records.record_name("a.yaml"), "kube-system", type=records.SECRET_TYPE, stringData=data)

    file = tmp_path / "manifests" / "a.yaml"
    host.configure(manifests_dir=str(file.parent))
    assert host.lines("manifests") == [f"{file.parent} (does not exist)"]
    file.parent.mkdir()
    file.touch()
    assert "a.yaml is not applied yet" in host.problem()
    note(stamp="earlier")
    assert "a.yaml is not applied yet" in host.problem() and "(0 of 1 files" in host.lines("manifests")[0]
    note()
    assert "(1 of 1 files applied)" in host.lines("manifests")[0] and not host.problem()
    in_force("other")
    assert f"{file}: a different copy is in force, that of m2" in host.problem()
    note(objects=0)
    assert not host.problem()
    note(errors=[{"line": line, "message": "wrong"} for line in range(1, 8)])
    assert f"{file}, line 1: wrong\nhint: knarr tries again" in host.problem()
    assert host.lines("")[5:] == [f"{file}, line 5: wrong", f"{file}: 2 more in `knarr status -o json`"]
    assert "(0 of 1 files" in host.lines("manifests")[0]
    in_force("d")
    note(applied={CONFIG_MAPS.path("a", name): [line, name] for line, name in enumerate(("here", "going", "gone"))})
    host.api.put(CONFIG_MAPS, "here", "a")
    host.api.put(CONFIG_MAPS, "going", "a", metadata=DELETED)
    assert host.lines("")[1:] == [
        f"{file}, line 1: going: it is being deleted in the cluster",
        f"{file}, line 2: gone: it was deleted in the cluster",
    ]
    assert "hint: to create it again" in host.problem()
    host.api.failures["configmaps/going"] = api_error(500)
    assert "could not check the manifests directory" in host.problem()


@pytest.mark.parametrize(
    ("status", "spec", "said"),
    [
        ({"loadBalancer": {"ingress": [{"ip": "203.0.113.1"}]}}, {}, "another controller ('unknown') sets the address"),
        ({"loadBalancer": {"ingress": [{"ip": "203.0.113.1"}]}}, {"loadBalancerClass": "other"}, ""),
        ({"loadBalancer": {"ingress": [{"ip": "192.0.2.1", "ports": [{}]}]}}, {}, ""),
        ({"conditions": [condition("Other"), condition(CONFLICT_CONDITION)]}, {}, "another controller keeps removing"),
    ],
)
def test_another_load_balancer(host, status, spec, said):
    host.api.put(NODES, "m1", status={"addresses": [{"address": "192.0.2.1"}]})
    host.api.put(SERVICES, "web", "shop", spec={"type": "LoadBalancer", **spec}, status=status)
    assert [said in each for each in host.lines("conflict")] == [True] * bool(said)
    host.configure(disable=("load-balancer",))
    assert not host.report()["parts"]["conflicts"] and host.lines("disabled") == ["load-balancer"]


def test_other_provisioners_and_metrics(host):
    def conflicts():
        return host.report()["parts"]["conflicts"]

    host.api.served.append(API_SERVICES)
    service = {"namespace": "a", "name": "metrics-server"}
    host.api.put(API_SERVICES, "own", spec={"group": "metrics.k8s.io"})
    host.api.put(API_SERVICES, "other", spec={"group": "example.com", "service": service})
    host.api.put(STORAGE_CLASSES, "local-path", provisioner="knarr.dev/local-path", metadata=DEFAULT_CLASS)
    host.api.put(STORAGE_CLASSES, "nfs", provisioner="nfs.example.com")
    assert conflicts() == {}
    host.api.put(CLUSTER_ROLES, "local-path-provisioner-role")
    assert "is installed, but has no StorageClass" in conflicts()["local-path"]
    host.api.put(STORAGE_CLASSES, "nfs", metadata=DEFAULT_CLASS)
    assert "local-path, nfs are all default" in conflicts()["local-path"]
    host.api.put(STORAGE_CLASSES, "nfs", provisioner="rancher.io/local-path")
    host.api.put(API_SERVICES, "own", spec={"service": service})
    assert conflicts() == {
        "local-path": "the StorageClass nfs belongs to rancher.io/local-path",
        "metrics": "the Service a/metrics-server serves metrics.k8s.io",
    }


def test_the_conflicts_that_nodes_report(host):
    texts = json.dumps({"dns": "CoreDNS runs", "service-proxy": "rules remain", "clock": "it drifts"})
    metadata = {"labels": {parts_status.CONFLICTS: ""}, "annotations": {parts_status.CONFLICTS: texts}}
    for number in range(6):
        host.api.put(NODES, f"n{number}", metadata=metadata)
    host.configure(disable=("service-proxy",))
    nodes = "on n0, n1, n2, n3, n4 and others"
    assert host.lines("conflict") == [f"dns: {nodes}, CoreDNS runs; add dns to the setting `disable`"]
    assert host.lines("warning") == [f"service-proxy: {nodes}, rules remain", f"clock: {nodes}, it drifts"]


@pytest.mark.parametrize(
    ("role", "reporter", "ready"), [("master", "a", "True"), ("node", "m1", "True"), ("master", "a", "Unknown")]
)
def test_status_fails_for_a_broken_path_that_a_ready_node_reports(host, role, reporter, ready):
    host.configure(role=role, join="192.0.2.1:6443")
    report = node_reports.encode([node_reports.Report("PodsUnreachable", {"peers": "b"})])
    metadata = {"labels": {node_reports.KEY: "true"}, "annotations": {node_reports.KEY: report}}
    host.api.put(NODES, reporter, metadata=metadata, status={"conditions": [condition("Ready", ready)]})
    if ready == "True":
        assert re.search("cannot reach the pods of b.*\nhint: .*`--pod-routing vxlan` on all hosts$", host.problem())
        assert host.lines("network")[0].startswith(f"on node {reporter}, pods cannot reach the pods of b")
    else:
        assert not host.problem() and not host.lines("network")


@pytest.mark.parametrize(("part", "lagging"), [("dns", "master, old, worker"), ("metrics", "master, old")])
def test_hosts_that_lack_the_clusters_settings(host, part, lagging):
    def node(name, labels):
        metadata = {"labels": labels, "annotations": {AGENT_ANNOTATION: ""} | settings_annotation({})}
        host.api.put(NODES, name, metadata=metadata)

    host.configure(disable=(part,))
    node("current", {synced.LABEL: synced.fingerprint(host.config)})
    node("master", {registration.CONTROL_PLANE: ""})
    node("old", {synced.LABEL: "earlier"})
    node("worker", {})
    assert not host.lines("settings")
    host.configure(changed_at=("disable=5",))
    assert host.lines("settings") == [f"not yet in effect on {lagging}"] and not host.problem()


def test_a_host_that_is_too_old(host):
    host.api.put(NODES, "old", metadata={"annotations": {AGENT_ANNOTATION: "/v"}})
    assert "the knarr on old is older than 0.6" in host.problem()


def test_the_node_that_an_old_release_has_stored_for_this_host_is_no_fault(host):
    host.api.change(NODES, "m1", {"metadata": {"annotations": {AGENT_ANNOTATION: "/v"}}})
    assert "older" not in host.problem()


@pytest.mark.parametrize(
    ("settings", "spec", "said"),
    [
        ({"disable": ("log-store",), "logs_store": "http://logs:1"}, {}, "no logs are sent"),
        ({"disable": ("log-store",), "logs_forward": ("forward://logs:1",)}, {}, "no logs are sent"),
        ({"disable": ("log-store", "dns")}, {}, "^$"),
        ({"logs_store": "http://logs:1", "dns_stub_domains": ("a=192.0.2.53",)}, {}, "^$"),
        ({"provider_id": "new"}, {"providerID": "old"}, "has the provider ID old"),
        ({"provider_id": "new"}, {}, "^$"),
        ({}, {"providerID": "old", "taints": [{"key": "gpu"}]}, "^$"),
        ({}, {"taints": [{"key": "gpu"}, {"key": registration.UNINITIALIZED}]}, "no cloud controller"),
    ],
)
def test_settings_that_have_no_effect(host, settings, spec, said):
    host.configure(**settings)
    host.api.put(NODES, "m1", spec=spec)
    assert re.search(said, host.problem())


def test_parts_of_the_api_that_cannot_be_read(host):
    host.api.failures[INGRESS_CLASSES.plural] = api_error(500, "broken")
    assert host.problem() == "error: could not check ingress: broken\nhint: try again"


def test_backups_that_are_late_or_impossible(host, monkeypatch, tmp_path):
    host.configure(snapshot_schedule_cron="@every 6h")
    assert "no backup can be made" in host.problem() and "no space left" in host.problem()
    host.disk.f_bavail = 1 << 20
    assert re.search(r"the backup is \w+ late", host.problem()) and host.lines("backup") == ["none yet (FAILING)"]
    (tmp_path / "file").touch()
    host.configure(snapshot_dir=str(tmp_path / "file" / "backups"))
    assert f"{tmp_path}/file is not a writable directory" in host.problem()


@pytest.mark.parametrize(
    ("stored", "said"), [(["old", "last"], "^$"), (["old"], "deleted or moved"), (None, "can be made: no bucket")]
)
def test_the_last_backup_must_be_in_its_bucket(host, monkeypatch, stored, said):
    def objects(_prefix):
        if stored is None:
            raise Refusal("no bucket")
        return [SimpleNamespace(path=each) for each in stored]

    host.configure(snapshot_schedule_cron="@every 6h", snapshot_dir="s3://b/p", snapshot_s3_credentials="/keys")
    host.disk.f_bavail = 1 << 20
    monkeypatch.setattr("knarr.cluster.backup.backup_s3.Bucket", lambda *_: SimpleNamespace(objects=objects))
    monkeypatch.setattr(backup_status.backup_s3_settings, "require_library", lambda: None)
    monkeypatch.setattr(backup_state, "last_in_target", lambda *_: SimpleNamespace(path="last"))
    monkeypatch.setattr(backup_state, "next_backup_time", lambda *_: 0)
    monkeypatch.setattr(backup_state, "is_overdue", lambda *_: False)
    assert re.search(said, host.problem())
    host.configure(snapshot_s3_credentials=None)
    assert not host.problem()
    host.configure(encryption_provider_config="/elsewhere/keys")
    assert "would copy the key" in backup_status.status(host.config)["problem"]["message"]
    host.configure(encryption_provider_config=None)
    host.disk.f_bavail = 900
    assert "no space left" in host.problem()
