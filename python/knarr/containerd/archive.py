"""Reads image archives: those of `docker save`, and tars of an OCI image layout.

An archive is checked before anything is sent to containerd: all blobs are there, and the images are for this machine's
processor. An archive of `docker save` before Docker 25 has no manifests, so they are made here. Source: OCI image
specification, image-layout.md; Docker's image specification v1.2.
"""

import bz2
import gzip
import hashlib
import json
import lzma
import os
import platform
import posixpath
import shutil
import tempfile
import zlib
from collections.abc import Iterable, Iterator, Mapping
from compression import zstd
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, NamedTuple
lazy import tarfile

from knarr.kits.text.image_references import full_name

from .errors import ArchiveError

NAME_ANNOTATION, REF_NAME_ANNOTATION = "io.containerd.image.name", "org.opencontainers.image.ref.name"
DOCKER = "application/vnd.docker."
MANIFEST, CONFIG = f"{DOCKER}distribution.manifest.v2+json", f"{DOCKER}container.image.v1+json"
LAYER = f"{DOCKER}image.rootfs.diff.tar"
ZSTD_LAYER = "application/vnd.oci.image.layer.v1.tar+zstd"
MANIFESTS = ("application/vnd.oci.image.manifest.v1+json", MANIFEST)
INDEXES = ("application/vnd.oci.image.index.v1+json", f"{DOCKER}distribution.manifest.list.v2+json")
DOCUMENT_BYTES_MAX = 8 << 20
"""The size limit of a manifest or configuration, the same as containerd's."""
FILES_MAX = 100_000
SCRATCH_DIR = Path("/var/tmp")
"""Where a compressed archive is unpacked by default. /tmp is often in memory."""
RESERVE_PERCENT = 12
"""What unpacking leaves free on a disk. By default, a node evicts pods when less than 10 % are free."""
GZIP, ZSTD = b"\x1f\x8b", b"\x28\xb5\x2f\xfd"
ARCHITECTURES = {"x86_64": ("amd64", "386"), "aarch64": ("arm64", "arm")}
"""The image architectures that each machine type can run, the native architecture first."""
SAVE_HINT = "create one with `docker save NAME:TAG`"

Descriptor = dict[str, Any]
"""An OCI descriptor: the mediaType, digest and size of a blob."""


class BlobLocation(NamedTuple):
    """The location of a blob: in memory, or in a range of the archive's file."""

    size: int
    offset: int = 0
    data: bytes | None = None


@dataclass(frozen=True)
class ArchivedImage:
    """An image in an archive, resolved to this machine's architecture."""

    name: str
    documents: tuple[Descriptor, ...]
    """The image's indexes, if any, followed by its manifest."""
    config: Descriptor
    layers: tuple[Descriptor, ...]
    diff_ids: tuple[str, ...] = ()

    @property
    def target(self) -> Descriptor:
        """The index or manifest that the image's name refers to."""
        return self.documents[0]

    @property
    def manifest(self) -> Descriptor:
        return self.documents[-1]

    @property
    def blobs(self) -> tuple[Descriptor, ...]:
        return (*self.documents, self.config, *self.layers)


class Archive:
    """An open image archive with its images and blobs. Use it as a context manager."""

    def __init__(self, file: IO[bytes], where: str) -> None:
        self._file, self._where = file, where
        self._tar_members: dict[str, BlobLocation] = {}
        self.blobs: dict[str, BlobLocation] = {}
        self.images: list[ArchivedImage] = []

    def __enter__(self) -> Archive:
        return self

    def __exit__(self, *_: object) -> None:
        self._file.close()

    def pieces(self, part: BlobLocation, size: int) -> Iterator[bytes]:
        """Read a blob in chunks of `size` bytes. Thread-safe."""
        if part.data is not None:
            yield part.data
            return
        end = part.offset + part.size
        for at in range(part.offset, end, size):
            yield os.pread(self._file.fileno(), min(size, end - at), at)

    def read(self, part: BlobLocation) -> bytes:
        """Read a whole blob into memory."""
        return b"".join(self.pieces(part, part.size or 1))

    def document(self, descriptor: Mapping[str, Any]) -> Any:
        """Read, verify and parse a manifest, index or configuration. Raises ArchiveError."""
        part = self.blobs.get(descriptor["digest"])
        if part is None:
            raise self._damage_error(f"{descriptor['digest']} is missing")
        data = self._read_document(part, descriptor["digest"])
        if digest_of(data) != descriptor["digest"]:
            raise self._damage_error(f"{descriptor['digest']} has other contents")
        return json.loads(data)

    def check_blobs(self, image: ArchivedImage) -> None:
        """Read a whole image, and compare its blobs with their digests and sizes. Raises ArchiveError."""
        if image.manifest["mediaType"] not in MANIFESTS:
            raise self._damage_error(f"the manifest of {image.name} has an unknown type")
        if any(blob.get("size") != self.blobs[blob["digest"]].size for blob in image.blobs):
            raise self._damage_error(f"a part of {image.name} has the wrong size")
        for digest in {layer["digest"] for layer in image.layers}:
            algorithm = "sha512" if digest.startswith("sha512:") else "sha256"
            if self._compute_digest(self.blobs[digest], algorithm) != digest:
                raise self._damage_error(f"{digest} has other contents")

    def with_new_manifest(self, image: ArchivedImage) -> ArchivedImage:
        """Return the image with a newly generated manifest for the same configuration and layers."""
        parts = (self.blobs[layer["digest"]] for layer in image.layers)
        return self._resolve_image(image.name, self._new_manifest(self.blobs[image.config["digest"]], parts))

    def read_metadata(self, own_name: str = "") -> None:
        """Read everything but the layers. own_name: replaces the names in an OCI layout. Raises ArchiveError."""
        self._tar_members = self._index_tar_members()
        self.blobs = {
            ":".join(name.split("/")[1:]): part for name, part in self._tar_members.items() if name.startswith("blobs/")
        }
        index, saved = self._read_json("index.json"), self._read_json("manifest.json")
        if index is None and saved is None:
            raise ArchiveError(f"{self._where} is not an image archive", SAVE_HINT)
        for entry in (index or {}).get("manifests", []):
            if name := own_name or annotated_image_name(entry.get("annotations") or {}):
                self.images.append(self._resolve_image(full_name(name), entry))
        for entry in saved or [] if not self.images else []:
            target = self._convert_docker_image(entry) if entry.get("RepoTags") else {}
            self.images += [self._resolve_image(full_name(name), target) for name in entry.get("RepoTags") or []]
        if not self.images:
            hint = "save the image by name (`docker save NAME:TAG`), not by id"
            raise ArchiveError(f"{self._where} contains no image name", hint)

    def _index_tar_members(self) -> dict[str, BlobLocation]:
        """Locate the tar's files by name. Links are resolved, because Docker stores shared layers as links."""
        found, links = dict[str, BlobLocation](), dict[str, str]()
        with tarfile.open(fileobj=self._file, mode="r:") as tar:
            for count, member in enumerate(tar):
                if count == FILES_MAX:
                    raise ArchiveError(f"{self._where} has over {FILES_MAX:,} files", SAVE_HINT)
                name = posixpath.normpath(member.name)
                if member.isfile():
                    found[name] = BlobLocation(member.size, member.offset_data)
                elif member.issym():
                    links[name] = posixpath.normpath(posixpath.join(posixpath.dirname(name), member.linkname))
                elif member.islnk():
                    links[name] = posixpath.normpath(member.linkname)
        return found | {name: found[target] for name, target in links.items() if target in found}

    def _read_json(self, name: str) -> Any:
        part = self._tar_members.get(name)
        return None if part is None else json.loads(self._read_document(part, name))

    def _read_document(self, part: BlobLocation, title: str) -> bytes:
        if part.size > DOCUMENT_BYTES_MAX:
            raise self._damage_error(f"{title} is too large; the limit is {DOCUMENT_BYTES_MAX >> 20} MiB")
        return self.read(part)

    def _resolve_image(self, name: str, target: Descriptor) -> ArchivedImage:
        documents = self._select_platform(name, target)
        document = self.document(documents[-1])
        config = self.document(document["config"])
        if (made_for := config.get("architecture", "")) not in host_architectures():
            raise self._platform_error(name, made_for)
        layers = tuple(document["layers"])
        if len(layers) != len(config["rootfs"]["diff_ids"]):
            raise self._damage_error(f"the manifest and the configuration of {name} have different numbers of layers")
        for layer in layers:
            if layer["digest"] not in self.blobs or self.blobs[layer["digest"]].size != layer["size"]:
                raise self._damage_error(f"layer {layer['digest']} is missing")
        return ArchivedImage(name, documents, document["config"], layers, tuple(config["rootfs"]["diff_ids"]))

    def _select_platform(self, name: str, target: Descriptor) -> tuple[Descriptor, ...]:
        """Return the descriptors from `target` down to the archive's manifest for this machine's architecture."""
        if target["mediaType"] not in INDEXES:
            return (bare_descriptor(target),)
        entries = self.document(target)["manifests"]
        for processor in host_architectures():
            for entry in entries:
                where = entry.get("platform") or {"architecture": processor}
                if where["architecture"] == processor and entry["digest"] in self.blobs:
                    return (bare_descriptor(target), *self._select_platform(name, entry))
        kinds = {(entry.get("platform") or {}).get("architecture", "unknown") for entry in entries} - {"unknown"}
        raise self._platform_error(name, " and ".join(sorted(kinds)) or "no processor")

    def _convert_docker_image(self, saved: Mapping[str, Any]) -> Descriptor:
        """Generate a manifest for an image in the legacy `docker save` format, whose files are not named by digest."""
        return self._new_manifest(self._locate_file(saved["Config"]), map(self._locate_file, saved["Layers"]))

    def _new_manifest(self, config: BlobLocation, layers: Iterable[BlobLocation]) -> Descriptor:
        data = self._read_document(config, "an image's configuration")
        diff_ids = json.loads(data)["rootfs"]["diff_ids"]
        manifest = {
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": self._add_blob(CONFIG, digest_of(data), config),
            "layers": [self._add_layer(part, diff_id) for part, diff_id in zip(layers, diff_ids, strict=True)],
        }
        data = json.dumps(manifest, separators=(",", ":")).encode()
        return self._add_blob(MANIFEST, digest_of(data), BlobLocation(len(data), data=data))

    def _add_layer(self, part: BlobLocation, diff_id: str) -> Descriptor:
        """Register a layer blob. An uncompressed layer's digest is its `diff_id`, which containerd verifies."""
        start = next(self.pieces(part, len(ZSTD)), b"")
        if start.startswith(GZIP):
            return self._add_blob(f"{LAYER}.gzip", self._compute_digest(part), part)
        if start == ZSTD:
            return self._add_blob(ZSTD_LAYER, self._compute_digest(part), part)
        return self._add_blob(LAYER, diff_id, part)

    def _compute_digest(self, part: BlobLocation, algorithm: str = "sha256") -> str:
        summed = hashlib.new(algorithm)
        for piece in self.pieces(part, 1 << 20):
            summed.update(piece)
        return f"{algorithm}:{summed.hexdigest()}"

    def _locate_file(self, name: str) -> BlobLocation:
        part = self._tar_members.get(posixpath.normpath(name))
        if part is None:
            raise self._damage_error(f"{name} is missing")
        return part

    def _add_blob(self, kind: str, digest: str, part: BlobLocation) -> Descriptor:
        self.blobs[digest] = part
        return {"mediaType": kind, "digest": digest, "size": part.size}

    def _damage_error(self, why: str) -> ArchiveError:
        return ArchiveError(f"{self._where} is damaged: {why}", "create it again")

    def _platform_error(self, name: str, made_for: str) -> ArchiveError:
        own = host_architectures()[0]
        message = f"{name} is for {made_for or 'an unknown processor'}, and this machine is {own}"
        return ArchiveError(message, f"build or pull it with --platform linux/{own}")


def _open_zstd(file: IO[bytes]) -> zstd.ZstdFile:
    """Open a zstd stream. The window limit is raised, because the output of `zstd --long` exceeds the default."""
    window = zstd.DecompressionParameter.window_log_max
    return zstd.ZstdFile(file, options={window: window.bounds()[1]})


_DECOMPRESSORS: dict[bytes, Any] = {GZIP: gzip.open, b"BZh": bz2.open, b"\xfd7zXZ": lzma.open, ZSTD: _open_zstd}


def read(path: Path, *, decompress: bool = True, scratch_dir: Path = SCRATCH_DIR, name: str = "") -> Archive:
    """Open an image archive and read its metadata. Raises ArchiveError, or OSError if the file is unreadable.

    scratch_dir: where a compressed archive is unpacked. name: replaces the names in an OCI layout.
    """
    file: IO[bytes] = open(path, "rb")  # noqa: SIM115  (the Archive closes the file)
    try:
        start = os.pread(file.fileno(), 8, 0)
        for magic, opened in _DECOMPRESSORS.items():
            if start.startswith(magic):
                if not decompress:
                    raise ArchiveError(f"{path} is compressed", "unpack it")
                file = _decompress(file, opened, scratch_dir)
        archive = Archive(file, str(path))
        archive.read_metadata(name)
    except (tarfile.TarError, EOFError, ValueError, LookupError, TypeError, AttributeError, RecursionError) as error:
        file.close()
        raise ArchiveError(f"{path} is not an image archive: {error or 'it is empty'}", SAVE_HINT) from None
    except MemoryError:  # A header of the tar or of its compression can ask for any amount.
        file.close()
        raise ArchiveError(f"{path} needs too much memory to be read", SAVE_HINT) from None
    except BaseException:
        file.close()
        raise
    return archive


def _decompress(file: IO[bytes], opened: Any, directory: Path) -> IO[bytes]:
    """Decompress into a temporary file, because blobs are read at their offsets."""
    with ExitStack() as on_error:
        unpacked = on_error.enter_context(tempfile.TemporaryFile(dir=directory))
        try:
            with file, opened(file) as stream:
                spool(stream, unpacked, directory)
        except (OSError, EOFError, zlib.error, lzma.LZMAError, zstd.ZstdError) as error:
            # An errno means a real I/O error. gzip and bz2 report bad data as an OSError without an errno.
            if isinstance(error, OSError) and error.errno:
                raise
            raise ArchiveError(f"{file.name} is damaged: {error}", "create it again") from None
        on_error.pop_all()
    return unpacked


def spool(stream: IO[bytes], target: IO[bytes], directory: Path) -> None:
    """Copy an archive into a file in `directory`, and rewind that file. Raises ArchiveError before the disk gets so
    full that other programs suffer, and OSError."""
    disk = shutil.disk_usage(directory)
    # On a disk that is already this full, a small archive must still load.
    reserve = min(disk.total * RESERVE_PERCENT // 100, disk.free * 9 // 10)
    while piece := stream.read(1 << 20):
        if shutil.disk_usage(directory).free - len(piece) < reserve:
            message = f"{directory} has no room for the archive, which is larger than {target.tell() >> 20} MiB"
            raise ArchiveError(message, "free some space there, or name an uncompressed file")
        target.write(piece)
    target.seek(0)  # also flushes the write buffer


def annotated_image_name(annotations: Mapping[str, str]) -> str:
    """Return the image name in an index entry's annotations. Some tools write only a tag there; then return ""."""
    reference = annotations.get(REF_NAME_ANNOTATION, "")
    return annotations.get(NAME_ANNOTATION) or (reference if "/" in reference or ":" in reference else "")


def bare_descriptor(descriptor: Mapping[str, Any]) -> Descriptor:
    """A descriptor without its annotations and platform."""
    return {key: descriptor[key] for key in ("mediaType", "digest", "size")}


def digest_of(data: bytes) -> str:
    return f"sha256:{hashlib.sha256(data).hexdigest()}"


def host_architectures() -> tuple[str, ...]:
    machine = platform.machine()
    return ARCHITECTURES.get(machine, (machine,))
