"""Generates the ClusterRoles of the controllers from their declared writes: python/knarr/controllers/roles.json."""

lazy from knarr.controllers.runtime.rbac import roles_json

from tools.committed import ROOT, write_or_compare

FILE = ROOT / "python" / "knarr" / "controllers" / "roles.json"


def run(check: bool) -> int:
    """Write the file, or compare it. Returns the exit code."""
    return write_or_compare(FILE, roles_json(), "roles", check)
