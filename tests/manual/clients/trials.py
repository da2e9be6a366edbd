"""What is tried with each program. A trial returns the program's version, and its docstring goes into the manual."""

import json
import os
import re
import shutil
import sys
from collections.abc import Callable
from contextlib import ExitStack

from tests.manual.clients.environment import CACHE, HERE, IMAGE, PYTHON, Site, manifest, program, web
from tests.support.clusters import ROOT, run
from tests.support.polling import eventually

RBAC = "rbac.authorization.k8s.io/v1"


def _version(output: str) -> str:
    return re.findall(r"\d+\.\d+\.\d+", output)[0]


def _package_version(site: Site, name: str) -> str:
    return _version(site.run(PYTHON, "-c", f"from importlib.metadata import version; print(version({name!r}))"))


def helm(site: Site) -> str:
    """install, upgrade, rollback, a failed upgrade that is rolled back, test and uninstall of a chart with hooks, on
    hollow nodes"""
    site.run(sys.executable, ROOT / "tests/manual/helm/run.py", HELM=str(program("helm")))
    return _version(site.run(program("helm"), "version"))


def kr8s(site: Site) -> str:
    """create, patch, list, wait, logs, exec, the proxy of a Service, port-forward"""
    site.run(PYTHON, HERE / "with_kr8s.py")
    return _package_version(site, "kr8s")


def fabric8(site: Site) -> str:
    """server-side apply, an informer, logs, exec, upload and download, port-forward, leader election"""
    site.run("java", "-cp", f"{CACHE}/jars/*", HERE / "Fabric8.java")
    return _version(next(CACHE.glob("jars/kubernetes-client-api-*")).name)


def kopf(site: Site) -> str:
    """handlers for create, update and delete, a finalizer, an owned object; validating and mutating webhooks with
    kopf's own certificate"""
    cluster = site.cluster
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    names = {"kind": "Widget", "plural": "widgets"}
    spec = {"group": "example.com", "scope": "Namespaced", "names": names, "versions": versions}
    site.apply(manifest("apiextensions.k8s.io/v1", "CustomResourceDefinition", "widgets.example.com", spec=spec))
    cluster.ok("wait", "crd/widgets.example.com", "--for=condition=Established")

    def widget(size: int) -> dict[str, object]:
        return manifest("example.com/v1", "Widget", "one", spec={"size": size})

    def tried(size: int) -> str:
        done = cluster.kubectl("create", "--dry-run=server", "-ojson", "-f-", stdin=json.dumps(widget(size)))
        return done.out + done.err

    operator = (PYTHON, "-m", "kopf", "run", "--standalone", "--all-namespaces", HERE / "with_kopf.py")
    # kopf's certificate library cannot read an OpenSSL version such as Debian's 3.0.17, so it gets conda-forge's.
    libraries = str(program("redis-server").resolve().parents[1] / "lib")
    with site.running("kopf", *operator, ADDRESS=site.address, LD_LIBRARY_PATH=libraries) as log:
        eventually(lambda: "the size is negative" in tried(-1) and "blue" in tried(1), step=1)
        site.apply(widget(1))
        cluster.ok("wait", "widget/one", "--for=jsonpath={.status.created}=done", "--timeout=2m")
        assert cluster.json("get", "configmap", "one")["metadata"]["ownerReferences"][0]["kind"] == "Widget"
        site.apply(widget(2))
        cluster.ok("wait", "widget/one", "--for=jsonpath={.status.updated}=2", "--timeout=2m")
        cluster.ok("delete", "widget/one")
        assert "one is cleaned up" in log.read_text()
        cluster.ok("wait", "configmap/one", "--for=delete", "--timeout=2m")
    cluster.ok("delete", "validatingwebhookconfigurations,mutatingwebhookconfigurations", "widgets.example.com")
    return _package_version(site, "kopf")


def traefik(site: Site) -> str:
    """as a ServiceAccount with RBAC: routes an Ingress to pods, writes its status, follows a rollout, removes the
    route"""
    cluster = site.cluster
    read = {"verbs": ["get", "list", "watch"]}
    rules = [
        read | {"apiGroups": [""], "resources": ["configmaps", "namespaces", "nodes", "secrets", "services"]},
        read | {"apiGroups": ["discovery.k8s.io"], "resources": ["endpointslices"]},
        read | {"apiGroups": ["networking.k8s.io"], "resources": ["ingresses", "ingressclasses"]},
        {"verbs": ["update"], "apiGroups": ["networking.k8s.io"], "resources": ["ingresses/status"]},
    ]
    backend = {"service": {"name": "routed", "port": {"number": 80}}}
    route = {"host": "web.example", "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}}
    ingress = manifest("networking.k8s.io/v1", "Ingress", "routed", spec={"rules": [route]})
    site.apply(manifest(RBAC, "ClusterRole", "traefik", rules=rules), *web("routed"), ingress)

    def page() -> str:
        return run("curl", "-sm5", "--noproxy", "*", "-HHost: web.example", f"http://{cluster.address}:8000").out

    flags = ("--entrypoints.web.address=:8000", f"--providers.kubernetesingress.ingressendpoint.ip={cluster.address}")
    quiet = ("--global.checknewversion=false", "--log.level=INFO")
    kubeconfig = str(site.service_account("traefik", "traefik"))
    with site.running("traefik", *cluster.prefix, program("traefik"), *flags, *quiet, KUBECONFIG=kubeconfig):
        eventually(lambda: page() == "web\n", step=1)
        published = f"--for=jsonpath={{.status.loadBalancer.ingress[0].ip}}={cluster.address}"
        cluster.ok("wait", "ingress/routed", published, "--timeout=2m")
        cluster.ok("rollout", "restart", "deployment/routed")
        cluster.ok("rollout", "status", "deployment/routed")
        eventually(lambda: len(cluster.json("get", "pods", "-lapp=routed")["items"]) == 1, step=1)
        eventually(lambda: page() == "web\n", step=1)
        cluster.ok("delete", "ingress/routed")
        eventually(lambda: "404" in page(), step=1)
    return _version(site.run(program("traefik"), "version"))


def argocd(site: Site) -> str:
    """its controller and repository server, as processes: sync from Git with server-side apply, health, self-healing,
    pruning, cascading deletion"""
    cluster, repository = site.cluster, site.directory / "repository"

    def commit(*objects: dict[str, object]) -> None:
        (repository / "all.yaml").write_text("\n---\n".join(map(json.dumps, objects)))
        site.run("git", "-C", repository, "add", ".")
        site.run("git", "-C", repository, "-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "-mx")

    def wait(resource: str, condition: str, namespace: str = "default") -> None:
        eventually(
            lambda: cluster.ok("wait", "-n", namespace, resource, f"--for={condition}", "--timeout=20s") or True, 300, 1
        )

    site.run("git", "init", "-b", "main", repository)
    commit(*web("synced"), manifest("v1", "ConfigMap", "pruned"))
    cluster.ok("create", "namespace", "argocd")
    for name in ("application", "appproject"):
        cluster.ok("apply", "--server-side", "-f", str(CACHE / "argocd-crds" / f"{name}-crd.yaml"))
    cluster.ok("wait", "crd/applications.argoproj.io", "crd/appprojects.argoproj.io", "--for=condition=Established")
    destination = {"server": "https://kubernetes.default.svc", "namespace": "default"}
    application = {
        "project": "default",
        "source": {"repoURL": f"file://{repository}", "path": ".", "targetRevision": "main"},
        "destination": destination,
        "syncPolicy": {"automated": {"prune": True, "selfHeal": True}, "syncOptions": ["ServerSideApply=true"]},
    }
    own = {"labels": {"app.kubernetes.io/part-of": "argocd"}}
    cascading = {"finalizers": ["resources-finalizer.argocd.argoproj.io"]}
    site.apply(
        manifest("v1", "ConfigMap", "argocd-cm", metadata=own),
        manifest("v1", "Secret", "argocd-secret", metadata=own, stringData={"server.secretkey": os.urandom(8).hex()}),
        manifest(
            "argoproj.io/v1alpha1", "AppProject", "default", spec={"sourceRepos": ["*"], "destinations": [destination]}
        ),
        manifest("argoproj.io/v1alpha1", "Application", "shop", metadata=cascading, spec=application),
        namespace="argocd",
    )
    environment = {
        "KUBECONFIG": str(site.service_account("argocd", "cluster-admin", "argocd")),
        "ARGOCD_FAKE_IN_CLUSTER": "true",
        "ARGOCD_GPG_ENABLED": "false",
        "TMPDIR": str(site.directory),
    }
    servers = {
        "argocd-repo-server": ["--address=127.0.0.1", "--metrics-address=127.0.0.1"],
        "argocd-application-controller": ["--repo-server=127.0.0.1:8081"],
    }
    with ExitStack() as stack:
        stack.enter_context(site.running("redis", program("redis-server"), "--bind", "127.0.0.1", "--save", ""))
        for name, flags in servers.items():
            command = (program("argocd"), "--redis=127.0.0.1:6379", *flags)
            stack.enter_context(site.running(name, *command, ARGOCD_BINARY_NAME=name, **environment))
        wait("deployment/synced", "condition=Available")
        wait("application/shop", "jsonpath={.status.sync.status}=Synced", "argocd")
        wait("application/shop", "jsonpath={.status.health.status}=Healthy", "argocd")
        cluster.ok("delete", "service/synced")
        wait("service/synced", "create")
        commit(*web("synced", replicas=2))
        cluster.ok("annotate", "-n", "argocd", "application/shop", "argocd.argoproj.io/refresh=hard")
        wait("deployment/synced", "jsonpath={.status.readyReplicas}=2")
        wait("configmap/pruned", "delete")
        cluster.ok("delete", "-n", "argocd", "application/shop")
        assert "NotFound" in cluster.fails("get", "deployment/synced")
    return _version(site.run(program("argocd"), "version", "--client"))


def kubelet(site: Site) -> str:
    """joins with a bootstrap token and [the usual bindings](../operating/certificates.md#kubelets), gets both
    certificates, runs a pod with a Secret; logs, exec"""
    cluster, (namespace, address) = site.cluster, site.spare
    token = {"token-id": "abcdef", "token-secret": os.urandom(8).hex(), "usage-bootstrap-authentication": "true"}
    secret = manifest("v1", "Secret", "bootstrap-token-abcdef", type="bootstrap.kubernetes.io/token", stringData=token)
    site.apply(secret, namespace="kube-system")
    for name, role in (
        ("request", "system:node-bootstrapper"),
        ("approve", "system:certificates.k8s.io:certificatesigningrequests:nodeclient"),
    ):
        cluster.ok("create", "clusterrolebinding", name, f"--clusterrole={role}", "--group=system:bootstrappers")
    site.kubeconfig("bootstrap.conf", f"abcdef.{token['token-secret']}")
    shutil.copy(cluster.data_dir / "pki" / "ca.crt", site.directory)

    def serving_requests() -> list[str]:
        requests = cluster.json("get", "csr", "--field-selector=spec.signerName=kubernetes.io/kubelet-serving")
        return [each["metadata"]["name"] for each in requests["items"]]

    variable = {"name": "WORD", "valueFrom": {"secretKeyRef": {"name": "word", "key": "word"}}}
    container = {"name": "c", "image": IMAGE, "command": ["sh", "-c", "echo $WORD; exec sleep 600"], "env": [variable]}
    spec = {"nodeSelector": {"kubernetes.io/hostname": "stock"}, "containers": [container]}
    isolated = (
        "nsenter",
        f"--net=/run/netns/{namespace}",
        "unshare",
        "--mount",
        "--pid",
        "--kill-child",
        "--mount-proc",
    )
    node = (
        sys.executable,
        "-m",
        "tests.manual.clients.stock_node",
        site.directory,
        address,
        program("kubelet").resolve(),
    )
    with site.running("kubelet", *isolated, *node):
        # As in Kubernetes, an administrator approves a serving certificate.
        cluster.ok("certificate", "approve", *eventually(serving_requests, step=1))
        site.apply(
            manifest("v1", "Secret", "word", stringData={"word": "hello"}),
            manifest("v1", "Pod", "on-stock", spec=spec | {"terminationGracePeriodSeconds": 1}),
        )
        try:
            cluster.ok("wait", "pod/on-stock", "--for=condition=Ready", "--timeout=2m")
            eventually(lambda: cluster.ok("logs", "on-stock") == "hello\n", step=1)
            assert cluster.ok("exec", "on-stock", "--", "hostname") == "on-stock\n"
        finally:
            cluster.ok("delete", "pod/on-stock")
    cluster.ok("delete", "node/stock")
    return _version(site.run(program("kubelet"), "--version"))


#: By the program's name in the manual.
TRIALS: dict[str, Callable[[Site], str]] = {
    "Helm": helm,
    "kr8s (Python)": kr8s,
    "fabric8 (Java)": fabric8,
    "kopf": kopf,
    "Traefik": traefik,
    "Argo CD": argocd,
    "kubelet": kubelet,
}
