"""Reads the host's resolver configuration, which pods inherit."""

from pathlib import Path

from ..pods.podspec import parse_resolv_conf
from .files import read_or_empty

HOST = Path("/etc/resolv.conf")
RESOLVED_UPSTREAMS = Path("/run/systemd/resolve/resolv.conf")
RESOLVED_STUBS = {"127.0.0.53", "127.0.0.54"}


def read_resolv_conf(path: Path) -> str:
    """Return the file's text, or "" if it is missing.

    Pods cannot reach systemd-resolved's stub. So if the host's file lists only that stub, read systemd-resolved's list
    of upstream servers instead, as kubeadm does.
    """
    text = read_or_empty(path)
    servers = set(parse_resolv_conf(text)[0])
    if path == HOST and servers and servers <= RESOLVED_STUBS:
        upstreams = read_or_empty(RESOLVED_UPSTREAMS)
        if parse_resolv_conf(upstreams)[0]:
            return upstreams
    return text
