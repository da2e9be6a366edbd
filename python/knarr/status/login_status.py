"""The OIDC providers of this master in `knarr status`."""

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Final

from knarr.cluster.config import Config
from knarr.conventions.faults import FaultType, Finding, ObjectRef
from knarr.status.findings import CLUSTER
from knarr.status.reads import find
lazy from knarr.apiserver.upgrade import RESERVED_NAMES_LEVEL, Upgrade
lazy from knarr.cluster.settings import authentication, security

if TYPE_CHECKING:
    from knarr.cluster.api.documents import LoginProvider

LOGIN_FAILING: Final = FaultType("LoginProviderFailing")
LOGIN_NAMES_OPEN: Final = FaultType("LoginNamesOpen", "warning")


def status(config: Config) -> list[LoginProvider]:
    if not (config.authentication_config or config.oidc_issuer_url):
        return []
    return list(find(config, "/knarr/v1/login").get("providers", []))


def lines(providers: list[LoginProvider]) -> list[str]:
    return [
        f"login       {each['issuer']} ({each['keys']} signing keys{', FAILING' if each['error'] else ''})"
        for each in providers
    ]


def warning_lines(findings: Iterable[Finding]) -> list[str]:
    return [f"warning     {each.message}; {each.hint}" for each in findings if each.reason == LOGIN_NAMES_OPEN.code]


def faults(providers: list[LoginProvider], host: ObjectRef) -> Iterator[Finding]:
    for each in providers:
        if each["error"]:
            hint = "check the provider and its CA; tokens signed with a known key, and all other users, still work"
            message = f"the keys of {each['issuer']} cannot be fetched: {each['error']}"
            yield LOGIN_FAILING.finding(host, message, hint, fields={"issuer": each["issuer"]})


def open_names(config: Config, upgrade: Upgrade | None) -> Iterator[Finding]:
    """Warn of OIDC providers whose tokens may carry reserved names, such as `system:masters`.

    Tokens with those names are rejected once the upgrade is finished.
    """
    if upgrade is None or not (config.authentication_config or config.oidc_issuer_url):
        return
    login = authentication.login_options(config, security.saved_file_contents(config))
    if login is None or upgrade["level"] >= RESERVED_NAMES_LEVEL:
        return
    for issuer in authentication.issuers_with_open_names(login[0]):
        message = f"{issuer} can give names such as system:masters; once the upgrade is finished, such tokens get 401"
        hint = "if people log in with such a name, first bind their roles to another one"
        yield LOGIN_NAMES_OPEN.finding(CLUSTER, message, hint, fields={"issuer": issuer})
