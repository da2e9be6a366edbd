"""Goal: the expected results in cases.py and admission_cases.py are Kubernetes'. Method: a real kube-apiserver."""

import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from knarr.cluster.config import resolve_config
from knarr.cluster.pki.prepare import prepare

from tests.support.clusters import Cluster, eventually, free_port, run
from tests.support.etcds import etcd
from tests.support.login import admission_cases, cases
from tests.support.login.provider import Provider, provider


@pytest.fixture(scope="module")
def idp(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Provider]:
    with provider(tmp_path_factory.mktemp("provider")) as made:
        yield made


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """With the certificates of a knarr cluster, so that the same client works."""
    made = tmp_path_factory.mktemp("kubernetes")
    prepare(resolve_config(str(made), {"node_name": "a", "node_ip": "127.0.0.1"}))
    return made


def command(directory: Path, login: dict, port: int) -> list[str]:
    pki = directory / "pki"
    (directory / "login.json").write_text(json.dumps(login))
    return [
        os.environ["KUBE_APISERVER"], "--bind-address=127.0.0.1", f"--secure-port={port}",
        "--advertise-address=192.0.2.9", "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/16",
        f"--tls-cert-file={pki}/apiserver.crt", f"--tls-private-key-file={pki}/apiserver.key",
        f"--client-ca-file={pki}/ca.crt", "--authorization-mode=RBAC",
        "--service-account-issuer=https://kubernetes.default.svc.cluster.local",
        f"--service-account-key-file={pki}/sa.pub", f"--service-account-signing-key-file={pki}/sa.key",
        f"--authentication-config={directory}/login.json",
    ]  # fmt: skip


@pytest.fixture(scope="module")
def server(directory: Path, idp: Provider) -> Iterator[Cluster]:
    made = Cluster(directory, "127.0.0.1", free_port("127.0.0.1"), "")
    (directory / "admission.json").write_text(json.dumps(admission_cases.CONFIGURATION))

    def ready() -> bool:
        with suppress(OSError):
            return made.http("GET", "/readyz")[0] == 200
        return False

    with etcd(directory / "etcd") as store, open(directory / "log", "wb") as log:
        flags = [
            f"--etcd-servers=https://{store.members[0]}", f"--etcd-cafile={store.folder}/ca.crt",
            f"--etcd-certfile={store.folder}/etcd.crt", f"--etcd-keyfile={store.folder}/etcd.key",
            f"--admission-control-config-file={directory}/admission.json",
            "--enable-admission-plugins=DenyServiceExternalIPs",
        ]  # fmt: skip
        arguments = [*command(directory, cases.configuration(idp), made.port), *flags]
        with subprocess.Popen(arguments, stdout=log, stderr=log) as process:
            try:
                eventually(ready, step=0.5)
                yield made
            finally:
                process.kill()


def test_tokens(server: Cluster, idp: Provider) -> None:
    cases.check_tokens(server, idp)
    cases.check_reviews(server, idp)


def test_anonymous_requests(server: Cluster) -> None:
    cases.check_anonymous(server)


def test_admission(server: Cluster) -> None:
    admission_cases.check_pod_security(server)
    admission_cases.check_external_ips(server)


@pytest.mark.parametrize(
    ("field", "value", "valid"),
    [(field, value, not error) for field, value, error in cases.FILES]
    + [(field, value, True) for field, value, _ in cases.UNSUPPORTED_FILES if field == "anonymous"],
)
def test_files(directory: Path, field: str, value: object, valid: bool) -> None:
    """The server reads this file before its audit policy, which is missing and ends it."""
    flags = ("--etcd-servers=http://127.0.0.1:1", f"--audit-policy-file={directory}/missing")
    done = run(*command(directory, cases.changed(field, value), free_port("127.0.0.1")), *flags)
    expected = ("audit policy",) if valid else ("authentication configuration", "disallowed issuers")
    assert done.code == 1 and any(each in done.err for each in expected), done.err[-1000:]
