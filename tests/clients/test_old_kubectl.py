"""Goal: the kubectl that went with release 0.3 still works, and keeps the fields that it does not know.
Method: conda-forge's build of it changes a Deployment."""

import shutil

import pytest

from tests.clients.shell import Shell
from tests.support.clusters import run
from tests.support.programs import ROOT
from tests.support.targets import Target

SCRIPT = """set -e
kubectl apply -f - <<YAML
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: c, image: first}]
      volumes:
      - name: identity
        projected:
          sources:
          - podCertificate: {signerName: a.test/b, keyType: ED25519, keyPath: k, userAnnotations: {a.test/c: kept}}
  replicas: 0
YAML
kubectl set image deployment/web c=second
kubectl rollout status deployment/web
kubectl describe deployment/web
kubectl explain clustertrustbundles.spec
kubectl get all,mutatingadmissionpolicies
kubectl get deployment/web -o jsonpath='{..containers[0].image} {..userAnnotations.*}'
"""


@pytest.mark.skipif(not shutil.which("micromamba"), reason="needs micromamba")
def test_an_older_kubectl_keeps_newer_fields(target: Target) -> None:
    kubectl = run("sh", ROOT / "tests/programs/get.sh", "kubectl", "1.34.2", timeout=600).out.strip()
    namespace = target.namespace("old-kubectl")
    assert Shell(target, namespace, kubectl).ask(SCRIPT).endswith("\nsecond kept")
