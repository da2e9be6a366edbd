"""Goal: a kuberc applies under the name knarr too, and a mistake in it gets one line. Method: a command that needs no
server. The transcript commands/preferences.txt compares valid files with kubectl."""

import pytest
from knarr.cli.main import _is_for_kubectl
from knarr.kubectl import main

HEAD = "apiVersion: kubectl.config.k8s.io/v1beta1\nkind: Preference\n"
MISTAKES = [
    (
        HEAD + "defaults:\n- command: delete\n  options:\n  - {name: interactive, default: true}\n",
        "line 6: defaults[0].options[0].default must be a string, not a boolean",
    ),
    (HEAD + "aliases: {name: a}\n", "line 3: aliases must be a list, not a mapping"),
    ("kind: Config\n", "expected the kind Preference"),
    ("a: [", "line "),
]


@pytest.fixture(autouse=True)
def kuberc(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("KUBERC", raising=False)
    (tmp_path / ".kube").mkdir()
    return tmp_path / ".kube" / "kuberc"


@pytest.mark.parametrize(("content", "message"), MISTAKES)
def test_a_mistake_is_an_error_in_a_named_file_and_a_warning_in_the_default_one(kuberc, capsys, content, message):
    kuberc.write_text(content)
    for flags, code in (([], 0), ([f"--kuberc={kuberc}"], 1)):
        assert main(["version", "--client", *flags], "knarr") == code
        (line,) = capsys.readouterr().err.splitlines()
        assert str(kuberc) in line and message in line


def test_a_misspelt_field_is_reported_and_never_deleted(kuberc, capsys):
    content = HEAD + "credentialPluginPolcy: DenyAll\ndefaults: [{command: delete, flags: []}]\n"
    kuberc.write_text(content)
    assert main(["version", "--client"], "knarr") == 0
    (line,) = capsys.readouterr().err.splitlines()
    assert line.endswith('unknown field "credentialPluginPolcy", unknown field "defaults[0].flags"')
    assert main(["kuberc", "set", "--section=aliases", "--name=g", "--command=get"], "knarr") == 1
    assert kuberc.read_text() == content


def test_the_variable_names_another_file(monkeypatch, tmp_path, capsys):
    (tmp_path / "other").write_text(HEAD + "aliases: [{name: v, command: version, appendArgs: [--client]}]")
    monkeypatch.setenv("KUBERC", str(tmp_path / "other"))
    assert main(["v"], "knarr") == 0
    assert capsys.readouterr().out.startswith("Client Version")


def test_an_alias_does_not_hide_knarrs_own_commands(kuberc):
    kuberc.write_text(HEAD + "aliases: [{name: status, command: get}, {name: g, command: get}]")
    assert _is_for_kubectl(["g", "pods"])
    assert not _is_for_kubectl(["status"])
