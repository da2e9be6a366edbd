"""Goal: image archives of all formats are read, and everything else is refused before anything is loaded. Method:
archives as `docker save` and others write them."""

import gzip
import hashlib
import json
import tarfile
from compression import zstd
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from knarr.containerd import ArchiveError, full_name
from knarr.containerd.archive import host_architectures, read
from knarr.kits.oci import Archive, add_file

HERE = host_architectures()[0]


@pytest.mark.parametrize(
    ("name", "full"),
    [
        ("web", "docker.io/library/web:latest"),
        ("web:1", "docker.io/library/web:1"),
        ("team/web:1", "docker.io/team/web:1"),
        ("registry.example:5000/web", "registry.example:5000/web:latest"),
        ("localhost/web:1", "localhost/web:1"),
        ("knarr.dev/busybox:1", "knarr.dev/busybox:1"),
    ],
)
def test_names_are_containerds(name: str, full: str) -> None:
    assert full_name(name) == full


def digest(data: bytes) -> str:
    return f"sha256:{hashlib.sha256(data).hexdigest()}"


def tar(path: Path, files: dict[str, bytes], links: dict[str, str] | None = None) -> Path:
    with tarfile.open(path, "w") as made:
        for name, data in files.items():
            add_file(made, name, data)
        for name, target in (links or {}).items():
            entry = tarfile.TarInfo(name)
            entry.type, entry.linkname = tarfile.SYMTYPE, target
            made.addfile(entry)
    return path


def saved(tmp_path: Path, architecture: str = HERE, tags: list[str] | None = None, **changes: bytes) -> Path:
    """An archive as Docker 20.10 writes it: two images with the same layer, which the second has as a link."""
    layer = b"a layer that is not compressed"
    config = json.dumps({"architecture": architecture, "rootfs": {"diff_ids": [digest(layer)]}}).encode()
    images = [
        {"Config": "config.json", "RepoTags": tags or [name], "Layers": [f"{place}/layer.tar"]}
        for name, place in (("a:1", "one"), ("b:2", "two"))
    ]
    files = {"one/layer.tar": layer, "config.json": config, "manifest.json": json.dumps(images).encode()}
    kept = {name: changes.get(name.split(".")[0], data) for name, data in files.items()}
    path = tmp_path / "saved.tar"
    return tar(path, {name: data for name, data in kept.items() if data}, {"two/layer.tar": "../one/layer.tar"})


def test_what_docker_saves_gets_manifests(tmp_path: Path) -> None:
    path = saved(tmp_path)
    with read(path) as archive:
        first, second = archive.images
        assert (first.name, second.name) == ("docker.io/library/a:1", "docker.io/library/b:2")
        assert first.layers == second.layers and first.layers[0]["mediaType"].endswith("diff.tar")
        assert archive.document(first.manifest)["config"] == first.config
        assert archive.read(archive.blobs[first.layers[0]["digest"]]) == b"a layer that is not compressed"
    packed = tmp_path / "saved.tar.gz"
    packed.write_bytes(gzip.compress(path.read_bytes()))
    with read(packed) as again:
        assert again.images == [first, second]


def layout(tmp_path: Path, *machines: str, missing: int | None = None) -> Path:
    """An OCI layout with one name for the images of several machines."""
    archive = Archive(machines[0])
    files: dict[str, bytes] = {}
    entries = []
    for number, machine in enumerate(machines):
        archive = Archive(machine)
        archive.image("x:1", [archive.layer(lambda tar, m=machine: add_file(tar, "file", m.encode()))])  # type: ignore[misc]
        archive.write(tmp_path / "one.tar")
        with tarfile.open(tmp_path / "one.tar") as one:
            contents = {member.name: one.extractfile(member).read() for member in one}  # type: ignore[union-attr]
        [entry] = json.loads(contents["index.json"])["manifests"]
        entries.append({key: entry[key] for key in ("mediaType", "digest", "size", "platform")})
        if number != missing:
            files |= {name: data for name, data in contents.items() if name.startswith("blobs/")}
    index = json.dumps({"manifests": entries}).encode()
    kind = "application/vnd.oci.image.index.v1+json"
    top: Any = {"mediaType": kind, "digest": digest(index), "size": len(index)}
    top["annotations"] = {"org.opencontainers.image.ref.name": "example.com/x:1"}
    files[f"blobs/{digest(index).replace(':', '/')}"] = index
    return tar(tmp_path / "layout.tar", {**files, "index.json": json.dumps({"manifests": [top]}).encode()})


def test_the_image_for_this_machine_is_taken(tmp_path: Path) -> None:
    with read(layout(tmp_path, "s390x", HERE, missing=0)) as archive:
        [image] = archive.images
        assert image.name == "example.com/x:1" and image.target != image.manifest
        assert archive.document(image.config)["architecture"] == HERE
    with pytest.raises(ArchiveError, match=f"is for riscv64 and s390x, and this machine is {HERE}") as caught:
        read(layout(tmp_path, "s390x", "riscv64"))
    assert f"--platform linux/{HERE}" in caught.value.hint


def test_what_cannot_be_loaded_is_refused(tmp_path: Path) -> None:
    good = saved(tmp_path).read_bytes()
    path = tmp_path / "wrong.tar"

    def refused(data: bytes, message: str) -> None:
        path.write_bytes(data)
        with pytest.raises(ArchiveError, match=message):
            read(path)

    refused(b"", "is not an image archive")
    refused(b"no tar", "is not an image archive")
    refused(gzip.compress(b"no tar"), "is not an image archive")
    packed = gzip.compress(good)
    for damaged in (packed[:-20], packed[:-8] + bytes(8), packed[:10] + b"\xff" * 40, b"BZh9 no bzip2"):
        refused(damaged, "wrong.tar is damaged")
    refused(b"\x28\xb5\x2f\xfd", "wrong.tar is damaged")
    refused(b"\x28\xb5\x2f\xfd no zstd at all", "wrong.tar is damaged")
    refused(good[:700], "is not an image archive")
    refused(tar(tmp_path / "x.tar", {"other.json": b"{}"}).read_bytes(), "is not an image archive")
    refused(saved(tmp_path, architecture="s390x").read_bytes(), f"is for s390x, and this machine is {HERE}")
    refused(saved(tmp_path, config=b"").read_bytes(), "is damaged: config.json is missing")
    refused(saved(tmp_path, manifest=b'[{"RepoTags": null}]').read_bytes(), "contains no image name")
    with pytest.raises(FileNotFoundError):
        read(tmp_path / "absent.tar")


@pytest.mark.parametrize("window_log", [20, 31])
def test_an_archive_may_be_compressed_with_zstd(tmp_path, window_log):
    plain, path = saved(tmp_path), tmp_path / "a.tar.zst"
    with zstd.open(path, "wb", options={zstd.CompressionParameter.window_log: window_log}) as file:
        file.write(plain.read_bytes())
    with read(path) as unpacked, read(plain) as original:
        assert unpacked.images == original.images
    path.write_bytes(path.read_bytes()[:-9])
    with pytest.raises(ArchiveError, match="is damaged"):
        read(path)


def test_a_compressed_archive_is_unpacked_only_while_its_directory_has_room(tmp_path, monkeypatch):
    (path := tmp_path / "zeros.gz").write_bytes(gzip.compress(bytes(50 << 20)))
    free = iter(range(20 << 20, 0, -1 << 20))
    directories = set()

    def disk_usage(directory):
        directories.add(directory)
        return SimpleNamespace(total=100 << 20, free=next(free))

    monkeypatch.setattr("shutil.disk_usage", disk_usage)
    with pytest.raises(ArchiveError, match="has no room for the archive, which is larger than 7 MiB"):
        read(path, scratch_dir=tmp_path)
    assert directories == {tmp_path} and list(tmp_path.iterdir()) == [path]


@pytest.mark.parametrize("name", ["index.json", "manifest.json"])
def test_a_huge_document_is_refused_by_its_name(tmp_path, name):
    with pytest.raises(ArchiveError, match=f"{name} is too large; the limit is 8 MiB"):
        read(tar(tmp_path / "a.tar", {name: bytes((8 << 20) + 1)}))


def test_an_archive_with_too_many_files_is_refused(tmp_path, monkeypatch):
    monkeypatch.setattr("knarr.containerd.archive.FILES_MAX", 2)
    with pytest.raises(ArchiveError, match="has over 2 files"):
        read(tar(tmp_path / "a.tar", dict.fromkeys("abc", b"")))
