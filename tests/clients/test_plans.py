"""Goal: a plan predicts a change with real controllers, changes nothing, and lets no Secret or call out. Method: one
cluster with hollow nodes, an audit log and a webhook. The decisions themselves are tested in tests/unit/planning."""

import asyncio
import base64
import json
import ssl
import time
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from knarr import Client, Cluster, kubectl
from knarr.apiserver import audit
from knarr.apiserver.audit.log_file import LogFile
from knarr.cli.plan_commands import run as plan_command
from knarr.cli.root import root
from knarr.client.audit_files import read_policy
from knarr.client.kubeconfig import load_kubeconfig
from knarr.codec import yaml_dump
from knarr.conventions.image_reports import PATH as IMAGES_PATH
from knarr.planning import PlanError
from knarr.planning.child import Child
from knarr.planning.rehearsal import rehearse

from tests.api.webhooks import allow, change, deny, serving
from tests.support import plans
from tests.support.clusters import KNARR, run
from tests.support.compose import search_path, write_files
from tests.support.polling import DEADLINE_SECONDS, eventually

PASSWORD = "correct-horse-battery"
NEW_PASSWORD = "staple-in-the-battery"
SECRET = plans.core("Secret", "login", stringData={"password": PASSWORD, "user": "u"})
USES_PASSWORD = {"env": [{"name": "P", "valueFrom": {"secretKeyRef": {"name": "login", "key": "password"}}}]}
WEB = plans.deployment("web", 2, container=USES_PASSWORD)
WEB["metadata"]["annotations"] = {"knarr.dev/restart-on-change": "true"}
QUOTA = plans.core("ResourceQuota", "claims", spec={"hard": {"persistentvolumeclaims": "1"}})


def judge_pod(request):
    """Gives the pods of `meshed` a sidecar that fits nowhere, and refuses those of `banned`."""
    app = request["object"]["metadata"]["labels"].get("app")
    sidecar = {"name": "proxy", "image": "proxy:1", "resources": {"requests": {"cpu": "64"}}}
    answers = {"meshed": change({"op": "add", "path": "/spec/containers/-", "value": sidecar}), "banned": deny("no")}
    return answers.get(app, allow)(request)


@pytest.fixture(scope="module")
def webhook(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("webhook")) as made:
        yield made


@pytest.fixture(scope="module")
def real(webhook, tmp_path_factory):
    with Cluster() as cluster:
        client = cluster.client
        cluster.add_nodes(2, cpu=4)
        client.apply([SECRET, QUOTA, WEB, plans.service("web"), plans.database("db"), plans.service("db")])
        client.apply(plans.budget("db", minAvailable=1))
        older = manifest(tmp_path_factory.mktemp("older"), plans.core("Secret", "older", data={"a": "YQ=="}))
        assert kubectl.main(["apply", "-f", older, "--kubeconfig", str(cluster.kubeconfig)], "knarr") == 0
        for name in ("deployment/web", "statefulset/db"):
            client.wait(name, timeout=DEADLINE_SECONDS)
        rule = {"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}
        hook = {"name": "pods.example.com", "clientConfig": webhook.on("/pods", judge_pod), "rules": [rule]}
        hook |= {"sideEffects": "None", "admissionReviewVersions": ["v1"], "timeoutSeconds": 30}
        configuration = plans.core("MutatingWebhookConfiguration", "pods", webhooks=[hook])
        client.create(configuration | {"apiVersion": "admissionregistration.k8s.io/v1"})
        yield cluster


@pytest.fixture(scope="module")
def audit_log(real, tmp_path_factory):
    folder = tmp_path_factory.mktemp("audit")
    policy = {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [{"level": "Request"}]}
    (folder / "policy.json").write_text(json.dumps(policy))
    options = audit.AuditOptions(read_policy(str(folder / "policy.json")), LogFile(folder / "log", 1 << 30))
    real._server.audit_backends = audit.start(real._server._registry, options)
    return folder / "log"


@pytest.fixture(autouse=True)
def only_reads_and_dry_runs(real, audit_log, webhook):
    """Checks each test's plans in the audit log of the real cluster, and in the requests to its webhook."""
    yield
    marker = f"end-{time.monotonic_ns()}"
    real.client.list("pods", labels={marker: "x"})
    eventually(lambda: audit_log.exists() and marker in audit_log.read_text())
    events = [json.loads(line) for line in audit_log.read_text().split("\n")[:-1]]
    for event in (each for each in events if each.get("userAgent", "").startswith(("kubectl", "knarr-client"))):
        if event["requestURI"].startswith(f"{IMAGES_PATH}?"):  # a read with a pod as its body
            assert event["requestURI"].endswith("&looksOnly=true"), event
        elif event["verb"] not in ("get", "list"):
            assert "dryRun=All" in event["requestURI"], event
        if event["verb"] == "delete" and "requestObject" in event:
            assert event["requestObject"]["dryRun"] == ["All"]
    assert all(review["request"]["dryRun"] for _, review in webhook.asked)


def harms_of(report):
    return {(each["type"], each["name"]) for each in report["harms"]}


def counts_of(report):
    names = ("start", "restart", "move", "stop", "pending")
    return {each["name"]: {name: each[name] for name in names if each[name]} for each in report["workloads"]}


def plan(real, capsys, *arguments):
    code = plan_command([*arguments, "-o", "json", "--kubeconfig", str(real.kubeconfig)])
    output = capsys.readouterr()
    assert output.out, output.err
    return code, json.loads(output.out)


def manifest(folder, *objects):
    (folder / "app.yaml").write_text("---\n".join(map(yaml_dump, objects)))
    return str(folder / "app.yaml")


def test_an_apply_with_every_kind_of_obstacle(real, tmp_path, capsys, monkeypatch):
    sent = []
    exchange = Child._exchange
    monkeypatch.setattr(Child, "_exchange", lambda child, message: sent.append(message) or exchange(child, message))
    missing_key = {"env": [{"name": "T", "valueFrom": {"secretKeyRef": {"name": "login", "key": "token"}}}]}
    file = manifest(
        tmp_path,
        SECRET | {"stringData": {"password": NEW_PASSWORD, "user": "u"}},
        plans.database("db", 2),
        plans.deployment("slow", 2, spec={"minReadySeconds": 500}),
        plans.deployment("keyless", container=missing_key),
        plans.deployment("meshed"),
        plans.deployment("banned"),
    )
    code, report = plan(real, capsys, "-f", file)
    assert code == 2
    assert harms_of(report) == {("quota", "db"), ("pending", "keyless"), ("pending", "meshed"), ("admission", "banned")}
    started = {"web": {"restart": 2}, "slow": {"start": 2}, "keyless": {"pending": 1}, "meshed": {"pending": 1}}
    assert counts_of(report) == started | {"db": {}, "banned": {}}
    reasons = {each["name"]: " ".join(each["reasons"]) for each in report["workloads"]}
    assert reasons["keyless"] == "Secret login has no key token"
    assert "2 Insufficient cpu" in reasons["meshed"]
    assert "login" in json.dumps(sent)
    for value in (PASSWORD, NEW_PASSWORD):
        assert value not in json.dumps(sent)
        assert base64.b64encode(value.encode()).decode() not in json.dumps(sent)


def test_a_rollback_says_why_the_new_pods_did_not_start(real, tmp_path, capsys):
    mistyped = plans.deployment("web", 2, container={"envFrom": [{"configMapRef": {"name": "cgf"}}]})
    mistyped["metadata"]["annotations"] = {"knarr.dev/rollback-on-failure": "true"}
    _, report = plan(real, capsys, "-f", manifest(tmp_path, mistyped))
    [harm] = report["harms"]
    assert harm["message"] == "its rollout fails, and is rolled back: ConfigMap cgf does not exist"


def test_a_budget_blocks_a_drain(real, capsys, audit_log):
    node = real.client.get("pod/db-0").spec.nodeName
    code, report = plan(real, capsys, "drain", node)
    assert code == 2
    assert ("budget", "db") in harms_of(report)
    assert "db" not in counts_of(report)
    eventually(lambda: "db-0/eviction?dryRun=All" in audit_log.read_text())


def test_a_lost_node_takes_its_volume_along(real):
    node = real.client.get("pod/db-0").spec.nodeName
    there = sum(each.spec.nodeName == node for each in real.client.list("pods", labels={"app": "web"}))

    async def lose():
        async with real.connect() as client:
            return await client.plan_lose(node)

    report = asyncio.run(lose()).to_dict()
    volume = real.client.get("pvc/data-db-0").spec.volumeName
    assert harms_of(report) >= {("downtime", "db"), ("no-endpoints", "db"), ("stranded", volume)}
    assert counts_of(report) == {"db": {"stop": 1}} | ({"web": {"move": there}} if there else {})


def test_a_deletion_reaches_claims_and_volumes(real):
    report = real.client.plan_delete(["statefulset/db", "pvc/data-db-0", "service/db"])
    volume = real.client.get("pvc/data-db-0").spec.volumeName
    expected = {("stopped", "db"), ("claim-deleted", "data-db-0"), ("volume-deleted", volume), ("address-lost", "db")}
    assert harms_of(report.to_dict()) == expected
    assert "goes to the node's bin" in str(report)


def test_a_user_with_one_namespace_gets_a_plan(real, tmp_path, capsys):
    subject = {"kind": "User", "name": "ann"}
    binding = plans.core("RoleBinding", "ann", subjects=[subject], roleRef={"kind": "ClusterRole", "name": "edit"})
    with Client.sync(real.kubeconfig, field_manager="setup") as setup:
        setup.apply(binding | {"apiVersion": "rbac.authorization.k8s.io/v1"})
        setup.wait("clusterrole/edit", lambda role: "secrets" in json.dumps(role), timeout=DEADLINE_SECONDS)
    # The first server-side apply of this Secret takes over the earlier key, and removes it.
    secret = plans.core("Secret", "older", data={"b": "Yg=="})
    uses_key = {"env": [{"name": "A", "valueFrom": {"secretKeyRef": {"name": "older", "key": "a"}}}]}
    updates = plans.deployment("web", 3, image="app:2"), plans.database("db", image="app:2")
    file = manifest(tmp_path, secret, plans.deployment("new", container=uses_key), *updates)
    code, report = plan(real, capsys, "apply", "--server-side", "--force-conflicts", "-f", file, "--as", "ann")
    assert (code, harms_of(report)) == (2, {("downtime", "db"), ("no-endpoints", "db"), ("pending", "new")})
    assert counts_of(report) == {"db": {"restart": 1}, "new": {"pending": 1}, "web": {"start": 1, "restart": 2}}
    assert {"nodes", "persistentvolumes", "pods"} <= {each["resource"] for each in report["unread"]}


def test_compose_up_runs_in_the_order_of_its_dependencies(real, tmp_path):
    services = {
        "migrate": {"image": "app:1", "restart": "no"},
        "app": {"image": "app:1", "ports": ["8080:80"], "environment": {"A": "b"}},
    }
    services["app"]["depends_on"] = {"migrate": {"condition": "service_completed_successfully"}}
    write_files(tmp_path, {"compose.yaml": yaml_dump({"name": "blog", "services": services})})
    arguments = "compose", "-f", tmp_path / "compose.yaml", "up", "-d", "-o", "json"
    done = run(KNARR, "--kubeconfig", real.kubeconfig, "plan", *arguments, PATH=search_path())
    assert done.code == 0, done.out + done.err
    assert counts_of(json.loads(done.out)) == {"app": {"start": 1}, "migrate": {"start": 1}}


def test_compose_up_replaces_a_job_that_has_completed(tmp_path):
    def knarr(image, *arguments):
        job = {"image": image, "restart": "no", "annotations": {"knarr.dev/exit-code": "0"}}
        app = {"image": "app:1", "depends_on": {"migrate": {"condition": "service_completed_successfully"}}}
        write_files(tmp_path, {"compose.yaml": yaml_dump({"name": "blog", "services": {"migrate": job, "app": app}})})
        arguments = *arguments, "compose", "-f", tmp_path / "compose.yaml", "up", "-d"
        done = run(KNARR, "--kubeconfig", cluster.kubeconfig, *arguments, PATH=search_path())
        assert done.code == 0, done.out + done.err
        return done.out

    with Cluster() as cluster:
        cluster.add_nodes(1)
        knarr("app:1")
        assert "1 to start" in knarr("app:2", "plan")


def test_compose_up_is_refused_while_its_namespace_is_being_deleted(tmp_path):
    write_files(tmp_path, {"compose.yaml": yaml_dump({"name": "blog", "services": {"app": {"image": "app:1"}}})})
    with Cluster() as cluster:
        cluster.client.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "blog"}})
        metadata = {"name": "held", "namespace": "blog", "finalizers": ["example.com/hold"]}
        cluster.client.create(
            {
                "apiVersion": "v1",
                "kind": "PodTemplate",
                "metadata": metadata,
                "template": {"spec": {"containers": [{"name": "c", "image": "app:1"}]}},
            }
        )
        assert run(KNARR, "--kubeconfig", cluster.kubeconfig, "delete", "namespace/blog", "--wait=false").code == 0
        arguments = "plan", "compose", "-f", tmp_path / "compose.yaml", "up"
        done = run(KNARR, "--kubeconfig", cluster.kubeconfig, *arguments, PATH=search_path())
    assert done.code == 1
    assert "the namespace blog is being deleted" in done.err


def test_compose_up_does_harm_if_a_service_loses_sight_of_its_data(tmp_path):
    def knarr(mount, *arguments):
        services = {"db": {"image": "db:1", "scale": 0, "volumes": [mount]}}
        project = {"name": "blog", "services": services, "volumes": {"data": {}}}
        write_files(tmp_path, {"compose.yaml": yaml_dump(project)})
        variables = {"PATH": search_path(), "COMPOSE_FILE": str(tmp_path / "compose.yaml")}
        return run(KNARR, "--kubeconfig", cluster.kubeconfig, *arguments, **variables)

    with Cluster() as cluster:
        done = knarr("data:/data", "compose", "up", "--accept=not-read")  # No node can read the image.
        assert done.code == 0, done.err
        done = knarr("data:/dta", "plan", "compose", "up", "-o", "json")
    assert done.code == 2, done.out + done.err
    (harm,) = json.loads(done.out)["harms"]
    assert [harm[key] for key in ("type", "kind", "namespace", "name")] == ["data-hidden", "Deployment", "blog", "db"]
    assert harm["message"].endswith("What it writes to /data is not kept. The data is at /dta")


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ([], "name the change"),
        (["scale", "web"], 'cannot plan "scale"; name the change'),
        (["--bogus"], "unknown flag"),
        (["apply", "--dry-run=server", "-f", "x"], "a plan changes nothing anyway"),
        (["drain", "a", "-o", "yaml"], "json or text"),
        (["lose"], "name the node"),
        (["compose", "down"], "only `compose up`"),
    ],
)
def test_a_usage_error_does_not_look_like_harm(real, capsys, arguments, message):
    with pytest.raises(SystemExit) as stop:
        root(["--kubeconfig", str(real.kubeconfig), "plan", *arguments], prog_name="knarr")
    assert stop.value.code == 1
    assert message in capsys.readouterr().err


def test_others_cannot_use_the_copy_and_a_kill_leaves_nothing(real):
    children, folders = [], []

    def inspect_and_kill(rehearsal):
        process = children[0]._process
        files = [each.resolve() for each in Path(f"/proc/{process.pid}/fd").iterdir()]
        folder = next(parent for file in files for parent in file.parents if (parent / "admin.conf").exists())
        folders.append(folder)
        assert folder.stat().st_mode & 0o077 == 0
        assert all(PASSWORD.encode() not in each.read_bytes() for each in folder.rglob("*") if each.is_file())
        copy = load_kubeconfig(folder / "admin.conf")
        assert copy.ca != load_kubeconfig(real.kubeconfig).ca
        handler = urllib.request.HTTPSHandler(context=ssl.create_default_context(cadata=copy.ca.decode()))
        with pytest.raises(urllib.error.HTTPError, match=r"40[13]") as refusal:
            urllib.request.build_opener(urllib.request.ProxyHandler({}), handler).open(f"{copy.servers[0]}/api/v1/pods")
        refusal.value.close()
        process.kill()

    with pytest.raises(PlanError, match="the copy of the cluster ended"):
        rehearse(real.client._client.http, "default", "test", inspect_and_kill, on_child=children.append)
    eventually(lambda: not folders[0].exists())


def test_a_pending_pod_takes_the_room_that_a_recreate_rollout_frees():
    def web(image):
        container, recreate = whole_node | {"image": image}, {"strategy": {"type": "Recreate"}}
        return plans.deployment("web", container=container, spec=recreate, priorityClassName="first")

    whole_node = {"resources": {"requests": {"cpu": "1"}}}
    with Cluster() as cluster:
        cluster.add_nodes(1, cpu=1)
        first_in_queue = plans.core("PriorityClass", "first", value=10, preemptionPolicy="Never")
        cluster.client.create(first_in_queue | {"apiVersion": "scheduling.k8s.io/v1"})
        cluster.client.wait(cluster.client.apply(web("web:1")), timeout=DEADLINE_SECONDS)
        pod = {"containers": [{"name": "c", "image": "c:1"} | whole_node]}
        cluster.client.create(plans.core("Pod", "waiting", spec=pod))
        report = cluster.client.plan_apply(web("web:2")).to_dict()
    assert {("pending", "web"), ("downtime", "web")} <= harms_of(report)


def test_a_test_gets_a_copy_that_runs(real):
    with Cluster.copy_of(real.kubeconfig) as copy:
        assert copy.client.get("pod/db-0").metadata.uid == real.client.get("pod/db-0").metadata.uid
        assert copy.client.get("secret/login").data.keys() == {"password", "user"}
        assert copy.client.get("secret/login").data != real.client.get("secret/login").data
        assert copy.client.list("mutatingwebhookconfigurations") == []
        copy.client.apply(plans.deployment("banned", 2))
        copy.client.wait("deployment/banned", timeout=DEADLINE_SECONDS)
