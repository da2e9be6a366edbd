"""Who one is by a token in a Secret or by a certificate that was asked for; and addresses out of another range."""

import base64
import json
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import NameOID
from knarr.kits.crypto.certificates import make_key, pem_of_key

from tests.support.clusters import KUBECTL, eventually, run
from tests.support.targets import Target

WHO = ("auth", "whoami", "-o", "jsonpath={.status.userInfo.username}")


def who(target: Target, *credentials: str) -> str:
    """The user that these credentials stand for; what kubectl says where they stand for nobody."""
    server = (f"--server={target.url}", f"--certificate-authority={target.ca}")
    done = run(KUBECTL, "--kubeconfig=/dev/null", *server, *credentials, *WHO)
    return done.out if done.code == 0 else done.err


def test_a_secret_holds_a_token_until_it_is_deleted(target: Target) -> None:
    target.ok("create", "serviceaccount", "robot")
    metadata = {"name": "robot", "annotations": {"kubernetes.io/service-account.name": "robot"}}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": "kubernetes.io/service-account-token"}
    target.ok("apply", "-f", "-", stdin=json.dumps(secret))
    get = ("get", "secret", "robot", "-o", "json")
    data = eventually(lambda: json.loads(target.ok(*get)).get("data"))
    assert set(data) == {"token", "ca.crt", "namespace"}
    token = base64.b64decode(data["token"]).decode()
    assert "Token:" in target.ok("describe", "secret", "robot") or "token:" in target.ok("describe", "secret", "robot")
    assert who(target, f"--token={token}") == "system:serviceaccount:default:robot"
    target.ok("delete", "secret", "robot")
    assert "logged in" in who(target, f"--token={token}")
    target.ok("apply", "-f", "-", stdin=json.dumps(secret))
    eventually(lambda: json.loads(target.ok(*get)).get("data"))
    target.ok("delete", "serviceaccount", "robot")
    eventually(lambda: "robot" not in target.ok("get", "secrets"))


def test_a_certificate_is_approved_and_issued(target: Target, tmp_path: Path) -> None:
    key = make_key()
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "ada")])
    asked = x509.CertificateSigningRequestBuilder(name).sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)
    spec = {
        "request": base64.b64encode(asked).decode(),
        "signerName": "kubernetes.io/kube-apiserver-client",
        "usages": ["client auth"],
        "expirationSeconds": 3600,
    }
    kind = {"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": {"name": "ada"}}
    target.ok("apply", "-f", "-", stdin=json.dumps(kind | {"spec": spec}))
    assert target.ok("get", "csr", "ada", "--no-headers").split()[-2:] == ["60m", "Pending"]
    signer = "--field-selector=spec.signerName=kubernetes.io/"
    assert target.ok("get", "csr", f"{signer}kube-apiserver-client", "-o", "name").endswith("/ada\n")
    assert target.ok("get", "csr", f"{signer}kubelet-serving", "-o", "name") == ""
    assert target.ok("certificate", "approve", "ada").startswith(
        "certificatesigningrequest.certificates.k8s.io/ada app"
    )
    column = ("get", "csr", "ada", "-o", "jsonpath={.status.certificate}")
    issued = eventually(lambda: target.ok(*column))
    assert target.ok("get", "csr", "ada", "--no-headers").split()[-1] == "Approved,Issued"
    (tmp_path / "ada.crt").write_bytes(base64.b64decode(issued))
    (tmp_path / "ada.key").write_bytes(pem_of_key(key))
    assert who(target, f"--client-certificate={tmp_path}/ada.crt", f"--client-key={tmp_path}/ada.key") == "ada"
    target.ok("delete", "csr", "ada")


def test_services_of_another_range(target: Target) -> None:
    service = {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "elsewhere"},
        "spec": {"clusterIP": "10.111.0.7", "ports": [{"port": 80}]},
    }
    refused = run(KUBECTL, f"--kubeconfig={target.kubeconfig}", "create", "-f", "-", stdin=json.dumps(service))
    assert "the provided network does not match the current range" in refused.err
    more = {"apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR", "metadata": {"name": "more"}}
    target.ok("create", "-f", "-", stdin=json.dumps(more | {"spec": {"cidrs": ["10.111.0.0/24"]}}))
    target.ok("wait", "--for=condition=Ready", "--timeout=120s", "servicecidr/more")
    target.ok("create", "-f", "-", stdin=json.dumps(service))
    eventually(lambda: "services/default/elsewhere" in target.ok("get", "ipaddresses"))
    target.ok("delete", "servicecidr", "more", "--wait=false")
    target.ok("wait", "--for=condition=Ready=false", "--timeout=120s", "servicecidr/more")
    target.ok("delete", "service", "elsewhere")
    eventually(lambda: "10.111.0.7" not in target.ok("get", "ipaddresses"))
