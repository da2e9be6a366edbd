"""Goal: a namespace of `knarr tenant` accepts ordinary work and nothing that harms others, and the command calls no
other namespace safe. Method: the command in this process, against a control plane without nodes. Each test that changes
a tenant has its own."""

import functools
import json
from dataclasses import replace

import pytest
from click.testing import CliRunner
from knarr import Cluster
from knarr.admission import configured_plugins
from knarr.cli.plan_commands import run as plan_command
from knarr.cli.root import root
from knarr.client import HttpClient, load_kubeconfig, resources
from knarr.client.discovery import discover
from knarr.client.errors import ApiError
from knarr.client.history import read_changes
from knarr.client.impersonation import with_impersonation
from knarr.client.protocol import Resource
from knarr.client.wire import Blocking, finish
from knarr.cluster.refusal import Refusal
from knarr.tenants import install, objects
from knarr.tenants.settings import HOSTS, NAME

from tests.support import doc_examples as manual
from tests.support import plans
from tests.support.polling import eventually

GATEWAY_API = "gateway.networking.k8s.io"
CLASSES = {"urgent": {"value": 1000}, "spare": {"value": -1}, "plain": {"value": 0}}


class Api:
    """Requests to the cluster as its administrator, or as a user."""

    def __init__(self, kubeconfig, user=""):
        connection = load_kubeconfig(kubeconfig)
        headers = with_impersonation(connection.headers, user, "", (), {})
        self.client = HttpClient(replace(connection, headers=headers), wire=Blocking())

    def create(self, resource, namespace, name, **content):
        return finish(self.client.create(resource, {"metadata": {"name": name}, **content}, namespace))

    def get(self, resource, name, namespace=""):
        return finish(self.client.get(resource, name, namespace))

    def refusal(self, resource, namespace, **content):
        """The server's reason not to create an object, or ""."""
        body = {"metadata": {"name": "trial"}, **content}
        try:
            finish(self.client.call("POST", resource.path(namespace), {"dryRun": "All"}, body))
        except ApiError as error:
            return error.message
        return ""

    def may(self, user, namespace, verb, group, resource):
        plural, _, subresource = resource.partition("/")
        wanted = {"namespace": namespace, "verb": verb, "group": group, "resource": plural, "subresource": subresource}
        spec = {"user": user, "groups": ["system:authenticated"], "resourceAttributes": wanted}
        return finish(self.client.create(resources.SUBJECT_ACCESS_REVIEWS, {"spec": spec}))["status"]["allowed"]


def tenant(cluster, *arguments):
    done = CliRunner().invoke(
        root, ["tenant", *arguments, f"--kubeconfig={cluster.kubeconfig}"], catch_exceptions=False
    )
    assert done.exit_code == 0, done.output
    return done.output


def refusal_of(cluster, *arguments):
    with pytest.raises(Refusal) as raised:
        tenant(cluster, *arguments)
    return raised.value.message


def pod(container=None, **spec):
    return {"containers": [{"name": "app", "image": "web", **(container or {})}], **spec}


def anti_affinity(**term):
    terms = [{"topologyKey": "kubernetes.io/hostname", "labelSelector": {}, **term}]
    return pod(affinity={"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}})


def claim(storage_class, size="1Gi"):
    return {
        "storageClassName": storage_class,
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": size}},
    }


@pytest.fixture(scope="module")
def admin(knarr_cluster):
    api = Api(knarr_cluster.kubeconfig)
    for name, content in CLASSES.items():
        api.create(resources.PRIORITY_CLASSES, "", name, **content)
    api.create(resources.STORAGE_CLASSES, "", "scratch", provisioner="knarr.dev/local-path")
    aggregated = functools.partial(api.get, resources.CLUSTER_ROLES, "admin")
    eventually(
        lambda: (
            {"roles", "pods/exec", "pods/log"} <= {r for e in aggregated().get("rules") or () for r in e["resources"]}
        )
    )
    yield api
    api.client.transport.close()


@pytest.fixture(scope="module")
def alice(knarr_cluster, admin):
    tenant(knarr_cluster, "safe", "--user=alice", "--host=safe.test")
    api = Api(knarr_cluster.kubeconfig, "alice")
    yield api
    api.client.transport.close()


def existing_namespace(admin, name):
    admin.create(resources.NAMESPACES, "", name)
    eventually(lambda: not admin.refusal(resources.PODS, name, spec=pod()))


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        (pod(), None),
        (pod({"resources": {"requests": {"cpu": "1", "memory": "256Mi"}}}), None),
        (pod({"resources": {"limits": {"memory": "2Gi"}}}), None),
        (pod(priorityClassName="spare"), None),
        (pod(priorityClassName="plain"), None),
        (pod(tolerations=[{"key": "node.kubernetes.io/unschedulable", "operator": "Exists"}]), None),
        (anti_affinity(), None),
        (anti_affinity(namespaces=["safe"]), None),
        (pod(priorityClassName="system-node-critical"), "PriorityClass above 0"),
        (pod(priorityClassName="urgent"), "PriorityClass above 0"),
        (pod(nodeName="master"), "nodeName"),
        (pod(tolerations=[{"operator": "Exists"}]), "may not tolerate"),
        (pod(tolerations=[{"key": "node-role.kubernetes.io/control-plane", "operator": "Exists"}]), "may not tolerate"),
        (anti_affinity(namespaceSelector={}), "anti-affinity"),
        (anti_affinity(namespaces=["default"]), "anti-affinity"),
        (pod(hostNetwork=True), "PodSecurity"),
        (pod({"resources": {"requests": {"cpu": "3"}}}), "exceeded quota"),
        (pod({"resources": {"limits": {"memory": "5Gi"}}}), "exceeded quota"),
        (pod({"resources": {"limits": {"ephemeral-storage": "11Gi"}}}), "exceeded quota"),
        (pod({"resources": {"limits": {"memory": "0"}}}), "minimum memory"),
        (pod(resources={"limits": {"memory": "0"}}), "is invalid"),
    ],
)
def test_only_harmless_pods_are_accepted(alice, spec, expected):
    refusal = alice.refusal(resources.PODS, "safe", spec=spec)
    assert expected in refusal if expected else not refusal


@pytest.mark.parametrize(
    ("resource", "spec", "expected"),
    [
        (resources.SERVICES, {"ports": [{"port": 80}]}, None),
        (resources.SERVICES, {"ports": [{"port": 80}], "type": "NodePort"}, "services.nodeports"),
        (resources.SERVICES, {"ports": [{"port": 80}], "type": "LoadBalancer"}, "services.loadbalancers"),
        (resources.PERSISTENT_VOLUME_CLAIMS, claim("nfs"), None),
        (resources.PERSISTENT_VOLUME_CLAIMS, claim("nfs", "11Gi"), "requests.storage"),
        (resources.PERSISTENT_VOLUME_CLAIMS, claim("local-path"), "--local-volumes"),
        (resources.PERSISTENT_VOLUME_CLAIMS, claim("scratch"), "--local-volumes"),
        (resources.INGRESSES, {"rules": [{"host": "safe.test"}]}, None),
        (resources.INGRESSES, {"rules": [{"host": "other.test"}]}, "other.test"),
    ],
)
def test_ports_claims_and_hosts_must_be_granted(alice, resource, spec, expected):
    refusal = alice.refusal(resource, "safe", spec=spec)
    assert expected in refusal if expected else not refusal


def test_a_later_class_of_local_volumes_is_refused_too(admin, alice):
    claims = resources.PERSISTENT_VOLUME_CLAIMS
    alice.create(claims, "safe", "earlier", spec=claim("later"))
    admin.create(resources.STORAGE_CLASSES, "", "later", provisioner="knarr.dev/local-path")
    eventually(lambda: "--local-volumes" in alice.refusal(claims, "safe", spec=claim("later")))
    annotated = {"name": "trial", "annotations": {"volume.beta.kubernetes.io/storage-class": "later"}}
    assert "--local-volumes" in alice.refusal(claims, "safe", metadata=annotated, spec=claim(None))
    finish(alice.client.patch(claims, "earlier", {"metadata": {"labels": {"a": "b"}}}, "safe"))
    finish(alice.client.delete(claims, "earlier", "safe"))


@pytest.mark.parametrize(("flags", "warns"), [((), False), (("--user=ann",), True), (("--group=all",), True)])
def test_manifests_that_give_access_come_with_a_warning(flags, warns):
    done = CliRunner().invoke(root, ["tenant", "lab", "-o", "yaml", *flags], catch_exceptions=False)
    assert ("`knarr tenant lab`" in done.stderr) == warns and "warning" not in done.stdout


def test_a_pod_cannot_gain_a_toleration_later(alice):
    alice.create(resources.PODS, "safe", "later", spec=pod())
    finish(alice.client.patch(resources.PODS, "later", {"metadata": {"labels": {"a": "b"}}}, "safe"))
    patch = [{"op": "add", "path": "/spec/tolerations/-", "value": {"operator": "Exists"}}]
    with pytest.raises(ApiError, match="may not tolerate"):
        finish(alice.client.patch(resources.PODS, "later", patch, "safe", type="json"))


def test_the_role_changes_no_guard_and_no_status(admin, alice):
    guards = [("", each) for each in ("namespaces", "resourcequotas", "limitranges", "endpoints", "pods/binding")]
    guards += [("discovery.k8s.io", "endpointslices")]
    shared = ("gateways", "listenersets", "grpcroutes", "tlsroutes", "tcproutes", "referencegrants")
    guards += [(GATEWAY_API, each) for each in shared]
    routes = [(GATEWAY_API, "httproutes")]
    own = [*routes, ("", "pods"), ("", "services"), ("", "persistentvolumeclaims"), ("networking.k8s.io", "ingresses")]
    statuses = [(group, f"{plural}/status") for group, plural in own]
    for verb in ("create", "update", "patch", "delete"):
        assert [each for each in own + guards + statuses if admin.may("alice", "safe", verb, *each)] == own
    assert not admin.may("alice", "default", "get", "", "pods")


def test_only_an_administrator_changes_which_pods_a_tenant_reaches(knarr_cluster, admin, alice):
    policies = resources.NETWORK_POLICIES
    alice.create(policies, "safe", "own", spec={"podSelector": {}, "egress": [{}]})
    finish(alice.client.delete(policies, "own", "safe"))
    for request in (
        lambda: alice.client.patch(policies, NAME, {"spec": {"egress": [{}]}}, "safe"),
        lambda: alice.client.delete(policies, NAME, "safe"),
        lambda: alice.client.call("DELETE", policies.path("safe")),
    ):
        with pytest.raises(ApiError, match="only an administrator"):
            finish(request())
    assert "the pods of shared" in tenant(knarr_cluster, "safe", "--reach=shared")
    assert "shared" in str(admin.get(policies, NAME, "safe")["spec"])
    tenant(knarr_cluster, "safe", "--reach=none")
    assert "shared" not in str(admin.get(policies, NAME, "safe")["spec"])


def test_a_tenant_can_plan_a_tls_route_and_a_larger_claim(knarr_cluster, admin, alice, tmp_path, capsys):
    admin.create(resources.STORAGE_CLASSES, "", "growing", provisioner="example.com/disk", allowVolumeExpansion=True)
    claims = resources.PERSISTENT_VOLUME_CLAIMS
    alice.create(claims, "safe", "data", spec=claim("growing"))
    reserved = {"claimRef": {"namespace": "safe", "name": "data"}, "hostPath": {"path": "/data"}}
    disk = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "growing"}
    admin.create(resources.PERSISTENT_VOLUMES, "", "data", spec=disk | reserved)
    eventually(lambda: alice.get(claims, "data", "safe")["status"]["phase"] == "Bound")
    grown = plans.core("PersistentVolumeClaim", "data", spec=claim("growing", "2Gi"))
    (tmp_path / "claim.yaml").write_text(json.dumps(grown))
    script = """
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out crt -subj /CN=safe.test
    knarr create secret tls site -n safe --cert crt --key key
    knarr create ingress site -n safe --rule 'safe.test/*=web:80,tls=site' --dry-run=client -o yaml >route.yaml
    """
    assert manual.shell(script, tmp_path, KUBECONFIG=knarr_cluster.kubeconfig).code == 0
    plan_command(["apply", "-n", "safe", "--as=alice", "-f", str(tmp_path), f"--kubeconfig={knarr_cluster.kubeconfig}"])
    output = capsys.readouterr()
    assert "create Ingress safe/site" in output.out, output
    assert "update PersistentVolumeClaim safe/data" in output.out and "rejects" not in output.out


def test_the_role_cannot_grant_itself_more(alice):
    rules = [{"apiGroups": [""], "resources": ["resourcequotas"], "verbs": ["delete"]}]
    assert "not currently held" in alice.refusal(resources.ROLES, "safe", rules=rules)
    role = {"apiGroup": objects.RBAC, "kind": "ClusterRole", "name": "cluster-admin"}
    assert "not currently held" in alice.refusal(resources.ROLE_BINDINGS, "safe", roleRef=role)


def test_a_repetition_changes_only_what_is_given(knarr_cluster, admin):
    tenant(knarr_cluster, "again", "--user=ann", "--host=again.test", "--memory=1Gi")
    admin.create(resources.PODS, "again", "web", spec=pod())
    output = tenant(knarr_cluster, "again", "--user=bob", "--ports=1", "--local-volumes")
    assert "again.test" in output and "1Gi of memory" in output
    assert [admin.may(user, "again", "get", "", "pods") for user in ("ann", "bob")] == [False, True]
    assert not admin.refusal(resources.PERSISTENT_VOLUME_CLAIMS, "again", spec=claim("local-path"))
    admin.create(resources.SERVICES, "again", "web", spec={"ports": [{"port": 80}], "type": "LoadBalancer"})
    tenant(knarr_cluster, "again", "--host=none", "--pods=1")  # The quota is full, but not exceeded.
    assert admin.get(resources.NAMESPACES, "again")["metadata"]["annotations"][HOSTS] == ""

    assert "uses 1 of services.loadbalancers" in refusal_of(knarr_cluster, "again", "--ports=0", "--user=cid")
    assert [admin.may(user, "again", "get", "", "pods") for user in ("bob", "cid")] == [False, False]


def test_a_binding_that_the_tenant_replaced_is_restored(knarr_cluster, admin):
    existing_namespace(admin, "swapped")
    role = {"apiGroup": objects.RBAC, "kind": "ClusterRole", "name": "edit"}
    admin.create(resources.ROLE_BINDINGS, "swapped", NAME, roleRef=role, subjects=[{"kind": "User", "name": "ann"}])
    tenant(knarr_cluster, "swapped", "--user=bob")
    assert [admin.may(user, "swapped", "get", "", "pods") for user in ("ann", "bob")] == [False, True]


def test_an_unsafe_namespace_is_not_handed_over_until_it_is_fixed(knarr_cluster, admin):
    existing_namespace(admin, "old")
    account = {"kind": "ServiceAccount", "name": "default", "namespace": "old"}
    view = {"apiGroup": objects.RBAC, "kind": "ClusterRole", "name": "view"}
    faults = {
        "catch-all": (resources.INGRESSES, {"spec": {"rules": [{}]}}),
        "takes-ip": (resources.SERVICES, {"spec": {"ports": [{"port": 80}], "externalIPs": ["192.0.2.1"]}}),
        "foreign-tls": (
            resources.INGRESSES,
            {"spec": {"rules": [{"host": "old.test"}], "tls": [{"secretName": "tls"}]}},
        ),
        "on-host": (resources.PODS, {"spec": pod(hostPID=True)}),
        "critical": (resources.PODS, {"spec": pod(priorityClassName="system-node-critical")}),
        "reads-all": (resources.CLUSTER_ROLE_BINDINGS, {"roleRef": view, "subjects": [account]}),
    }
    for name, (resource, content) in faults.items():
        admin.create(resource, "old", name, **content)
    admin.create(resources.SECRETS, "old", "tls", stringData={"tls.crt": "no certificate"})
    admin.create(resources.PODS, "old", "fine", spec=pod(nodeName="node-1"))
    admin.create(resources.SERVICES, "old", "fine", spec={"ports": [{"port": 80}]})
    admin.create(resources.SERVICES, "old", "headless", spec={"clusterIP": "None"})
    admin.create(resources.INGRESSES, "old", "fine", spec={"rules": [{"host": "old.test"}]})

    for _ in range(2):  # Pod Security itself warns only the first time.
        problems = refusal_of(knarr_cluster, "old", "--user=ann", "--host=old.test").splitlines()[1:]
        assert sorted(name for line in problems for name in faults if name in line.partition(":")[0]) == sorted(faults)
        assert len(problems) == len(faults) and not admin.may("ann", "old", "get", "", "pods")
    for name, (resource, _) in faults.items():
        finish(admin.client.delete(resource, name, "old", grace_period=0))
    tenant(knarr_cluster, "old", "--user=ann", "--host=old.test")
    assert admin.may("ann", "old", "get", "", "pods")


def test_a_namespace_with_admin_access_to_devices_is_not_handed_over(knarr_cluster, admin):
    label = "resource.kubernetes.io/admin-access"
    existing_namespace(admin, "gpus")
    finish(admin.client.patch(resources.NAMESPACES, "gpus", {"metadata": {"labels": {label: "true"}}}))
    assert f"its label {label}" in refusal_of(knarr_cluster, "gpus", "--user=ann")
    request = {"name": "all", "exactly": {"deviceClassName": "gpu", "adminAccess": True}}
    admin.create(resources.RESOURCE_CLAIMS, "gpus", "monitor", spec={"devices": {"requests": [request]}})
    finish(admin.client.patch(resources.NAMESPACES, "gpus", {"metadata": {"labels": {label: None}}}))
    assert '"monitor" is invalid' in refusal_of(knarr_cluster, "gpus", "--user=ann")


def test_a_namespace_that_is_refused_is_left_without_guards(knarr_cluster, admin):
    existing_namespace(admin, "mistaken")
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    before = finish(admin.client.patch(resources.NAMESPACES, "mistaken", {"metadata": {"labels": labels}}))["metadata"]
    admin.create(resources.INGRESSES, "mistaken", "shop", spec={"rules": [{"host": "mistaken.test"}]})
    assert "mistaken.test" in refusal_of(knarr_cluster, "mistaken", "--user=bob")
    after = admin.get(resources.NAMESPACES, "mistaken")["metadata"]
    assert (after["labels"], after.get("annotations")) == (before["labels"], None)
    for resource in (resources.RESOURCE_QUOTAS, resources.LIMIT_RANGES, resources.ROLES, resources.NETWORK_POLICIES):
        assert not finish(admin.client.list(resource, "mistaken"))["items"]
    with pytest.raises(ApiError, match="not found"):
        admin.get(resources.VALIDATING_ADMISSION_POLICIES, f"{NAME}-mistaken")


def test_a_host_of_another_namespace_is_refused_before_any_change(knarr_cluster, admin, alice):
    admin.create(resources.INGRESSES, "default", "blog", spec={"rules": [{"host": "www.blog.test"}]})
    assert "Ingress default/blog" in refusal_of(knarr_cluster, "late", "--host=*.blog.test")
    assert "of the namespace safe" in refusal_of(knarr_cluster, "late", "--host=safe.test")
    with pytest.raises(ApiError, match="not found"):
        admin.get(resources.NAMESPACES, "late")


def test_the_routes_of_the_gateway_api_are_checked_too(knarr_cluster, admin):
    routes = Resource(GATEWAY_API, "v1", "httproutes", "HTTPRoute")
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    definition = {
        "group": routes.group,
        "scope": "Namespaced",
        "names": {"plural": routes.plural, "kind": routes.kind},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    metadata = {"name": routes.group_resource, "annotations": {"api-approved.kubernetes.io": "unapproved"}}
    finish(admin.client.create(resources.CUSTOM_RESOURCE_DEFINITIONS, {"metadata": metadata, "spec": definition}))
    eventually(lambda: routes in [each.resource for each in finish(discover(admin.client))[0]])
    existing_namespace(admin, "routed")
    spec = {"hostnames": ["routed.test"], "parentRefs": [{"name": "shared", "namespace": "default"}]}
    admin.create(routes, "routed", "web", apiVersion=routes.api_version, kind=routes.kind, spec=spec)
    assert "HTTPRoute routed/web" in refusal_of(knarr_cluster, "rival", "--host=routed.test")
    assert "routed.test" in refusal_of(knarr_cluster, "routed")
    tenant(knarr_cluster, "routed", "--host=routed.test")


def test_a_server_that_ignores_the_annotation_is_refused(knarr_cluster, admin, monkeypatch):
    monkeypatch.setattr(install, "HOSTS", "example.com/ignored")
    existing_namespace(admin, "unguarded")
    assert "does not enforce" in refusal_of(knarr_cluster, "unguarded", "--user=ann")
    assert not admin.get(resources.NAMESPACES, "unguarded")["metadata"].get("annotations")
    assert not admin.may("ann", "unguarded", "get", "", "pods")


def test_a_guard_that_is_not_in_force_is_reported(knarr_cluster, monkeypatch):
    monkeypatch.setattr(objects, "policies", lambda _: [])
    assert "does not enforce the policy for pods" in refusal_of(knarr_cluster, "lax")


def test_a_runtime_class_that_is_exempt_from_pod_security_is_reported(monkeypatch):
    plugins = configured_plugins({"PodSecurity": {"exemptions": {"runtimeClasses": ["sandbox"]}}})
    monkeypatch.setattr("knarr.apiserver.server.configured_plugins", lambda _: plugins)
    with Cluster() as cluster:
        for name in ("ordinary", "sandbox"):
            runtime_class = plans.core("RuntimeClass", name, handler=name)
            cluster.client.create(runtime_class | {"apiVersion": resources.RUNTIME_CLASSES.api_version})
        assert "the RuntimeClass sandbox, which is exempt" in refusal_of(cluster, "lax")


def test_the_default_priority_class_is_allowed(admin, alice):
    admin.create(resources.PRIORITY_CLASSES, "", "usual", value=10, globalDefault=True)
    try:
        assert not alice.refusal(resources.PODS, "safe", spec=pod())
    finally:
        finish(admin.client.delete(resources.PRIORITY_CLASSES, "usual"))


def test_the_policy_is_deleted_with_its_namespace(knarr_cluster, admin):
    tenant(knarr_cluster, "brief")
    finish(admin.client.delete(resources.NAMESPACES, "brief"))
    for resource in (resources.VALIDATING_ADMISSION_POLICIES, resources.VALIDATING_ADMISSION_POLICY_BINDINGS):
        request = functools.partial(admin.client.list, resource, field_selector=f"metadata.name={NAME}-brief")
        eventually(lambda request=request: not finish(request())["items"])


def test_the_commands_of_the_manual_work(knarr_cluster, admin, tmp_path):
    script = "".join(manual.blocks("tenants.md", "sh")) + "knarr apply -f lab.yaml"
    server = admin.client.connection.servers[0]
    done = manual.shell(script, tmp_path, KUBECONFIG=knarr_cluster.kubeconfig, SERVER=server)
    assert done.code == 0 and "limits.memory" in done.out, done
    assert "the group students" in tenant(knarr_cluster, "lab")


@pytest.mark.parametrize("name", ["safe", "safe.claims", "safe.network", "safe.volumes"])
def test_the_policy_has_no_type_errors(admin, alice, name):
    policy = functools.partial(admin.get, resources.VALIDATING_ADMISSION_POLICIES, f"{NAME}-{name}")
    eventually(lambda: policy().get("status", {}).get("observedGeneration"))
    assert not policy()["status"].get("typeChecking")


def test_a_tenant_cannot_free_a_device_that_its_pod_still_uses(admin, alice):
    def patch(api, body, **options):
        return finish(api.client.patch(resources.RESOURCE_CLAIMS, "used", body, "safe", **options))

    alice.create(resources.RESOURCE_CLAIMS, "safe", "used", spec={})
    patch(admin, {"metadata": {"finalizers": ["resource.kubernetes.io/delete-protection"]}})
    patch(admin, {"status": {"allocation": {}}}, subresource="status")
    patch(alice, {"metadata": {"labels": {"a": "b"}}})
    with pytest.raises(ApiError, match="keeps its finalizer"):
        patch(alice, {"metadata": {"finalizers": None}})
    patch(admin, {"status": {"allocation": None}}, subresource="status")
    assert "finalizers" not in patch(alice, {"metadata": {"finalizers": None}})["metadata"]


def test_the_history_opens_when_access_is_given_and_not_at_a_refused_attempt(knarr_cluster, admin):
    tenant(knarr_cluster, "past", "--user=alice")
    admin.create(resources.SECRETS, "past", "alices")
    subjects = [{"kind": "User", "name": "bob"}]
    role = {"kind": "ClusterRole", "name": "cluster-admin"}
    admin.create(resources.ROLE_BINDINGS, "past", "excess", roleRef=role, subjects=subjects)
    assert "is not safe" in refusal_of(knarr_cluster, "past", "--user=alice", "--user=bob")
    finish(admin.client.delete(resources.SECRETS, "alices", "past"))
    finish(admin.client.delete(resources.ROLE_BINDINGS, "excess", "past"))
    tenant(knarr_cluster, "past", "--user=alice", "--user=bob")
    admin.create(resources.SECRETS, "past", "common")
    tenant(knarr_cluster, "past", "--pods=30")

    def seen(user):
        client = Api(knarr_cluster.kubeconfig, user).client
        try:
            return [each.name for each in finish(read_changes(client, resource="secrets", namespace="past"))]
        finally:
            client.transport.close()

    assert (seen("alice"), seen("bob")) == (["common", "alices", "alices"], ["common"])
    assert not admin.may("bob", "past", "patch", "", "namespaces")
