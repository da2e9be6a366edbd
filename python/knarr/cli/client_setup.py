"""Prepares the commands that are clients of a cluster: kubectl's, `why` and `dashboard`."""

import io
import sys
from pathlib import Path

from knarr.kits.text.printing import echo
lazy from knarr.cluster.config import resolve_data_dir
lazy from knarr.cluster.refusal import Refusal


def local_kubeconfig() -> Path:
    """The administrator's kubeconfig in the default data directory."""
    try:
        return Path(resolve_data_dir(None)) / "admin.conf"
    except Refusal as refusal:
        echo(refusal.text(), err=True)
        sys.exit(1)


def use_utf8_output() -> None:
    """Write UTF-8 in any locale, like kubectl. Bytes of an argument that are not UTF-8 are written unchanged."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(encoding="utf-8", errors="surrogateescape")
