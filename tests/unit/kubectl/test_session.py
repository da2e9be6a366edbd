"""Goal: a command talks to the cluster and as the user that its kubeconfig names, or fails. Method: kubeconfigs next to
that of a local cluster."""

import json
from pathlib import Path
from typing import Any

import pytest
from knarr.client.kubeconfig import ConfigError, Connection
from knarr.kubectl.flags import parse
from knarr.kubectl.session import GLOBAL, Session


def kubeconfig(server: str = "https://mine", user: dict[str, Any] | None = None, current: str = "c") -> str:
    return json.dumps(
        {
            "current-context": current,
            "contexts": [{"name": "c", "context": {"cluster": "k", "user": "u"}}],
            "clusters": [{"name": "k", "cluster": {"server": server}}],
            "users": [{"name": "u", "user": user}],
        }
    )


DAMAGED = [
    "a: [",
    "clusters: [3]",
    kubeconfig(current="unknown"),
    kubeconfig(user={"auth-provider": {"name": "gcp"}}),
    kubeconfig(user={"client-certificate": "missing.crt"}),
    kubeconfig(user={"as-groups": ["a"]}),
    kubeconfig(user={"as": "viewer", "as-groups": "a"}),
]


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in ("KUBECONFIG", "KUBERNETES_SERVICE_HOST"):
        monkeypatch.delenv(name, raising=False)
    Path(".kube").mkdir()
    Path("admin.conf").write_text(kubeconfig("https://local"))


def connection(*arguments: str) -> Connection:
    return Session(parse(GLOBAL, list(arguments), command="get").flags, "knarr", lambda: Path("admin.conf")).connection


def test_the_local_cluster_is_used_without_a_kubeconfig() -> None:
    assert connection().servers == ("https://local",)


@pytest.mark.parametrize("file", ["named", ".kube/config"])
@pytest.mark.parametrize("content", [*DAMAGED, "", kubeconfig(current=""), None])
def test_an_unusable_kubeconfig_never_selects_the_local_cluster(
    monkeypatch: pytest.MonkeyPatch, file: str, content: str | None
) -> None:
    if content is None:
        Path(file).symlink_to("missing")
    else:
        Path(file).write_text(content)
    if file == "named":
        monkeypatch.setenv("KUBECONFIG", file)
    with pytest.raises(ConfigError):
        connection()


@pytest.mark.parametrize("content", DAMAGED)
def test_the_server_flag_does_not_hide_a_damaged_kubeconfig(content: str) -> None:
    Path(".kube/config").write_text(content)
    with pytest.raises(ConfigError):
        connection("--server=https://given")


@pytest.mark.parametrize("named", ["", "missing", "/dev/null"])
def test_the_server_flag_needs_no_kubeconfig(monkeypatch: pytest.MonkeyPatch, named: str) -> None:
    monkeypatch.setenv("KUBECONFIG", named)
    assert connection("--server=https://given") == Connection(("https://given",))


@pytest.mark.parametrize("content", ["", "# nothing yet\n", "---\n"])
def test_an_empty_kubeconfig_adds_nothing(monkeypatch: pytest.MonkeyPatch, content: str) -> None:
    Path("empty").write_text(content)
    Path("mine").write_text(kubeconfig())
    monkeypatch.setenv("KUBECONFIG", "empty:mine")
    assert connection().servers == ("https://mine",)


def test_a_kubeconfig_impersonates_and_each_flag_replaces_its_part() -> None:
    user = {"as": "viewer", "as-uid": "7", "as-groups": ["a", "b"], "as-user-extra": {"example.com/team": ["x"]}}
    Path(".kube/config").write_text(kubeconfig(user=user))
    common = {("Impersonate-Uid", "7"), ("Impersonate-Extra-example.com%2Fteam", "x")}
    viewer = common | {("Impersonate-User", "viewer"), ("Impersonate-Group", "a"), ("Impersonate-Group", "b")}
    assert set(connection().headers) == set(connection("--token=t").headers) == viewer
    assert set(connection().with_headers(X="y").headers) == viewer | {("X", "y")}
    other = common | {("Impersonate-User", "other"), ("Impersonate-Group", "c")}
    assert set(connection("--as=other", "--as-group=c").headers) == other
