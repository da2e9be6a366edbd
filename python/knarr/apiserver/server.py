"""`ApiServer`: a server assembled from a store, kinds, authentication, authorization, admission and routes."""

from __future__ import annotations

import json
import logging
import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import astuple, dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from knarr import _core
from knarr._released import earlier_order
from knarr.admission import configured_plugins
from knarr.apiserver import audit, routes
from knarr.apiserver.aggregation import Aggregator
from knarr.apiserver.audit import AuditOptions
from knarr.apiserver.crds.definitions import Definitions
from knarr.apiserver.encryption.manager import EncryptionManager, key_errors
from knarr.apiserver.health import HealthChecks
from knarr.apiserver.http import Request, Response, Route, StreamedResponse, User
from knarr.apiserver.leader_tasks import Leading
from knarr.apiserver.local import Local
from knarr.apiserver.metrics import server_metrics
from knarr.apiserver.quota import MasterQuota, SharedQuota
from knarr.apiserver.shares import RouteTime, ThreadShares
from knarr.apiserver.usage import Usage, from_agent
from knarr.errors import OpenError, StatusError
from knarr.files.encryption_file import KeyFile
from knarr.files.scheduler_file import configured
from knarr.kits import process_metrics
from knarr.kits.crypto.pem import blocks
from knarr.kits.objects import Object
from knarr.kits.package_files import package_file
from knarr.logs.settings import LogSettings

if TYPE_CHECKING:
    from knarr.apiserver.audit.backend import Backend
    from knarr.apiserver.streams import Streams
    from knarr.declare import Kind

log = logging.getLogger("knarr.apiserver")

CoreResponse = tuple[int, str, "bytes | _core.ResponseStream", Mapping[str, str]]

# the Kubernetes API level that is served
LEVEL = "1.34.2"
NODE_PORTS = (30000, 32767)
ISSUER = "https://kubernetes.default.svc.cluster.local"
# the server's own user, like kube-apiserver's loopback client
SELF = ("system:apiserver", ["system:masters", "system:authenticated"])


@earlier_order(5, "fsync", when=lambda value: isinstance(value, int))
@dataclass(frozen=True, slots=True)
class Options:
    """One server of a cluster. pki_dir contains the ca, apiserver, kubelet-client and sa files (.crt, .key),
    and for aggregated APIs front-proxy-ca.crt and the front-proxy-client files.
    pod_ranges: the pod network and the prefix length of a node's range; with None, Nodes get no range. settings: what
    joining hosts are told. member: how the store takes part in a group of several members, in the form of
    `_core.Store.open`. etcd: the external store, in the form of `_core.Store.connect`; then store_dir is only for
    snapshots. shares: what a joining master is told to use the same external store. scheduler_config: the file with a
    KubeSchedulerConfiguration. node_ports: the first and the last NodePort. security: the settings that a joining
    master inherits. security_fingerprints: the same, as masters compare them. encryption_file: the keys of encrypted
    Secrets, if they are not in pki_dir. encrypt_new: whether an empty store begins with encryption.
    login: the arguments of `_core.Gateway.set_authentication`. admission: the settings of plugins, by name.
    checkpoint: what the embedded store must hold, in the form of `_core.Store.open`.
    quota: the store's quota as far as this master is concerned."""

    store_dir: str
    pki_dir: str
    address: str
    port: int
    service_cidr: str
    pod_ranges: tuple[str, int] | None = None
    fsync: bool = True
    settings: Mapping[str, Any] = field(default_factory=dict)
    member: Mapping[str, Any] | None = None
    scheduler_config: str | None = None
    etcd: Mapping[str, Any] | None = None
    shares: Mapping[str, Any] = field(default_factory=dict)
    node_ports: tuple[int, int] = NODE_PORTS
    logs: LogSettings = field(default_factory=LogSettings)
    security: Mapping[str, Any] = field(default_factory=dict, repr=False)
    security_fingerprints: Mapping[str, str] = field(default_factory=dict)
    encryption_file: str | None = None
    encrypt_new: bool = False
    audit: AuditOptions | None = None
    login: tuple[bytes, Sequence[str]] | None = None
    admission: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    checkpoint: tuple[int, int, int] | None = None
    quota: MasterQuota | None = None


class ApiServer:
    """A server and its parts. `open` creates one from files; the constructor takes the parts.

    store: where objects are stored. kinds: the declarations that are served at first; `add_kinds` and `remove_kind`
    change them later. authn: PEM texts (client_ca, ca, token_signing_key, kubelet_client_cert, kubelet_client_key) and
    the issuer. admission: the declared plugins that are compiled into the kinds. routes: the ones that Python handles.
    """

    check_types = staticmethod(_core.check_types)

    def __init__(
        self,
        store: _core.Store,
        kinds: Iterable[Kind],
        authn: Mapping[str, Any],
        admission: Iterable[Any],
        cold: Iterable[Route],
        service_cidr: str = "10.96.0.0/16",
        pod_ranges: tuple[str, int] | None = None,
        node_ports: tuple[int, int] = NODE_PORTS,
    ) -> None:
        self.store = store
        self.issuer: str = authn.get("issuer", ISSUER)
        self.generation = 0
        self.kinds: list[Object] = []
        self.admission = tuple(admission)
        self.plurals: dict[tuple[str, str], str] = {}
        self.machinery = _core.Machinery(store, type_table())
        self.quota = SharedQuota(self)
        self._cluster = {"serviceCidr": service_cidr, "podRanges": pod_ranges, "nodePorts": node_ports}
        self.add_kinds(*kinds)
        self.gateway = _core.Gateway(self.machinery, **authn)
        self.local = Local(self.machinery.handle, self.plurals, *SELF)
        self._health = HealthChecks(self.gateway)
        self.thread_shares = ThreadShares()
        self._route_time = RouteTime()
        self._streams: Streams | None = None
        self._streams_lock, self._reload_lock = threading.Lock(), threading.Lock()
        for route in cold:
            self.add_route(route)
        self.scheduler: _core.Scheduler | None = None
        self.leading: Leading | None = None
        self.encryption: EncryptionManager | None = None
        self.controllers_in_process = False
        self.aggregator = Aggregator(self)
        self.definitions = Definitions(self)
        self.pki_dir: str | None = None
        self.usage = Usage(lambda node: from_agent(self.pki_dir, node))
        self.store_dir: str | None = None
        self.address = "127.0.0.1"
        self.port = 0
        self.settings: Mapping[str, Any] = {}
        self.shares: Mapping[str, Any] = {}
        self.logs = LogSettings()
        self.security: Mapping[str, Any] = {}
        self.security_fingerprints: Mapping[str, str] = {}
        self.host_metrics: Callable[[], str] = str  # further text for /metrics
        self.audit_backends: list[Backend] = []
        self.group: Object | None = None  # this master's group: id, recoveries, founded
        self.hear_of_group: Callable[[Any], None] | None = None  # another master names its own
        self.set_documents(authn["ca"])

    @classmethod
    def open(cls, options: Options) -> ApiServer:
        """A server on a directory, with the built-in kinds, all plugins and all routes. Raises OpenError."""
        from knarr.api import all_kinds

        key_file = KeyFile(Path(options.pki_dir), options.encryption_file)
        with key_errors():
            key_file.load()  # before the store is touched
        try:
            if options.etcd is not None:
                store = _core.Store.connect(dict(options.etcd))
            else:
                member = None if options.member is None else dict(options.member)
                store = _core.Store.open(
                    options.store_dir, fsync=options.fsync, member=member, checkpoint=options.checkpoint
                )
        except OSError as error:
            embedded = f"check the disk of {options.store_dir} and the port for other masters; see docs/recovery.md"
            raise OpenError(str(error), embedded if options.etcd is None else "check etcd and its logs") from error
        encryption = EncryptionManager.open(store, key_file, options)
        pki = Path(options.pki_dir)
        authn = {
            "client_ca": (pki / "ca.crt").read_bytes(),
            "ca": (pki / "ca.crt").read_bytes(),
            "token_signing_key": (pki / "sa.key").read_bytes(),
            "token_keys": _token_keys(pki),
            "kubelet_client_cert": (pki / "kubelet-client.crt").read_bytes(),
            "kubelet_client_key": (pki / "kubelet-client.key").read_bytes(),
            "issuer": ISSUER,
        }
        made = cls(
            store,
            all_kinds(),
            authn,
            configured_plugins(options.admission),
            routes.all_routes(),
            options.service_cidr,
            options.pod_ranges,
            options.node_ports,
        )
        made.aggregator.load_certificate(pki)
        if options.login is not None:
            made.gateway.set_authentication(*options.login)
        made.store_dir, made.encryption = options.store_dir, encryption
        made.pki_dir, made.address, made.settings = options.pki_dir, options.address, options.settings
        made.shares, made.logs = options.shares, options.logs
        made.security, made.security_fingerprints = options.security, options.security_fingerprints
        return made

    def start(self, options: Options) -> None:
        """Create the initial objects, start the scheduler, and serve. Raises OpenError if the port cannot be opened, or
        the scheduler's configuration cannot be used.

        A single master leads from the start, and listens once everything exists. One of several listens before anybody
        leads, because they need each other to start. Until then, /readyz reports that it cannot serve.
        """
        self._health.start()
        self._health.done("kinds")
        if options.audit is not None:
            self.audit_backends = audit.start(self, options.audit)
        self.quota.own = options.quota
        self.quota.reconcile()
        self.leading = Leading(self, options)
        self.leading.look(0)
        self._health.done("leading")
        self.definitions.look()
        self._health.done("definitions")
        self.aggregator.start()
        self._health.done("aggregator")
        self.scheduler = self._scheduler(options.scheduler_config)
        pki = Path(options.pki_dir)
        for host in dict.fromkeys((options.address, "127.0.0.1")):
            try:
                port = self.port or options.port  # 0 means any port; all addresses then use the same one
                self.port = self.gateway.serve(host, port, pki / "apiserver.crt", pki / "apiserver.key")
            except OSError as error:
                what = f"{host}:{options.port} cannot be opened: {error.strerror or error}"
                raise OpenError(what, "choose another --port") from None
        self.leading.start()
        self.definitions.start()
        if self.encryption is not None:
            self.encryption.start(self.local)
        log.info("serving on %s:%d", options.address, self.port)

    def _scheduler(self, file: str | None) -> _core.Scheduler:
        try:
            return configured(
                file, lambda text: _core.Scheduler(self.gateway, text), logging.getLogger(__name__).warning
            )
        except OSError as error:
            raise OpenError(f"{file} cannot be read: {error.strerror}", "check --scheduler-config") from None
        except ValueError as error:
            raise OpenError(str(error), "docs/scheduling.md lists the supported fields") from None

    def reload_certificates(self, options: Options) -> None:
        """Use the current CAs, token keys and certificates in the files. Raises OSError, ValueError; then those that
        could not be loaded stay as they were."""
        pki = Path(options.pki_dir)
        with self._reload_lock:  # so that an earlier reading never replaces a later one
            ca = (pki / "ca.crt").read_bytes()
            self.gateway.set_keys(ca, (pki / "sa.key").read_bytes(), _token_keys(pki))
            self.set_documents(ca)
            self.gateway.reload_certificates()
            ours = ((pki / f"kubelet-client.{end}").read_bytes() for end in ("crt", "key"))
            self.gateway.set_kubelet_client(ca, *ours)
            self.aggregator.load_certificate(pki)

    def stop(self) -> None:
        """Stop serving, then leading and scheduling, then the store."""
        if self._streams is not None:
            self._streams.stop()
        self.gateway.stop()
        self._health.stop()
        self.definitions.stop()
        self.aggregator.stop()
        if self.leading is not None:
            self.leading.stop()
        if self.scheduler is not None:
            self.scheduler.stop()
        if self.encryption is not None:
            self.encryption.stop()
        self.store.close()
        for backend in self.audit_backends:
            backend.stop()

    def advance(self, seconds: float) -> None:
        """Advance the clock of everything in this process, and do what is due by then. For tests."""
        _core.advance(self.machinery, seconds)

    def publish(self) -> None:
        """Update the metrics that the gateway does not count itself. The route /metrics calls this at each request."""
        self.gateway.set_metrics("store", server_metrics(self, version()) + self.host_metrics())

    def set_documents(self, ca: bytes) -> None:
        """What anonymous clients and token verifiers may request: the version, the CA, the public keys of tokens."""
        keys = self.gateway.jwks()
        discovery = {
            "issuer": self.issuer,
            "jwks_uri": f"{self.issuer}/openid/v1/jwks",
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["ES256"],
        }
        for path, content_type, body in (
            ("/version", "application/json", json.dumps(version(), indent=2).encode()),
            ("/ca.crt", "application/x-pem-file", ca),
            ("/.well-known/openid-configuration", "application/json", json.dumps(discovery).encode()),
            ("/openid/v1/jwks", "application/jwk-set+json", keys.encode()),
        ):
            self.gateway.set_static(path, [(content_type, body)])

    def add_kinds(self, *kinds: Kind) -> None:
        """Start to serve kinds, all in one step, so that the versions of one kind change together. A kind with the same
        group, version and plural is replaced, and its watches end. Raises ValueError; then none is added."""
        documents = [kind.encode(self.admission, self._cluster) for kind in kinds]
        hooks = [dict(kind.hooks or {}) for kind in kinds]
        self.machinery.add_kinds(list(zip(documents, hooks, strict=True)))
        kinds = tuple(kind for kind in kinds if kind.custom is None or kind.custom.served)
        added = {(kind.group, kind.version, kind.plural) for kind in kinds}
        others = [each for each in self.kinds if (each["group"], each["version"], each["plural"]) not in added]
        self.kinds = [*others, *(one for one in map(_known, documents) if one.get("custom", {}).get("served", True))]
        self.plurals.update({(kind.group, kind.kind): kind.plural for kind in kinds})
        self.generation += 1

    def add_kind(self, kind: Kind) -> None:
        """`add_kinds` with one kind."""
        self.add_kinds(kind)

    def restrict_kind(self, group: str, plural: str, verbs: Iterable[str]) -> None:
        """Show only these verbs of a kind in discovery."""
        self.kinds = [
            each | {"verbs": list(verbs)} if (each["group"], each["plural"]) == (group, plural) else each
            for each in self.kinds
        ]
        self.generation += 1

    def remove_kind(self, group: str, version: str, plural: str) -> None:
        """Stop serving a kind: its watches end, and it disappears from discovery and OpenAPI. Its stored objects
        remain. Raises KeyError if it is not served."""
        self.machinery.remove_kind(group, version, plural)
        gone = (group, version, plural)
        self.kinds = [each for each in self.kinds if (each["group"], each["version"], each["plural"]) != gone]
        self.plurals.clear()
        self.plurals.update({(each["group"], each["kind"]): each["plural"] for each in self.kinds})
        self.generation += 1

    def add_route(self, route: Route) -> None:
        """Add a cold route. It replaces one with the same method and pattern."""
        handler, reads = self.handler_of(route), [astuple(each) for each in route.reads]
        self.gateway.add_route(route.method, route.pattern, handler, authorizes=route.authorizes, reads=reads)

    def remove_route(self, route: Route) -> None:
        """Remove a cold route. Raises KeyError if it does not exist."""
        self.gateway.remove_route(route.method, route.pattern)

    def handler_of(self, route: Route) -> Callable[[Any], CoreResponse]:
        """A route in the form that the core calls. A StatusError becomes its Status; the core reports all other
        exceptions."""

        def handle(asked: Any) -> CoreResponse:
            request = Request(
                user=_user(asked.user),
                method=asked.method,
                path=asked.path,
                params=asked.params,
                query=dict(asked.query),
                headers=asked.headers,
                body=bytes(asked.body),
                query_pairs=asked.query,
            )
            try:
                if "dryRun" in request.query and route.method != "GET" and route.pattern.startswith("/knarr/"):
                    raise StatusError.bad_request("dryRun is not supported")
                with self._route_time.turn(request.user):
                    answer = route.handler(self, request)
                if isinstance(answer, StreamedResponse):
                    return 200, answer.content_type, self._start_stream(request.user, answer), {}
            except StatusError as error:
                body = json.dumps(error.status(), separators=(",", ":")).encode() + b"\n"
                seconds = error.details.get("retryAfterSeconds")
                answer = Response(error.code, body, headers={"retry-after": str(seconds)} if seconds else {})
            return answer.code, answer.content_type, answer.body, answer.headers

        return handle

    def _start_stream(self, user: User, response: StreamedResponse) -> _core.ResponseStream:
        from knarr.apiserver.streams import Streams  # only streams need asyncio

        with self._streams_lock:
            streams = self._streams = self._streams or Streams()
        body = _core.ResponseStream()
        streams.start(user, response, body)
        return body

    def authenticate(self, token: str, audiences: list[str]) -> tuple[User | None, list[str], str]:
        """Check a ServiceAccount token. Returns (user, matching audiences, "") or (None, [], error)."""
        reviewed = self.gateway.review_token(token, audiences)
        return (None, [], "invalid bearer token") if reviewed is None else (_user(reviewed[0]), reviewed[1], "")

    def authorize(self, user: User, attributes: Mapping[str, Any]) -> tuple[bool, str]:
        """Returns (allowed, reason). attributes: verb, and either path or group, resource, subresource, namespace and
        name."""
        return self.gateway.authorize(user, dict(attributes))

    def rules_for(self, user: User, namespace: str) -> tuple[list[Object], list[Object], bool]:
        """What RBAC grants a user in a namespace: (rules on resources, rules on paths, whether they are incomplete)."""
        rules: list[Object] = self.gateway.rules_for(user, namespace)
        paths = [rule for rule in rules if "nonResourceURLs" in rule]
        return [rule for rule in rules if "nonResourceURLs" not in rule], paths, False

    def sign_token(self, claims: Object) -> str:
        """A ServiceAccount token with these claims."""
        return self.gateway.sign_token(json.dumps(claims, separators=(",", ":")).encode())


def _token_keys(pki: Path) -> list[bytes]:
    """The public keys whose tokens are accepted; two during a rotation."""
    path = pki / "sa.pub"
    return [block.encode() for block in blocks(path.read_text())] if path.exists() else []


def _user(user: _core.User) -> User:
    return User(user.name, user.uid, tuple(user.groups), {key: tuple(values) for key, values in user.extra.items()})


def _known(document: bytes) -> Object:
    """What discovery and OpenAPI need of a kind's document. The schemas of custom kinds are large, and are read again
    when they are needed."""
    known: Object = json.loads(document)
    if "custom" in known:
        known["custom"] = {key: value for key, value in known["custom"].items() if key != "schema"}
    return known


def version() -> Object:
    """The content of /version: the level of the API, and the name of this server."""
    return process_metrics.version(LEVEL)


def type_table() -> bytes:
    """The committed table of API types, in the core's format."""
    return package_file("api/_tables/types.json.zz").read_bytes()
