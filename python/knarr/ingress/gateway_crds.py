"""Gets the CRDs of the Gateway API's standard channel, from its Go module or from the user's files."""

import hashlib
import io
import os
import re
import urllib.request
import zipfile
import zlib
from http.client import HTTPException
from pathlib import Path
from typing import Final

from knarr.client.http import HttpClient
from knarr.client.protocol import Object
from knarr.client.resources import CUSTOM_RESOURCE_DEFINITIONS
from knarr.cluster.refusal import Refusal, os_error_refusal
from knarr.files.documents import manifest_files
from knarr.files.own_files import FileError
from knarr.ingress.health import find
from knarr.ingress.settings import GATEWAYS, MANAGER, IngressSettings
from knarr.kits.system.bounded_read import LARGE_FILE_BYTES_MAX, read_file
from knarr.kits.system.presence import is_dir
from knarr.manifests.apply import CRD, served_resources
from knarr.manifests.reader import Manifest, read_manifests

GROUP: Final = GATEWAYS.group
MODULE: Final = "sigs.k8s.io/gateway-api"
VERSION: Final = "v1.7.1"
VERSION_MIN: Final = (1, 7, 0)  # what Traefik 3.8 needs
SHA256: Final = "c0ebbb5deaae9d23ace05de827c27d18c87229e858f5d4bb737a707e0e5e9f4c"
"""The checksum of the CRDs' files, joined in the order of their names. Proxies may compress the archive differently."""
DEFAULT_PROXY: Final = "https://proxy.golang.org"
BYTES_MAX: Final = 32 << 20
TIMEOUT_SECONDS: Final = 30
HINT: Final = (
    f"give standard-install.yaml of the Gateway API {VERSION} with --gateway-crds,"
    " or serve only Ingresses with --no-gateway-api"
)
_MEMBER: Final = re.compile(rf"{MODULE}@{VERSION}/config/crd/standard/{GROUP}_[a-z]+\.yaml")


async def crds_to_install(client: HttpClient, settings: IngressSettings, source: Path | None) -> list[Manifest]:
    """The Gateway API CRDs to install. Raises Refusal.

    If `source` is given, the CRDs are read from there. Otherwise this downloads the missing CRDs that Traefik needs,
    and newer versions of the CRDs that knarr has installed.
    """
    plurals = {each.plural for each in (await served_resources(client)).values() if each.group == GROUP}
    found = [await find(client, CUSTOM_RESOURCE_DEFINITIONS, f"{plural}.{GROUP}") for plural in sorted(plurals)]
    installed = {_kind_of(crd): crd for crd in found if crd}
    if source is None:
        return _choose_downloads(installed, settings)
    crds = _read_crds(source)
    if lacking := _lacking_kinds(installed | {_kind_of(each.body): each.body for each in crds}, settings):
        kinds = ", ".join(f"{kind} {settings.gateway_kinds[kind]}" for kind in lacking)
        raise Refusal(f"{source} has no CRD for {kinds}, or one that is too old", HINT)
    return crds


def _choose_downloads(installed: dict[str, Object], settings: IngressSettings) -> list[Manifest]:
    lacking = _lacking_kinds(installed, settings)
    kept = {kind for kind, crd in installed.items() if not _may_upgrade(crd)}
    if outdated := [kind for kind in lacking if kind in kept]:
        raise Refusal(
            f"the Gateway CRDs for {', '.join(outdated)} are too old for this Traefik, and are not knarr's to upgrade",
            f"upgrade them to {VERSION} in the way that they were installed, or {HINT}",
        )
    return [each for each in download() if _kind_of(each.body) not in kept] if lacking else []


def _lacking_kinds(crds: dict[str, Object], settings: IngressSettings) -> list[str]:
    """The kinds that Traefik needs, and whose CRD is missing or too old."""

    def is_enough(crd: Object, version: str) -> bool:
        served = {each.get("name") for each in crd["spec"].get("versions") or () if each.get("served")}
        release = _bundle_version_of(crd)
        return version in served and (settings.is_previous_minor or not release or release >= VERSION_MIN)

    wanted = sorted(settings.gateway_kinds.items())
    return [kind for kind, version in wanted if kind not in crds or not is_enough(crds[kind], version)]


def _may_upgrade(crd: Object) -> bool:
    """Whether only knarr has written this CRD, and an upgrade to VERSION would remove none of its fields.

    A CRD of the experimental channel does not qualify, because it has additional fields.
    """
    entries = crd["metadata"].get("managedFields") or ()
    managers = {each.get("manager") for each in entries if "f:versions" in each.get("fieldsV1", {}).get("f:spec", {})}
    is_standard = (crd["metadata"].get("annotations") or {}).get(f"{GROUP}/channel") == "standard"
    return managers == {MANAGER} and is_standard and () < _bundle_version_of(crd) < _parse_version(VERSION)


def _bundle_version_of(crd: Object) -> tuple[int, ...]:
    return _parse_version((crd["metadata"].get("annotations") or {}).get(f"{GROUP}/bundle-version"))


def _parse_version(text: object) -> tuple[int, ...]:
    """The three numbers of a release; empty if the text names no release."""
    found = re.match(r"v(\d+)\.(\d+)\.(\d+)", str(text))
    return tuple(map(int, found.groups())) if found else ()


def _kind_of(crd: Object) -> str:
    return str((crd["spec"].get("names") or {}).get("kind"))


def _read_crds(source: Path) -> list[Manifest]:
    found, file = [], source
    try:
        for file in manifest_files(source) if is_dir(source) else [source]:
            found += read_manifests(read_file(file, LARGE_FILE_BYTES_MAX))
    except FileError as error:
        raise Refusal(f"{file}, {error}", HINT) from None
    except OSError as cause:
        raise os_error_refusal(cause, file) from None
    return [each for each in found if each.kind == CRD and (each.body.get("spec") or {}).get("group") == GROUP]


def download() -> list[Manifest]:
    """Fetch the CRDs from the first proxy in GOPROXY, or from Go's default one. Raises Refusal."""
    proxy = re.split("[,|]", os.environ.get("GOPROXY", ""))[0].rstrip("/")
    url = f"{proxy if '://' in proxy else DEFAULT_PROXY}/{MODULE}/@v/{VERSION}.zip"
    if "@" in proxy:
        raise Refusal("GOPROXY has a login, which is not supported", HINT)
    files: list[bytes] = []
    try:
        with urllib.request.urlopen(url, timeout=TIMEOUT_SECONDS) as response:
            archive = zipfile.ZipFile(io.BytesIO(response.read(BYTES_MAX)))
        for name in sorted(filter(_MEMBER.fullmatch, archive.namelist())):
            with archive.open(name) as member:
                files.append(member.read(BYTES_MAX - sum(map(len, files))))
    except (OSError, ValueError, HTTPException, zipfile.BadZipFile, zlib.error) as cause:
        raise Refusal(f"cannot download the Gateway CRDs from {url}: {getattr(cause, 'reason', cause)}", HINT) from None
    if (digest := hashlib.sha256(b"".join(files)).hexdigest()) != SHA256:
        raise Refusal(f"the Gateway CRDs from {url} have the checksum {digest}, not {SHA256}", HINT)
    return [each for file in files for each in read_manifests(file)]
