"""`knarr envtest`. The stand-ins are started as controller-runtime does it; `tests/manual.sh suites` runs Go suites."""

import base64
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from knarr.cluster.assembly import create_certificates, write_kubeconfig
from knarr.cluster.refusal import Refusal
from knarr.kits.crypto.certificates import pem_of_key
from knarr.sdk.sync import SyncClient
from knarr.testing.envtest import assets
from knarr.testing.envtest.credentials import Credentials
from knarr.testing.envtest.flags import Flags
from knarr.testing.envtest.parts import VARIABLE, Parts, chosen_parts
from knarr.testing.envtest.server_flags import read_options

from tests.support.polling import eventually
from tests.support.processes import command_of
from tests.support.servers import free_port, is_listening

HOST = "127.0.0.1"
ENVTEST = (sys.executable, "-m", "knarr", "envtest")
POD_SPEC = {"containers": [{"name": "c", "image": "i"}]}


def new(kind: str, name: str, version: str = "v1", **fields: object) -> dict:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}


class Suite:
    """The files and flags of one envtest.Environment."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.assets = assets.write(directory / "it's here")
        self.pki = create_certificates(directory).paths.pki
        (self.pki / "sa.key").rename(self.pki / "sa-signer.key")
        self.etcd_port = free_port(HOST)
        self.etcd_url = f"http://{HOST}:{self.etcd_port}"
        self.etcd = [self.assets / "etcd", f"--listen-client-urls={self.etcd_url}", f"--data-dir={directory}/data"]
        self.apiserver = [
            self.assets / "kube-apiserver",
            "--allow-privileged=true",
            "--authorization-mode=RBAC",
            f"--cert-dir={self.pki}",
            f"--client-ca-file={self.pki}/ca.crt",
            "--disable-admission-plugins=ServiceAccount",
            f"--etcd-servers={self.etcd_url}",
            "--service-account-issuer=https://issuer.test/",
            f"--service-account-key-file={self.pki}/sa-signer.crt",
            f"--service-account-signing-key-file={self.pki}/sa-signer.key",
            "--service-cluster-ip-range=10.0.0.0/24",
        ]

    @contextmanager
    def running(self, *flags: str) -> Iterator[SyncClient]:
        with listening(self.etcd, self.etcd_port):
            port = free_port(HOST)
            write_kubeconfig(self.directory, port, self.directory / "config")
            with (
                listening([*self.apiserver, f"--secure-port={port}", *flags], port),
                SyncClient(self.directory / "config") as client,
            ):
                yield client

    def kubectl(self, *arguments: str) -> str:
        command = [self.assets / "kubectl", f"--kubeconfig={self.directory}/config", *arguments]
        return subprocess.check_output(command, text=True)


@contextmanager
def listening(command: list, port: int) -> Iterator[None]:
    with subprocess.Popen(command) as process:
        try:
            eventually(lambda: process.poll() is not None or is_listening(HOST, port))
            assert process.poll() is None
            yield
        finally:
            process.terminate()
    assert process.returncode == 0


@pytest.fixture
def suite(tmp_path: Path) -> Suite:
    return Suite(tmp_path)


def test_the_default_is_a_bare_server_whose_data_survives_a_restart_with_an_older_envtests_flags(suite):
    with suite.running() as client:
        assert [each.spec.clusterIP for each in client.list("services")] == ["10.0.0.1"]
        assert not client.list("services", namespace="kube-system")
        assert not [*client.list("storageclasses"), *client.list("serviceaccounts")]
        client.create(new("Pod", "a", spec=POD_SPEC))
        assert not [each for each in client.list("clusterroles") if "knarr" in each.metadata.name]
        assert "metrics" not in suite.kubectl("api-versions")
    (suite.pki / "sa-signer.key").write_bytes(pem_of_key(rsa.generate_private_key(65537, 2048)))
    with suite.running("--insecure-port=0", "", "--advertise-address=127.0.0.1") as client:
        assert "conditions" not in client.get("pods", "a")["status"]  # No scheduler has seen it.
        client.create(new("ServiceAccount", "robot"))
        claims = suite.kubectl("create", "token", "robot").split(".")[1]
        assert json.loads(base64.urlsafe_b64decode(claims + "=="))["iss"] == "https://issuer.test/"


def test_chosen_parts_run_deployments_collect_garbage_and_delete_namespaces(suite, monkeypatch):
    monkeypatch.setenv(VARIABLE, "deployment,replicaset,garbage-collector,namespace,scheduler,nodes=2")
    with suite.running() as client:
        assert [each["spec"].get("taints", []) for each in client.list("nodes")] == [[], []]
        labels = {"app": "web"}
        spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": POD_SPEC}}
        client.create(new("Deployment", "web", "apps/v1", spec=spec))
        eventually(lambda: client.get("deployments", "web")["status"].get("readyReplicas"))
        client.create(new("Namespace", "old"))
        client.delete("deployments", "web")
        client.delete("namespaces", "old")
        eventually(lambda: not client.list("pods"))
        eventually(lambda: "old" not in [each.metadata.name for each in client.list("namespaces")])
        assert not client.list("serviceaccounts")


def test_a_rejected_flag_reaches_the_suites_output_although_envtest_discards_ours(suite):
    discard = "import subprocess, sys; sys.exit(subprocess.call(sys.argv[1:], stderr=subprocess.DEVNULL))"
    command = [sys.executable, "-c", discard, *suite.apiserver, "--token-auth-file=x"]
    ended = subprocess.run(command, capture_output=True, text=True)
    assert ended.returncode == 1
    assert "--token-auth-file is not supported" in ended.stderr
    assert (suite.assets / "last-error.txt").read_text() == ended.stderr


def test_a_stand_in_ends_and_removes_temporary_data_when_its_suite_is_killed(suite):
    (data := suite.directory / "k8s_test_framework_1").mkdir()
    with subprocess.Popen(["sh", "-c", '"$@" & wait', "sh", *suite.etcd, f"--data-dir={data}"]) as parent:
        eventually(lambda: is_listening(HOST, suite.etcd_port))
        parent.kill()
    eventually(lambda: not is_listening(HOST, suite.etcd_port) and not data.exists())


def options_of(*arguments: str):
    flags = Flags(arguments)
    options = read_options(flags, HOST)
    flags.reject_unread()
    return options


@pytest.mark.parametrize(
    "flag",
    [
        "--allow-privileged=false",
        "--audit-log-mode=batch",
        "--audit-log-path=x",
        "--authorization-mode=AlwaysAllow",
        "--disable-admission-plugins=MutatingAdmissionWebhook",
        "--disable-admission-plugins=Typo",
        "--enable-admission-plugins=AlwaysPullImages",
        "--feature-gates=APIServerIdentity=true",
        "--feature-gates=Typo=false",
        "--feature-gates=WatchList=false",
        "--insecure-port=8080",
        "--runtime-config=api/all=true",
        "--runtime-config=apps/v1=false",
        "--secure-port=70000",
        "--service-cluster-ip-range=fd00::/108,10.0.0.0/24",
        "--service-node-port-range=9-1",
    ],
)
def test_a_flag_that_cannot_be_obeyed_is_rejected_by_name(flag):
    with pytest.raises(Refusal, match=flag.partition("=")[0]):
        options_of(flag)


def test_flags_are_read_in_all_of_gos_forms(tmp_path):
    (tmp_path / "policy").write_text("{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}")
    options = options_of(
        *("--allow-privileged", "--secure_port", "7", "--feature-gates=WatchList=true", "--runtime-config=apps/v1"),
        *("--disable-admission-plugins=Priority,AlwaysDeny", "--disable-admission-plugins=ServiceAccount"),
        *("--enable-admission-plugins=NodeRestriction", "--audit-log-maxage=3"),
        *(f"--audit-policy-file={tmp_path}/policy", f"--audit-log-path={tmp_path}/log"),
    )
    assert (options.port, options.audit.log.days_max) == (7, 3)
    assert sorted(options.disabled_plugins) == ["Priority", "ServiceAccount"]


@pytest.mark.parametrize("flag", ["--service-account-signing-key-file", "--service-account-key-file"])
def test_a_suites_own_rsa_key_is_rejected(suite, flag):
    (suite.pki / "own.key").write_bytes(pem_of_key(rsa.generate_private_key(65537, 2048)))
    with pytest.raises(Refusal, match=f"{flag} .* P-256"):
        Credentials(Flags([f"--cert-dir={suite.pki}", f"{flag}={suite.pki}/own.key"]))


def test_parts_can_be_left_out(monkeypatch):
    monkeypatch.setenv(VARIABLE, "all,-controllers,-nodes")
    assert chosen_parts() == Parts(scheduler=True)


@pytest.mark.parametrize("text", ["deploymnet", "nodes=x", "nodes=-1", "-job", ",", "all,-node_lifecycle"])
def test_a_wrong_choice_of_parts_is_rejected(monkeypatch, text):
    monkeypatch.setenv(VARIABLE, text)
    with pytest.raises(Refusal, match=VARIABLE):
        chosen_parts()


def test_the_command_repairs_its_directory_but_keeps_other_programs(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    server = assets.write_to_cache() / "kube-apiserver"
    server.write_bytes(b"")
    assert subprocess.check_output(ENVTEST, text=True) == f"{server.parent}\n"
    assert b"stand-in" in subprocess.check_output([server, "--help"])
    server.write_bytes(b"\x7fELF")
    with pytest.raises(Refusal, match="another program"):
        assets.write(server.parent)


@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 7), (signal.SIGKILL, -9)])
def test_a_signal_ends_the_program_and_removes_its_cluster(number, code):
    """After SIGINT, the program can still use the cluster, and its exit code is passed on."""
    script = 'trap \'"$0" -m knarr get ns >&2 && exit 7; exit 1\' INT; echo $$ "$KUBECONFIG"; while :; do sleep 1; done'
    command, environment = [*ENVTEST, "--", "sh", "-c", script, sys.executable], os.environ | {VARIABLE: "none"}
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True, start_new_session=True) as knarr:
        pid, kubeconfig = knarr.stdout.readline().split()
        knarr.send_signal(number)
    assert knarr.returncode == code
    eventually(lambda: not Path(kubeconfig).parent.exists() and not command_of(int(pid)))
