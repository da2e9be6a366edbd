"""Goal: manifests and kubeconfigs are read as editors save them, and a mistake gets one line that says where it is.
Method: small files. tests/clients/transcripts/commands/files.txt compares manifests with kubectl."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from knarr.client.kubeconfig import ConfigError, load_kubeconfig
from knarr.codec import YamlError
from knarr.files.documents import documents, flatten_lists

KUBECONFIG = """current-context: c
contexts:
- name: c
  context: {cluster: k, user: u}
clusters:
- name: k
  cluster:
    server: https://example.com
users:
- name: u
  user:
    token: secret
"""


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        ("a: é\r\n---\r\nb: 2\r\n".encode("utf-16"), [{"a": "é"}, {"b": 2}]),
        ("\ufeffa: 1".encode("utf-16-be"), [{"a": 1}]),
        ("\ufeff---\n\ufeffa: 1\n--- # next\n\ufeffb: 2\n---".encode(), [{"a": 1}, {"b": 2}]),
        (b"a: |+\n  x\n\n---\n", [{"a": "x\n\n"}]),
        (b"a: |\r\r\n  x\r\r\n  y\r\r\n---\r\r\nb: 2\r\r\n", [{"a": "x\ny\n"}, {"b": 2}]),
        (b"%YAML 1.1\n---\na: 1\n--- {b: 2}\n", [{"a": 1}, {"b": 2}]),
        (b'{"a": 1} {"b": 2}\n{"c": 3}', [{"a": 1}, {"b": 2}, {"c": 3}]),
        (b'{"a": 1}\n---\n{b: 2}', [{"a": 1}, {"b": 2}]),
        (b'{"a": 12345678901234567890}', [{"a": 12345678901234567890.0}]),
        (b"# nothing\n---\n", []),
    ],
)
def test_documents_are_read(data: bytes, expected: list[object]) -> None:
    assert list(documents(data)) == expected


def test_a_syntax_error_names_its_line_after_the_earlier_documents() -> None:
    parsed = documents(b"a: 1\n---\nb: 2\nc: d: e\n")
    assert next(parsed) == {"a": 1}
    with pytest.raises(YamlError, match=r"line 4\b"):
        next(parsed)


def test_items_of_a_typed_list_get_its_kind() -> None:
    typed = {"apiVersion": "v1", "kind": "ConfigMapList", "items": [{"data": {}}]}
    assert list(flatten_lists({"kind": "List", "items": [typed]})) == [
        {"apiVersion": "v1", "kind": "ConfigMap", "data": {}}
    ]


def test_a_kubeconfig_may_be_utf16(tmp_path: Path) -> None:
    (tmp_path / "config").write_text(KUBECONFIG, encoding="utf-16", newline="\r\n")
    assert load_kubeconfig(tmp_path / "config").token == "secret"


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("users:\n- name", "users:\n  name", "line 9: users must be a list, not a mapping"),
        ("secret", "123456", "line 12: users[0].user.token must be a string, not a number"),
        ("user: u}", "namespace: 2024}", "line 4: contexts[0].context.namespace must be a string, not a number"),
        ("token: secret", "exec: aws", "line 12: users[0].user.exec must be a mapping, not a string"),
        (KUBECONFIG, "- a", "line 1: a kubeconfig must be a mapping, not a list"),
    ],
)
def test_a_wrong_type_in_a_kubeconfig_names_line_and_field(tmp_path: Path, old: str, new: str, message: str) -> None:
    (tmp_path / "config").write_text(KUBECONFIG.replace(old, new))
    with pytest.raises(ConfigError) as caught:
        load_kubeconfig(tmp_path / "config")
    assert str(caught.value) == f"{tmp_path / 'config'}, {message}"


def test_a_static_token_wins_over_an_exec_plugin(tmp_path: Path) -> None:
    (tmp_path / "config").write_text(KUBECONFIG + "    exec: {apiVersion: v1, command: missing}\n")
    connection = load_kubeconfig(tmp_path / "config")
    assert (connection.token, connection.exec) == ("secret", None)


@pytest.mark.parametrize(("mode", "token"), [("IfAvailable", "typed"), ("Never", "none")])
def test_an_exec_plugin_may_read_the_terminal(tmp_path: Path, mode: str, token: str) -> None:
    script = f'read -r line; echo "${{line:-none}}" > {tmp_path}/token; exit 1'
    plugin = {"apiVersion": "v1", "command": "sh", "args": ["-c", script], "interactiveMode": mode}
    text = KUBECONFIG.replace("token: secret", f"exec: {json.dumps(plugin)}").replace("example.com", "127.0.0.1:1")
    (tmp_path / "config").write_text(text)
    keyboard, terminal = os.openpty()
    with open(keyboard, "wb", 0) as keys, open(terminal, "rb") as stdin:
        keys.write(b"typed\n")
        command = [sys.executable, "-m", "knarr", "get", "--raw", "/", "--kubeconfig", tmp_path / "config"]
        subprocess.run(command, stdin=stdin, capture_output=True, check=False)
    assert (tmp_path / "token").read_text() == f"{token}\n"
