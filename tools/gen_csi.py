"""Generates the messages of CSI drivers from the .proto files in `python/knarr/agent/volumes/csi/_messages`.

The output is committed. `check=True` compares it and writes nothing.
"""

from tools.messages import ROOT, header, render, settle

OUT = ROOT / "python/knarr/agent/volumes/csi/_messages"


def run(check: bool) -> int:
    """Returns the exit code (1: something differs)."""
    return settle(
        OUT, render(("csi.proto", "plugin_registration.proto"), header("csi", "the .proto files"), OUT), check
    )
