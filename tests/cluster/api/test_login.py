"""Goal: OIDC tokens and the defaults of admission are decided as in Kubernetes, keys can rotate, and a failing provider
affects nobody else. Method: hollow clusters with the cases of tests/support/login, and with the examples of the
manual."""

import hashlib
import json
import re
import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.cluster.backup.test_old_stores import master_in, unpack
from tests.compatibility.old_stores.dump import serving
from tests.support import doc_examples as manual
from tests.support.clusters import KNARR, Cluster, cluster, eventually, free_port, run
from tests.support.login import admission_cases, cases
from tests.support.login.cases import PLAIN, review, whoami
from tests.support.login.provider import Provider, new_key, provider


@pytest.fixture(scope="module")
def idp(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Provider]:
    with provider(tmp_path_factory.mktemp("provider")) as made:
        yield made


@pytest.fixture(scope="module")
def master(tmp_path_factory: pytest.TempPathFactory, idp: Provider) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("login")
    (directory / "login.json").write_text(json.dumps(cases.configuration(idp)))
    (directory / "admission.json").write_text(json.dumps(admission_cases.CONFIGURATION))
    flags = (
        f"--authentication-config={directory}/login.json",
        f"--admission-control-config-file={directory}/admission.json",
        "--enable-admission-plugins=NodeRestriction,DenyServiceExternalIPs",
    )
    with cluster(directory, "127.77.31.1", "hollow", *flags) as made:
        eventually(lambda: all(each["keys"] for each in providers(made)))
        yield made


def providers(master: Cluster) -> list[dict]:
    return master.http("GET", "/knarr/v1/login")[1]["providers"]


def fetch_metrics(master: Cluster, issuer: str) -> str:
    """The samples about the keys of an issuer."""
    label = f'jwt_issuer_hash="sha256:{hashlib.sha256(issuer.encode()).hexdigest()}"'
    return "\n".join(line for line in master.ok("get", "--raw", "/metrics").splitlines() if label in line)


def test_tokens_are_decided_as_in_kubernetes(master: Cluster, idp: Provider) -> None:
    cases.check_tokens(master, idp)
    cases.check_reviews(master, idp)


def test_anonymous_requests_reach_only_the_listed_paths(master: Cluster) -> None:
    cases.check_anonymous(master)


def test_admission_decides_as_in_kubernetes(master: Cluster) -> None:
    admission_cases.check_pod_security(master)
    admission_cases.check_external_ips(master)


def test_a_token_with_distributed_groups_is_rejected(master: Cluster, idp: Provider) -> None:
    claims = {"_claim_names": {"groups": "a"}, "_claim_sources": {"a": {"endpoint": idp.url}}}
    assert "is distributed" in review(master, idp.token("claims", claims))["error"]


def test_a_provider_cannot_give_reserved_names(master: Cluster, idp: Provider) -> None:
    for issuer, claims in (
        ("email", cases.MAIL | {"groups": ["a", "system:masters"]}),
        ("email", {"email": "system:kube-controller-manager"}),
        ("cel", {"r": "a,system:nodes"}),
        ("cel", {"name": "system:serviceaccount:kube-system:default"}),
    ):
        assert whoami(master, idp.token(issuer, claims)) is None
        assert "that begin with system:" in review(master, idp.token(issuer, claims))["error"]
    assert whoami(master, idp.token("email", cases.MAIL | {"groups": [cases.EVERYBODY]})) == cases.user(
        "a@example.com", uid="42"
    )


def test_an_upgraded_cluster_rejects_reserved_names_once_its_level_rises(idp: Provider, tmp_path: Path) -> None:
    unpack("0.5", tmp_path, "embedded")
    made = master_in(tmp_path / "embedded")
    (tmp_path / "login.json").write_text(json.dumps(cases.configuration(idp)))
    admin = idp.token("email", cases.MAIL | {"groups": ["system:masters"]})
    with serving(KNARR, made, f"--authentication-config={tmp_path}/login.json"):
        assert "system:masters" in eventually(lambda: whoami(made, admin))["groups"]
        assert run(KNARR, "upgrade", "finish", "--data-dir", made.data_dir).code == 0
        eventually(lambda: "that begin with system:" in review(made, admin).get("error", ""))
        assert whoami(made, idp.token("email", cases.MAIL))


def test_a_new_key_works_at_once_and_a_withdrawn_one_stops(master: Cluster, idp: Provider) -> None:
    key_set = re.compile(r'jwks_fetch_last_key_set_info\{hash="(sha256:\w{64})"')
    (before,) = key_set.findall(fetch_metrics(master, f"{idp.url}/email"))
    idp.keys["next"] = new_key("p256")
    idp.published = ["rsa", "p256", "next"]
    assert eventually(lambda: whoami(master, idp.token("email", cases.MAIL, key="next")))
    assert whoami(master, idp.token("email", cases.MAIL, key="p384")) is None
    (after,) = key_set.findall(fetch_metrics(master, f"{idp.url}/email"))
    assert after != before


def test_a_failing_provider_affects_only_tokens_with_unknown_keys(master: Cluster, idp: Provider) -> None:
    account = master.ok("create", "token", "default").strip()

    def check_others(subject: str) -> None:
        assert whoami(master, idp.token("claims", {"sub": subject})) == cases.user(f"u:{subject}")
        assert whoami(master, account)["username"] == "system:serviceaccount:default:default"
        assert master.http("GET", "/readyz") == (200, "ok")

    assert whoami(master, idp.token("claims")) == PLAIN
    idp.responding.clear()
    try:
        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(whoami, master, idp.token("claims", key="unknown"))
            eventually(idp.blocked.is_set)
            check_others("while it hangs")
            idp.failing = True
            idp.responding.set()
            assert waiting.result() is None
        eventually(lambda: any("503" in each["error"] for each in providers(master)))
        check_others("while it fails")
        times = dict(re.findall(r'result="(\w+)"\} (\S+)', fetch_metrics(master, f"{idp.url}/claims")))
        assert float(times["failure"]) > float(times["success"])
        done = run(KNARR, "status", "--data-dir", master.data_dir)
        assert done.code == 1 and "signing keys, FAILING)" in done.out and "503 Service Unavailable" in done.err
    finally:
        idp.failing = False
        idp.responding.set()


def test_the_examples_of_the_manual_work(idp: Provider, tmp_path: Path) -> None:
    made = Cluster(tmp_path / "data", "127.77.31.2", free_port("127.0.0.1"), "hollow")
    files = manual.files("pod-security.md")
    files["config.yaml"] += manual.files("login.md")["config.yaml"].replace(
        "https://id.example.com", f"{idp.url}/flags"
    )
    files["config.yaml"] += f"data-dir: data\nruntime: hollow\nnode-ip: {made.address}\nport: {made.port}\n"
    for name, content in files.items():
        (tmp_path / name).write_text(content)
    shutil.copy(idp.ca, tmp_path / "provider-ca.crt")
    claims = cases.MAIL | {"groups": ["developers"]}

    def shell(script: str):
        server = f"https://{made.address}:{made.port}"
        token = idp.token("flags", claims)
        return manual.shell(script, tmp_path, KUBECONFIG=made.kubeconfig, SERVER=server, ID_TOKEN=token)

    try:
        done = shell("knarr up --detach; cp data/pki/ca.crt .")
        assert done.code == 0, done.err
        eventually(lambda: providers(made)[0]["keys"])
        assert whoami(made, idp.token("flags", claims)) == cases.user("a@example.com", "oidc:developers")
        assert whoami(made, idp.token("flags", claims, key="p256")) is None  # only RS256 by default
        # the role `view` gets its rules from a controller
        eventually(lambda: made.http("GET", "/apis/rbac.authorization.k8s.io/v1/clusterroles/view")[1].get("rules"))
        done = shell("".join(manual.blocks("login.md", "sh")))
        assert done.code == 0 and f"login       {idp.url}/flags (3 signing keys)" in done.out, done
        assert "[oidc:developers system:authenticated]" in done.out

        rejected, allowed = manual.blocks("pod-security.md", "sh")
        errors = [shell(line).err for line in rejected.splitlines()]
        assert 'violates PodSecurity "baseline:latest"' in errors[0] and "external IPs is denied" in errors[1]
        wait = "until knarr get serviceaccount default -n drivers; do sleep 0.1; done; knarr run"
        done = shell(allowed.replace("knarr run", wait))
        assert done.code == 0 and "pod/root created" in done.out, done
    finally:
        shell("knarr down --purge")
