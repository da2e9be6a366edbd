"""The state of this host and its cluster. Each part is read at most once, when it is first needed."""

from collections.abc import Callable, Mapping
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final, cast

from knarr.client.errors import ApiError
from knarr.client.resources import NODES
from knarr.cluster import encryption
from knarr.cluster.api import admin_client
from knarr.cluster.config import Config
from knarr.cluster.pod_ranges import range_shortage
from knarr.cluster.refusal import Refusal
from knarr.conventions.faults import host_ref
from knarr.kits.objects import Object, condition
from knarr.kits.text.wording import one_line
from knarr.status import (
    address_status,
    audit_status,
    backup_status,
    claim_status,
    counts,
    expiry_status,
    forgotten_volumes,
    history_status,
    ingress_status,
    ipv6_status,
    login_status,
    manifest_status,
    master_status,
    parts_status,
    security_status,
    volume_status,
)
from knarr.status.reads import find, read
from knarr.status.roles import describe_roles
from knarr.status.volume_survey import VolumeSurvey
lazy from knarr.cluster.documents import EncryptionStatus

if TYPE_CHECKING:
    from knarr.cluster.api.documents import AuditBackend, LoginProvider, Member, Members
    from knarr.ingress.documents import IngressStatus
    from knarr.status import document

VOLUMES: Final = "the volumes"


class Survey:
    """The state of a host and its cluster. A part that cannot be read is empty, and is named in `unchecked`.

    While the API is not ready, requests that need the store are not sent.
    """

    def __init__(self, config: Config) -> None:
        self.config = config
        self.host = host_ref(config.node_name)
        self.unchecked: list[str] = []
        self.notes: tuple[str, ...] = ()  # the notes of `why`, such as that it asked only some nodes
        self.checked: Mapping[str, int] = {}  # the number of objects that `why` has examined, by kind
        self.volumes = VolumeSurvey(config)
        self.roles = describe_roles(config)
        self.is_running = self.roles["supervisor"]["running"]
        self.why_not_ready = self._probe_api()
        self.node: Object | None = None  # empty if the Node does not exist, and None if that is unknown
        if not self.why_not_ready:
            self.node = self.attempt("this host's Node", lambda: find(config, NODES.path("", config.node_name)), None)
            # An unreadable or Unknown Node suggests that the store has just lost its majority, so probe the API again.
            if self.node is None or condition(self.node, "Ready", "Unknown"):
                self.why_not_ready = self._probe_api()
        self.is_ready = not self.why_not_ready
        self.is_ready_master = self.is_ready and config.master
        if not self.is_ready:
            self.unchecked = ["all that needs the API, which is not ready"]

    def _probe_api(self) -> str:
        body, why = admin_client.probe(self.config, "/readyz")
        return "" if body == b"ok" else why or "/readyz is not ok"

    def attempt[T](self, what: str, work: Callable[[], T], otherwise: Any) -> T:
        """The result of `work`. If `work` fails, records `what` as unchecked and returns `otherwise`."""
        try:
            return work()
        except (ApiError, Refusal, OSError, ValueError) as error:
            self.record_unchecked(what, error)
            return cast("T", otherwise)

    def record_unchecked(self, what: str, error: Exception) -> None:
        self.unchecked.append(one_line(f"{what}: {getattr(error, 'message', error)}"))

    def _from_api[T](self, what: str, work: Callable[[], T], otherwise: Any) -> T:
        return self.attempt(what, work, otherwise) if self.is_ready else cast("T", otherwise)

    def _from_master[T](self, what: str, work: Callable[[], T], otherwise: Any) -> T:
        return self._from_api(what, work, otherwise) if self.config.master else cast("T", otherwise)

    def _from_own_server[T](self, what: str, work: Callable[[], T], otherwise: Any) -> T:
        """Read from this host's server, through a route that responds without a majority."""
        if self.is_ready:
            return self.attempt(what, work, otherwise)
        try:
            return work()
        except ApiError, Refusal:  # Not recorded, because `unchecked` already says that the API is not ready.
            return cast("T", otherwise)

    @cached_property
    def group(self) -> Members:
        if not self.config.master:
            return {}
        found = self._from_own_server("the masters' group", lambda: read(self.config, admin_client.MEMBERS), {})
        return cast("Members", found)

    @property
    def members(self) -> list[Member]:
        return self.group.get("members", [])

    @cached_property
    def masters(self) -> list[document.Master]:
        return self._from_api("the other masters", lambda: master_status.status(self.config, self.members), [])

    @cached_property
    def counts(self) -> document.Counts:
        return self._from_api("the numbers of nodes and pods", lambda: counts.status(self.config), {})

    @cached_property
    def host_expiries(self) -> list[document.Expiring]:
        return expiry_status.of_host(self.config)

    @cached_property
    def cluster_expiries(self) -> list[document.Expiring]:
        def work() -> list[document.Expiring]:
            failed_secrets = self.ingress.get("failedSecrets") or ()
            return expiry_status.of_cluster(self.config, self.counts.get("nodes"), failed_secrets)

        return self._from_master("the certificates of sites and of silent nodes", work, [])

    @cached_property
    def audit(self) -> list[AuditBackend]:
        return self._from_own_server("the audit log", lambda: audit_status.backends(self.config), [])

    @cached_property
    def encryption(self) -> EncryptionStatus:
        found = self._from_master("the encryption of Secrets", lambda: find(self.config, encryption.PATH), {})
        return cast("EncryptionStatus", found)

    @cached_property
    def history(self) -> document.HistoryStatus:
        return self._from_master("the history", lambda: history_status.status(self.config), {})

    @cached_property
    def security(self) -> document.SecurityStatus:
        unknown: document.SecurityStatus = {"differences": {}, "notCompared": []}
        what = "the security settings"
        compared = self._from_own_server(what, lambda: security_status.status(self.config, self.members), unknown)
        if compared["notCompared"] and self.is_ready:
            # Masters that do not serve are reported as faults instead.
            serving = {each["name"] for each in self.masters if not each["problem"]}
            self.unchecked += (f"{what} of master {name}" for name in compared["notCompared"] if name in serving)
        return compared

    @cached_property
    def login(self) -> list[LoginProvider]:
        return self._from_own_server("the login providers", lambda: login_status.status(self.config), [])

    @cached_property
    def reporting_nodes(self) -> list[Object]:
        return self._from_api(
            "the nodes' reports", lambda: parts_status.reporting_nodes(self.config, self.node or {}), []
        )

    @cached_property
    def parts(self) -> document.Parts:
        def work() -> document.Parts:
            return parts_status.status(self.config, self.node or {}, self.reporting_nodes)

        return self._from_api("the built-in parts", work, parts_status.of_settings(self.config))

    @cached_property
    def manifests(self) -> document.Manifests:
        return self.attempt("the manifests directory", lambda: manifest_status.status(self.config, self.is_ready), {})

    @cached_property
    def ingress(self) -> IngressStatus:
        return self._from_master("ingress", lambda: ingress_status.status(self.config), {})

    @cached_property
    def deleted_claims(self) -> list[document.DeletedClaim]:
        return self._from_master(VOLUMES, lambda: claim_status.status(self.volumes), [])

    @cached_property
    def backups(self) -> document.Backups | None:
        return self.attempt("the cluster's backups", lambda: backup_status.status(self.config), None)

    @cached_property
    def volume_backups(self) -> document.VolumeBackups:
        return self._from_master(VOLUMES, lambda: volume_status.status(self.config, self.masters, self.volumes), {})

    @cached_property
    def forgotten_volumes(self) -> list[document.ForgottenVolume]:
        return self._from_master(VOLUMES, lambda: forgotten_volumes.status(self.volumes), [])

    @cached_property
    def virtual_addresses(self) -> list[document.VirtualAddress]:
        return self.attempt("the virtual addresses", lambda: address_status.status(self.config, self.is_ready), [])

    @cached_property
    def pod_range_shortage(self) -> document.PodRangeShortage | None:
        return self._from_master("the pod ranges", lambda: range_shortage(self.config), None)

    @cached_property
    def ipv6(self) -> document.Ipv6 | None:
        return self._from_api("IPv6", lambda: ipv6_status.status(self.config, self.node or {}), None)
