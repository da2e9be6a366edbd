"""Generates the CRI messages: `proto/cri.proto` -> `python/knarr/agent/runtime/_cri/*_pb2.py(i)`.

The output is committed. `check=True` compares it and writes nothing.
"""

from tools.messages import ROOT, header, render, settle

OUT = ROOT / "python/knarr/agent/runtime/_cri"


def run(check: bool) -> int:
    """Returns the exit code (1: something differs)."""
    return settle(OUT, render(("cri.proto",), header("cri", "proto/")), check)
