"""Builds OCI image archives in memory, without a registry, in a format that containerd and Docker load.

The same input gives the same bytes: there are no times, and names are sorted.
"""

import gzip
import hashlib
import io
import json
import platform
import tarfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


class Archive:
    """Collects images; `write` creates the tar."""

    def __init__(self, machine: str | None = None) -> None:
        self._blobs: dict[str, bytes] = {}
        self._index: list[dict[str, object]] = []
        self._docker_manifest: list[dict[str, object]] = []
        machine = machine or platform.machine()
        self._architecture = ARCHITECTURES.get(machine, machine)

    def _add_blob(self, kind: str, data: bytes) -> dict[str, object]:
        digest = hashlib.sha256(data).hexdigest()
        self._blobs[digest] = data
        return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": f"sha256:{digest}", "size": len(data)}

    def layer(self, fill: Callable[[tarfile.TarFile], None]) -> tuple[dict[str, object], str]:
        """Add a layer with the files that `fill` writes. Returns its descriptor and diff id."""
        raw = io.BytesIO()
        with tarfile.open(fileobj=raw, mode="w") as tar:
            fill(tar)
        data = raw.getvalue()
        descriptor = self._add_blob("layer.v1.tar+gzip", gzip.compress(data, 6, mtime=0))
        return descriptor, f"sha256:{hashlib.sha256(data).hexdigest()}"

    def image(
        self, name: str, layers: Sequence[tuple[dict[str, object], str]], *, is_base: bool = False, **config: object
    ) -> None:
        """Add an image. config: the OCI image's config fields (Entrypoint, Cmd, Env, User, WorkingDir).

        is_base: add a history to the image. buildah needs that history to cache the builds that start from the image.
        """
        config.setdefault("Env", ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"])
        target = {"architecture": self._architecture, "os": "linux"}
        diff_ids = [diff_id for _, diff_id in layers]
        document: dict[str, object] = {**target, "config": config, "rootfs": {"type": "layers", "diff_ids": diff_ids}}
        if is_base:
            document["history"] = [{"created": "1970-01-01T00:00:00Z"} for _ in layers]
        manifest = {
            "schemaVersion": 2,
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": self._add_blob("config.v1+json", json.dumps(document, sort_keys=True).encode()),
            "layers": [descriptor for descriptor, _ in layers],
        }
        paths = [_blob_path(descriptor) for descriptor, _ in layers]
        self._docker_manifest.append({"Config": _blob_path(manifest["config"]), "RepoTags": [name], "Layers": paths})
        names = {"io.containerd.image.name": name, "org.opencontainers.image.ref.name": name}
        descriptor = self._add_blob("manifest.v1+json", json.dumps(manifest, sort_keys=True).encode())
        self._index.append(descriptor | {"platform": target, "annotations": names})

    def write(self, path: Path) -> None:
        index = {
            "schemaVersion": 2,
            "mediaType": "application/vnd.oci.image.index.v1+json",
            "manifests": self._index,
        }
        with tarfile.open(path, "w") as tar:
            add_file(tar, "oci-layout", b'{"imageLayoutVersion":"1.0.0"}', 0o644)
            for digest in sorted(self._blobs):
                add_file(tar, f"blobs/sha256/{digest}", self._blobs[digest], 0o644)
            add_file(tar, "index.json", json.dumps(index, sort_keys=True).encode(), 0o644)
            add_file(tar, "manifest.json", json.dumps(self._docker_manifest, sort_keys=True).encode(), 0o644)


def _blob_path(descriptor: Any) -> str:
    """Where a blob is in the archive."""
    return f"blobs/{descriptor['digest'].replace(':', '/')}"


def add_file(tar: tarfile.TarFile, name: str, data: bytes, mode: int = 0o755) -> None:
    entry = tarfile.TarInfo(name)
    entry.mode, entry.size = mode, len(data)
    tar.addfile(entry, io.BytesIO(data))


def add_directory(tar: tarfile.TarFile, name: str, mode: int = 0o755) -> None:
    entry = tarfile.TarInfo(name)
    entry.mode, entry.type = mode, tarfile.DIRTYPE
    tar.addfile(entry)


def add_link(tar: tarfile.TarFile, name: str, target: str) -> None:
    entry = tarfile.TarInfo(name)
    entry.type, entry.linkname = tarfile.SYMTYPE, target
    tar.addfile(entry)
