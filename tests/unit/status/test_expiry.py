"""Goal: whatever expires first gets a warning and then fails `knarr status`, with a cure. Method: a master's files,
in which one certificate at a time is near its end."""

import base64
import dataclasses
import json
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from click.testing import CliRunner
from knarr.cli.verbs import certs
from knarr.cluster.config import Config, resolve_config
from knarr.cluster.pki import extension, host_certificates, keyring, kubeconfig, renewal
from knarr.cluster.pki.authorities import read_key, self_signed_authority, signed_authority
from knarr.conventions.faults import host_ref
from knarr.kits.crypto.certificates import make_key, pem_of, pem_of_key
from knarr.kits.text.timestamps import format_time
from knarr.status import expiry_status

QUIET, WARNS, FAILS = [], [False], [True]


@pytest.fixture
def config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Config:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("KUBECONFIG", raising=False)
    monkeypatch.delenv("SUDO_USER", raising=False)
    made = resolve_config(str(tmp_path / "data"), {"node_name": "a", "node_ip": "127.0.0.1"})
    host_certificates.ensure(made)
    made.save()
    return made


def period(days_left: float, lifetime: float = 365) -> tuple[datetime, datetime]:
    end = datetime.now(UTC) + timedelta(days=days_left)
    return end - timedelta(days=lifetime), end


def foreign(days_left: float, lifetime: float = 365) -> str:
    return pem_of(self_signed_authority("other", make_key(), *period(days_left, lifetime)))


def issued(config: Config, days_left: float) -> str:
    pki = config.paths.pki
    issuer = host_certificates.read_certificate(pki / "ca.crt").subject
    return pem_of(signed_authority("user", make_key(), *period(days_left), issuer, read_key(pki / "ca.key")))


def end_ca_in(config: Config, days: float) -> None:
    key = read_key(config.paths.pki / "ca.key")
    (config.paths.pki / "ca.crt").write_text(pem_of(self_signed_authority("kubernetes", key, *period(days, 3650))))


def check(config: Config, expected: list[bool], text: str, nodes: dict | None = None, secrets: tuple = ()) -> None:
    due = expiry_status.of_host(config) + expiry_status.of_cluster(config, nodes, secrets)
    assert [each["fails"] for each in due] == expected, due
    assert all(text in line for line in expiry_status.lines(due)), due
    assert [each.severity == "error" for each in expiry_status.faults(due, host_ref("m"))] == expected


@pytest.mark.parametrize(
    ("days", "expected", "cure"),
    [(181, QUIET, ""), (179, WARNS, "keys rotate ca"), (89, FAILS, "keys rotate ca"), (-1, FAILS, "certs renew")],
)
def test_the_ca(config: Config, days: int, expected: list[bool], cure: str) -> None:
    end_ca_in(config, days)
    check(config, expected, cure)
    check(dataclasses.replace(config, role="node"), expected, f"on a master, run `knarr {cure}`")


def test_a_rotation_leaves_a_reminder_of_the_earlier_ca(config: Config) -> None:
    end_ca_in(config, 20)
    pki = config.paths.pki
    state = keyring.first_stage(pki, ["ca"], None)
    for expected, text in ((FAILS + WARNS, "CA"), (WARNS, "restart pods")):
        keyring.save_state_if_newer(pki, keyring.sign_state(pki, state), is_master=True)
        host_certificates.ensure(config)
        check(config, expected, text)
        state = keyring.next_stage(state)


@pytest.mark.parametrize("has_rotated", [False, True])
def test_an_extended_ca_is_published_once_and_replaces_no_key(config: Config, has_rotated: bool) -> None:
    pki = config.paths.pki
    end_ca_in(config, -1)
    if has_rotated:
        earlier = keyring.first_stage(pki, ["service-account"], None)
        keyring.save_state_if_newer(pki, keyring.sign_state(pki, earlier), is_master=True)
    keys = [(pki / name).read_text() for name in ("ca.key", "sa.key")]
    assert "ca" in renewal.renew(config, due=True)
    state = extension.unpublished_state(pki)
    assert state.authorities == [(pki / "ca.crt").read_text()]
    assert state.stage == ("trusted" if has_rotated else "retired")
    keyring.save_state_if_newer(pki, keyring.sign_state(pki, state), is_master=True)
    host_certificates.ensure(config)
    assert extension.unpublished_state(pki) is None
    assert keys == [(pki / name).read_text() for name in ("ca.key", "sa.key")]
    check(config, QUIET, "")


@pytest.mark.parametrize(("days", "expected"), [(120, QUIET), (110, WARNS), (29, FAILS)])
def test_a_certificate_that_is_not_renewed(config: Config, days: int, expected: list[bool]) -> None:
    (config.paths.pki / "front-proxy-client.crt").write_text(foreign(days))
    check(config, expected, "knarr certs renew")
    renewal.renew(config, due=False)
    check(config, QUIET, "")


def test_copies_of_admin_conf(config: Config, tmp_path: Path) -> None:
    copy = tmp_path / ".kube" / "config"
    copy.parent.mkdir()
    (config.paths.pki / "admin.crt").write_text(issued(config, 10))
    kubeconfig.write_standalone_kubeconfig(config, copy, "server: https://127.0.0.1:6443")
    for _ in range(2):
        renewal.renew(config, due=False)
    check(config, WARNS + FAILS, f"copy {config.admin_kubeconfig} again")
    copy.write_bytes(config.paths.admin_kubeconfig.read_bytes())
    check(config, WARNS, "an earlier copy")
    (config.paths.pki / host_certificates.REPLACED_ADMIN_FILE).write_text(issued(config, -1))
    check(config, QUIET, "")


@pytest.mark.parametrize(
    ("field", "periods", "expected"),
    [
        ("store_cert", [(61, 365)], QUIET),
        ("store_cert", [(59, 365)], WARNS),
        ("store_cert", [(300, 365), (13, 365)], FAILS),
        ("store_cert", [(0.3, 1)], QUIET),
        ("store_cert", [(0.05, 1)], FAILS),
        ("store_cert", [], QUIET),
        ("store_ca", [(-5, 365), (300, 365)], QUIET),
        ("store_ca", [(-5, 365)], FAILS),
        ("snapshot_s3_ca", [(13, 365)], FAILS),
    ],
)
def test_supplied_files(config: Config, tmp_path: Path, field: str, periods: list, expected: list[bool]) -> None:
    (file := tmp_path / "given.crt").write_text("".join(foreign(*each) for each in periods))
    check(dataclasses.replace(config, store="etcd://127.0.0.1:2379", **{field: str(file)}), expected, str(file))


def test_files_of_registries_and_receivers(config: Config, tmp_path: Path) -> None:
    key, file = make_key(), tmp_path / "given.pem"
    file.write_text(pem_of(self_signed_authority("other", key, *period(13))) + pem_of_key(key).decode())
    (config.paths.data_dir / "registries.yaml").write_text(f"registry.test: {{ca: {file}, cert: {file}, key: {file}}}")
    receiver = f"https://logs.test,ca-file={file},cert-file={file},key-file={file}"
    check(dataclasses.replace(config, logs_forward=(receiver,)), FAILS * 4, str(file))


def test_certificates_in_security_settings(config: Config) -> None:
    pem = foreign(13)
    encoded = base64.b64encode(pem.encode()).decode()
    contents = {
        "oidc_ca_file": pem,
        "authentication_config": json.dumps({"jwt": [{"issuer": {"certificateAuthority": pem}}]}),
        "audit_webhook_config_file": json.dumps({"users": [{"user": {"client-certificate-data": encoded}}]}),
    }
    saved = tuple(json.dumps([field, "/etc/given", content]) for field, content in contents.items())
    check(dataclasses.replace(config, security_files=saved), FAILS * 3, "restart them")


@pytest.mark.parametrize(("days", "expected"), [(29, QUIET), (20, WARNS), (8, FAILS)])
def test_an_acme_certificate_whose_renewal_fails(config: Config, monkeypatch, days: int, expected: list[bool]) -> None:
    secret = {"data": {"tls.crt": base64.b64encode(foreign(days, 90).encode()).decode()}}
    stored = {"/api/v1/namespaces/shop/secrets/web": secret}
    monkeypatch.setattr(expiry_status, "find", lambda _, path: stored.get(path, {}))
    check(config, expected, "shop/web", secrets=("shop/web", "shop/never-issued"))


@pytest.mark.parametrize(("days_off", "expected"), [(60, QUIET), (62, WARNS), (108, FAILS), (400, FAILS)])
def test_a_node_that_is_off(config: Config, monkeypatch, days_off: int, expected: list[bool]) -> None:
    ready = {"type": "Ready", "status": "Unknown", "lastTransitionTime": format_time(period(-days_off)[1])}
    page = {"items": [{"metadata": {"name": "b"}, "status": {"conditions": [ready]}}]}
    monkeypatch.setattr(expiry_status, "list_all", lambda *_, **__: page["items"])
    check(config, expected, "knarr host remove b", nodes={"total": 2, "ready": 1})


def test_the_columns_of_certs_status_fit_every_name(config: Config) -> None:
    header, *rows = CliRunner().invoke(certs.command, ["status", "--data-dir", config.data_dir]).output.splitlines()
    assert any(row.startswith("front-proxy-client ") for row in rows)
    assert {row.index(" 2") + 1 for row in rows} == {header.index("EXPIRES")}
