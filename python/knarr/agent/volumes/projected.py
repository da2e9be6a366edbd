"""projected: several sources in one folder. Bound tokens are renewed after 80 % of their lifetime.

Source: pkg/volume/projected/projected.go, collectData.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any

from ..pods.env import Sources
from ..pods.podspec import every_container
from . import config_map, downward_api
from .base import Budget, Context, File
from .errors import VolumeError

TOKEN_SECONDS = 3600


async def payload(
    source: Mapping[str, Any], context: Context, default_mode: int, budget: Budget
) -> tuple[dict[str, File], float]:
    """Return the files and the time of the next token renewal. Raises VolumeError with the errors of all sources."""
    files: dict[str, File] = {}
    errors: list[str] = []
    renew_at = math.inf
    sources = context.sources()
    for part in source.get("sources") or ():
        try:
            if one := part.get("serviceAccountToken"):
                seconds = int(one.get("expirationSeconds") or TOKEN_SECONDS)
                token = await context.token(one.get("audience") or "", seconds)
                renew_at = min(renew_at, token.renew_at)
                user = common_user(context.pod)
                private = user is not None or context.fs_group is not None
                files[one["path"]] = File(token.value.encode(), 0o600 if private else default_mode, user)
            else:
                async with budget.computing():
                    files |= _source_files(part, context.pod, sources, default_mode, budget)
        except VolumeError as error:
            errors.append(str(error))
    if errors:
        raise VolumeError(errors[0] if len(errors) == 1 else "[" + ", ".join(errors) + "]")
    return files, renew_at


def _source_files(
    part: Mapping[str, Any], pod: Mapping[str, Any], sources: Sources, default_mode: int, budget: Budget
) -> dict[str, File]:
    if one := part.get("configMap"):
        return config_map.payload(one, sources, default_mode, budget)
    if one := part.get("secret"):
        return config_map.secret_payload(one, sources, default_mode, budget)
    if (one := part.get("downwardAPI")) is not None:
        return downward_api.payload(one, pod, sources, default_mode, budget)
    raise VolumeError(f"unsupported projection source: {', '.join(part) or 'none'}")


def common_user(pod: Mapping[str, Any]) -> int | None:
    """Return the user that all containers run as, or None. That user becomes the token's only reader."""
    shared = (pod["spec"].get("securityContext") or {}).get("runAsUser")
    users = set()
    for container in every_container(pod):
        own = (container.get("securityContext") or {}).get("runAsUser")
        users.add(shared if own is None else own)
    return users.pop() if len(users) == 1 else None
