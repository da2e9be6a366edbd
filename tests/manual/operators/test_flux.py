"""Goal: Flux's kustomize-controller applies, repairs and prunes on knarr, and an undo brings back what its finalizer
has pruned, with the files of a claim. Method: the test plays source-controller. It serves each revision as an archive,
and names that in the status of a GitRepository."""

import hashlib
import io
import itertools
import json
import tarfile
import threading
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from knarr.kits.oci import add_file

from tests.manual.operators.images import program_image, programs, source
from tests.manual.operators.site import ACCIDENTS, Site, new_site, wait

HOME, CONTROLLER, PORT = "flux-system", "kustomize-controller", 8000
OBJECTS = """
apiVersion: source.toolkit.fluxcd.io/v1
kind: GitRepository
metadata: {name: web}
spec: {url: "https://git.test/web", interval: 1h}
---
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata: {name: web}
spec: {sourceRef: {kind: GitRepository, name: web}, interval: 1h, retryInterval: 5s, prune: true, wait: true}
"""
APPLICATION = """
apiVersion: v1
kind: Namespace
metadata: {name: TARGET}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: TARGET}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: TARGET}
spec:
  replicas: 1
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
      containers:
        - name: web
          image: knarr.dev/busybox:1
          command: [sleep, "86400"]
          volumeMounts: [{name: data, mountPath: /data}]
"""
SETTINGS = """
apiVersion: v1
kind: ConfigMap
metadata: {name: settings, namespace: TARGET}
"""
NUMBERS = itertools.count(1)


@dataclass
class Application:
    """namespace: that of the Kustomization, which creates the namespace `target`."""

    site: Site
    namespace: str

    @property
    def target(self) -> str:
        return f"{self.namespace}-web"

    @property
    def kustomizations(self) -> str:
        return f"/apis/kustomize.toolkit.fluxcd.io/v1/namespaces/{self.namespace}/kustomizations"

    def status(self) -> dict[str, Any]:
        return dict(self.site.get(f"{self.kustomizations}/web")["status"])

    def is_ready(self) -> bool:
        return any((each["type"], each["status"]) == ("Ready", "True") for each in self.status()["conditions"])

    def publish(self, manifest: str) -> None:
        """Make this the next revision, and wait until it is applied."""
        content = io.BytesIO()
        with tarfile.open(fileobj=content, mode="w:gz") as tar:
            add_file(tar, "web.yaml", manifest.replace("TARGET", self.target).encode(), 0o644)
        digest = hashlib.sha256(content.getvalue()).hexdigest()
        (self.site.directory / "artifacts" / digest).write_bytes(content.getvalue())
        artifact = {
            "path": digest,
            "url": f"http://{self.site.gateway}:{PORT}/{digest}",
            "digest": f"sha256:{digest}",
            "revision": f"main@sha1:{digest[:40]}",
            "lastUpdateTime": datetime.now(UTC).isoformat(),
        }
        patch = json.dumps({"status": {"artifact": artifact}})
        flags = ("-n", self.namespace, "--subresource=status", "--type=merge")
        self.site.host.ok("patch", "gitrepository/web", *flags, "-p", patch)
        wait(lambda: self.status().get("lastAppliedRevision") == artifact["revision"] and self.is_ready())

    def reconcile(self) -> None:
        """Like `flux reconcile`."""
        request = uuid.uuid4().hex
        annotation = f"reconcile.fluxcd.io/requestedAt={request}"
        self.site.host.ok("annotate", "--overwrite", "kustomization/web", "-n", self.namespace, annotation)
        wait(lambda: self.status().get("lastHandledReconcileAt") == request and self.is_ready())

    def shell(self, script: str) -> str:
        return self.site.shell(self.target, "deployment/web", script)


def operator_manifest(site: Site) -> str:
    """The controller's own kustomizations, with the definitions of the sources."""
    folder = site.directory / "kustomization"
    folder.mkdir()
    (folder / "namespace.yaml").write_text(f"apiVersion: v1\nkind: Namespace\nmetadata: {{name: {HOME}}}\n")
    (folder / "sources").symlink_to(source("source-controller") / "config" / "crd")
    for part in ("crd", "rbac", "manager"):
        (folder / part).symlink_to(source(CONTROLLER) / "config" / part)
    resources = sorted(each.name for each in folder.iterdir())
    (folder / "kustomization.yaml").write_text(json.dumps({"namespace": HOME, "resources": resources}))
    return site.host.ok("kustomize", str(folder))


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory, images: Path) -> Iterator[Site]:
    name = f"docker.io/fluxcd/{source(CONTROLLER).resolve().name.replace('@', ':')}"
    with new_site(tmp_path_factory.mktemp("flux"), images) as made:
        made.load(program_image(name, programs() / CONTROLLER, f"/usr/local/bin/{CONTROLLER}"))
        made.install(operator_manifest(made))
        (artifacts := made.directory / "artifacts").mkdir()
        handler = partial(SimpleHTTPRequestHandler, directory=artifacts)
        with ThreadingHTTPServer((made.gateway, PORT), handler) as server:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            yield made
            server.shutdown()


@pytest.fixture
def application(site: Site) -> Iterator[Application]:
    with site.namespace(f"team-{next(NUMBERS)}") as namespace:
        site.wait_for_deployment(HOME, CONTROLLER)
        site.apply(namespace, OBJECTS)
        made = Application(site, namespace)
        made.publish(f"{APPLICATION}---{SETTINGS}")
        yield made


def has_settings(application: Application) -> bool:
    found = application.site.items(f"/api/v1/namespaces/{application.target}/configmaps")
    return any(each["metadata"]["name"] == "settings" for each in found)


def test_a_revision_is_applied_repaired_and_pruned(site: Site, application: Application) -> None:
    site.delete("configmap", "settings", "-n", application.target)
    application.reconcile()
    assert has_settings(application)
    application.publish(APPLICATION)
    assert not has_settings(application)


@pytest.mark.parametrize("accident", ["definition", *ACCIDENTS])
def test_an_undo_brings_back_a_pruned_claim_with_its_file(site: Site, application: Application, accident: str) -> None:
    application.shell("echo kept >/data/file")

    match accident:
        case "definition":
            site.delete("crd", "kustomizations.kustomize.toolkit.fluxcd.io")
        case "object":
            site.delete("kustomization", "web", "-n", application.namespace)
        case "namespace":
            site.delete("namespace", application.namespace)
        case "operator":
            site.delete_operator("--wait=false")
    if accident == "operator":
        # The controller prunes only if it is faster than its own deletion. Otherwise its finalizer stays.
        entry = site.last_entry()
        wait(lambda: not site.pods(HOME))
        site.remove_finalizers(application.kustomizations)
        site.host.ok("wait", "--for=delete", "-f", str(site.manifest), "--timeout=120s")
        site.undo(entry)
    else:
        wait(lambda: site.host.http("GET", f"/api/v1/namespaces/{application.target}")[0] == 404)
        site.undo()

    application.reconcile()
    assert application.shell("cat /data/file") == "kept\n"
    application.publish(APPLICATION)
    assert not has_settings(application), "the Kustomization has forgotten what it had applied"
