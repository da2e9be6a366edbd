"""Goal: each runtime gets what `registries.yaml` says, and a mistake in it is named. Method: files, and what is made of
them."""

import os
import tomllib
from pathlib import Path

import pytest
from knarr.agent import AgentError
from knarr.agent.images.registries import Registries

from tests.support.registry import client_certificate, server_certificate

TEXT = """
a.example:5000: {ca: CA, username: u, password: p}
docker.io:
  mirrors: [https://a.example:5000, http://b.example/cache/]
"""


def test_containerd_gets_a_file_for_each_registry(tmp_path: Path) -> None:
    path, hosts = tmp_path / "registries.yaml", tmp_path / "certs.d"
    ca = tmp_path / "ca.crt"
    ca.touch()
    known = Registries(path, hosts)
    known.load()
    assert known.login("a.example:5000") is None and not list(hosts.glob("*"))
    path.write_text(TEXT.replace("CA", str(ca)))
    known.load()
    own = tomllib.loads((hosts / "a.example:5000" / "hosts.toml").read_text())
    itself = {"https://a.example:5000": {"capabilities": ["pull", "resolve"], "ca": str(ca)}}
    assert own == {"server": "https://a.example:5000", "ca": str(ca), "host": itself}
    hub = tomllib.loads((hosts / "docker.io" / "hosts.toml").read_text())
    first, *others = hub["host"].items()
    assert "server" not in hub and first[0] == "https://a.example:5000"
    assert first[1] == {"capabilities": ["pull", "resolve"], "ca": str(ca)}
    exact = {"capabilities": ["pull", "resolve"], "override_path": True}
    assert others == [("http://b.example/v2/cache", exact), ("http://b.example/cache/v2", exact)]
    assert (hosts / "docker.io" / "hosts.toml").stat().st_mode & 0o777 == 0o600
    login = {"username": "u", "password": "p"}
    assert known.login("a.example:5000") == login and known.login("docker.io") is None
    assert known.mirrors("docker.io") == [("a.example:5000", login), ("b.example/cache", None)]


@pytest.mark.parametrize(
    ("text", "mistake"),
    [
        ("x: [", r"registries.yaml, line \d: "),
        ("[x]", "must map the names of registries"),
        ("x: 5", "x: has no fields"),
        ("x: {user: a}", "x: unknown field user"),
        ("x: {username: 5}", "x: username has the wrong type"),
        ("x: {mirrors: [a.example]}", "x: mirror a.example is not a URL"),
        ("x: {insecure_skip_verify: 'false'}", "write true or false"),
        ("x: {cert: node.crt}", "x: cert: write the absolute path"),
        ("x: {key: /no/such/file}", "x: key: there is no file /no/such/file"),
        ("x: {ca: /no/such/file}", "x: ca: there is no file /no/such/file"),
    ],
)
def test_a_mistake_is_named_and_changes_nothing(text: str, mistake: str, tmp_path: Path) -> None:
    path = tmp_path / "registries.yaml"
    path.write_text("a: {username: u}")
    known = Registries(path)
    known.load()
    path.write_text(text)
    os.utime(path, ns=(1, 1))
    with pytest.raises(AgentError, match=mistake):
        known.load()
    assert "registries.yaml" in known.refresh()
    assert known.login("a") == {"username": "u", "password": ""}


@pytest.mark.parametrize(
    ("text", "warning"),
    [
        ("x: {username: a}\nx: {mirrors: []}", "x occurs twice"),
        ("---\nx: {username: a}", "only the first YAML document counts"),
        ("https://x: {username: a}", "write the host without a scheme"),
        ("x: {password: a}", "x: a password needs a username"),
    ],
)
def test_a_part_without_effect_gets_a_warning(text, warning, tmp_path, own_caplog):
    path = tmp_path / "registries.yaml"
    path.write_text("a: {username: u}\n" + text)
    known = Registries(path)
    known.load()
    assert warning in str(vars(own_caplog.records[0])) and known.login("a") == {"username": "u", "password": ""}


def test_a_utf16_file_is_read(tmp_path: Path) -> None:
    path = tmp_path / "registries.yaml"
    path.write_text("a: {username: u}\nb: {username: v}\n", encoding="utf-16")
    known = Registries(path)
    known.load()
    assert [known.login(host) for host in "ab"] == [{"username": name, "password": ""} for name in "uv"]


def test_docker_gets_a_renewed_ca_and_a_deleted_copy_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("knarr.agent.images.registries.DOCKER_CERTIFICATES", tmp_path / "certs.d")
    path, ca, copy = tmp_path / "registries.yaml", tmp_path / "ca.crt", tmp_path / "certs.d/a/knarr.crt"
    path.write_text(f"a: {{ca: {ca}}}")
    known = Registries(path, docker=True)
    for text in ("old", "renewed"):
        ca.write_text(text)
        assert not known.refresh() and copy.read_text() == text
    copy.unlink()
    assert not known.refresh() and copy.exists()
    ca.unlink()
    assert "there is no file" in known.refresh() and copy.exists()


def test_a_mirror_gets_the_tls_settings_of_its_own_entry(tmp_path: Path) -> None:
    cert, key = client_certificate(tmp_path)
    path = tmp_path / "registries.yaml"
    path.write_text(f"a: {{cert: {cert}, key: {key}, insecure_skip_verify: true}}\nb: {{mirrors: ['https://a']}}")
    assert not Registries(path, tmp_path / "hosts").refresh()
    own, mirrored = (tomllib.loads((tmp_path / "hosts" / name / "hosts.toml").read_text()) for name in "ab")
    tls = {"client": [[str(cert), str(key)]], "skip_verify": True}
    assert mirrored == {"host": {"https://a": {"capabilities": ["pull", "resolve"], **tls}}}
    assert own == {"server": "https://a", **tls, **mirrored}


def test_an_unusable_client_certificate_is_named(tmp_path: Path) -> None:
    cert, key = client_certificate(tmp_path)
    _, both = server_certificate(tmp_path)
    problems = {
        f"cert: {cert}": "must be given together",
        f"cert: {key}, key: {cert}": "has no certificate in PEM format",
        f"cert: {cert}, key: {cert}": "has no private key",
        f"cert: {cert}, key: {both}": "does not belong to",
    }
    path = tmp_path / "registries.yaml"
    for fields, problem in problems.items():
        path.write_text(f"a: {{{fields}}}")
        assert problem in Registries(path, tmp_path / "hosts").refresh()
    path.write_text(f"a: {{cert: {both}, key: {both}}}")
    assert not Registries(path, tmp_path / "hosts").refresh()


def test_other_runtimes_report_what_they_cannot_obey(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("knarr.agent.images.registries.DOCKER_CERTIFICATES", tmp_path / "certs.d")
    cert, key = client_certificate(tmp_path)
    path = tmp_path / "registries.yaml"
    path.write_text(f"a: {{cert: {cert}, key: {key}}}")
    docker = Registries(path, docker=True)
    assert "a: cert has no effect with --cri" in Registries(path).refresh()
    assert not docker.refresh() and (tmp_path / "certs.d/a/knarr.key").stat().st_mode & 0o777 == 0o600
    path.write_text("a: {insecure_skip_verify: true}")
    assert "insecure-registries" in docker.refresh() and not (tmp_path / "certs.d").exists()
