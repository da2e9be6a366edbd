"""Goal: kubeconfigs, proxies and the host's own cluster are found as kubectl's users expect. Method: files in a
temporary home, with an empty environment and without sockets."""

import json
import os
import socket
from base64 import b64encode
from pathlib import Path
from unittest.mock import MagicMock

import pytest
from knarr.client import kubeconfig, local_cluster
from knarr.client.impersonation import with_impersonation, without_impersonation
from knarr.client.kubeconfig import ConfigError, Connection, NoContextError, NoKubeconfigError, connect, in_cluster

OWN_ADDRESS = "192.0.2.7"
PLUGIN = {"command": "login", "apiVersion": "v1"}


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    for name in list(os.environ):
        if name.upper().endswith("_PROXY") or name.startswith(("KUBE", "XDG_")):
            monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    monkeypatch.setattr(local_cluster, "ROOT_DATA_DIR", str(tmp_path / "root"))
    monkeypatch.setattr(local_cluster, "HOST_CONFIG", str(tmp_path / "config.yaml"))
    for name in ("ca", "crt", "key"):
        (tmp_path / name).write_text(name)
    return tmp_path


def write(path, server="https://api.example.com", cluster=None, user=None, **top):
    document = {
        "current-context": "main",
        "contexts": [{"name": "main", "context": {"cluster": "one", "user": "me", "namespace": "shop"}}],
        "clusters": [
            {"name": "one", "cluster": {"server": server, **(cluster or {})}},
            {"name": "two", "cluster": {"server": "https://two/"}},
        ],
        "users": [{"name": "me", "user": user}, {"name": "you", "user": {"token": "yours"}}],
    }
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(json.dumps(document | top))
    return path


def data(text):
    return b64encode(text.encode()).decode()


def test_the_sources_of_a_connection_have_an_order(home, monkeypatch):
    monkeypatch.setattr(kubeconfig, "in_cluster", lambda: Connection(("pod",)))
    with pytest.raises(NoKubeconfigError, match="start a cluster with"):
        connect()
    write(home / ".local/state/knarr/admin.conf", "local")
    assert connect().servers == ("local",)
    with pytest.raises(NoKubeconfigError):
        connect(local=False)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    assert connect().servers == ("pod",)
    assert connect(write(home / "given", "given")).servers == ("given",)
    for named in ({"context": "a"}, {"cluster": "a"}, {"user": "a"}):
        with pytest.raises(ConfigError, match="config: no such file"):
            connect(**named)
    with monkeypatch.context() as inner:
        inner.setenv("KUBECONFIG", f"{home / 'absent'}:{write(home / 'listed', 'listed')}")
        assert connect().servers == ("listed",)
    write(home / ".kube/config", "default")
    assert connect().servers == ("default",)


@pytest.mark.parametrize(
    ("listed", "arguments", "error"),
    [
        (True, {}, NoContextError),
        (True, {"context": "a"}, ConfigError),
        (True, {"path": "absent"}, ConfigError),
        (False, {}, ConfigError),
    ],
)
def test_only_a_missing_file_of_the_environment_counts_as_empty(home, monkeypatch, listed, arguments, error):
    monkeypatch.chdir(home)
    monkeypatch.setenv("KUBECONFIG", "absent" if listed else str(write(home / "a", user={"client-key": "absent"})))
    with pytest.raises(ConfigError, match="absent: no such file") as caught:
        connect(**arguments)
    assert type(caught.value) is error


@pytest.mark.parametrize(("name", "error"), [("admin.conf", ConfigError), ("other", PermissionError)])
def test_only_an_unreadable_admin_conf_suggests_sudo(monkeypatch, name, error):
    monkeypatch.setattr(kubeconfig, "read", MagicMock(side_effect=PermissionError(13, "denied", name)))
    with pytest.raises(error, match="use sudo" if error is ConfigError else "denied"):
        connect(name)


def test_flags_replace_parts_of_the_context(home):
    path = write(home / "a", user={"token": "mine"})
    chosen = [connect(path), connect(path, cluster="two"), connect(path, user="you")]
    chosen.append(connect(write(home / "b", **{"current-context": ""}), cluster="two"))
    assert [(each.servers[0], each.token, each.namespace) for each in chosen] == [
        ("https://api.example.com", "mine", "shop"),
        ("https://two", "mine", "shop"),
        ("https://api.example.com", "yours", "shop"),
        ("https://two", "", "default"),
    ]


@pytest.mark.parametrize(
    ("content", "arguments", "error", "message"),
    [
        ({"current-context": ""}, {}, NoContextError, r"no current context; .* \(main\)"),
        ({"current-context": ""}, {"user": "me"}, ConfigError, "no current context"),
        ({}, {"context": "mian"}, ConfigError, "contexts has no 'mian'; did you mean 'main'"),
        ({}, {"cluster": "zzz"}, ConfigError, "clusters has no 'zzz'; it has one, two"),
        ({"user": {"auth-provider": {}}}, {}, ConfigError, "needs 'auth-provider'"),
        ({"user": {"as-uid": "1"}}, {}, ConfigError, "but no 'as'"),
        ({"user": {"as-groups": ["a"]}}, {}, ConfigError, "but no 'as'"),
        ({"user": {"as-user-extra": {"a": ["b"]}}}, {}, ConfigError, "but no 'as'"),
        ({"user": {"as": "a", "as-groups": "b"}}, {}, ConfigError, "a list of strings"),
        ({"user": {"as": "a", "as-groups": ["b", 1]}}, {}, ConfigError, "a list of strings"),
        ({"clusters": [{"name": "one"}]}, {}, ConfigError, "server"),
    ],
)
def test_a_kubeconfig_that_cannot_be_used_is_refused_with_the_reason(home, content, arguments, error, message):
    with pytest.raises(ConfigError, match=message) as caught:
        connect(write(home / "a", **content), **arguments)
    assert type(caught.value) is error


def test_a_user_may_act_as_another(home):
    user = {"as": "a", "as-uid": "1", "as-groups": ["g"], "as-user-extra": {"x/y": ["z"]}}
    headers = connect(write(home / "a", user=user)).with_headers(Impersonate_Uid="2", Other_One="b").headers
    replaced = with_impersonation((("Impersonate-User", "a"), ("Other", "b")), "c", "", ())
    assert replaced == (("Other", "b"), ("Impersonate-User", "c"))
    assert dict(headers) == {
        "Impersonate-User": "a",
        "Impersonate-Group": "g",
        "Impersonate-Extra-x%2Fy": "z",
        "Impersonate-Uid": "2",
        "Other-One": "b",
    }
    assert len(headers) == 5 and without_impersonation(headers) == (("Other-One", "b"),)


@pytest.mark.parametrize(
    ("cluster", "ca", "is_reread"),
    [
        ({}, b"", False),
        ({"certificate-authority": "ca"}, b"ca", True),
        ({"certificate-authority": "ca", "certificate-authority-data": data("inline")}, b"inline", False),
    ],
)
def test_only_a_ca_in_a_file_is_read_again(home, cluster, ca, is_reread):
    connection = connect(write(home / "a", cluster=cluster))
    assert (connection.ca, connection.ca_file) == (ca, (str(home / "ca"), ca) if is_reread else None)


PAIR = {"client-certificate": "crt", "client-key": "key"}


@pytest.mark.parametrize(
    ("user", "is_reread", "runs_plugin"),
    [
        ({}, False, True),
        (PAIR, True, False),
        ({"client-certificate": "crt"}, False, True),
        (PAIR | {"client-key-data": data("a")}, False, False),
        ({"client-certificate-data": data("a"), "client-key-data": data("b")}, False, False),
        ({"token": "t"}, False, False),
        ({"tokenFile": "t"}, False, False),
        ({"username": "u"}, False, False),
    ],
)
def test_static_credentials_win_over_a_plugin(home, user, is_reread, runs_plugin):
    connection = connect(write(home / "a", user=user | {"exec": PLUGIN}))
    assert connection.files == ((str(home / "crt"), str(home / "key")) if is_reread else None)
    assert (connection.exec is not None) is runs_plugin


@pytest.mark.parametrize(
    ("mode", "has_terminal", "interactive"), [("Never", True, False), ("Always", False, False), ("", True, True)]
)
def test_a_plugin_learns_of_its_terminal_and_cluster(home, monkeypatch, mode, has_terminal, interactive):
    monkeypatch.setattr(os, "isatty", lambda _: has_terminal)
    extensions = [{"name": "a", "extension": 1}, {"name": "client.authentication.k8s.io/exec", "extension": {"b": 2}}]
    plugin = PLUGIN | {"command": "bin/login", "interactiveMode": mode, "provideClusterInfo": True}
    path = write(home / "a", "https://s", {"certificate-authority": "ca", "extensions": extensions}, {"exec": plugin})
    config = connect(path).exec
    cluster = {"server": "https://s", "certificate-authority-data": data("ca"), "config": {"b": 2}}
    assert json.loads(config["info"])["spec"] == {"interactive": interactive, "cluster": cluster}
    assert (config["command"], config["interactive"]) == (str(home / "bin/login"), interactive)
    assert connect(write(home / "a", user={"exec": PLUGIN})).exec["command"] == "login"


class Probe:
    """A socket of a host with the address OWN_ADDRESS, which may bind 192.0.2.8 too."""

    def __init__(self, family, _type):
        self.family = family

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass

    def bind(self, address):
        if self.family != socket.AF_INET or address[0] not in (OWN_ADDRESS, "192.0.2.8"):
            raise OSError("cannot assign the address")
        self.address = address

    def getsockname(self):
        return self.address

    def connect(self, address):
        if address[0] != OWN_ADDRESS:
            raise OSError("no route")


@pytest.mark.parametrize(
    ("server", "environment", "proxy"),
    [
        ("https://a.example.com", {}, "http://secure"),
        ("https://a.example.com", {"HTTPS_PROXY": ""}, ""),
        ("http://a.example.com", {}, "socks5://plain"),
        ("https://a.example.com", {"NO_PROXY": "*"}, ""),
        ("https://a.example.com", {"no_proxy": "other, .example.com"}, ""),
        ("https://example.com", {"NO_PROXY": ".example.com"}, ""),
        ("https://a.example.com.", {"NO_PROXY": ",ample.com."}, "http://secure"),
        ("https://a.example.com", {"NO_PROXY": "10.0.0.0/8"}, "http://secure"),
        ("https://10.1.2.3", {"NO_PROXY": "10.0.0.1/8"}, ""),
        ("https://11.1.2.3", {"NO_PROXY": "10.0.0.0/8"}, "http://secure"),
        ("https://localhost", {}, ""),
        ("https://[::1]", {}, ""),
        (f"https://{OWN_ADDRESS}", {}, ""),
        ("https://192.0.2.8", {}, "http://secure"),
    ],
)
def test_which_servers_are_behind_the_environments_proxy(home, monkeypatch, server, environment, proxy):
    monkeypatch.setattr(socket, "socket", Probe)
    for name, value in ({"HTTPS_PROXY": "secure", "http_proxy": "socks5://plain"} | environment).items():
        monkeypatch.setenv(name, value)
    assert connect(write(home / "a", server)).proxy == proxy
    assert connect(write(home / "a", server, {"proxy-url": "http://own"})).proxy == "http://own"


def test_a_pod_needs_both_the_address_and_its_token(home, monkeypatch):
    (home / "token").touch()
    (home / "ca.crt").touch()
    with pytest.raises(ConfigError, match="not in a pod"):
        in_cluster(home)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "fd00::1")
    assert (in_cluster(home).servers, in_cluster(home).namespace) == (("https://[fd00::1]:443",), "default")
    with pytest.raises(ConfigError, match="not in a pod"):
        in_cluster(home / "other")


@pytest.mark.parametrize(
    ("user", "settings", "directory"),
    [
        (0, None, "root"),
        (0, "node-name: a\n", "root"),
        (0, "node-name: a\ndata-dir: beside\n", "beside"),
        (1000, "data-dir: beside\n", ".local/state/knarr"),
    ],
)
def test_where_the_hosts_cluster_has_its_kubeconfig(home, monkeypatch, user, settings, directory):
    monkeypatch.setattr(os, "geteuid", lambda: user)
    if settings is not None:
        (home / "config.yaml").write_text(settings)
    assert local_cluster.admin_kubeconfig() == home / directory / "admin.conf"
    assert ("belongs to root" in local_cluster.access_hint()) is (user != 0)


def test_the_state_directory_can_be_chosen_and_broken_settings_are_named(home, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", "/state")
    assert local_cluster.admin_kubeconfig() == Path("/state/knarr/admin.conf")
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    (home / "config.yaml").write_text("a: [")
    with pytest.raises(ConfigError, match=r"config\.yaml, line"):
        local_cluster.admin_kubeconfig()
