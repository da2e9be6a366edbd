"""A release as one transaction: prepare, switch, verify, or roll it all back. docs/guides/releases.md is the manual.

    begin     claim the objects (records.py), and take up an interrupted release (earlier_runs.py)
    prepare   in parallel: plan, pull images, check ports, try the entrances
    switch    the caller's steps (change.py): workloads behind their gates, then routes, then removals
    verify    try the entrances again, and watch for crashes
    failure   undo the release's single history entry, unless data may have changed (going_back.py)

Knows: objects, and the standard API. Does not know: Compose, flags, or how an object is written. Its client blocks.
Start reading at transaction.py. manifests.py has the steps for plain manifests.
"""

from knarr.releasing.errors import ReleaseFailed, ReleaseUnverified

__all__ = ["ReleaseFailed", "ReleaseUnverified"]
