"""The OIDC providers of this master in `knarr status`."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from knarr.cluster.api.admin_client import get
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal

if TYPE_CHECKING:
    from knarr.cluster.api.documents import LoginProvider


def status(config: Config) -> list[LoginProvider]:
    if not (config.authentication_config or config.oidc_issuer_url):
        return []
    return list(json.loads(get(config, "/knarr/v1/login") or b"{}").get("providers", []))


def lines(providers: list[LoginProvider]) -> list[str]:
    return [
        f"login       {each['issuer']} ({each['keys']} signing keys{', FAILING' if each['error'] else ''})"
        for each in providers
    ]


def problem(providers: list[LoginProvider]) -> Refusal | None:
    for each in providers:
        if each["error"]:
            hint = "check the provider and its CA; tokens signed with a known key, and all other users, still work"
            return Refusal(f"the keys of {each['issuer']} cannot be fetched: {each['error']}", hint)
    return None
