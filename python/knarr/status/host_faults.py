"""The faults that keep a host from serving at all: of its address, clock and files, its processes, and the API."""

import socket
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from knarr.cluster import address, encryption, startup, store_guard
from knarr.cluster.api import admin_client
from knarr.cluster.config import Config
from knarr.cluster.pki import credentials, key_file
from knarr.cluster.refusal import JOIN_AGAIN, JOIN_AS_MASTER, Refusal
from knarr.cluster.settings import store_quota
from knarr.cluster.supervision import failures
from knarr.conventions.faults import FaultType, Finding, host_ref
from knarr.conventions.node_faults import CLOCK_DIFFERS
from knarr.kits.system.paths import short_socket_path
from knarr.status import master_status
from knarr.status.findings import CLUSTER, from_refusal
from knarr.status.lost_key import last_copy_in_memory
from knarr.status.survey import Survey

if TYPE_CHECKING:
    from knarr.status.document import Role

START_HINT: Final = "start it with `knarr up`"
CONTROLLERS_SECONDS_MAX: Final = 15.0  # Busy controllers still respond between two reconciles.

ADDRESS_LOST: Final = FaultType("AddressLost")
CERTIFICATE_UNUSABLE: Final = FaultType("HostCertificateUnusable", explained_by=("ClockDiffers",))
CERTIFICATE_NOT_RENEWED: Final = FaultType(
    "HostCertificateNotRenewed", explained_by=("ClockDiffers", "AddressLost", "HostCertificateUnusable")
)
KEY_FILE_UNUSABLE: Final = FaultType("KeyFileUnusable")
STORE_FILE_UNUSABLE: Final = FaultType("StoreFileUnusable")
EARLIER_GROUP: Final = FaultType("OnlyEarlierGroup")
_BASIC: Final = (
    "AddressLost",
    "ClockDiffers",
    "HostCertificateUnusable",
    "KeyFileUnusable",
    "StoreFileUnusable",
    "OnlyEarlierGroup",
)
START_FAILED: Final = FaultType("StartFailed", explained_by=_BASIC)
_NO_START: Final = (*_BASIC, "StartFailed")
CERTIFICATE_REJECTED: Final = FaultType("HostCertificateRejected", explained_by=_NO_START)
NOT_RUNNING: Final = FaultType("NotRunning", explained_by=("AddressLost", "StartFailed", "HostCertificateRejected"))
STOPPING: Final = FaultType("HostStopping", "progressing")
STARTING: Final = FaultType("RoleStarting", "progressing", explained_by=(*_NO_START, "HostCertificateRejected"))
CONTROLLERS_STUCK: Final = FaultType("ControllersStuck")
ETCD_UNHEALTHY: Final = FaultType("EtcdUnhealthy")
MASTER_REMOVED: Final = FaultType("MasterRemoved")
NO_MAJORITY: Final = FaultType("NoMajority")
API_NOT_READY: Final = FaultType(
    "ApiNotReady",
    explained_by=(
        *_NO_START,
        "HostCertificateNotRenewed",
        "HostCertificateRejected",
        "NotRunning",
        "HostStopping",
        "EtcdUnhealthy",
        "MasterRemoved",
        "NoMajority",
    ),
)
NODE_DELETED: Final = FaultType("NodeDeleted", explained_by=("RoleStarting", "MasterRemoved"))
STORE_FULL: Final = FaultType("StoreFull")
STORE_SLOW: Final = FaultType("StoreDiskSlow")
ENCRYPTION_FAILING: Final = FaultType("EncryptionFailing", explained_by=("KeyFileUnusable",))


def root_causes(survey: Survey) -> Iterator[Finding]:
    """The faults that cause others, the most basic first."""
    config, host = survey.config, survey.host
    yield from from_refusal(ADDRESS_LOST, host, _address_problem(config, survey.is_running))
    yield from from_refusal(CLOCK_DIFFERS, host, master_status.clock_problem(config))
    yield from from_refusal(CERTIFICATE_UNUSABLE, host, credentials.certificate_problem(config))
    yield from from_refusal(KEY_FILE_UNUSABLE, host, last_copy_in_memory(config) or key_file.key_file_problem(config))
    yield from from_refusal(STORE_FILE_UNUSABLE, host, store_guard.local_file_problem(config))
    yield from from_refusal(EARLIER_GROUP, host, master_status.group_problem(config))
    for refusal in _saved_refusals(config, survey.is_running):
        yield from from_refusal(START_FAILED, host, refusal)
    if survey.is_running:
        yield from from_refusal(CERTIFICATE_NOT_RENEWED, host, credentials.renewable_certificate_problem(config))


def _address_problem(config: Config, is_running: bool) -> Refusal | None:
    if address.is_local(config.node_ip):
        return None
    lost = f"{config.node_ip} is not an address of this host any more"
    if not config.node_ip_detected:
        stop = "`knarr down`, then " if is_running else ""
        hint = f"restore the address, or run {stop}`knarr up --node-ip auto`"
        return Refusal(f"{lost}; it was given with --node-ip, so knarr waits for it", hint)
    current = startup.detected_address(config)
    if current is None:
        return startup.no_address_error(config)
    return Refusal(f"{lost}; it now has {current}", "wait a minute: knarr moves there" if is_running else START_HINT)


def _saved_refusals(config: Config, is_running: bool) -> Iterator[Refusal]:
    saved = failures.saved_refusals(config)
    for name in (each for each in (failures.UP, *config.processes) if each in saved):
        message, hint = saved[name].message, saved[name].hint
        if is_running:
            yield Refusal(f"{name} cannot start: {message}", hint)
        # Skip a saved error about `pki`. Those files have a check of their own, which notices when they are repaired.
        elif str(config.paths.pki) not in message:
            cure = f"{hint}; then, if it does not run yet, {START_HINT}" if hint else START_HINT
            yield Refusal(f"the last start failed: {message}", cure)
            return  # The roles' errors would only repeat the error of `up`.


def processes(survey: Survey) -> Iterator[Finding]:
    roles, host, logs = survey.roles, survey.host, survey.config.paths.logs
    down = [name for name, role in roles.items() if not role["running"]]
    if len(down) == len(roles):
        yield NOT_RUNNING.finding(host, "nothing is running here", START_HINT)
        return
    if survey.why_not_ready == admin_client.CERTIFICATE_REJECTED:
        hint = JOIN_AS_MASTER if survey.config.master else JOIN_AGAIN
        yield CERTIFICATE_REJECTED.finding(host, admin_client.CERTIFICATE_REJECTED, hint)
    if down and roles["supervisor"].get("stopping"):
        yield STOPPING.finding(host, "knarr is stopping on this host", f"wait until it has stopped; then {START_HINT}")
    elif down:
        message = f"{', '.join(down)} {'is' if len(down) == 1 else 'are'} not running"
        yield NOT_RUNNING.finding(host, message, START_HINT if "supervisor" in down else f"see {logs}")
    for name, role in roles.items():
        if "starting" in role:  # Report this here, because the Node may still show Ready from an earlier run.
            yield STARTING.finding(host, f"{name} is starting: {role['starting']}", f"wait, or see {logs}/{name}.log")
    yield from stuck_controllers(survey.config, roles.get("controllers"))


def stuck_controllers(config: Config, role: Role | None) -> Iterator[Finding]:
    """Report controllers that run but do not respond.

    A process that is starting or has ended has no socket, and is reported elsewhere.
    """
    if role is None or not role["running"] or "starting" in role:
        return
    try:
        with socket.socket(socket.AF_UNIX) as connection, short_socket_path(config.paths.controllers_metrics) as path:
            connection.settimeout(CONTROLLERS_SECONDS_MAX)
            connection.connect(path)
            connection.sendall(b"GET /healthz HTTP/1.0\r\n\r\n")
            connection.recv(1024)
    except TimeoutError, BlockingIOError:  # BlockingIOError: the queue of connections is full.
        message = "the controllers on this master do not respond, so rollouts and backups of volumes may stand still"
        log = config.paths.log("controllers")
        hint = f"see {log}, and this host's load. If it lasts, run `kill -9 {role['pid']}`; knarr starts them again"
        yield CONTROLLERS_STUCK.finding(host_ref(config.node_name), message, hint)
    except OSError:
        return


def api(survey: Survey) -> Iterator[Finding]:
    config, host, why = survey.config, survey.host, survey.why_not_ready
    for each in survey.group.get("etcd") or ():
        if not each["healthy"]:
            message = f"etcd at {each['address']}: {each['problem']}"
            yield ETCD_UNHEALTHY.finding(
                CLUSTER, message, "see the logs of that etcd", fields={"address": each["address"]}
            )
    standing = survey.group.get("standing")
    if standing and standing.get("removed"):
        yield from from_refusal(MASTER_REMOVED, host, store_guard.removed_error())
    elif survey.members and standing and standing["leader"] is None:
        hint = (
            "start the other masters; if their addresses have changed, see `knarr member move --help`."
            " Only if they are lost for good: `knarr recover --force-new-cluster`"
        )
        yield NO_MAJORITY.finding(CLUSTER, "no majority of the masters responds", hint)
    if survey.is_ready:
        return
    if not config.master:
        hint = f"run `knarr status` on a master. If the masters have new addresses, {JOIN_AGAIN}"
        yield API_NOT_READY.finding(host, f"no master responds: {why}", hint)
    elif why == admin_client.STOPPING:
        yield master_status.stopping_finding(host.name)
    else:
        yield API_NOT_READY.finding(host, f"the API server is not ready: {why}", f"see {config.paths.log('server')}")


def deleted_node(survey: Survey) -> Iterator[Finding]:
    if survey.is_ready and survey.node == {}:
        hint = "register it again with `knarr down`, then `knarr up`; volumes stay"
        yield NODE_DELETED.finding(survey.host, f"the Node {survey.host.name} was deleted", hint)


def slow_disk(survey: Survey) -> Iterator[Finding]:
    if seconds := survey.group.get("slow_sync_seconds"):
        path = str(survey.config.paths.store)
        yield STORE_SLOW.finding(
            survey.host,
            f"the store's disk is so slow that writes to the API take seconds, at {path}",
            "find what keeps that disk busy or limits it, for example with `iostat -x 5`, and see `dmesg` for errors",
            evidence=[f"a sync took {seconds:.1f} s on average in the last two minutes"],
            fields={"path": path},
        )


def store(survey: Survey) -> Iterator[Finding]:
    yield from from_refusal(STORE_FULL, CLUSTER, store_quota.problem(survey.group))
    for name, refusal in encryption.master_problems(survey.encryption).items():
        hint = "see docs/operating/encryption.md" if name == survey.host.name else refusal.hint
        yield ENCRYPTION_FAILING.finding(host_ref(name), refusal.message, hint)
