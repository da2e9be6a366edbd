"""The files that systemd reads to run knarr: the unit, and its proxy settings.

Packages install knarr.service as it is. For other installations, its program and data directory are replaced.
"""

import os
import re
from collections.abc import Sequence
from pathlib import Path

from knarr.cluster.config import write_private

PACKAGED_UNIT = Path(__file__).parents[1] / "knarr.service"
PACKAGED_PROGRAM, PACKAGED_DATA_DIR = "/usr/bin/knarr", "/var/lib/knarr"
PROXY_VARIABLES = ("HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy")


def render(program: Sequence[str], data_dir: str) -> str:
    """The unit for a program and a data directory. Source for the escaping: systemd.syntax(7), systemd.service(5)."""
    lines = []
    for line in PACKAGED_UNIT.read_text().splitlines():
        key, equals, value = line.partition("=")
        if key in ("ExecStart", "RequiresMountsFor"):  # lists of words; the other settings take a path as it is
            replacements = {PACKAGED_PROGRAM: program, PACKAGED_DATA_DIR: [data_dir]}
            value = " ".join(_quoted(new) for word in value.split() for new in replacements.get(word, [word]))
        else:
            value = value.replace(PACKAGED_DATA_DIR, data_dir)
        if key == "ExecStart":
            value = value.replace("$", "$$")
        lines.append(f"{key}{equals}{value.replace('%', '%%')}\n")
    return "".join(lines)


def save_proxies(data_dir: str) -> None:
    """Save this process's proxy variables for the unit. If it has none, as under sudo, keep the saved ones."""
    lines = [f"{name}={_quoted(os.environ[name])}\n" for name in PROXY_VARIABLES if name in os.environ]
    if lines:
        write_private(Path(data_dir) / "proxy.env", os.fsencode("".join(lines)))


def _quoted(word: str) -> str:
    if re.fullmatch(r"[\w@%+=:,./-]+", word):
        return word
    return '"' + word.replace("\\", "\\\\").replace('"', '\\"') + '"'
