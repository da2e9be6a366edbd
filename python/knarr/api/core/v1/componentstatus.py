"""ComponentStatus: the health of control plane components. Never stored (apiserver/routes/component_status.py)."""

from knarr.declare import Kind

KIND = Kind(group="", version="v1", kind="ComponentStatus", columns=(), virtual=True)
