"""A local volume on each host, and the pod that reads and writes it."""

from __future__ import annotations

import http.client
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.chaos.drill.host import REQUEST_SECONDS, Host

PORT = 8080
# A request with the query NAME=CONTENT writes that file. Each response lists all files, as NAME:CONTENT.
SERVER = f"""mkdir -p /www/cgi-bin && cat >/www/cgi-bin/files <<'END' && chmod +x /www/cgi-bin/files
#!/bin/sh
cd /data
[ -z "$QUERY_STRING" ] || echo "${{QUERY_STRING#*=}}" >"${{QUERY_STRING%=*}}"
printf 'Content-Type: text/plain\\r\\n\\r\\n'
grep -sH '' *
END
trap exit TERM
httpd -f -p {PORT} -h /www & wait
"""


def stateful_set(host: str) -> dict[str, Any]:
    """One pod on this host, with a claim. It uses the host's network, so the drill reaches it without the API."""
    container = {
        "name": "files",
        "image": "knarr.dev/busybox:1",
        "command": ["sh", "-c", SERVER],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }
    pod = {
        "hostNetwork": True,
        "nodeSelector": {"kubernetes.io/hostname": host},
        "terminationGracePeriodSeconds": 1,
        "containers": [container],
    }
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    spec = {
        "selector": {"matchLabels": {"host": host}},
        "template": {"metadata": {"labels": {"host": host}}, "spec": pod},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    }
    return {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": host}, "spec": spec}


@dataclass
class Volume:
    """path: where its directory is now. real: whether a container uses it. written: file name to content."""

    host: Host
    path: Path
    real: bool
    written: dict[str, str] = field(default_factory=dict)

    def on_disk(self) -> dict[str, str] | None:
        return {each.name: each.read_text().strip() for each in self.path.iterdir()} if self.path.is_dir() else None

    def in_pod(self, query: str = "") -> dict[str, str] | None:
        """The files that the pod sees; None if it does not respond."""
        if not self.real:
            return self.on_disk()
        connection = http.client.HTTPConnection(self.host.address, PORT, timeout=REQUEST_SECONDS)
        try:
            connection.request("GET", f"/cgi-bin/files?{query}")
            response = connection.getresponse()
            lines = response.read().decode().splitlines()
        except (OSError, http.client.HTTPException):
            return None
        finally:
            connection.close()
        return dict(line.split(":", 1) for line in lines) if response.status == 200 else None

    def write(self, name: str, content: str) -> bool:
        """Returns whether the file was written."""
        if not self.real:
            (self.path / name).write_text(content)
        done = (self.in_pod(f"{name}={content}") or {}).get(name) == content
        if done:
            self.written[name] = content
        return done
