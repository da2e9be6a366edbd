"""Goal: a plan says "cannot tell" where its copy cannot show the outcome, and is quiet about ordinary work. Method: one
cluster with hollow nodes. A plan takes seconds, so each one changes many objects that are independent."""

import copy
import json

import pytest
from knarr import Cluster
from knarr.cli.plan_commands import run as plan_command
from knarr.codec import yaml_dump

from tests.support import plans
from tests.support.polling import DEADLINE_SECONDS, eventually

RBAC = "rbac.authorization.k8s.io/v1"
PROBE = {"readinessProbe": {"httpGet": {"path": "/ready", "port": 80}}}
MOUNT = {"volumeMounts": [{"name": "settings", "mountPath": "/etc/app"}]}
ONE_FILE = {"volumeMounts": [{"name": "settings", "mountPath": "/etc/app.conf", "subPath": "mode"}]}
VARIABLE = {"env": [{"name": "MODE", "value": "fast"}]}
NEW_IMAGE = {"image": "app:2"}


def limit(memory):
    return {"resources": {"requests": {"cpu": "100m", "memory": "16Mi"}, "limits": {"memory": memory}}}


#: By name: the container before, the fields that change in it, and a part of the message, or None for a quiet plan.
RELEASES = {
    "probed": (PROBE, NEW_IMAGE, None),
    "startup": ({"startupProbe": {"tcpSocket": {"port": 80}}}, NEW_IMAGE, None),
    "more-memory": (limit("64Mi"), limit("128Mi"), None),
    "worker-variable": ({}, VARIABLE, None),
    "same-liveness": (PROBE, {"livenessProbe": PROBE["readinessProbe"]}, None),
    "peers": (PROBE, NEW_IMAGE, None),
    "unprobed": (
        {},
        NEW_IMAGE,
        "image replaces 1 working pod behind the Service unprobed, and the container app has no",
    ),
    "pulled": ({"imagePullPolicy": "Always"}, limit("64Mi"), "its tag is pulled again"),
    "variable": ({}, VARIABLE, "a change of env"),
    "user": ({}, {"securityContext": {"runAsUser": 0}}, "a change of securityContext"),
    "probed-user": (PROBE, {"securityContext": {"runAsUser": 1}}, "a probe can pass although"),
    "disk": (PROBE, {"resources": {"limits": {"ephemeral-storage": "1Ki"}}}, "a pod that exceeds it is evicted"),
    "less-memory": (limit("64Mi"), limit("32Mi"), "a change of memory limit"),
    "probe-removed": (PROBE, NEW_IMAGE | {"readinessProbe": None}, "loses its readiness or startup probe"),
    "other-port": ({"readinessProbe": {"tcpSocket": {"port": 81}}}, NEW_IMAGE, "tries the port 80"),
    "liveness": (PROBE, {"livenessProbe": {"httpGet": {"path": "/live", "port": 80}}}, "after the old pods are gone"),
    "unready": (PROBE, NEW_IMAGE, "also sends requests to pods that are not ready"),
    "recreated": (PROBE, NEW_IMAGE, "the old pod stops before"),
    "worker-command": ({}, {"command": ["work"]}, "a change of command replaces 1 working pod, and"),
}


def release(name, *, is_new):
    container, changes, _ = RELEASES[name]
    fields = {key: value for key, value in (container | changes if is_new else container).items() if value}
    spec = {"strategy": {"type": "Recreate"}} if name == "recreated" else {}
    return plans.deployment(name, container=fields, spec=spec)


def item(api_version, kind, name, **fields):
    return plans.core(kind, name, **fields) | {"apiVersion": api_version}


def with_metadata(original, **fields):
    changed = copy.deepcopy(original)
    changed["metadata"] |= fields
    return changed


def custom(name, spec=None, **metadata):
    return with_metadata(item("example.com/v1", "Database", name, spec=spec or {"instances": 2}), **metadata)


def role(name, *verbs):
    return item(RBAC, "Role", name, rules=[{"apiGroups": [""], "resources": ["pods"], "verbs": list(verbs)}])


def binding(name, account):
    subjects = [{"kind": "ServiceAccount", "name": account, "namespace": "default"}]
    reference = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": name}
    return item(RBAC, "RoleBinding", name, subjects=subjects, roleRef=reference)


def autoscaler(name, fewest):
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "pair"}
    spec = {"scaleTargetRef": target, "minReplicas": fewest, "maxReplicas": 5}
    return item("autoscaling/v2", "HorizontalPodAutoscaler", name, spec=spec)


def ingress(name, annotations):
    backend = {"service": {"name": "pair", "port": {"number": 80}}}
    rule = {"host": f"{name}.example", "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}}
    return with_metadata(item("networking.k8s.io/v1", "Ingress", name, spec={"rules": [rule]}), annotations=annotations)


def settings(name, mode):
    return plans.core("ConfigMap", name, data={"mode": mode})


def reader(name, container):
    return plans.deployment(name, container=container, volumes=[{"name": "settings", "configMap": {"name": name}}])


def restarting(workload):
    return with_metadata(workload, annotations={"knarr.dev/restart-on-change": "true"})


READERS = [
    reader("mounted", PROBE | MOUNT),
    reader("one-file", PROBE | ONE_FILE),
    restarting(reader("gated", PROBE | MOUNT)),
    restarting(reader("restarted", MOUNT)),
]
READER_NAMES = [each["metadata"]["name"] for each in READERS]


def define_databases(client):
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"plural": "databases", "kind": "Database"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    client.apply(item("apiextensions.k8s.io/v1", "CustomResourceDefinition", "databases.example.com", spec=spec))
    client.wait("crd/databases.example.com", "condition=Established", timeout=DEADLINE_SECONDS)


def add_owner(client, name, *dependents):
    uid = client.create(custom(name))["metadata"]["uid"]
    owner = {"apiVersion": "example.com/v1", "kind": "Database", "name": name, "uid": uid, "controller": True}
    client.apply([with_metadata(each, ownerReferences=[owner]) for each in dependents])


@pytest.fixture(scope="module")
def real():
    with Cluster() as cluster:
        client = cluster.client
        cluster.add_nodes(1, cpu=16)
        define_databases(client)
        add_owner(client, "db", plans.database("db", 2), plans.budget("db", minAvailable=2), settings("db", "a"))
        for name in ("sleepy", "labelled"):
            add_owner(client, name, plans.deployment(name))
        client.apply([plans.core("Namespace", "site"), plans.core("ServiceAccount", "idle")])
        client.create(custom("site", namespace="site", finalizers=["example.com/prune"]))
        client.create(with_metadata(settings("held", "a"), finalizers=["example.com/prune"]))
        client.apply([release(name, is_new=False) for name in RELEASES])
        served = [name for name in (*RELEASES, *READER_NAMES, "pair") if not name.startswith("worker")]
        client.apply([plans.service(name, publishNotReadyAddresses=name == "unready") for name in served])
        peers = plans.service("peers", clusterIP="None", publishNotReadyAddresses=True)
        client.apply([with_metadata(peers, name="peers-headless"), custom("lonely"), plans.deployment("pair", 2)])
        client.apply([*(settings(name, "a") for name in READER_NAMES), *READERS])
        for name, account in (("narrowed", "default"), ("widened", "default"), ("unused", "idle")):
            client.apply([role(name, "get", "list"), binding(name, account)])
        client.apply([ingress("rewritten", {}), ingress("described", {})])
        for name in ("statefulset/db", *(f"deployment/{each['metadata']['name']}" for each in client.list("deploy"))):
            client.wait(name, timeout=DEADLINE_SECONDS)
        eventually(lambda: client.get("pdb", "db")["status"]["currentHealthy"] == 2)
        yield cluster


def plan(real, capsys, *arguments):
    code = plan_command([*arguments, "-o", "json", "--kubeconfig", str(real.kubeconfig)])
    output = capsys.readouterr()
    assert output.out, output.err
    return code, json.loads(output.out)


def plan_apply(real, capsys, folder, *objects):
    (folder / "app.yaml").write_text("---\n".join(map(yaml_dump, objects)))
    return plan(
        real,
        capsys,
        "apply",
        "--server-side",
        "--field-manager=knarr-client",
        "--force-conflicts",
        "-f",
        str(folder / "app.yaml"),
    )


def check(report, expected):
    """expected: by `Kind name`, the type and a part of the message."""
    found = {f"{each['kind']} {each['name']}": f"{each['type']}: {each['message']}" for each in report["unknowns"]}
    assert found.keys() == expected.keys(), found
    for title, (type_, part) in expected.items():
        assert found[title].startswith(f"{type_}: ")
        assert part in found[title]


def test_a_release_is_unknown_unless_something_holds_back_a_bad_one(real, tmp_path, capsys):
    canary = with_metadata(plans.deployment("pair", image="app:2"), name="canary")
    _, report = plan_apply(real, capsys, tmp_path, canary, *(release(name, is_new=True) for name in RELEASES))
    expected = {f"Deployment {name}": ("ungated", part) for name, (_, _, part) in RELEASES.items() if part}
    check(report, expected | {"Deployment canary": ("ungated", "1 new pod behind the Service pair")})


def test_a_mounted_file_is_unknown_unless_it_comes_with_a_gated_restart(real, tmp_path, capsys):
    code, report = plan_apply(real, capsys, tmp_path, *(settings(name, "b") for name in READER_NAMES))
    assert code == 3
    expected = {
        "ConfigMap mounted": ("ungated", "mode reaches 1 working pod of Deployment mounted at once"),
        "Deployment restarted": ("ungated", "a change of ConfigMap restarted"),
    }
    check(report, expected)


def test_a_file_that_leaves_its_path_is_unknown_behind_a_probe(real, tmp_path, capsys):
    moved = reader("mounted", PROBE | {"volumeMounts": [{"name": "settings", "mountPath": "/etc/ap"}]})
    renamed = reader("one-file", PROBE | ONE_FILE)
    renamed["spec"]["template"]["spec"]["volumes"][0]["configMap"]["name"] = "next"
    _, report = plan_apply(real, capsys, tmp_path, moved, renamed, settings("next", "b"))
    check(report, {"Deployment mounted": ("ungated", "no longer has the file /etc/app/mode")})


def test_ordinary_work_exits_with_0(real, tmp_path, capsys):
    code, report = plan_apply(
        real,
        capsys,
        tmp_path,
        release("probed", is_new=True),
        plans.deployment("fresh"),
        plans.service("fresh"),
        custom("another"),
        custom("labelled", labels={"team": "a"}, annotations={"note": "ours"}),
        role("widened", "*"),
        role("unused", "get"),
        autoscaler("generous", 2),
        ingress("described", {"example.com/team": "a"}),
    )
    assert (code, report["harms"], report["unknowns"]) == (0, [], [])


def test_a_write_that_an_operator_or_an_unjudged_kind_decides_about_is_unknown(real, tmp_path, capsys):
    code, report = plan_apply(
        real,
        capsys,
        tmp_path,
        custom("db", {"instances": 1}),
        custom("sleepy", annotations={"example.com/hibernation": "on"}),
        custom("lonely", {"instances": 1}),
        custom("restore", {"into": "data-db-0"}),
        settings("db", "b"),
        role("narrowed", "get"),
        autoscaler("thrifty", 1),
        ingress("rewritten", {"nginx.ingress.kubernetes.io/rewrite-target": "/"}),
    )
    assert code == 3
    expected = {
        "Database db": ("operator", "2 pods"),
        "Database sleepy": ("operator", "1 pod"),
        "Database lonely": ("not-judged", "what a Database does"),
        "Database restore": ("not-judged", "the claim data-db-0"),
        "ConfigMap db": ("operator", "Database db owns it"),
        "Role narrowed": ("not-judged", "from the ServiceAccount default/default"),
        "HorizontalPodAutoscaler thrifty": ("not-judged", "down from 2 pods to 1"),
        "Ingress rewritten": ("not-judged", "requests for rewritten.example"),
    }
    check(report, expected)


@pytest.mark.parametrize(
    ("words", "title", "event"),
    [
        (["database", "site", "-n", "site"], "Database site", "it is deleted"),
        (["namespace", "site"], "Database site", "it goes with its namespace"),
        (["crd", "databases.example.com"], "Database site", "it goes with its definition"),
        (["configmap", "held"], "ConfigMap held", "it is deleted"),
    ],
)
def test_a_foreign_finalizer_makes_a_deletion_unknown(real, capsys, words, title, event):
    _, report = plan(real, capsys, "delete", *words)
    report["unknowns"] = [each for each in report["unknowns"] if each["type"] == "finalizer"]
    check(report, {title: ("finalizer", f"{event}, and the finalizer example.com/prune")})


def test_an_operators_budget_blocks_a_drain_unless_the_operator_changes_it(real, capsys):
    _, report = plan(real, capsys, "drain", real.client.list("nodes")[0]["metadata"]["name"])
    assert not {"budget", "stuck"} & {each["type"] for each in report["harms"]}
    report["unknowns"] = [each for each in report["unknowns"] if each["kind"] == "PodDisruptionBudget"]
    check(report, {"PodDisruptionBudget db": ("operator", "unless the operator of Database db changes it")})


def test_what_was_not_read_is_unknown_only_if_it_matters(real, tmp_path, capsys):
    rules = [
        {"apiGroups": ["apps", "networking.k8s.io", "discovery.k8s.io"], "resources": ["*"], "verbs": ["*"]},
        {"apiGroups": [""], "resources": ["pods", "services"], "verbs": ["*"]},
    ]
    grant = binding("deployer", "") | {"subjects": [{"kind": "User", "name": "deployer"}]}
    real.client.apply([item(RBAC, "Role", "deployer", rules=rules), grant])
    secret = {"envFrom": [{"secretRef": {"name": "login"}}]}
    objects = [release("probed", is_new=True), plans.deployment("peers", container=PROBE | secret)]
    (tmp_path / "app.yaml").write_text("---\n".join(map(yaml_dump, objects)))
    _, report = plan(real, capsys, "apply", "-f", str(tmp_path / "app.yaml"), "--as", "deployer")
    check(report, {"Deployment peers": ("not-read", "whether its pods find the Secret login")})
