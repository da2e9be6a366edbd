"""`ApiServer`: a server assembled from a store, kinds, authentication, authorization, admission and routes."""

import json
import logging
import threading
from collections.abc import Callable, Iterable, Mapping
from dataclasses import astuple, replace
from pathlib import Path
from typing import Any, cast

from knarr import _core
from knarr.admission import configured_plugins
from knarr.apiserver import audit, encoded_kinds, routes
from knarr.apiserver.aggregation import Aggregator
from knarr.apiserver.context import BuiltInRoute, RouteContext
from knarr.apiserver.crds.definitions import DefinitionController
from knarr.apiserver.encryption.manager import EncryptionManager, translate_key_errors
from knarr.apiserver.health import HealthChecks
from knarr.apiserver.history import keeper
from knarr.apiserver.http import Request, Response, Route, StreamedResponse, User
from knarr.apiserver.leader_tasks import LeaderTasks
from knarr.apiserver.membership import other_masters
from knarr.apiserver.options import NODE_PORTS, Options
from knarr.apiserver.quota import SharedQuota
from knarr.apiserver.registry import Registry
from knarr.apiserver.service_ranges import OverlapCheck
from knarr.apiserver.shares import RouteCpuLimiter
from knarr.apiserver.upgrade import RESERVED_NAMES_LEVEL
from knarr.errors import OpenError, StatusError
from knarr.files.encryption_file import KeyFile
from knarr.files.scheduler_file import create_with_config
from knarr.kits import process_metrics
from knarr.kits.api_level import KUBERNETES
from knarr.kits.crypto.pem import pem_blocks
from knarr.kits.objects import Object
from knarr.kits.system.presence import exists
lazy from knarr.apiserver.audit.backend import Backend
lazy from knarr.apiserver.streams import StreamRunner
lazy from knarr.declare import Kind

log = logging.getLogger("knarr.apiserver")

CoreResponse = tuple[int, str, "bytes | _core.ResponseStream", Mapping[str, str]]

_NO_DRY_RUN = ("/knarr/", "/debug/flags/")
ISSUER = "https://kubernetes.default.svc.cluster.local"


class _ContextAttribute[T]:
    """An attribute of the server that is stored in its `RouteContext`, so that routes see assignments to it."""

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    def __get__(self, server: ApiServer | None, owner: type) -> T:
        return cast("T", self if server is None else getattr(server._context, self._name))

    def __set__(self, server: ApiServer, value: T) -> None:
        setattr(server._context, self._name, value)


class ApiServer:
    """A server and its parts. `open` creates one from files; the constructor takes the parts.

    kinds: the declarations that are served at first.
    authn: the issuer, and PEM texts (client_ca, ca, token_signing_key, kubelet_client_cert, kubelet_client_key).
    admission: the plugins that are compiled into the kinds.
    cold: the routes that Python handles.
    options: the directories and the cluster's settings. Without them, hosts cannot join.
    """

    pki_dir = _ContextAttribute[str | None]()
    address = _ContextAttribute[str]()
    port = _ContextAttribute[int]()
    settings = _ContextAttribute[Mapping[str, Any]]()
    encryption = _ContextAttribute[EncryptionManager | None]()
    scheduler = _ContextAttribute[_core.Scheduler | None]()
    audit_backends = _ContextAttribute[list["Backend"]]()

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
        *,
        options: Options | None = None,
        encryption: EncryptionManager | None = None,
    ) -> None:
        options = options or Options("", "", "127.0.0.1", 0, service_cidr)
        self.issuer: str = authn.get("issuer", ISSUER)
        jwks_uri = options.host_settings.service_account_jwks_uri
        self._jwks_uri = jwks_uri or f"{self.issuer.rstrip('/')}/openid/v1/jwks"
        self.admission = tuple(admission)
        ranges = _ranges(service_cidr, pod_ranges, node_ports)
        self._registry = registry = Registry(store, kinds, authn, self.admission, ranges)
        self.store = store
        self.machinery = registry.machinery
        self.gateway = registry.gateway
        self.local = registry.local
        self.plurals = registry.plurals
        self.quota = SharedQuota(store, self.machinery, self.local)
        self.aggregator = Aggregator(registry)
        self.definitions = DefinitionController(registry, self._follow_store)
        self.leading = LeaderTasks(store, registry, self.quota)
        version = process_metrics.version(KUBERNETES)
        history = keeper.HistoryKeeper(
            store, self.machinery, options.history, options.pki_dir, lambda: other_masters(store)
        )
        self._context = RouteContext(
            store, registry, self.aggregator, self.quota, encryption, history, options, version
        )
        self._cpu_limiter = RouteCpuLimiter()
        self._health = HealthChecks(self.gateway)
        self._streams_lock = threading.Lock()
        self._reload_lock = threading.Lock()
        self._streams: StreamRunner | None = None  # Created for the first streamed response.

        self.apply_settings(options.settings)
        for route in cold:
            self.add_route(route)
        self.set_documents(authn["ca"])
        if self.pki_dir is not None:
            self.aggregator.load_certificate(Path(self.pki_dir))
        self._options = options
        self._login = b""
        self._follow_login()

    def _follow_login(self) -> None:
        """Configure the OIDC providers.

        After an upgrade, the host's login rules apply only once the feature level has risen. This way, all masters
        accept the same tokens, and `knarr status` can warn before the rules lock anybody out.
        """
        options = self._options
        if options.login is None:
            return
        configuration, algorithms = options.login
        if not 0 < self.store.standing()["level"] < RESERVED_NAMES_LEVEL:
            configuration = options.host.restrict_login(configuration)
        if configuration != self._login:
            self.gateway.set_authentication(configuration, algorithms)
            self._login = configuration

    def apply_settings(self, settings: Mapping[str, Any]) -> None:
        """Use the cluster's current settings, by field."""
        self.settings = self.leading.settings = settings
        own = self._context.host_settings
        declared = {name: value for name, value in settings.items() if hasattr(own, name)}
        self._context.host_settings = replace(own, **declared)
        self._context.history.switch(not self._context.is_disabled(keeper.PART))

    def _follow_store(self, term: int) -> None:
        self._registry.follow_feature_level()
        self._follow_login()
        self.aggregator.look(term)
        self._context.history.look()

    @property
    def kinds(self) -> list[Object]:
        return self._registry.kinds

    @property
    def generation(self) -> int:
        return self._registry.generation

    @classmethod
    def open(cls, options: Options) -> ApiServer:
        """A server on a directory, with the built-in kinds, all plugins and all routes. Raises OpenError."""
        plugins = configured_plugins(options.admission)
        if unknown := set(options.disabled_plugins) - {each.name for each in plugins}:
            raise OpenError(f"disabled_plugins: {min(unknown)} is not an enabled admission plugin")
        admission = [each for each in plugins if each.name not in options.disabled_plugins]
        ranges = _ranges(options.service_cidr, options.pod_ranges, options.node_ports)
        # Encode the kinds before the store starts its threads, because `compute` may fork.
        kinds = encoded_kinds.load(options.host.compute(lambda: encoded_kinds.dump(admission, ranges)))
        overlaps = OverlapCheck(options.host.pod_ranges) if options.host.pod_ranges else None
        kinds = overlaps.add_to(kinds) if overlaps else kinds
        key_file = KeyFile(Path(options.pki_dir), options.host_settings.encryption_provider_config)
        with translate_key_errors():
            key_file.load()  # Check the key file before the store is touched.
        try:
            if options.etcd is not None:
                store = _core.Store.connect(dict(options.etcd))
            else:
                member = None if options.member is None else dict(options.member)
                store = _core.Store.open(
                    options.store_dir, fsync=options.fsync, member=member, checkpoint=options.checkpoint
                )
        except OSError as error:
            embedded = (
                f"check the disk of {options.store_dir} and the port for other masters; see docs/operating/recovery.md"
            )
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
            "issuer": next(iter(options.issuers), ISSUER),
            "audiences": options.audiences or None,
        }
        if options.issuers[1:]:
            authn["older_issuers"] = options.issuers[1:]
        server = cls(
            store,
            cast("list[Kind]", kinds),  # The registry also takes kinds as documents.
            authn,
            admission=admission,
            cold=routes.all_routes(),
            service_cidr=options.service_cidr,
            pod_ranges=options.pod_ranges,
            node_ports=options.node_ports,
            options=options,
            encryption=encryption,
        )
        if overlaps:
            overlaps.local = server.local
        return server

    def start(self, options: Options) -> None:
        """Create the initial objects, start the scheduler, and serve. Raises OpenError if the port cannot be opened, or
        the scheduler's configuration cannot be used.

        A single master leads from the start, and listens once everything exists. With several masters, each listens
        before there is a leader, because they need each other to start. Until there is a leader, /readyz reports that
        the master cannot serve.
        """
        self._context.admission_manifests.start()
        self._health.start()
        self._health.done("kinds")
        if options.audit is not None:
            self.audit_backends = audit.start(self._registry, options.audit)
        self.quota.reconcile(options.quota)
        self.leading.reconcile(options, 0)
        self._health.done("leading")
        self.definitions.reconcile()
        self._health.done("definitions")
        self.aggregator.start()
        self._health.done("aggregator")
        if options.schedules:
            self.scheduler = self._start_scheduler(options.host_settings.scheduler_config)
        pki = Path(options.pki_dir)
        for host in dict.fromkeys((options.address, "127.0.0.1")) if options.listens else ():
            try:
                port = self.port or options.port  # 0 means any port; all addresses then use the same one
                self.port = self.gateway.serve(host, port, pki / "apiserver.crt", pki / "apiserver.key")
            except OSError as error:
                what = f"{host}:{options.port} cannot be opened: {error.strerror or error}"
                raise OpenError(what, "choose another --port") from None
        self.leading.start(options)
        self.definitions.start()
        if self.encryption is not None:
            self.encryption.start(self.local)
        log.info("serving", extra={"address": options.address, "port": self.port or options.port})

    def _start_scheduler(self, file: str | None) -> _core.Scheduler:
        try:
            return create_with_config(
                file, lambda text: _core.Scheduler(self.gateway, text), logging.getLogger(__name__).warning
            )
        except OSError as error:
            raise OpenError(f"{file} cannot be read: {error.strerror}", "check --scheduler-config") from None
        except ValueError as error:
            raise OpenError(str(error), "docs/guides/scheduling.md lists the supported fields") from None

    def reload_certificates(self, options: Options) -> None:
        """Reload the CAs, token keys and certificates from their files. Raises OSError, ValueError; whatever could
        not be loaded then keeps its previous value."""
        pki = Path(options.pki_dir)
        with self._reload_lock:  # Without the lock, a concurrent reload could overwrite newer keys with older ones.
            ca = (pki / "ca.crt").read_bytes()
            self.gateway.set_keys(ca, (pki / "sa.key").read_bytes(), _token_keys(pki))
            self.set_documents(ca)
            self.gateway.reload_certificates()
            ours = ((pki / f"kubelet-client.{end}").read_bytes() for end in ("crt", "key"))
            self.gateway.set_kubelet_client(ca, *ours)
            self.aggregator.load_certificate(pki)

    def stop(self) -> None:
        """Stop serving requests, then stop the leader's tasks and the scheduler, and finally close the store."""
        if self._streams is not None:
            self._streams.stop()
        self.gateway.stop()
        self._health.stop()
        self._context.admission_manifests.stop()
        self.definitions.stop()
        self.aggregator.stop()
        self.leading.stop()
        if self.scheduler is not None:
            self.scheduler.stop()
        if self.encryption is not None:
            self.encryption.stop()
        self._context.history.stop()
        self.store.close()
        for backend in self.audit_backends:
            backend.stop()

    def advance(self, seconds: float) -> None:
        """Advance the clock of everything in this process, and do what is due by then. For tests."""
        _core.advance(self.machinery, seconds)

    def set_documents(self, ca: bytes) -> None:
        """Publish the static documents: the version, the CA, and the public keys of tokens."""
        keys = self.gateway.jwks()
        discovery = {
            "issuer": self.issuer,
            "jwks_uri": self._jwks_uri,
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["ES256"],
        }
        for path, content_type, body in (
            ("/version", "application/json", json.dumps(process_metrics.version(KUBERNETES), indent=2).encode()),
            ("/ca.crt", "application/x-pem-file", ca),
            ("/.well-known/openid-configuration", "application/json", json.dumps(discovery).encode()),
            ("/openid/v1/jwks", "application/jwk-set+json", keys.encode()),
        ):
            self.gateway.set_static(path, [(content_type, body)])

    def add_kinds(self, *kinds: Kind) -> None:
        """Start to serve kinds, all in one step, so that the versions of one kind change together. A kind with the same
        group, version and plural is replaced, and its watches end. Raises ValueError; then none is added."""
        self._registry.add_kinds(*kinds)

    def remove_kind(self, group: str, version: str, plural: str) -> None:
        """Stop serving a kind: its watches end, and it disappears from discovery and OpenAPI. Its stored objects
        remain. Raises KeyError if it is not served."""
        self._registry.remove_kind(group, version, plural)

    def add_route(self, route: Route) -> None:
        """Add a cold route. It replaces one with the same method and pattern."""
        handler, reads = self.handler_of(route), [astuple(each) for each in route.reads]
        self.gateway.add_route(route.method, route.pattern, handler, authorizes=route.authorizes, reads=reads)

    def remove_route(self, route: Route) -> None:
        """Remove a cold route. Raises KeyError if it does not exist."""
        self.gateway.remove_route(route.method, route.pattern)

    def handler_of(self, route: Route) -> Callable[[Any], CoreResponse]:
        """Wrap a route's handler for the core to call. A StatusError becomes a Status response; the core reports all
        other exceptions."""
        context = self._context if isinstance(route, BuiltInRoute) else self

        def handle(incoming: Any) -> CoreResponse:
            request = Request(
                user=_convert_user(incoming.user),
                method=incoming.method,
                path=incoming.path,
                params=incoming.params,
                query=dict(incoming.query),
                headers=incoming.headers,
                body=bytes(incoming.body),
                query_pairs=incoming.query,
            )
            try:
                if "dryRun" in request.query and route.method != "GET" and route.pattern.startswith(_NO_DRY_RUN):
                    raise StatusError.bad_request("dryRun is not supported")
                with self._cpu_limiter.turn(request.user):
                    answer = route.handler(context, request)
                if isinstance(answer, StreamedResponse):
                    return 200, answer.content_type, self._start_stream(request.user, answer), {}
            except StatusError as error:
                body = json.dumps(error.status(), separators=(",", ":")).encode() + b"\n"
                seconds = error.details.get("retryAfterSeconds")
                answer = Response(error.code, body, headers={"retry-after": str(seconds)} if seconds else {})
            return answer.code, answer.content_type, answer.body, answer.headers

        return handle

    def _start_stream(self, user: User, response: StreamedResponse) -> _core.ResponseStream:
        with self._streams_lock:
            streams = self._streams = self._streams or StreamRunner()
        body = _core.ResponseStream()
        streams.start(user, response, body)
        return body


def _ranges(service_cidr: str, pod_ranges: tuple[str, int] | None, node_ports: tuple[int, int]) -> Object:
    return {"serviceCidr": service_cidr, "podRanges": pod_ranges, "nodePorts": node_ports}


def _token_keys(pki: Path) -> list[bytes]:
    """The public keys whose tokens are accepted; two during a rotation."""
    path = pki / "sa.pub"
    return [block.encode() for block in pem_blocks(path.read_text())] if exists(path) else []


def _convert_user(user: _core.User) -> User:
    return User(user.name, user.uid, tuple(user.groups), {key: tuple(values) for key, values in user.extra.items()})
