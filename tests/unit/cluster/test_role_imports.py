"""Goal: the long-running processes do not load what they never use, because it stays in their memory. Method: a new
interpreter imports a role as its command does."""

import subprocess
import sys

import pytest


@pytest.mark.parametrize(
    ("role", "unused"),
    [("server", {"asyncio", "ssl", "email", "zipfile"}), ("agent", {"html", "email"}), ("controllers", {"grpc"})],
)
def test_a_role_imports_only_what_it_uses(role, unused):
    code = f"import sys, knarr.cli.main, knarr.cli.root, knarr.cli.verbs.{role}, knarr.cluster.roles.{role}\n"
    code += "import knarr.agent.main\n" * (role == "agent") + "print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], check=True, capture_output=True, text=True).stdout.split()
    assert not {"knarr.kubectl", *unused} & set(loaded)


def test_the_supervisor_stays_small_and_can_fork_its_roles():
    code = "import sys, knarr.cli.root, knarr.cli.verbs.up, knarr.kits.system.relaunch as relaunch\n"
    code += "assert relaunch.is_single_threaded(); print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], check=True, capture_output=True, text=True).stdout.split()
    assert not {"asyncio", "ssl", "yaml", "cryptography", "grpc", "knarr.api", "knarr.apiserver"} & set(loaded)
