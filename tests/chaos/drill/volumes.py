"""A local volume in a namespace of its own, and the pod that reads and writes it."""

import http.client
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.chaos.drill.host import REQUEST_SECONDS, Host
from tests.chaos.drill.invariants import Backup

FIRST_PORT = 8080
# A request with the query NAME=CONTENT writes that file. Each response lists all files, as NAME:CONTENT.
SERVER = """mkdir -p /www/cgi-bin && cat >/www/cgi-bin/files <<'END' && chmod +x /www/cgi-bin/files
#!/bin/sh
cd /data
[ -z "$QUERY_STRING" ] || echo "${QUERY_STRING#*=}" >"${QUERY_STRING%=*}"
printf 'Content-Type: text/plain\\r\\n\\r\\n'
grep -sH '' *
END
trap exit TERM
httpd -f -p "$PORT" -h /www & wait
"""


def stateful_set(host: str, port: int) -> dict[str, Any]:
    """One pod with a claim, which starts on this host. It uses the host's network, so the drill reaches it without
    the API."""
    container = {
        "name": "files",
        "image": "knarr.dev/busybox:1",
        "command": ["sh", "-c", SERVER],
        "env": [{"name": "PORT", "value": str(port)}],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }
    on_host = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [host]}]}
    preferred = [{"weight": 100, "preference": on_host}]
    pod = {
        "hostNetwork": True,
        "affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}},
        "terminationGracePeriodSeconds": 1,
        "containers": [container],
    }
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "100Mi"}}}
    spec = {
        "selector": {"matchLabels": {"app": "files"}},
        "template": {"metadata": {"labels": {"app": "files"}}, "spec": pod},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    }
    return {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "files"}, "spec": spec}


def files_in(directory: Path) -> dict[str, str] | None:
    return {each.name: each.read_text().strip() for each in directory.iterdir()} if directory.is_dir() else None


@dataclass(eq=False)
class Volume:
    """host, path: where its directory is now. real: whether a container uses it. written: file name to content."""

    namespace: str
    port: int
    host: Host
    real: bool
    path: Path = Path()
    written: dict[str, str] = field(default_factory=dict)
    backup: Backup | None = None  # the newest

    @property
    def claim(self) -> str:
        return f"{self.namespace}/data-files-0"

    @property
    def namespace_url(self) -> str:
        return f"/api/v1/namespaces/{self.namespace}"

    @property
    def claim_url(self) -> str:
        return f"{self.namespace_url}/persistentvolumeclaims/data-files-0"

    @property
    def pod_url(self) -> str:
        return f"{self.namespace_url}/pods/files-0"

    @property
    def stateful_sets_url(self) -> str:
        return f"/apis/apps/v1/namespaces/{self.namespace}/statefulsets"

    def on_disk(self) -> dict[str, str] | None:
        return files_in(self.path)

    def in_pod(self, query: str = "") -> dict[str, str] | None:
        """The files that the pod sees; None if it does not respond."""
        if not self.real:
            return self.on_disk()
        connection = http.client.HTTPConnection(self.host.address, self.port, timeout=REQUEST_SECONDS)
        try:
            connection.request("GET", f"/cgi-bin/files?{query}")
            response = connection.getresponse()
            lines = response.read().decode().splitlines()
        except OSError, http.client.HTTPException:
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
