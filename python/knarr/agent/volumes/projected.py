"""projected: several sources in one folder. Bound tokens are renewed after 80 % of their lifetime.

Source: pkg/volume/projected/projected.go, collectData.
"""

import math
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ..pods.env import Sources
from ..pods.podspec import every_container
from . import atomic, config_map, downward_api
from .base import Budget, Context, File
from .disk_queue import in_disk_thread
from .errors import VolumeError
from .pod_certificates import PodCertificates

if TYPE_CHECKING:
    from ..pods import v1

TOKEN_SECONDS = 3600
CREDENTIAL_BYTES_MAX = 1 << 20
CERTIFICATE_FIELDS = ("keyPath", "certificateChainPath", "credentialBundlePath")


async def payload(
    source: Mapping[str, Any], directory: Path, context: Context, default_mode: int, budget: Budget
) -> tuple[dict[str, File], float]:
    """Return the files and the time of the next token renewal. Raises VolumeError with the errors of all sources."""
    files: dict[str, File] = {}
    errors: dict[str, None] = {}
    renew_at = math.inf
    sources = context.sources()
    user = cache(lambda: common_user(context.pod))

    def owned(data: bytes) -> File:
        private = user() is not None or context.fs_group is not None
        return File(data, 0o600 if private else default_mode, user())

    for index, part in enumerate(source.get("sources") or ()):
        try:
            if one := part.get("serviceAccountToken"):
                seconds = int(one.get("expirationSeconds") or TOKEN_SECONDS)
                token = await context.token(one.get("audience") or "", seconds)
                renew_at = min(renew_at, token.renew_at)
                files[one["path"]] = owned(token.value.encode())
            elif (one := part.get("clusterTrustBundle")) and context.trust_bundles is not None:
                data = await context.trust_bundles.content(context.pod["metadata"]["uid"], one, budget.computing)
                files[one["path"]] = owned(budget.file(data, default_mode).data)
            elif (one := part.get("podCertificate")) and context.certificates is not None:
                contents = await _certificate_files(context.certificates, one, index, directory, context)
                files |= {path: owned(data) for path, data in contents.items()}
            else:
                async with budget.computing():
                    files |= _source_files(part, context.pod, sources, default_mode, budget)
        except VolumeError as error:
            errors[str(error)] = None
    if errors:
        raise VolumeError(next(iter(errors)) if len(errors) == 1 else "[" + ", ".join(errors) + "]")
    return files, renew_at


async def _certificate_files(
    certificates: PodCertificates, source: Mapping[str, Any], index: int, directory: Path, context: Context
) -> dict[str, bytes]:
    paths = [source.get(field) for field in CERTIFICATE_FIELDS]
    try:
        key, chain, *_ = await certificates.get(context.pod, (directory.name, index), source, context.warn)
    except VolumeError as error:
        # After a restart of the agent, keep the old files until the signer answers. The other sources stay up to date.
        try:
            return await in_disk_thread(
                lambda: {path: atomic.read(directory, path, CREDENTIAL_BYTES_MAX) for path in paths if path}
            )
        except OSError:
            raise error from None
    return {path: data for path, data in zip(paths, (key, chain, key + chain), strict=True) if path}


def _source_files(
    part: Mapping[str, Any], pod: v1.Pod, sources: Sources, default_mode: int, budget: Budget
) -> dict[str, File]:
    if one := part.get("configMap"):
        return config_map.payload(one, sources, default_mode, budget)
    if one := part.get("secret"):
        return config_map.secret_payload(one, sources, default_mode, budget)
    if (one := part.get("downwardAPI")) is not None:
        return downward_api.payload(one, pod, sources, default_mode, budget)
    raise VolumeError(f"unsupported projection source: {', '.join(part) or 'none'}")


def common_user(pod: v1.Pod) -> int | None:
    """Return the user that all containers run as, or None. Only that user can read the token."""
    shared = (pod["spec"].get("securityContext") or {}).get("runAsUser")
    users = set()
    for container in every_container(pod):
        own = (container.get("securityContext") or {}).get("runAsUser")
        users.add(shared if own is None else own)
    return users.pop() if len(users) == 1 else None
