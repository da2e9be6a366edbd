"""Knows the proxies that resolve a service's name only at their start. Pure.

Under Docker, a replaced container usually gets its predecessor's address, so few Compose files ask to restart these
proxies. But a new pod always gets a new address. A test request might not reveal the stale address, because the proxy
may serve `/` from its own files.
"""

import re
from typing import Final

from knarr.compose.image_records import recorded_image
from knarr.kits.objects import Object

_PROGRAMS: Final = re.compile(r"(?:^|[\s/;&])(?:nginx|nginx-debug|openresty|haproxy)(?:$|[\s;&])")


def resolves_once(workload: Object) -> bool:
    """Whether a workload's command line, or else its image's, runs such a proxy."""
    container = workload["spec"]["template"]["spec"]["containers"][0]
    words = [*container.get("command", ()), *container.get("args", ())]
    known = recorded_image(workload)
    if known and known.config and not container.get("command"):
        words = [*known.config.entrypoint, *(words or known.config.command)]
    return any(map(_PROGRAMS.search, words))
