"""For `knarr status`: what expires soon.

Each item first gets a warning, and makes the command fail just before it expires.
"""

import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Final

from cryptography import x509

from knarr.client.kubeconfig import ConfigError, load_kubeconfig
from knarr.cluster.config import Config
from knarr.cluster.pki import credentials, rotation_state
from knarr.cluster.pki.host_certificates import REPLACED_ADMIN_FILE
from knarr.cluster.pki.repair_hints import RENEW
from knarr.cluster.refusal import JOIN_AGAIN
from knarr.conventions.faults import FaultType, Finding, ObjectRef
from knarr.kits.crypto.certificates import LEAF_DAYS, is_issued_by
from knarr.kits.text.timestamps import format_time, parse_time
from knarr.settings.registration import CONTROL_PLANE
from knarr.status.reads import find, list_all
from knarr.status.supplied_certificates import parse_certificates, read_certificates, supplied_certificates

if TYPE_CHECKING:
    from knarr.status.document import Count, Expiring

# A node can safely be off for this long, because a running node's certificates have at least this much time left.
SAFE_PAUSE: Final = timedelta(days=LEAF_DAYS // 3)
WARNING_TIME: Final = timedelta(days=60)  # the notice for items that a person has to replace
FAILURE_TIME: Final = timedelta(days=14)
SHOWN_MAX: Final = 5
RESTART_PODS: Final = "restart pods that read the CA only at their start, and replace copies of admin.conf"
EXPIRES_SOON: Final = FaultType("ExpiresSoon", "warning")
EXPIRING: Final = FaultType("Expiring")


@dataclass(frozen=True, slots=True)
class Notice:
    """How long before an expiry `knarr status` begins to warn, and how long before it begins to fail."""

    warning: timedelta
    failure: timedelta | None  # None if knarr cannot see a renewal. The warning then stops at the expiry.


CA: Final = Notice(timedelta(days=180), timedelta(days=90))
HOST: Final = Notice(SAFE_PAUSE - timedelta(days=7), timedelta(days=30))
BY_HAND: Final = Notice(WARNING_TIME, FAILURE_TIME)
REMINDER: Final = Notice(timedelta(days=30), None)


@dataclass(frozen=True, slots=True)
class Expiry:
    subject: str
    end: datetime
    notice: Notice
    hint: str
    is_certain: bool = True


def of_host(config: Config) -> list[Expiring]:
    """The items on this host that expire soon, the earliest first. Unreadable files are left to other checks."""
    expiries = [
        *_authorities(config, datetime.now(UTC)),
        *_host_certificates(config),
        *_kubeconfigs(config),
        *(
            _expiry_of_foreign_certificate(each.subject, each.certificate, each.hint)
            for each in supplied_certificates(config)
        ),
    ]
    return _describe_due(expiries)


def of_cluster(config: Config, nodes: Count | None, failed_secrets: Sequence[str]) -> list[Expiring]:
    """The certificates that expire soon, in the same form as `of_host`. Covers ACME and the nodes that are off.

    nodes: the node count from `counts`. failed_secrets: the Secrets that ACME could not renew, as NAMESPACE/NAME.
    """
    may_have_silent_nodes = nodes is not None and nodes.get("ready") != nodes["total"]
    silent = _silent_nodes(config) if may_have_silent_nodes else ()
    return _describe_due([*_acme_certificates(config, failed_secrets), *silent])


def _describe_due(expiries: Sequence[Expiry]) -> list[Expiring]:
    now = datetime.now(UTC)
    return [_describe(each, now) for each in sorted(expiries, key=lambda each: each.end) if _is_due(each, now)]


def lines(due: Sequence[Expiring]) -> list[str]:
    earliest = sorted(due, key=lambda each: each["expires"])[:SHOWN_MAX]
    shown = [f"{each['message']}; {each['hint']}" for each in earliest]
    more = [f"{len(due) - SHOWN_MAX} more expire soon; see `knarr status -o json`"] if due[SHOWN_MAX:] else []
    return [f"warning     {text}" for text in (*shown, *more)]


def faults(due: Sequence[Expiring], where: ObjectRef) -> Iterator[Finding]:
    for each in due:
        fault = EXPIRING if each["fails"] else EXPIRES_SOON
        yield fault.finding(where, each["message"], each["hint"], fields={"expires": each["expires"]})


def _is_due(expiry: Expiry, now: datetime) -> bool:
    return expiry.end - now < expiry.notice.warning and (expiry.notice.failure is not None or now < expiry.end)


def _describe(expiry: Expiry, now: datetime) -> Expiring:
    future, past = ("expires", "expired") if expiry.is_certain else ("may expire", "may have expired")
    return {
        "message": f"{expiry.subject} {future if now < expiry.end else past} on {expiry.end:%Y-%m-%d}",
        "hint": expiry.hint,
        "expires": format_time(expiry.end),
        "fails": expiry.notice.failure is not None and expiry.end - now < expiry.notice.failure,
    }


def _expiry_of_foreign_certificate(subject: str, certificate: x509.Certificate, hint: str) -> Expiry:
    """The expiry of a certificate of any lifetime.

    A short-lived certificate is usually renewed with a third of its life left, so its warning comes later.
    """
    end = certificate.not_valid_after_utc
    lifetime = end - certificate.not_valid_before_utc
    return Expiry(subject, end, Notice(min(WARNING_TIME, lifetime / 4), min(FAILURE_TIME, lifetime / 10)), hint)


def _authorities(config: Config, now: datetime) -> Iterator[Expiry]:
    """The expiry of the cluster's CA. The CAs for the Raft port and the front proxy always have the same dates."""
    pki = config.paths.pki
    state = None
    with suppress(OSError):
        state = rotation_state.read_local(pki)
    for authority in read_certificates(pki / "ca.crt")[:1]:
        end = authority.not_valid_after_utc
        cure = RENEW if end <= now else _rotation_hint(state)
        yield Expiry("the cluster's CA", end, CA, cure if config.master else f"on a master, {cure}")
    # The earlier CA has cross-signed the present CA. That signature becomes invalid when the earlier CA expires.
    if config.master and state and state.chain:
        for link in parse_certificates(state.chain[0].encode()):
            yield Expiry("the CA from before the last rotation", link.not_valid_after_utc, REMINDER, RESTART_PODS)


def _rotation_hint(state: rotation_state.Rotation | None) -> str:
    rotate = "`knarr keys rotate ca`, and then `knarr keys retire`; see docs/operating/keys.md"
    if state is None or state.stage == rotation_state.RETIRED:
        return f"run {rotate}"
    finish = "finish the present rotation with `knarr keys rotate` and `knarr keys retire`"
    return finish if rotation_state.CA in state.keys else f"{finish}; then run {rotate}"


def _host_certificates(config: Config) -> Iterator[Expiry]:
    """The host certificate that expires first, and no others, because one renewal replaces them all."""
    names = credentials.MASTER_FILES if config.master else credentials.NODE_FILES
    paths = (config.paths.pki / f"{name}.crt" for name in names)
    ends = [(each.not_valid_after_utc, path) for path in paths for each in read_certificates(path)[:1]]
    if ends:
        end, path = min(ends)
        yield Expiry(f"{path} has not been renewed, and", end, HOST, f"{RENEW}; if that fails, it says why")


def _kubeconfigs(config: Config) -> Iterator[Expiry]:
    """The caller's own kubeconfigs for this cluster, and a reminder of copies elsewhere."""
    if not config.master:
        return
    authorities = read_certificates(config.paths.pki / "ca.crt")

    def is_ours(certificate: x509.Certificate) -> bool:
        return any(is_issued_by(certificate, each) for each in authorities)

    copy = f"copy {config.admin_kubeconfig} again"
    for replaced in filter(is_ours, read_certificates(config.paths.pki / REPLACED_ADMIN_FILE)):
        yield Expiry("an earlier copy of admin.conf", replaced.not_valid_after_utc, REMINDER, f"if you use one, {copy}")
    for path in _callers_kubeconfigs(config):
        with suppress(ConfigError, OSError):
            connection = load_kubeconfig(path)
            for certificate in filter(is_ours, parse_certificates(connection.certificate or b"")[:1]):
                hint = f"{copy}, or sign a new one for its user; see docs/operating/certificates.md"
                yield _expiry_of_foreign_certificate(f"the certificate in {path}", certificate, hint)


def _callers_kubeconfigs(config: Config) -> list[Path]:
    homes = ("~", f"~{os.environ.get('SUDO_USER', '')}")
    names = [*os.environ.get("KUBECONFIG", "").split(os.pathsep), *(f"{home}/.kube/config" for home in homes)]
    paths = dict.fromkeys(os.path.realpath(os.path.expanduser(name)) for name in names if name)
    return [Path(each) for each in paths if os.path.isfile(each) and each != os.path.realpath(config.admin_kubeconfig)]


def _acme_certificates(config: Config, failed_secrets: Sequence[str]) -> Iterator[Expiry]:
    for key in failed_secrets:
        namespace, _, name = key.partition("/")
        secret = find(config, f"/api/v1/namespaces/{namespace}/secrets/{name}")
        hint = f"remove the cause that `knarr get events -n {namespace}` gives; knarr tries again by itself"
        for certificate in parse_certificates(rotation_state.secret_value(secret, "tls.crt").encode())[:1]:
            yield _expiry_of_foreign_certificate(
                f"the certificate in the Secret {key} cannot be renewed, and", certificate, hint
            )


def _silent_nodes(config: Config) -> Iterator[Expiry]:
    """The expiries of nodes that are off, and so cannot renew their certificates.

    Masters are left out, because a master signs its own certificates when it starts.
    """
    for node in list_all(config, "/api/v1/nodes", labelSelector=f"!{CONTROL_PLANE}"):
        name = node["metadata"]["name"]
        hint = f"start it; if it is rejected, {JOIN_AGAIN}. If it is gone for good, run `knarr host remove {name}`"
        for each in (node.get("status") or {}).get("conditions") or ():
            if (each["type"], each["status"]) == ("Ready", "Unknown") and each.get("lastTransitionTime"):
                end = parse_time(each["lastTransitionTime"]) + SAFE_PAUSE
                yield Expiry(f"node {name} is off, and its certificates", end, BY_HAND, hint, is_certain=False)
