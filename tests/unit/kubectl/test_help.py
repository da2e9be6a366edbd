"""Goal: the help's examples are valid, typos get suggestions, and completion reaches every command. Method: the
program without a cluster."""

import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest
from knarr.kubectl.flags import parse
from knarr.kubectl.help import EXAMPLES, KUBECTL_ORDER
from knarr.kubectl.main import _pop_command, command_names
from knarr.kubectl.session import GLOBAL

BIN = Path(sys.executable).parent


def shell(script: str) -> str:
    environment = os.environ | {"PATH": f"{BIN}:{os.environ['PATH']}"}
    done = subprocess.run(["bash", "-c", script], env=environment, capture_output=True, text=True, check=False)
    return done.stdout + done.stderr


@pytest.mark.parametrize("name", EXAMPLES)
def test_examples_use_flags_that_exist(name: str) -> None:
    for example in EXAMPLES[name]:
        arguments = shlex.split(f"{name} {example}")
        path, command, _ = _pop_command(arguments)
        assert command is not None and path == name.split()
        parse([*command.flags, *GLOBAL], arguments, command=name).check_required(command.flags)


def test_help_explains_both_kinds_of_commands() -> None:
    assert "  knarr get pods -o wide\n" in shell("knarr help get")
    assert "--data-dir" in shell("knarr help up")
    assert "  poddisruptionbudget  Create" in shell("knarr help create")
    assert "cordon" in shell("knarr help")


@pytest.mark.parametrize(("typed", "meant"), [("gte", "get"), ("log", "logs"), ("stauts", "status")])
def test_a_typo_gets_a_suggestion(typed: str, meant: str) -> None:
    assert f"Did you mean {meant}" in shell(f"knarr {typed}")


def test_every_command_has_a_place_among_the_suggestions() -> None:
    assert sorted(KUBECTL_ORDER) == command_names()


@pytest.mark.parametrize(
    ("line", "word"), [("k desc", "describe"), ("k up --data-d", "--data-dir"), ("k image lo", "load")]
)
def test_bash_completes_through_an_alias(line: str, word: str) -> None:
    state = f"COMP_LINE='{line}' COMP_POINT={len(line)} COMP_WORDS=({line}) COMP_CWORD={line.count(' ')}"
    assert shell(f"source <(knarr completion bash); {state}; __start_knarr; echo ${{COMPREPLY[*]}}") == f"{word}\n"


def test_a_plugin_is_a_command_of_knarr(tmp_path: Path) -> None:
    (tmp_path / "kubectl-hello").write_text('#!/bin/sh\necho hello "$@"\n')
    (tmp_path / "kubectl-hello").chmod(0o755)
    assert shell(f"PATH=$PATH:{tmp_path} knarr hello -n you") == "hello -n you\n"


def test_a_missing_kustomize_says_where_to_get_it(tmp_path: Path) -> None:
    assert "hint: download it from https://" in shell(f"PATH={tmp_path} {BIN}/knarr kustomize .")
