"""Generates the messages of device plugins and of the pod-resources socket from `proto/`."""

from tools.messages import ROOT, header, render, settle

OUT = ROOT / "python/knarr/agent/devices/_messages"


def run(check: bool) -> int:
    """Returns the exit code (1: something differs)."""
    sources = ("device_plugin.proto", "dra.proto", "pod_resources.proto")
    return settle(OUT, render(sources, header("devices", "proto/")), check)
