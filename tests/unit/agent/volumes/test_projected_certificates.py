"""Goal: a projected volume has the current trust bundles, and a key with its certificate. Method: a real API server,
which the node calls with its own rights. The test is the signer."""

import base64
import itertools
import os
import time
from collections.abc import AsyncIterator, Iterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from knarr import Cluster
from knarr.agent.pods.env import Sources
from knarr.agent.volumes import Context, PodVolumes, Token, pod_certificates
from knarr.agent.volumes.pod_certificates import PodCertificates
from knarr.agent.volumes.trust_bundles import TrustBundles
from knarr.client import HttpClient, load_kubeconfig
from knarr.client.impersonation import with_impersonation
from knarr.client.resources import CLUSTER_TRUST_BUNDLES, NODES, POD_CERTIFICATE_REQUESTS, PODS
from knarr.kits.crypto.certificates import KEY_TYPES, make_key, pem_of
from knarr.kits.crypto.pem import normalized_certificates
from knarr.kits.text.timestamps import format_time

from tests.support.polling import until

NUMBERS, CA_KEY, SIGNER = itertools.count(), make_key(), "example.com/signer"
CERTIFICATE = {"signerName": SIGNER, "keyType": "ED25519", "credentialBundlePath": "both"}
NOT_ISSUED = {"v": "credential bundle is not issued yet"}


def certificate(public_key: Any = None, hours: int = 1) -> x509.Certificate:
    name, now = x509.Name.from_rfc4514_string("CN=test"), datetime.now(UTC)
    builder = x509.CertificateBuilder(name, name, public_key or CA_KEY.public_key(), x509.random_serial_number())
    builder = builder.not_valid_before(now).not_valid_after(now + timedelta(hours=hours))
    return builder.add_extension(x509.BasicConstraints(public_key is None, None), True).sign(CA_KEY, hashes.SHA256())


class Node:
    """A node with one pod of the same name."""

    def __init__(self, name: str, admin: HttpClient, client: HttpClient, directory: Path) -> None:
        self.name, self.admin, self.client, self.directory = name, admin, client, directory
        self.files = directory / "volumes/kubernetes.io~projected/v"
        self.changes, self.events, self.hours_ahead = [], [], 0.0
        self.token = AsyncMock(return_value=Token("first", 0.0))

    async def create(self, resource: Any, name: str, spec: Any, **labels: str) -> Any:
        body = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": {"name": name, "labels": labels}}
        return await self.admin.create(resource, {**body, "spec": spec}, "default" if resource.namespaced else "")

    async def run(self, *sources: Any, **spec: Any) -> dict[str, str]:
        self.node = await self.create(NODES, self.name, {})
        spec |= {
            "nodeName": self.name,
            "automountServiceAccountToken": False,
            "containers": [{"name": "c", "image": "i"}],
        }
        self.pod = await self.create(
            PODS, self.name, spec | {"volumes": [{"name": "v", "projected": {"sources": list(sources)}}]}
        )
        return await self.start_agent()

    async def start_agent(self) -> dict[str, str]:
        self.bundles = TrustBundles(self.client, self.changes.append)
        self.certificates = PodCertificates(
            self.client, lambda: self.node, self.changes.append, lambda: time.time() + self.hours_ahead * 3600
        )
        context = Context(
            self.pod,
            self.directory,
            Sources,
            self.token,
            mounts=False,
            warn=lambda reason, _: self.events.append(reason),
        )
        self.volumes = PodVolumes(replace(context, trust_bundles=self.bundles, certificates=self.certificates))
        return await self.volumes.setup()

    async def stop_agent(self) -> None:
        self.volumes.release()
        await until(lambda: not self.bundles._tasks and not self.certificates._tasks)

    async def refresh(self) -> dict[str, str]:
        """Set up the volume when the pod's worker would."""
        await until(lambda: self.changes)
        self.changes.clear()
        return await self.volumes.setup()

    async def open_request(self) -> Any:
        async def unanswered() -> list[Any]:
            requests = (await self.admin.list(POD_CERTIFICATE_REQUESTS))["items"]
            return [each for each in requests if each["spec"]["podName"] == self.name and not each.get("status")]

        [request] = await until(unanswered)
        return request

    async def answer(self, verdict: str = "Issued", hours: int = 1) -> dict[str, str]:
        request = await self.open_request()
        condition = {"type": verdict, "status": "True", "reason": "Why", "message": "text"}
        status: dict[str, Any] = {"conditions": [condition | {"lastTransitionTime": format_time(time.time())}]}
        if verdict == "Issued":
            proof = x509.load_der_x509_csr(base64.b64decode(request["spec"]["stubPKCS10Request"]))
            made = certificate(proof.public_key(), hours)
            status |= {
                "certificateChain": f"a comment\n{pem_of(made)}",
                "notBefore": format_time(made.not_valid_before_utc),
                "beginRefreshAt": format_time(made.not_valid_after_utc - timedelta(minutes=30)),
                "notAfter": format_time(made.not_valid_after_utc),
            }
        await self.admin.patch(
            POD_CERTIFICATE_REQUESTS, request["metadata"]["name"], {"status": status}, "default", subresource="status"
        )
        return await self.refresh()

    def read(self, name: str) -> str:
        return (self.files / name).resolve().read_text()


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(controllers=("serviceaccount",)) as made:
        yield made


@pytest.fixture
async def node(cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Node]:
    for constant in ("FIRST_WAIT_SECONDS", "CHECK_SECONDS", "RETRY_SECONDS_FIRST"):
        monkeypatch.setattr(pod_certificates, constant, 0.02)
    name, connection = f"n{next(NUMBERS)}", load_kubeconfig(cluster.kubeconfig)
    as_node = replace(connection, headers=with_impersonation((), f"system:node:{name}", "", ["system:nodes"], {}))
    async with HttpClient(connection) as admin, HttpClient(as_node) as client:
        yield (made := Node(name, admin, client, tmp_path))
        await made.stop_agent()


async def test_trust_bundles_are_selected_merged_and_updated(node: Node) -> None:
    a, b, c = sorted(pem_of(certificate()) for _ in range(3))
    for name, text, live in (("1", f"{b}a comment\n{a}", "yes"), ("2", b + c, "no")):
        spec = {"signerName": SIGNER, "trustBundle": text}
        await node.create(CLUSTER_TRUST_BUNDLES, f"example.com:signer:{name}", spec, live=live)
    sources = {
        "named": {"name": "example.com:signer:2"},
        "all": {"signerName": SIGNER, "labelSelector": {}},
        "live": {"signerName": SIGNER, "labelSelector": {"matchLabels": {"live": "yes"}}},
        "no-selector": {"signerName": SIGNER, "optional": True},
        "other-signer": {"signerName": "example.com/other", "labelSelector": {}, "optional": True},
        "absent": {"name": "absent", "optional": True},
    }
    assert await node.run(*({"clusterTrustBundle": {"path": path, **each}} for path, each in sources.items())) == {}
    assert list(map(node.read, sources)) == [b + c, a + b + c, a + b, "", "", ""]
    assert (node.files / "all").stat().st_mode & 0o777 == 0o644
    node.changes.clear()
    await node.admin.patch(CLUSTER_TRUST_BUNDLES, "example.com:signer:1", {"spec": {"trustBundle": c}})
    assert await node.refresh() == {} and node.read("live") == c
    await node.admin.delete(CLUSTER_TRUST_BUNDLES, "example.com:signer:1")
    assert "matched zero ClusterTrustBundles" in (await node.refresh())["v"] and node.read("live") == c


async def test_a_pod_waits_for_its_trust_bundle(node: Node) -> None:
    assert '"late" not found' in (await node.run({"clusterTrustBundle": {"name": "late", "path": "ca"}}))["v"]
    await node.create(CLUSTER_TRUST_BUNDLES, "late", {"trustBundle": (text := pem_of(certificate()))})
    assert await node.refresh() == {} and node.read("ca") == text


def test_certificates_lose_their_comments_and_headers() -> None:
    begin, *lines, end = (text := pem_of(certificate())).splitlines()
    odd = f"{begin}\n" * 1000 + f"{begin}\r\nA: b\r\n\r\n{''.join(lines)}\r\n{end}\r\n# {text}{begin}\nAAAA=\n{end}"
    assert normalized_certificates(odd) == [text.encode()]


@pytest.mark.parametrize("key_type", KEY_TYPES)
async def test_a_pod_gets_a_key_and_its_certificate(node: Node, key_type: str) -> None:
    source = CERTIFICATE | {"keyType": key_type, "keyPath": "key", "certificateChainPath": "dir/chain"}
    source |= {"maxExpirationSeconds": 7200, "userAnnotations": {"example.com/a": "b"}}
    user = os.geteuid() or 7  # Only root can give a file away.
    assert await node.run({"podCertificate": source}, securityContext={"runAsUser": user}) == NOT_ISSUED
    spec = (await node.open_request())["spec"]
    assert (spec["maxExpirationSeconds"], spec["unverifiedUserAnnotations"]) == (7200, {"example.com/a": "b"})
    assert await node.answer() == {}
    key = serialization.load_pem_private_key(node.read("key").encode(), None, unsafe_skip_rsa_key_validation=True)
    issued = x509.load_pem_x509_certificate(node.read("dir/chain").encode())
    assert key.public_key() == issued.public_key() and key_type.endswith(str(getattr(key, "key_size", 25519)))
    assert node.read("both") == node.read("key") + pem_of(issued)
    file, link = (node.files / "..data/key").stat(), (node.files / "key").lstat()
    assert (file.st_mode & 0o777, file.st_uid, link.st_uid) == (0o600, user, user)


async def test_a_certificate_is_renewed_with_a_new_key(node: Node) -> None:
    assert await node.run({"podCertificate": CERTIFICATE | {"keyPath": "key"}}) == NOT_ISSUED
    await node.admin.delete(POD_CERTIFICATE_REQUESTS, (await node.open_request())["metadata"]["name"], "default")
    assert await node.answer() == {}
    first, node.hours_ahead = node.read("key"), 0.8
    await until(lambda: node.events == ["CertificateOverdueForRefresh"])
    node.hours_ahead = 1.1
    await until(lambda: node.events[1:] == ["CertificateExpired"])
    assert await node.volumes.setup() == {} and node.read("key") == first
    assert await node.answer(hours=24) == {} and node.read("key") != first
    assert [each.labels for each in node.certificates.metrics().samples] == [{"signer_name": SIGNER, "state": "fresh"}]


@pytest.mark.parametrize("verdict", ["Denied", "Failed"])
async def test_a_refused_certificate_keeps_the_pod_from_starting(node: Node, verdict: str) -> None:
    await node.run({"podCertificate": CERTIFICATE})
    message = f'PodCertificateRequest was permanently {verdict.lower()}: reason="Why" message="text"'
    assert await node.answer(verdict) == {"v": message}
    assert node.events == [verdict] and not node.volumes.is_ready("v")


async def test_a_restarted_agent_keeps_the_certificate_until_the_signer_answers(node: Node) -> None:
    await node.run({"podCertificate": CERTIFICATE}, {"serviceAccountToken": {"path": "token"}})
    await node.answer()
    first, node.token.return_value = node.read("both"), Token("second", 0.0)
    await node.stop_agent()
    assert await node.start_agent() == {} and (node.read("both"), node.read("token")) == (first, "second")
    assert await node.answer() == {} and node.read("both") != first
