"""Goal: the long-running processes do not load what they never use, because it stays in their memory. Method: a new
interpreter imports a role as its command does, and what the role loads at its start."""

import subprocess
import sys

import pytest

AT_START = {
    "server": """
from knarr.apiserver import encoded_kinds, routes
from knarr.cluster.child import compute_in_child
from knarr.settings.parsing import parse_schedule
kinds = encoded_kinds.load(compute_in_child(lambda: encoded_kinds.dump([], {}), "failed"))
assert any(kind.hooks for kind in kinds) and routes.all_routes() and parse_schedule("0 * * * *")
""",
    "agent": "import knarr.agent.main, knarr.agent.images.sync, knarr.agent.node.networking",
    "controllers": "import knarr.controllers.workloads.cronjob",
}


@pytest.mark.parametrize(
    ("role", "unused"),
    [
        ("server", {"asyncio", "ssl", "email", "zipfile", "knarr.client.history"}),
        ("agent", {"html", "email", "tarfile", "knarr.agent.devices.dra"}),
        ("controllers", {"grpc", "knarr.apiserver"}),
    ],
)
def test_a_role_imports_only_what_it_uses(role, unused):
    code = f"import sys, knarr.cli.main, knarr.cli.root, knarr.cli.verbs.{role}, knarr.cluster.roles.{role}\n"
    code += f"{AT_START[role]}\nprint(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], check=True, capture_output=True, text=True).stdout.split()
    assert not {"knarr.kubectl", "knarr.api._shared.pod_spec", "zoneinfo", *unused} & set(loaded)


def test_the_supervisor_stays_small_and_can_fork_its_roles():
    code = "import sys, knarr.cli.root, knarr.cli.verbs.up, knarr.kits.system.relaunch as relaunch\n"
    code += "assert relaunch.is_single_threaded(); print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], check=True, capture_output=True, text=True).stdout.split()
    assert not {"asyncio", "ssl", "yaml", "cryptography", "grpc", "knarr.api", "knarr.apiserver"} & set(loaded)


def test_a_first_join_loads_no_server():
    code = "import sys, knarr.cli.root, knarr.cli.verbs.join, knarr.cluster.hosts.join; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], check=True, capture_output=True, text=True).stdout.split()
    assert not {"knarr.apiserver", "knarr.volumes.master", "knarr.cluster.hosts.rejoin"} & set(loaded)
