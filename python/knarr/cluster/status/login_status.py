"""The OIDC providers of this master in `knarr status`."""

from __future__ import annotations

import json
from typing import Any

from knarr.cluster.api.admin_client import get
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal


def status(config: Config) -> list[dict[str, Any]]:
    if not (config.authentication_config or config.oidc_issuer_url):
        return []
    return list(json.loads(get(config, "/knarr/v1/login") or b"{}").get("providers", []))


def lines(providers: list[dict[str, Any]]) -> list[str]:
    return [
        f"login       {each['issuer']} ({each['keys']} signing keys{', FAILING' if each['error'] else ''})"
        for each in providers
    ]


def problem(providers: list[dict[str, Any]]) -> Refusal | None:
    for each in providers:
        if each["error"]:
            hint = "check the provider and its CA; tokens signed with a known key, and all other users, still work"
            return Refusal(f"the keys of {each['issuer']} cannot be fetched: {each['error']}", hint)
    return None
