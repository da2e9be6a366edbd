"""Writes image archives for both containerd and Docker: an OCI layout with the `manifest.json` of `docker save`."""

import json
from collections.abc import Iterator, Sequence
lazy import tarfile

from .archive import INDEXES, NAME_ANNOTATION, REF_NAME_ANNOTATION, Archive, ArchivedImage

BLOCK_BYTES = 512
END = bytes(2 * BLOCK_BYTES)


def repack(archive: Archive, images: Sequence[ArchivedImage], piece_bytes: int) -> Iterator[bytes]:
    """Stream a new archive that contains only these images.

    The original file is not passed on, because another program could find different images in it than `Archive` did.
    That is possible because an archive has two image lists, and a tar may repeat a file name.
    """
    yield index_files(images)
    for digest in dict.fromkeys(blob["digest"] for image in images for blob in image.blobs):
        part = archive.blobs[digest]
        yield blob_header(digest, part.size)
        yield from archive.pieces(part, piece_bytes)
        if rest := padding(part.size):
            yield rest
    yield END


def index_files(images: Sequence[ArchivedImage]) -> bytes:
    """Return the tar entries that start an archive: oci-layout, index.json and manifest.json."""
    manifests = [
        {
            **image.target,
            "annotations": {NAME_ANNOTATION: image.name, REF_NAME_ANNOTATION: image.name.rpartition(":")[2]},
        }
        for image in images
    ]
    saved = [
        {
            "Config": _blob_path(image.config["digest"]),
            "RepoTags": [] if "@" in image.name else [image.name],
            "Layers": [_blob_path(layer["digest"]) for layer in image.layers],
        }
        for image in images
    ]
    return (
        _json_tar_entry("oci-layout", {"imageLayoutVersion": "1.0.0"})
        + _json_tar_entry("index.json", {"schemaVersion": 2, "mediaType": INDEXES[0], "manifests": manifests})
        + _json_tar_entry("manifest.json", saved)
    )


def blob_header(digest: str, size: int) -> bytes:
    return _tar_header(_blob_path(digest), size)


def padding(size: int) -> bytes:
    """Return the padding that follows a file of this size in a tar."""
    return bytes(-size % BLOCK_BYTES)


def _json_tar_entry(name: str, document: object) -> bytes:
    data = json.dumps(document).encode()
    return _tar_header(name, len(data)) + data + padding(len(data))


def _blob_path(digest: str) -> str:
    return f"blobs/{digest.replace(':', '/')}"


def _tar_header(name: str, size: int) -> bytes:
    entry = tarfile.TarInfo(name)
    entry.size, entry.mode = size, 0o644
    return entry.tobuf(tarfile.GNU_FORMAT)
