"""Goal: every command and flag in the help of kubectl exists here, with its letter and default, and what knarr
does not support is rejected. Method: kubectl_flags.json, which REWRITE=1 records from the real kubectl's help."""

import json
import re
import subprocess
from pathlib import Path

import pytest
from knarr.kubectl import main
from knarr.kubectl.flags import Flag, parse
from knarr.kubectl.main import _pop_command
from knarr.kubectl.session import GLOBAL
from knarr.values import duration_seconds

from tests.support.clusters import KUBECTL
from tests.support.transcripts import REWRITE

FILE = Path(__file__).with_name("kubectl_flags.json")
# Empty here: the command, or the program kustomize, applies kubectl's default itself. Nothing is cached.
IMPLICIT_DEFAULTS = {
    "cluster-info dump --output",
    "config view --output",
    "kustomize --helm-command",
    "kustomize --load-restrictor",
    "kustomize --network-name",
    "options --cache-dir",
}


def from_help(path):
    arguments = path if path == ["options"] else [*path, "--help"]
    text = subprocess.run([KUBECTL, *arguments], env={"HOME": "/HOME"}, capture_output=True, text=True).stdout
    if path:
        yield " ".join(path), re.findall(r"(?m)^    ((?:-\w, )?--[\w-]+=.*):$", text)
    for section in re.findall(r"(?m)^[\w ()]*Commands[\w ()]*:\n((?:  .*\n)+)", text):
        for name in re.findall(r"(?m)^  (\S+)", section):
            yield from from_help([*path, name])


if REWRITE:
    rows = sorted([*from_help([]), *from_help(["options"])])
    FILE.write_text("{\n" + ",\n".join(f"{json.dumps(name)}: {json.dumps(flags)}" for name, flags in rows) + "\n}\n")
RECORDED = json.loads(FILE.read_text())


def has_default(flag: Flag, text: str) -> bool:
    match flag.default:
        case bool() | int():
            return text == str(flag.default).lower()
        case float():
            return duration_seconds(text) == flag.default
        case tuple():
            return text.strip("[]") == ",".join(flag.default)
    return text.strip("'") == flag.default


@pytest.mark.parametrize("name", RECORDED)
def test_a_command_has_kubectls_flags_before_and_after_its_name(name):
    path, command, _ = _pop_command(name.split())
    assert path == name.split()
    flags = {flag.name: flag for flag in (*GLOBAL, *command.flags)}
    for recorded in RECORDED[name]:
        short, long, default = re.fullmatch(r"(?:-(\w), )?--([\w-]+)=(.*)", recorded).groups("")
        flag = flags[long]
        assert short in ("", flag.short), recorded
        assert has_default(flag, default) or f"{name} --{long}" in IMPLICIT_DEFAULTS, recorded
        value = default.strip("'") if flag.unsupported or not isinstance(flag.default, str) else "x"
        typed = [f"--{long}={value}"] if flag.value_is_optional else [f"--{long}", value]
        for arguments in ([*typed, *path], [*path, *typed]):
            assert _pop_command(arguments)[0] == path, recorded
            assert parse([*command.flags, *GLOBAL], arguments, command=name).flags.is_given(long)


@pytest.mark.parametrize("flag", ["--profile=cpu", "--vmodule=get=4"])
def test_a_flag_for_debugging_kubectl_itself_is_rejected(flag, capsys):
    assert main(["version", "--client", flag], "knarr") == 1
    assert f'"{flag.partition("=")[0]}" flag: not supported: it ' in capsys.readouterr().err


def test_wait_checks_local_files_without_a_server(tmp_path, capsys):
    file = tmp_path / "objects.yaml"
    item = "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {0}}}\ndata: {{k: {0}}}\n---\n"
    file.write_text(item.format("a") + item.format("b"))
    assert main(["wait", "--local", "-f", str(file), "--for=jsonpath={.data.k}=a"], "knarr") == 1
    assert capsys.readouterr() == ("configmap/a condition met\n", "error: condition not met for configmap/b\n")
