"""Generates the messages of device plugins and of the pod-resources socket from `proto/`."""

from __future__ import annotations

from tools.messages import ROOT, header, render, settle

OUT = ROOT / "python/knarr/agent/devices/_messages"


def run(check: bool) -> int:
    """Returns the exit code (1: something differs)."""
    return settle(OUT, render(("device_plugin.proto", "pod_resources.proto"), header("devices", "proto/")), check)
