"""The issuer and the audiences of ServiceAccount tokens. The built-in ones always stay valid."""

from typing import Final

from knarr.cluster.refusal import Refusal
from knarr.cluster.settings.host_config import Config

BUILT_IN: Final = "https://kubernetes.default.svc.cluster.local"


def issuers(config: Config) -> tuple[str, ...]:
    """The accepted issuers. New tokens name the first."""
    return tuple(dict.fromkeys((*config.service_account_issuer, BUILT_IN)))


def audiences(config: Config) -> tuple[str, ...]:
    return tuple(dict.fromkeys((*(config.api_audiences or config.service_account_issuer), BUILT_IN)))


def check_change(config: Config, before: Config) -> None:
    """Raises Refusal if the tokens that pods have now would stop working."""
    if (previous := issuers(before)[0]) not in issuers(config):
        raise Refusal(
            f"--service-account-issuer lacks {previous}, which the pods' tokens name",
            f"use {issuers(config)[0]},{previous} until they are renewed",
        )
