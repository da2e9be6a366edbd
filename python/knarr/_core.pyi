from collections.abc import Callable, Iterable, Mapping, Sequence
from os import PathLike
from typing import Any, Literal, Protocol, TypedDict, final, type_check_only

__version__: str
PAUSE: bytes
"""The static program of a pod's sandbox (rust/knarr-py/pause.rs)."""
FEATURE_LEVEL: int
STORE_QUOTA_BYTES: int
"""A key space of the embedded store accepts only deletions once its live records and history have this size."""

def process_metrics() -> str:
    """CPU time, memory and start time of this process, in Prometheus' format."""

def client_metrics() -> str:
    """The requests of all clients in this process, in Prometheus' format."""

def fsync_metrics() -> str:
    """The syncs of the logs of all stores in this process, in Prometheus' format."""

def certificate_expiry(pem: bytes) -> int | None:
    """When the first certificate expires, in seconds since 1970; None if it is damaged."""

class AnyUser(Protocol):
    """Anything that names a user: knarr.apiserver.http.User, or the core's own class. For the type checker only."""

    @property
    def name(self) -> str: ...
    @property
    def uid(self) -> str: ...
    @property
    def groups(self) -> Iterable[str]: ...
    @property
    def extra(self) -> Mapping[str, Iterable[str]]: ...

@final
class Store:
    """A member's durable store. Calls that may wait for a disk release the GIL."""

    @staticmethod
    def open(
        path: str | PathLike[str],
        fsync: bool = True,
        member: dict[str, Any] | None = None,
        level: int | None = None,
        checkpoint: tuple[int, int, int] | None = None,
    ) -> Store:
        """Open or create the store in a directory. With fsync False, writes are acknowledged before they are durable.

        member: how it takes part in a group of several members; None if it cannot. name: the node's name; address: the
        IP:PORT that it listens on and where the others reach it; tls: the files (ca, certificate, key), or None for no
        encryption; invitation: the result of `add_member` for this host; None for the first member and for an existing
        one; addresses (optional): where the other members are now, by name. level: the feature level to use, for tests
        of upgrades. checkpoint: the cluster's id, the member's, and an entry that the directory must hold.

        A single member leads when this returns. One of several may have to wait for the others (`standing`). Raises
        OSError with one line if another process uses the store, or if it is damaged; the line names the file and
        offset. The error's attribute `unusable` says whether data is damaged or lost.
        """

    @staticmethod
    def connect(etcd: dict[str, Any]) -> Store:
        """Open the store in an external etcd. The first use of a prefix marks it as the cluster's.

        members: HOST:PORT of each; tls: None for no encryption, or (CA file, None or (certificate file, key file));
        prefix: what all keys begin with; cluster: its id; known: whether its data must already be there; name, address:
        of this master, where the others reach it. Raises OSError with one line.
        """

    @staticmethod
    def check(etcd: dict[str, Any]) -> None:
        """Raise the OSError that `connect` would raise, but write nothing. An empty `cluster` stands for a new one."""

    def copy(self, etcd: dict[str, Any]) -> tuple[int, int, bool]:
        """Copy everything to an empty prefix of an etcd, and compare the copy. Nobody may write meanwhile. Returns the
        number of records, the copy's revision, and whether each record has kept its revision. Raises OSError."""

    def difference(self, other: Store) -> str | None:
        """The key of the first record that this store and `other` do not have in common, if any. Raises OSError."""

    def etcd(self) -> list[dict[str, Any]] | None:
        """The members of the external etcd: address, healthy, leads, version, bytes (of its database), problem. None
        for an embedded store."""

    def raise_level(self) -> None:
        """Give a new embedded store its feature level now, not after its first write. Raises OSError."""
    def finish_upgrade(self) -> None:
        """Raise the feature level to the highest that all masters support, unless one is missing. `standing` shows the
        result. Raises OSError."""
    def step_down(self) -> None:
        """Ask another master to lead, because this one is about to stop. `standing` shows the result."""
    def expect_masters(self, names: list[str]) -> None:
        """Name the masters that must be running for the feature level on etcd to rise. An embedded store knows them."""
    def standing(self) -> dict[str, Any]:
        """The state of this member: member, term, leader (an id or None), leads, serves, alone, removed, level (the
        feature level that all members have agreed on). An embedded store adds applied (its last entry) and lostEntry
        (one that the others know it to have had, if its files were rolled back; else None)."""

    def members(self) -> tuple[str, list[dict[str, Any]]]:
        """The cluster's id and its members: id, name, address, voter, leads, heard (whether it responded lately;
        followers know this only of the leader), lag (how many entries it is behind; None if this member does not
        lead), level (the highest feature level that it supports; None while it is not connected)."""

    def add_member(self, name: str, address: str) -> bytes:
        """Add a member and return its invitation. The member does not vote until it has caught up. Repeating the call
        with the same name and address before the member joins returns the same invitation. Raises ValueError if the
        name is taken, and RuntimeError if nobody leads."""

    def remove_member(self, id: int) -> None:
        """Remove a member permanently. Raises ValueError if it does not exist or is the last one that votes, and
        RuntimeError if nobody leads."""

    def save(self, to: str | PathLike[str]) -> None:
        """Write everything acknowledged so far to a new file with mode 0600. Writes continue meanwhile. Raises
        OSError."""

    def purge(self, revision: int) -> None:
        """Compact the history up to a revision, and remove it from this member's files. Raises OSError."""

    @staticmethod
    def restore(
        path: str | PathLike[str], saved: str | PathLike[str], name: str, address: str, skipped_revisions: int = 0
    ) -> str:
        """Create a store in an empty directory from a file that `save` wrote. It is the first member of a new group.
        skipped_revisions: add so many to the revision, and drop the history. Returns its id. Raises OSError."""

    @staticmethod
    def recover(path: str | PathLike[str], name: str, address: str) -> str:
        """Make the member in a directory the only one of a new group, and return its id. Use this if a majority is lost
        for good. Raises OSError, as `open` does."""

    def revision(self) -> int:
        """The revision of the cluster's key space."""

    def count_nodes(self) -> int:
        """The number of Nodes that this member has. It needs no leader. Raises OSError."""

    def close(self) -> None:
        """Finish all proposed writes and release the directory. A second call does nothing."""

    def stats(self) -> dict[str, Any]:
        """Counts since the start, log_bytes, and the keys, live_bytes, history_bytes and changes of each key space."""

@final
class Encryption:
    """Encrypts the Secrets of a store for everything that is built on it afterwards, once its record `keyring` exists.
    Keys have 32 bytes. Calls that use the store raise OSError."""

    def __new__(cls, store: Store) -> Encryption: ...
    @staticmethod
    def key_id(key: bytes) -> str:
        """The fingerprint by which stored values name a key."""

    @staticmethod
    def shared_key(secret: bytes) -> bytes:
        """A key that is derived from another secret."""

    @staticmethod
    def keyring(current: bytes, others: list[bytes]) -> bytes:
        """The value of the record `keyring` that makes a key current, and hands it to the holders of `others`."""

    @staticmethod
    def parse_keyring(value: bytes) -> tuple[str, bool]:
        """The id of the current key, and whether it is being handed over."""

    def add_key(self, key: bytes) -> None: ...
    def key(self, id: str) -> bytes | None:
        """Find a key by id, among the added keys and those that they can unwrap from the keyring."""

    def census(self) -> dict[str, int]:
        """The number of Secrets by the id of their key; "" stands for those that are not encrypted."""

    def rewrite(self, id: str, limit: int) -> int:
        """Write up to `limit` Secrets again that lack the current key, `id`. Returns how many were found."""

    def barrier(self) -> None:
        """Wait until this master has everything that was acknowledged before."""

    def records(self) -> dict[str, tuple[bytes, int]]:
        """The records in which the masters coordinate, by name: value and revision."""

    def write(self, values: dict[str, bytes], expect: dict[str, int]) -> bool:
        """Write coordination records atomically, if each record in `expect` has the given revision (0: absent)."""

    def wait(self, seconds: float) -> None:
        """Wait until one of the records has changed or `wake` was called, counting from the previous wait."""

    def wake(self) -> None: ...

@final
class Quota:
    """The quota of a server's store, and the records in which masters publish their values."""

    def __new__(cls, store: Store, machinery: Machinery) -> Quota: ...
    def set(self, bytes: int) -> None:
        """Use this quota in this process, and size history, the log and watch rings by it."""

    def usage(self) -> dict[str, int]:
        """quota_bytes, used_bytes (live records except Events), event_bytes and event_bytes_max."""

    def published(self) -> dict[str, str]:
        """The records by master, as this member has them. Needs no leader. Raises OSError."""

    def publish(self, name: str, value: str | None) -> None:
        """Write a master's record, or delete it. Raises OSError."""

@final
class History:
    """Records who changed what in a directory, from its creation on. Times are seconds since 1970.

    Create it after `Encryption`, and before the first write. It does not fail for the disk: see `state`."""

    def __new__(
        cls,
        store: Store,
        machinery: Machinery,
        directory: str | PathLike[str],
        *,
        bytes_max: int,
        keep_seconds: int,
        recent_seconds: int,
    ) -> History: ...
    def stop(self) -> None:
        """Write what is pending, and leave the directory alone from now on. Call it before the store is closed."""

    def sync(self) -> bool:
        """Wait until this master has all acknowledged writes. Returns False if no leader has confirmed that in time."""

    def state(self) -> dict[str, Any]:
        """bytes, bytesMax, revision, problem ("" if none); begins and detailsSince, each with revision and time; gaps,
        each with after, upto, since, until and namespace (None if all changes are missing)."""

    def changes(
        self,
        *,
        group: str = "",
        plural: str = "",
        namespace: str | None = None,
        name: str = "",
        entry: str = "",
        user: str = "",
        label_selector: str = "",
        include: str = "edits",
        after: int = 0,
        before: int = 0,
        since: float | None = None,
        until: float | None = None,
        limit: int = 200,
    ) -> tuple[list[dict[str, Any]], int]:
        """A page of changes, newest first, and the `before` of the next page or 0. A page may be short or empty and
        still have a next one. `include` is edits, lasting or all. Raises ValueError.

        Each change has revision, time, entry, user, program, command, verb, subresource, class, operation, group,
        plural, kind, namespace, name and valuesLost. Its before and after are JSON or None, with Secrets decrypted."""

    def revision_at(self, seconds: float) -> int | None:
        """The revision that was current at a time; None before the history begins."""

    def creation_revision(self, group: str, plural: str, namespace: str, name: str) -> int | None:
        """The revision that created a live object; None if it does not exist."""

    def read_past(
        self,
        revision: int,
        seconds: float,
        group: str,
        version: str,
        plural: str,
        namespace: str,
        name: str,
        query: dict[str, str],
        accept: str,
    ) -> tuple[int, str, bytes]:
        """A get or a whole list at a revision, without authorization: (code, content type, body). Ages count up to
        `seconds`. Raises KeyError if the kind is not served, ValueError and OSError."""

    def erase(self, user: str, group: str, plural: str, namespace: str, name: str) -> None:
        """Make all masters erase an object's history. Raises OSError."""

    def newest_erasure(self) -> int:
        """The revision of the newest call of `erase` that this master knows of, or 0. Raises OSError."""

    def finish_erasures(self) -> None:
        """Remove all erased changes from this history's files now. Raises OSError."""

    def erased_after(self, revision: int, group: str, plural: str, namespace: str, name: str) -> list[str]:
        """The names of the objects whose history was erased after a revision. An empty namespace or name means all."""

    @staticmethod
    def erase_in(store: Store, directory: str | PathLike[str]) -> None:
        """Remove what was erased in `store` from a history that is not in use. Raises OSError."""

    @staticmethod
    def remove_retired_secrets_in(store: Store, directory: str | PathLike[str]) -> None:
        """Remove the Secrets that lack the current key of `store` from a history that is not in use. Raises OSError."""

    @staticmethod
    def may_be_in(directory: str | PathLike[str], group: str, plural: str, namespace: str, name: str) -> bool:
        """Whether a history that is not in use has a change of an object, or cannot be read."""

    def export(self, after: int, upto: int) -> bytes | None:
        """The oldest piece that covers any of these revisions, for another master's `fill`."""

    def fill(self, piece: bytes) -> bool:
        """Add the first part of a piece that is missing here, and return whether there was one. Raises ValueError for
        a damaged piece, and OSError."""

@final
class Records:
    """Keys and values of a store, for programs that use the store directly: see `knarr.raft`."""

    def __new__(cls, store: Store) -> Records: ...
    def change(self, changes: list[tuple[bytes, bytes | None]], expect: list[tuple[bytes, int]]) -> int | None:
        """Make all changes in one step if the last change of every key in `expect` has the given revision; otherwise
        return None. Raises ConnectionError if nobody leads, TimeoutError if the outcome is unknown, and ValueError."""

    def read(self, start: bytes, end: bytes) -> tuple[list[tuple[bytes, bytes, int]], int]:
        """The records (key, value, revision) from `start` to `end`, and the revision at which they were read. Raises
        ConnectionError."""

    def changes(
        self, after: int, start: bytes, end: bytes, seconds: float
    ) -> tuple[list[tuple[int, bytes, bytes | None]], int]:
        """Changes (revision, key, value) after a revision, and the last revision that was checked. Waits up to
        `seconds` for the first change. Raises KeyError if some of them are no longer available."""

@final
class Machinery:
    """Executes API verbs on a store. `types` is the generated type table; a damaged one raises ValueError."""

    def __new__(cls, store: Store, types: bytes) -> Machinery: ...
    def add_kinds(self, kinds: Sequence[tuple[bytes, dict[str, Callable[..., Any]]]]) -> None:
        """Start to serve kinds, all in one step. For each kind: the result of `Kind.encode`, and its hooks by step.
        Raises ValueError; then none is added."""

    def remove_kind(self, group: str, version: str, plural: str) -> None:
        """Stop serving a kind. Its stored objects remain. Raises KeyError if it is not served."""

    def set_admission_manifests(self, by_plural: dict[str, list[dict[str, Any]]]) -> None:
        """Replace the webhooks and policies from manifests. The objects must be valid, with defaults and no uid."""

    @staticmethod
    def mutation_metrics() -> str:
        """The metrics of mutating admission policies in this process, in Prometheus' text format."""

    def revisions(self, group: str, version: str, plural: str) -> list[tuple[str, int]]:
        """The names of a cluster-scoped kind's objects, each with its revision. Raises KeyError if it is not served."""

    def changed_keys(self, group: str, version: str, plural: str, after: int) -> list[str] | None:
        """The objects that were written or deleted after a revision, as NAMESPACE/NAME, perhaps with repeats. None if
        that is no longer known. Raises KeyError if the kind is not served."""

    def load(self, group: str, version: str, plural: str, objects: list[Any]) -> None:
        """Store objects as they are, without admission or validation, and reserve the addresses and ports of Services.
        Raises KeyError if the kind is not served, and ValueError."""

    def kinds(self) -> list[tuple[str, str, str, str, bool]]:
        """The kinds served: (group, version, plural, kind, namespaced)."""

    def handle(
        self,
        user: str | tuple[str, Sequence[str]],
        verb: str,
        group: str,
        version: str,
        plural: str,
        namespace: str = "",
        name: str = "",
        subresource: str = "",
        query: dict[str, str] | None = None,
        body: bytes | None = None,
        content_type: str = "application/json",
        accept: str = "application/json",
        term: int = 0,
    ) -> tuple[int, str, bytes]:
        """Process one request and return the complete response: (code, content type, body). The request skips
        authentication and authorization. The GIL is released meanwhile. term: a write is refused unless this is still
        the leader's term; 0 for any. Raises KeyError for a kind that is not served, and ValueError for an unknown verb
        or a watch."""

    def decode(self, group: str, version: str, plural: str, object: Any) -> tuple[Any, list[str]]:
        """(object in canonical form, strict errors). Raises ValueError with Go's message."""

    def default(self, group: str, version: str, plural: str, object: Any) -> Any:
        """The object with its defaults. It must already be decoded."""

    def validate_create(self, group: str, version: str, plural: str, object: Any) -> list[dict[str, str]]:
        """Field errors of a new object: field, reason, message."""

    def validate_update(
        self, group: str, version: str, plural: str, new: Any, old: Any, subresource: str = ""
    ) -> list[dict[str, str]]:
        """Field errors of a new state compared with the old one."""

    def patch(self, group: str, version: str, plural: str, object: Any, patch: Any, how: str) -> Any:
        """The object with a patch applied. how: json, merge or strategic. Raises ValueError."""

    def apply(
        self, group: str, version: str, plural: str, live: Any, config: Any, manager: str, force: bool = False
    ) -> Any:
        """Server-side apply of a configuration to a live object ({} for none). Raises ValueError that names the
        conflicts."""

    def table(self, group: str, version: str, plural: str, object: Any) -> tuple[Any, list[Any]]:
        """(columnDefinitions, cells of one object)."""

@final
class User:
    """The user who makes a request."""

    @property
    def name(self) -> str: ...
    @property
    def uid(self) -> str: ...
    @property
    def groups(self) -> list[str]: ...
    @property
    def extra(self) -> dict[str, list[str]]: ...

@final
class ColdRequest:
    """A request for a cold route or a node's path. query: decoded pairs in order; headers: lower-case names, without
    credentials."""

    @property
    def user(self) -> User: ...
    @property
    def method(self) -> str: ...
    @property
    def path(self) -> str: ...
    @property
    def params(self) -> dict[str, str]: ...
    @property
    def query(self) -> list[tuple[str, str]]: ...
    @property
    def headers(self) -> dict[str, str]: ...
    @property
    def body(self) -> bytes: ...

@final
class AuditQueue:
    """The audit events that wait for one backend, as lines of JSON. An event that does not fit is lost, and counted."""

    def __new__(cls, name: str, bytes_max: int) -> AuditQueue: ...
    def take(self, linger_seconds: float) -> bytes | None:
        """Wait for an event, and then at most this long for more. None: the queue is closed and empty."""
    def lose(self, events: int) -> None:
        """Count events that were taken, and could not be delivered."""
    def close(self) -> None:
        """Accept no more events."""
    def counts(self) -> tuple[int, int, int]:
        """All events so far, the lost ones, and the bytes that wait."""

def start_audit(gateway: Gateway, machinery: Machinery, policy: bytes, queues: Sequence[AuditQueue]) -> None:
    """Start to audit requests. `policy` is a valid Policy as JSON. Raises ValueError if auditing is already on."""

@final
class Gateway:
    """Authentication, authorization, flow control and routes in front of a Machinery. Keys and certificates are PEM
    bytes. Raises ValueError if they are unusable, and OSError if a thread cannot be started."""

    def __new__(
        cls,
        machinery: Machinery,
        *,
        client_ca: bytes,
        ca: bytes,
        token_signing_key: bytes,
        kubelet_client_cert: bytes,
        kubelet_client_key: bytes,
        issuer: str = ...,
        audiences: Sequence[str] | None = None,
        token_keys: Sequence[bytes] = ...,
        anonymous: Sequence[str] | None = None,
        older_issuers: Sequence[str] = ...,
    ) -> Gateway: ...
    def add_route(
        self,
        method: str,
        pattern: str,
        handler: Callable[[ColdRequest], tuple[Any, ...]],
        *,
        authorizes: bool = False,
        reads: Sequence[Sequence[str]] = ...,
    ) -> None:
        """Handle `method` at `pattern` (`/a/{name}/b`, with an optional `{rest...}` at the end) with `handler(request)
        -> (code, content_type, body[, headers])`, which runs on one of a few threads. If it raises an exception, that
        is logged and the response is 500. body: bytes or a ResponseStream. authorizes: the handler checks permissions,
        and users need none for the path. reads: the fields of each `knarr.apiserver.http.Reads`."""

    def remove_route(self, method: str, pattern: str) -> None:
        """Remove the handler for `method` at `pattern`. Raises KeyError if there is none."""

    def set_static(
        self, path: str, documents: Sequence[tuple[str, bytes]], etag: str = "", *, immutable: bool = False
    ) -> None:
        """Serve [(content_type, body)] at `path`. Clients without a preference get the first one. immutable: a URL with
        `?hash=ETAG` may be cached forever. Raises ValueError."""

    def remove_static(self, path: str) -> None: ...
    def serve(self, host: str, port: int, cert_path: str | PathLike[str], key_path: str | PathLike[str]) -> int:
        """Listen and serve. Call this once per listener. port 0: any free port. Returns the port. Raises OSError,
        ValueError."""

    def reload_certificates(self) -> None:
        """Reload the files of the serving certificates. Raises OSError, ValueError; then the old certificates stay in
        use."""

    def set_kubelet_client(self, ca: bytes, certificate: bytes, key: bytes) -> None:
        """Use another certificate (PEM) for connections to kubelets. Raises ValueError; then the old one stays in
        use."""

    def set_keys(self, client_ca: bytes, token_signing_key: bytes, token_keys: Sequence[bytes]) -> None:
        """Replace the constructor's arguments of these names. Certificates and tokens that are no longer valid stop
        working on open connections too. Raises ValueError."""

    def set_authentication(self, configuration: bytes, algorithms: Sequence[str]) -> None:
        """Use an AuthenticationConfiguration (JSON), and accept its tokens with these algorithms. Raises ValueError."""

    @staticmethod
    def check_authentication(configuration: bytes) -> None:
        """Raises ValueError, as `FIELD: reason`, if `set_authentication` would."""

    def providers(self) -> list[tuple[str, int, str]]:
        """For each OIDC provider: its issuer, the number of its keys, and why the last fetch failed, or ""."""

    def announce(self, lease_interval_seconds: int, nodes: int) -> None:
        """Tell nodes how often to renew their Leases. The pace of their dials follows from their number."""

    def set_peers(self, ca_file: str | PathLike[str], addresses: Sequence[str]) -> None:
        """Watch these other masters, and take over their nodes if necessary. Raises OSError, ValueError."""

    def set_group(self, header: str) -> None:
        """Set the header `knarr-group` of /readyz: ID/RECOVERIES/FOUNDED/MEMBER. Raises ValueError."""

    def set_ready(self, name: str, passed: bool) -> None:
        """Set a named check of /readyz."""

    def set_live(self, name: str, passed: bool) -> None:
        """Set a named check of /livez and /readyz."""

    def leads(self, known: int, seconds: float) -> int:
        """The term in which this server leads; 0 if it does not. Returns as soon as the term differs from `known`, or
        after `seconds` or a `stop`."""

    def hand_over(self) -> int:
        """Have this server's nodes move to other masters. Returns how many are still worth waiting for."""

    def has_controllers(self) -> bool:
        """Whether controllers follow the leadership of this server."""

    def defined(self, known: int, seconds: float) -> int:
        """The revision of the last changed CustomResourceDefinition since the start. Returns as soon as it differs from
        `known`, or after `seconds` or a `stop`."""

    def serve_defined(self, revision: int) -> None:
        """Report that all CustomResourceDefinitions up to this revision are now served."""

    def metrics(self) -> str:
        """The text of /metrics."""

    def set_metrics(self, name: str, text: str) -> None:
        """Show `text` (in Prometheus' format) at /metrics. It replaces earlier text with the same name."""

    def review_token(self, token: str, audiences: Sequence[str]) -> tuple[User, list[str]] | None:
        """The user of a service-account token and its matching audiences; None if it is not valid."""

    def authorize(self, user: AnyUser, attributes: dict[str, str | None]) -> tuple[bool, str]:
        """Returns (allowed, reason). attributes: verb, and either path or group, resource, subresource, namespace and
        name."""

    def rules_for(self, user: AnyUser, namespace: str) -> list[dict[str, list[str]]]:
        """The PolicyRules that RBAC grants a user in a namespace, without empty fields."""

    def sign_token(self, claims: bytes) -> str:
        """Sign the claims (a JSON object) as a service-account token, ES256."""

    def jwks(self) -> str:
        """The public keys of tokens as a JSON Web Key Set."""

    def call(
        self, user: AnyUser, method: str, uri: str, body: bytes = ..., headers: dict[str, str] = ...
    ) -> tuple[int, str, bytes, dict[str, str]]:
        """Send a request within this process as `user`, through authorization, flow control and routes. Returns (code,
        content_type, body, headers). Raises ValueError for an invalid URI or a watch."""

    def stop(self) -> None:
        """Stop serving. Returns when all current requests have ended, at most after two seconds."""

@final
class Aggregator:
    """The part of a Gateway that proxies to the servers of APIServices."""

    def __new__(cls, gateway: Gateway) -> Aggregator: ...
    def set_certificate(self, certificate: bytes, key: bytes) -> None:
        """Use this client certificate (PEM) for new connections. Raises ValueError; then the old one stays in use."""

    def fetch(self, group: str, version: str, path: str, accept: str, *, verify: bool = True) -> tuple[int, str, bytes]:
        """GET `path` from the server of a group version. Returns (code, content_type, body). verify: check the server's
        certificate as its APIService says. Raises ConnectionError."""

    def stop(self) -> None:
        """Make current and later calls of `fetch` fail."""

@final
class Scheduler:
    """The thread that schedules pods, next to a gateway in the same process.

    configuration: a KubeSchedulerConfiguration as YAML or JSON; None for the defaults. Raises ValueError with one line
    for each field that is wrong or not supported, and RuntimeError if a required kind (Pod, Node, Event) is not served.
    """

    def __new__(cls, gateway: Gateway, configuration: bytes | None = None) -> Scheduler: ...
    def metrics(self) -> str:
        """The scheduler's metrics in Prometheus' format; empty once it has stopped."""

    def stop(self) -> None:
        """Stop the thread. A second call does nothing."""

@final
class RemoteScheduler:
    """A thread that schedules the pods of any cluster. It follows all changes, but places pods only while it leads.
    configuration: as for Scheduler."""

    def __new__(cls, transport: Transport, configuration: bytes | None = None) -> RemoteScheduler: ...
    def lead_for(self, seconds: float) -> None:
        """Lead for this long from now on."""

    def stop(self) -> None:
        """Stop the thread, after its current writes. A second call does nothing."""

_Opinion = tuple[str, str, int, list[int], bytes, bytes]
"""A plugin's results: its name, what it says about refused nodes, the weight of its scores, the numbers of the pods,
and a byte for each pod and node: whether it fits, and its score. Empty bytes: all fit, or no scores."""
_Decided = tuple[bytes, dict[int, str], list[tuple[str, str, str]]]
"""The position of each pod's node or -1 (int32), why pods have no node, and evicted pods: namespace, name, node."""

@final
class Decoder:
    """Decodes and defaults objects of some core kinds, as the server does. kinds: results of `Kind.encode`. Raises
    ValueError."""

    def __new__(cls, kinds: Sequence[bytes]) -> Decoder: ...

@final
class Snapshot:
    """A cluster in memory, in which the scheduler places pods. It works without the GIL. configuration: a
    KubeSchedulerConfiguration; raises ValueError with one line for each wrong field."""

    def __new__(cls, decoder: Decoder, seed: int = 0, configuration: bytes | None = None) -> Snapshot: ...
    @staticmethod
    def kinds() -> list[str]:
        """The resources that affect scheduling, such as `replicasets.apps`."""

    def fork(self) -> Snapshot:
        """A copy."""

    def put(self, objects: list[Any]) -> None: ...
    def drain(self, node: str, gone: bool) -> bool:
        """Cordon or remove a node. Its pods wait for another one. Returns whether there is such a node."""

    def nodes(self) -> list[str]:
        """Names by position; empty for removed nodes."""

    def waiting(self) -> list[tuple[str, str]]:
        """Namespace and name of the pods without a node, sorted by priority."""

    def decide(self, pods: list[Any], opinions: list[_Opinion]) -> _Decided:
        """Schedule new pods. Raises ValueError if a name is taken."""

    def decide_waiting(self, count: int, opinions: list[_Opinion]) -> _Decided:
        """Schedule the first `count` pending pods."""

    def decide_alike(self, template: Any, cpu: bytes, memory: bytes) -> _Decided:
        """Schedule copies of a pod. `cpu` and `memory` hold one int64 per copy."""

    def explain(
        self, namespace: str, name: str
    ) -> tuple[str | None, str, list[tuple[str, list[str], dict[str, int]]]] | None:
        """The node or why there is none, and for each node the reasons and scores. None: nothing was decided."""

@final
class ResponseStream:
    """The body of one response of a cold route. Any thread may write it, also after the handler has returned."""

    def __new__(cls) -> ResponseStream: ...
    def try_write(self, data: bytes) -> bool | None:
        """Returns True, False if the stream is closed, or None if the client reads too slowly."""

    def end(self) -> None: ...
    @property
    def closed(self) -> bool:
        """Whether the response has ended, or its client has disconnected."""

@final
class NodeCall:
    """One request to a NodeServer. Respond once, with respond, begin (followed by write and end) or proxy, from any
    thread. A second response raises RuntimeError."""

    @property
    def request(self) -> ColdRequest: ...
    def respond(self, code: int, content_type: str, body: bytes, headers: Sequence[tuple[str, str]] = ...) -> None: ...
    def begin(self, code: int, content_type: str) -> None: ...
    def write(self, data: bytes) -> bool:
        """Write a piece. Waits, without the GIL, while the client reads slowly. Returns False if the client has
        disconnected."""

    def try_write(self, data: bytes) -> bool | None:
        """Write a piece without waiting. Returns True, False if the client has disconnected, or None if it reads too
        slowly."""

    def end(self) -> None: ...
    @property
    def closed(self) -> bool:
        """Whether the client has disconnected: before the response, since `begin`, or since `proxy`."""

    def proxy(self, url: str) -> None:
        """Forward the client's upgrade (exec, attach, port-forward) to this CRI streaming URL."""

@final
class NodeServer:
    """An HTTPS server on a kubelet's port. Clients need a certificate of the CA or an Authorization header; with only
    the header, the user is `system:anonymous`, and `handler` has to check it. `handler(call)` is called for each
    request on some thread and returns at once. Raises OSError if a file cannot be read, ValueError if its content is
    wrong."""

    def __new__(
        cls,
        host: str,
        port: int,
        cert_path: str | PathLike[str],
        key_path: str | PathLike[str],
        client_ca_path: str | PathLike[str],
        handler: Callable[[NodeCall], None],
    ) -> NodeServer: ...
    def start(self) -> int:
        """Listen and serve. Returns the port. Raises OSError."""

    @property
    def port(self) -> int:
        """The port the server listens on; 0 before `start`."""

    def reload_certificate(self) -> None:
        """Reload the files of the certificate and of the clients' CA. Raises OSError, ValueError."""

    def revoke(self, host: str, valid_from: int) -> None:
        """Reject the certificates of a host that joined before `valid_from` (seconds since the epoch)."""

    def stop(self) -> None:
        """Stop serving. Open streams are closed after a second."""

@final
class Dns:
    """A DNS server. It resolves names below `zone` ("cluster.local") from the given data, and forwards all other
    queries to upstream servers. Addresses are text (ValueError if invalid); ports are (name, protocol in lower case,
    number)."""

    def __new__(cls, zone: str) -> Dns: ...
    def listen(self, address: str, port: int) -> None:
        """Listen on UDP and TCP. Raises OSError."""

    def set_upstreams(
        self,
        upstreams: Sequence[tuple[str, int]],
        stub_domains: dict[str, list[tuple[str, int]]] | None = None,
    ) -> None:
        """The upstream servers for other names, in this order. A name in a stub domain goes to that domain's."""

    def set_clients(self, namespaces: dict[str, str]) -> None:
        """The namespaces of all pods of this node, by address. Each namespace has a share of the server, and all other
        addresses have one together."""

    def put_cluster(
        self,
        namespace: str,
        name: str,
        addresses: Sequence[str],
        ports: Sequence[tuple[str, str, int]],
        endpoints: Sequence[tuple[str, str, Sequence[tuple[str, str, int]]]] | None = None,
    ) -> None:
        """A Service with its own addresses. endpoints: as for `put_headless`."""

    def put_headless(
        self, namespace: str, name: str, endpoints: Sequence[tuple[str, str, Sequence[tuple[str, str, int]]]]
    ) -> None:
        """A headless Service, whose name resolves to its endpoints: (address, hostname, ports)."""

    def put_healthy_first(
        self,
        namespace: str,
        name: str,
        healthy: Sequence[tuple[str, str, Sequence[tuple[str, str, int]]]],
        others: Sequence[tuple[str, str, Sequence[tuple[str, str, int]]]],
    ) -> None:
        """A headless Service whose name leads to `healthy`. Only queries from `others` get those too."""

    def put_external(self, namespace: str, name: str, target: str) -> None:
        """A Service that is an alias of another name."""

    def remove(self, namespace: str, name: str) -> None: ...
    def put_namespace(self, namespace: str) -> None: ...
    def put_isolated_namespace(self, namespace: str) -> None: ...
    def remove_namespace(self, namespace: str) -> None: ...
    def counts(self) -> tuple[int, int]:
        """(number of queries, number of queries to upstream servers) since the start."""

    def take_outcomes(self) -> dict[str, tuple[int, int, list[str]]]:
        """(answered, failed, the last failed names) of the forwarded queries since the last call, by stub domain; ""
        for the default servers. A query fails if no server responds, or with SERVFAIL. Names end with a dot."""

@final
class Forwarder:
    """Keeps connections to a primary and a standby master, and forwards this host's connections to one that works.
    ca: PEM. own: ADDRESS:PORT of the master on this host, which is preferred. ca_file: where `ca` came from; it is read
    again for each connection. credentials: the files of a client certificate and its key. Without those of a node or an
    administrator, the masters do not say when to move, and must be polled. Raises ValueError."""

    def __new__(
        cls,
        ca: bytes,
        own: str = "",
        ca_file: str | PathLike[str] | None = None,
        credentials: tuple[str | PathLike[str], str | PathLike[str]] | None = None,
        user_agent: str = "knarr",
    ) -> Forwarder: ...
    def serve(self, host: str, port: int) -> int:
        """Listen until the object is deleted. port 0: any free port. Returns the port. Raises OSError."""

    def set_masters(self, masters: Sequence[str]) -> None:
        """Set the current masters, each as ADDRESS:PORT. Raises ValueError."""

    def set_serving(self, masters: Sequence[str]) -> None:
        """Set the masters that are serving, over which nodes spread their connections. Raises ValueError."""

    def requests(self, like: Transport) -> Transport:
        """A transport for requests and watches, which returns the same objects and errors as `like`."""

    def lease(self, like: Transport) -> Transport:
        """The same for the node's Lease. After a request has failed, the next one goes to the other master."""

    def lease_interval(self) -> int | None:
        """The seconds between two renewals of a node's Lease, as the masters have last announced them."""

    def set_group(self, id: str, recoveries: int, founded: int) -> None:
        """Use only masters of this group or a later one. Call it before `serve`."""

    def group(self) -> tuple[str, int, int] | None:
        """The newest group in which a master has been seen ready."""

    def masters(self) -> tuple[str | None, str | None]:
        """The primary and the standby. Each is None while there is none."""

def ask_masters(
    ca: bytes, masters: Sequence[str], seconds: float
) -> list[tuple[bool, tuple[tuple[str, int, int], int] | None] | None]:
    """Ask each ADDRESS:PORT for /readyz, all at once: whether it is ready, and its group and member id unless it is of
    an earlier release. None for one that does not respond. Raises ValueError."""

@final
class Completions:
    """Delivers results from the core's threads to an asyncio loop: `loop.add_reader(it.fileno(), it.run)`. Raises
    OSError."""

    def __new__(cls) -> Completions: ...
    def fileno(self) -> int: ...
    def run(self) -> None: ...

_On = tuple[Completions, Any] | None
"""Where a result goes: a loop's queue and one of its futures. With None, the call waits and returns the result
itself."""

@final
class Pending:
    """A handle for cancelling a call in progress."""

    def cancel(self) -> None: ...

@final
class Transport:
    """Requests to an API server. fail(code, body, retry_after) creates the exceptions; code 0 means that there was no
    response. object: the class of dict for JSON objects. login: token, file, basic, certificate and key (files), or
    command, arguments, environment, info, install_hint, interactive. Raises ValueError for invalid settings."""

    def __new__(
        cls,
        servers: Sequence[str],
        *,
        fail: Callable[[int, bytes, int | None], Exception],
        object: type[dict[str, Any]] | None = None,
        ca: bytes = ...,
        certificate: bytes = ...,
        key: bytes = ...,
        login: dict[str, Any] | None = None,
        server_name: str = ...,
        insecure: bool = False,
        proxy: str = ...,
        user_agent: str = ...,
        headers: Sequence[tuple[str, str]] = ...,
        ca_file: str = ...,
    ) -> Transport: ...
    def set_token(self, token: str) -> None: ...
    def with_headers(self, headers: Sequence[tuple[str, str]]) -> Transport:
        """A transport on the same connections, whose requests also have these headers. Raises ValueError."""

    def close(self) -> None: ...
    def warnings(self) -> list[str]:
        """The warnings that servers have sent since the last call, for the user."""

    def request(
        self,
        on: _On,
        method: str,
        path: str,
        body: Any = None,
        *,
        content_type: str = "application/json",
        accept: str = "application/json",
        timeout: float = 60.0,
        form: str = "bytes",
        headers: Sequence[tuple[str, str]] = ...,
    ) -> Any:
        """body: bytes, or a value to encode as JSON. form: bytes, success (bytes, but a redirect is an error), object,
        page: a `Page`, or written: (name, uid, revision)."""

    def execute(self, on: _On, steps: list[tuple[int, str, str, Any, str, str, str]]) -> Any:
        """Send a plan's requests: group, method, path, body, content type, which error counts as success (`missing`,
        `exists`), and the uid that must not exist. The groups are sent one after another until one has a failure. The
        result is a list of (name, uid, revision), exceptions, and None where nothing was written."""

    def stream(
        self, on: _On, path: str, *, accept: str = "application/json", timeout: float = 60.0, lines: bool = False
    ) -> Any:
        """Start a streaming GET. The result is a `Chunks`."""

    def socket(self, on: _On, path: str, protocols: str, timeout: float | None = None) -> Any:
        """Open a WebSocket. The result is a `Channels`."""

    def follow(
        self,
        completions: Completions,
        view: View,
        told: Callable[[str, str], None],
        path: str,
        *,
        select: str = ...,
        accept: str = "application/json",
        list_accept: str = "application/json",
        page: int = 500,
    ) -> Pending:
        """Keep a view up to date with the server until cancelled. told(what, why) is called in the loop with: changed,
        synced, failed."""

_Told = tuple[int, bool, float, float, int, tuple[int, bytes] | None]
"""A request: its number, whether it deleted a created object, seconds since it was due, how many of those it
took, revision or 0, and for a failure its code (0: no response) and body."""

# Seconds since a failure, its HTTP code or 0, and its body.
_LastError = tuple[float, int, bytes] | None

@final
class HollowNodes:
    """Hollow nodes, which run no containers. `$N` in any text stands for the node's number. labels: for Leases, in
    JSON. watches: paths that each node watches in addition to its pods. pod_addresses: the first IPv4 address,
    and the one after the last. own_pods: a run and its namespaces; only their pods start. agent: the masters' HOST:PORT
    if they have a feed, the proxy's watches, the size of a group that shares connections, and whether nodes resume."""

    def __new__(
        cls,
        transport: Transport,
        *,
        name: str,
        labels: str,
        renewal: float | None,
        pod_start: float,
        watches: Sequence[str],
        connections: int,
        pod_addresses: tuple[int, int],
        node_address_base: int,
        own_pods: tuple[str, Sequence[str]] | None = None,
        agent: tuple[Sequence[str] | None, Sequence[str], int, bool] | None = None,
    ) -> HollowNodes: ...
    def add(
        self, on: _On, node: str, first: int, count: int, certified: Sequence[tuple[Transport, Transport | None]]
    ) -> Any:
        """Register `count` nodes, starting with a number. node: the object, in JSON. certified: the clients of the
        first agents, and of their kube-proxies."""

    def renew(self, on: _On) -> Any:
        """Renew all Leases now."""

    def fail(self, count: int) -> int:
        """Stop this many more nodes from responding. Returns how many have stopped."""

    def recover(self) -> None: ...
    def advance(self, seconds: float) -> None:
        """Advance the nodes' clock."""

    @property
    def registered(self) -> int: ...
    @property
    def watching(self) -> int:
        """The number of open watches."""

    @property
    def changes(self) -> int: ...
    def take(self) -> list[_Told]:
        """The results of the Lease renewals since the last call."""

    @property
    def service_revisions(self) -> tuple[int, int]:
        """The revisions of Services and of EndpointSlices that 99 % of the running agents have reached."""

    def placement(self) -> tuple[list[tuple[str, int]], int]:
        """How many agents have all their subscriptions open at each HOST:PORT, and how many lack a standby."""

    def unanswered(self) -> list[float]:
        """How many seconds each of the Lease renewals in progress has taken so far."""

    @property
    def last_error(self) -> _LastError:
        """The latest failure of a watch, or of a write to a pod."""

    def stop(self) -> None: ...

@final
class Volley:
    """Requests from one template, started at `rate` per second: one for each number, which replaces `$N`. The paths are
    used in turn. delete: seconds, paths and body of a delete that follows each create."""

    def __new__(
        cls,
        transport: Transport,
        method: str,
        paths: Sequence[str],
        numbers: Sequence[int],
        rate: float,
        *,
        body: str = "",
        content_type: str = "application/json",
        together: int = 256,
        delete: tuple[float, Sequence[str], str] | None = None,
    ) -> Volley: ...
    @property
    def begun(self) -> int: ...
    @property
    def lag(self) -> float:
        """How many seconds after its time the latest request was started."""

    @property
    def ended(self) -> bool:
        """Whether all requests have finished. Read it before `take`, so that no result is missed."""

    @property
    def silence(self) -> float:
        """Seconds since the server stopped responding; 0 if it responds."""

    def take(self) -> list[_Told]: ...
    def cancel(self) -> None: ...

@final
class HeldWatches:
    """Watches of these paths, which are used in turn. They are opened at a rate and kept open."""

    def __new__(cls, transport: Transport, paths: Sequence[str], count: int, rate: float) -> HeldWatches: ...
    @property
    def begun(self) -> int: ...
    @property
    def watching(self) -> int: ...
    @property
    def changes(self) -> int: ...
    @property
    def last_error(self) -> _LastError: ...
    def take(self) -> list[_Told]: ...
    def cancel(self) -> None: ...

@final
class Track:
    """Tracks nodes or pods with a list and a watch. path: of the collection. pods: their namespaces, and the beginning
    of the names of their nodes."""

    def __new__(cls, transport: Transport, path: str, *, pods: tuple[Sequence[str], str] | None = None) -> Track: ...
    @property
    def revision(self) -> int | None:
        """The revision up to which all changes were seen; None until the first list is complete."""

    @property
    def last_error(self) -> _LastError: ...
    @property
    def owned(self) -> int:
        """How many pods with an owner were ever seen."""

    @property
    def stray(self) -> tuple[str, str] | None:
        """The key and the node of the first pod that was bound to another node."""

    @property
    def any_missing(self) -> str | None:
        """The key of one of the objects that `missing` has counted."""

    @property
    def there(self) -> int: ...
    def want(self, keys: Sequence[tuple[str, int]]) -> None:
        """Set the objects that `missing` counts: NAMESPACE/NAME and the minimum revision."""

    def missing(self, until: str) -> int:
        """How many of the wanted objects have not yet become ready, been bound or disappeared."""

    def starts(self) -> list[tuple[str, float, float, str]]:
        """The pods whose start has ended since the last call: key, seconds since it was first seen, seconds since that
        end, and `started`, `failed` or `deleted`."""

    def waiting(self) -> list[tuple[str, float]]:
        """For each of the other pods: its key, and the seconds since it was first seen."""

    def cancel(self) -> None: ...

@final
class Journal:
    """Records the latest versions of a collection's objects, with a list and a watch."""

    def __new__(cls, transport: Transport, path: str) -> Journal: ...
    @property
    def revision(self) -> int | None:
        """The revision up to which all changes are recorded; None until the first list is complete."""

    @property
    def last_error(self) -> _LastError: ...
    def after(self, position: int, most: int) -> list[tuple[int, str, float, bytes | None]]:
        """The versions after a position, oldest first: position, NAMESPACE/NAME, seconds since it was seen, and the
        JSON, or None for a deletion. Positions start at 1."""

    def cancel(self) -> None: ...

@final
class ChangeTimes:
    """Records when the objects of a collection change."""

    def __new__(cls, transport: Transport, path: str) -> ChangeTimes: ...
    @property
    def revision(self) -> int | None:
        """None until the first list is complete."""

    @property
    def last_error(self) -> _LastError: ...
    def take(self) -> list[tuple[int, float]]:
        """The revision and the age in seconds of each change since the last call."""

    def cancel(self) -> None: ...

@final
class StallMeter:
    """Measures how late the core's threads run their timers."""

    def __new__(cls) -> StallMeter: ...
    @property
    def longest(self) -> float:
        """The longest delay so far, in seconds."""

@final
class Chunks:
    """A response that is read in pieces: bytes, or with `lines` lists of objects; None at the end."""

    def next(self, on: _On, timeout: float | None = None) -> Any:
        """Read the next piece. The result is empty after `timeout` seconds without data."""
    def close(self) -> None:
        """End the request now. A traceback may keep this object alive for long."""

@final
class Feed:
    """One stream to a knarr master for all watches. It reconnects by itself, and resumes all subscriptions at once."""

    def __new__(cls, transport: Transport) -> Feed: ...
    def subscribe(self, path: str, revision: int, headers: list[tuple[str, str]]) -> Subscription:
        """Watch a collection from the revision of a list. Raises ValueError for a long path or a full feed."""
    def replicate(self, path: str, headers: list[tuple[str, str]]) -> Subscription:
        """Follow the table of the collection at `path`: the pages of a list, and then events. Raises ValueError."""

@final
class Subscription:
    def next(self, on: _On) -> Any:
        """The next bytes; True when a master has accepted the subscription; the exception of a failure after which the
        feed tries again; None after `close`. A final refusal is raised."""
    def close(self) -> None: ...

@final
class Channels:
    """A WebSocket with numbered channels. next: (channel, bytes), or None at the end."""

    @property
    def protocol(self) -> str: ...
    def next(self, on: _On, timeout: float | None = None) -> Any: ...
    def send(self, on: _On, channel: int, data: bytes, timeout: float | None = None) -> Any: ...
    def close_channel(self, on: _On, channel: int) -> Any:
        """Close one channel. The result is False if the protocol does not support that."""

    def close(self, on: _On) -> Any: ...

@final
class Page:
    """One page of a list. Iterating decodes its objects, once, and raises ValueError for invalid JSON."""

    @property
    def resource_version(self) -> str: ...
    @property
    def continue_token(self) -> str: ...
    def __iter__(self) -> Page: ...
    def __next__(self) -> Any: ...

class WatchStatus(Exception):
    """A watch ended with an ERROR event; args[0] is the JSON text of its Status."""

@final
class View:
    """A projected, indexed cache of one kind, which an informer fills. fields: dotted paths; keys may be quoted
    (`annotations['a.b/c']`), and list elements selected (`conditions[type=Ready].status`). Raises ValueError for an
    invalid declaration or text. mask_token_volumes: the random part of `kube-api-access-*` reads as `xxxxx`, so that
    replicas share their volumes and containers."""

    def __new__(
        cls,
        fields: Sequence[str],
        *,
        indexes: Sequence[str] = ...,
        label_index: bool = False,
        mask_token_volumes: bool = False,
    ) -> View: ...
    def begin(self) -> None: ...
    def page(self, body: bytes) -> tuple[str, str]: ...
    def finish(self, resource_version: str = "") -> None: ...
    def chunk(self, body: bytes) -> str: ...
    def reset(self) -> None: ...
    def hold(self) -> None: ...
    def release(self) -> None: ...
    def revision(self) -> int: ...
    def __len__(self) -> int: ...
    def texts(self) -> int: ...
    def subscribe(self, word: str, fields: Sequence[str], *, argument: str = "", text: str = "") -> int:
        """word: itself, containing, namespace, controller, label or field; see knarr.controllers.runtime.wakes."""

    def select(self, other: View, path: str, fields: Sequence[str], *, plain: bool, orphans: bool) -> int:
        """Wakes the objects of `other` whose selector at `path` matches a changed object's labels."""

    def unsubscribe(self, subscription: int) -> None: ...
    def report_newest(self, subscription: int, count: int) -> None:
        """Report the objects that have changed last once more."""

    def set_lazy(self, subscription: int) -> None:
        """Let a large view announce this subscription's keys up to half a second late."""

    def set_awaited(self, is_awaited: bool) -> None:
        """While a view is awaited, even changes that wake no key are announced at once."""

    def take(self, subscription: int) -> list[str]: ...
    def lens(self, row: type[Any], fields: Sequence[str]) -> Lens: ...
    def counts(self, row: type[Any], fields: Sequence[str]) -> Counts:
        """From now on, keep groups of objects with the same values in these fields."""

@final
class Counts:
    """How many objects of one controller are in the same group, without reading each of them."""

    def of(self, uid: str, selector: dict[str, Any] | None, namespace: str | None = None) -> list[Any]:
        """The objects whose labels match a LabelSelector; None matches nothing."""

@final
class Ownership:
    """Finds the objects that the garbage collector must check: those whose owners are missing or being deleted, and
    those with dependents that are being deleted or have disappeared."""

    def __new__(cls) -> Ownership: ...
    def join(self, view: View, group: str, kind: str, namespaced: bool) -> int:
        """Add a kind whose objects can be owners and dependents. Returns its number."""

    def part(self, number: int) -> None: ...
    def take(self, number: int) -> list[str]:
        """The uids to check since the last call, from the changes of one kind."""

@final
class Tracker:
    """What one reader has seen of a lens."""

    def __new__(cls) -> Tracker: ...
    def changes(self, lens: Lens, controller: str | None = None) -> tuple[list[Any], list[str]]:
        """The rows that are new or differ in a declared field since the last call, and the uids of the removed ones.
        With the uid of a controller: only its rows, after any change. Discard the tracker if this raises."""

    def selected_changes(
        self, lens: Lens, selector: dict[str, Any] | None, namespace: str
    ) -> tuple[list[Any], list[str]]:
        """Like `changes`, for the rows that match a LabelSelector, after any change. Always pass the same selector."""

@final
class Lens:
    """The rows of one kind, as one controller declared them."""

    def __len__(self) -> int: ...
    def get(self, namespace: str, name: str) -> Any | None: ...
    def of_uid(self, uid: str) -> Any | None: ...
    def cache(self) -> dict[Any, Any]: ...
    def all(self) -> list[Any]: ...
    def in_namespace(self, namespace: str) -> list[Any]: ...
    def containing(self, namespace: str, field: str, text: str) -> list[Any]:
        """The rows of a namespace whose JSON at a path contains the text."""

    def with_item(self, field: str, member: str, value: str, namespace: str | None = None) -> list[Any]:
        """The rows whose list at a path has an item with this string in a member. The first call builds an index."""

    def revision(self) -> int: ...
    def names_without_newer(
        self, other: Lens, namespace: str, revision: int, field: str, exceptions: Sequence[tuple[str, int]]
    ) -> list[str]:
        """The names of the rows whose namesake in `other` is missing, or has not changed after `revision`. exceptions:
        other revisions, for the namesakes with a certain JSON text in `field`."""

    def owned_by(self, uid: str) -> list[Any]: ...
    def controlled_by(self, uid: str) -> list[Any]: ...
    def orphans(self, selector: dict[str, Any] | None, namespace: str) -> list[Any]: ...
    def strays(self, uid: str, selector: dict[str, Any] | None) -> list[Any]: ...
    def with_field(self, field: str, value: str) -> list[Any]: ...
    def field_values(self, field: str) -> dict[str, int]:
        """The strings in an indexed field, in any order, each with the number of its rows."""

    def selected(self, selector: dict[str, Any] | None, namespace: str | None = None) -> list[Any]: ...
    def labelled(self, labels: dict[str, Any] | None, namespace: str) -> list[Any]: ...

def advance(machinery: Machinery, seconds: float) -> None:
    """Advance the clock of everything in this process, and then do what is due in this machinery."""

def check(object: Any) -> str | None:
    """The first error in an object of a built-in kind, in one line for its author; None if there is none."""

def check_types(
    policy: bytes, kinds: Sequence[tuple[str, bytes]], params: bytes | None = None
) -> list[tuple[str, str]]:
    """Type errors in the expressions of a ValidatingAdmissionPolicy: each field with its text. kinds: the names of the
    matched kinds (`apps/v1, Kind=Deployment`) with their schemas, without references. params: the schema of the
    parameters. Everything is JSON; raises ValueError if it is not."""

@final
class Placement:
    """The requirements of a PodSpec for its node."""

    def __new__(cls, spec: Mapping[str, Any]) -> Placement: ...
    def names(self, node: str) -> bool:
        """Whether spec.nodeName is this node's name, or empty."""

    def selects(self, node: str, labels: Mapping[str, str] | None) -> bool:
        """Whether nodeSelector and the required node affinity match a node with this name and these labels."""

    def tolerates(self, taints: Iterable[Mapping[str, Any]] | None, *effects: str) -> bool:
        """Whether the pod tolerates every taint that has one of these effects."""

def pod_total(spec: Mapping[str, Any], which: str) -> dict[str, int]:
    """The total amounts that a pod requests, by resource: cpu in thousandths, everything else in units. cpu, memory and
    ephemeral-storage are always present. which: `requests` or `limits`; a container without a limit counts as 0."""

def qos_class(spec: Mapping[str, Any]) -> str:
    """Guaranteed, Burstable or BestEffort."""

def selects(selector: Mapping[str, Any] | None, labels: Mapping[str, str] | None) -> bool:
    """Whether a LabelSelector matches these labels; None matches nothing."""

def host_ports(spec: Mapping[str, Any]) -> list[tuple[str, str, int]]:
    """The host ports that a pod uses: (address, protocol, port). The address is "" for all addresses."""

def selector_requirements(text: str) -> list[tuple[str, str, list[str]]]:
    """Key, operator and values of each term of `a=b,c in (d,e)`, sorted by key. The operators are `=`, `!=`, `in`,
    `notin`, `exists`, `!`, `gt` and `lt`. Raises ValueError."""

def selector_matches(text: str, labels: Mapping[str, Any] | None) -> bool:
    """Whether a selector in text form matches these labels. Raises ValueError."""

def duration_seconds(text: str) -> float:
    """A duration in Go's format, such as `1m30s`. Raises ValueError."""

@final
class JsonPath:
    """A template of kubectl. Raises ValueError."""

    def __new__(cls, template: str) -> JsonPath: ...
    def find(self, data: Any, allow_missing: bool) -> list[list[Any]]:
        """The matches of each part of the template. Raises IndexError, ValueError, or TypeError("slice" or "filter",
        the value)."""

def unquoted(text: str) -> str | None:
    """The content of quoted text with Go's escapes. None if it is invalid."""

def format_errors(format: str, value: str) -> list[str]:
    """What is wrong with a value. format: its name in declarations, such as `labelValue`. Raises KeyError."""

def apply_patch(object: Any, patch: Any, how: str) -> Any:
    """A patched copy. how: json, merge, or for a built-in kind strategic. Raises ValueError."""

class CodecError(ValueError): ...
class JsonError(CodecError): ...
class YamlError(CodecError): ...
class ProtobufError(CodecError): ...
class QuantityError(CodecError): ...

def json_loads(data: str | bytes) -> Any:
    """Read one JSON document. If a key occurs twice, the last value counts. Raises JsonError with encoding/json's
    message."""

def json_dumps(value: Any, *, indent: int | None = None) -> bytes:
    """Write a value like Go's json.Encoder does (HTML escaped, no final newline). Raises TypeError, CodecError."""

def yaml_load_all(data: str | bytes) -> list[Any]:
    """Read all non-empty documents of a YAML stream. Raises YamlError with the line."""

@final
class YamlNode:
    """A node of a YAML document as it is written. An alias is the node of its anchor."""

    @property
    def kind(self) -> Literal["scalar", "sequence", "mapping"]: ...
    @property
    def line(self) -> int:
        """The line number, starting at 1."""
    @property
    def text(self) -> str:
        """A scalar before it is resolved, such as `007` or `no`. Empty for a collection."""
    @property
    def plain(self) -> bool:
        """Whether this is a scalar without quotes, and not a block."""
    @property
    def tag(self) -> str | None:
        """The full form of the tag, if one is written."""
    @property
    def items(self) -> list[YamlNode]:
        """The items of a sequence."""
    @property
    def entries(self) -> list[tuple[YamlNode, YamlNode]]:
        """The keys and values of a mapping, with duplicates and merge keys."""
    def value(self) -> Any:
        """The value that kubectl reads. Raises YamlError if it has no JSON form."""
    def line_of(self, path: Sequence[str | int]) -> int:
        """The line of a key or item, or of the nearest parent that exists."""

def yaml_nodes(data: str | bytes) -> list[YamlNode]:
    """The syntax trees of all non-empty documents of a YAML stream. Raises YamlError with the line."""

def yaml_dump(value: Any) -> str:
    """Write one document like `kubectl get -o yaml` does: with sorted keys."""

def protobuf_encode(value: Any) -> bytes:
    """Encode an object of a known kind in its envelope (`k8s\\0`). Its kind and apiVersion select the type. Raises
    ProtobufError."""

def protobuf_decode(data: bytes) -> Any:
    """Decode the object in an envelope. The result is in canonical order and has kind and apiVersion. Raises
    ProtobufError with the path."""

@final
class SpdySession:
    """The server's side of a SPDY/3.1 connection, without a socket: pass it the received bytes, and send its output."""

    def __new__(cls) -> SpdySession: ...
    def receive(self, data: bytes) -> list[tuple[str, int, dict[str, str], bytes]]:
        """What the client did: ("open", stream, headers, b""), ("data", stream, {}, data), ("fin", stream, {}, b"") or
        ("reset", stream, {}, b""). Raises ValueError if the connection must be closed."""

    def output(self) -> bytes:
        """The bytes to send now."""

    def accept(self, stream: int) -> None: ...
    def data(self, stream: int, data: bytes) -> bool:
        """Queue data for a stream. Returns False if its sending side is closed."""

    def finish(self, stream: int) -> None:
        """Close a stream's sending side."""

@final
class CronSchedule:
    """The times of a cron schedule: one bit for each matching minute, hour, day, month and weekday (Sunday is 0).
    every: the seconds between two times instead; otherwise 0. Raises ValueError with Kubernetes' message."""

    def __new__(cls, text: str) -> CronSchedule: ...
    @property
    def every(self) -> int: ...
    @property
    def minutes(self) -> int: ...
    @property
    def hours(self) -> int: ...
    @property
    def days(self) -> int: ...
    @property
    def months(self) -> int: ...
    @property
    def weekdays(self) -> int: ...
    @property
    def both_days(self) -> bool:
        """Whether both the day of the month and the weekday must match, instead of one of them."""

@final
class Quantity:
    """An exact amount, such as `500m` or `1Gi`. Only the amount matters for equality, order and hash. Raises
    QuantityError."""

    def __new__(cls, value: Quantity | str | int) -> Quantity: ...
    @staticmethod
    def from_milli(value: int) -> Quantity: ...
    @staticmethod
    def from_bytes(value: int) -> Quantity: ...
    @property
    def value(self) -> int: ...
    @property
    def milli(self) -> int: ...
    def __add__(self, other: Quantity | str | int, /) -> Quantity: ...
    def __sub__(self, other: Quantity | str | int, /) -> Quantity: ...
    def __mul__(self, n: int, /) -> Quantity: ...
    def __neg__(self) -> Quantity: ...
    def __bool__(self) -> bool: ...
    def __eq__(self, other: object, /) -> bool: ...
    def __ne__(self, other: object, /) -> bool: ...
    def __lt__(self, other: Quantity | str | int, /) -> bool: ...
    def __le__(self, other: Quantity | str | int, /) -> bool: ...
    def __gt__(self, other: Quantity | str | int, /) -> bool: ...
    def __ge__(self, other: Quantity | str | int, /) -> bool: ...
    def __hash__(self) -> int: ...

@final
class LogFilter:
    """A compiled knarr.logs.query.LogQuery. Raises ValueError with one line for the user."""

    def __new__(cls, query: Any) -> LogFilter: ...

@final
class LogLabels:
    """A pod's labels, truncated to the log store's limit. Its containers share them."""

    def __new__(cls, labels: dict[str, str]) -> LogLabels: ...
    def __eq__(self, other: object, /) -> bool: ...

@type_check_only
class LogStats(TypedDict):
    bytes: int
    segments: int
    lines: int
    dropped: dict[str, int]
    problem: str

@final
class LogStore:
    """A node's stored logs. Its methods block without the GIL, and raise OSError."""

    def __new__(cls, directory: PathLike[str], node: str, max_bytes: int, max_age_seconds: int) -> LogStore: ...
    def start(self) -> None: ...
    def close(self) -> None: ...
    def track(self, path: PathLike[str], source: Any, running: bool) -> None: ...
    def flush(self, prefix: PathLike[str]) -> None: ...
    def finish(self, prefix: PathLike[str]) -> None: ...
    def record_gaps(self, gaps: list[Any]) -> None: ...
    def forget(self, prefix: PathLike[str]) -> None: ...
    def set_max_bytes(self, max_bytes: int) -> None: ...
    def stats(self) -> LogStats: ...
    def search(self, filter: LogFilter) -> LogSearch: ...

@final
class LogSearch:
    def read(self) -> tuple[bytes, bool] | None:
        """(records, idle) after a short piece of work, or None after the end record. idle: wait before the next."""

@final
class LogExport:
    """The lines of a store in batches. encoding: forward (with `tag`), otlp or victorialogs. saved: a result of
    `saved_positions`; raises ValueError if it is damaged."""

    def __new__(cls, store: LogStore, encoding: str, tag: str, saved: bytes | None) -> LogExport: ...
    def read(self) -> tuple[int, int, bool]:
        """The next batch: its lines, those that the store has lost before them, and whether more are waiting."""

    def namespace_lines(self) -> list[int]:
        """How many lines each namespace has in the batch, where they follow each other."""

    def encode(self, start: int, stop: int, id: str) -> bytes: ...
    def acknowledge(self) -> bool:
        """Returns whether the positions have changed."""

    def rewind(self) -> None: ...
    def saved_positions(self) -> bytes: ...

def otlp_rejected_lines(response: bytes) -> int: ...

@final
class VictoriaLogsQuery:
    def __new__(cls, filter: LogFilter, node: str) -> VictoriaLogsQuery: ...
    @property
    def logsql(self) -> str:
        """The filters, without those for times."""

    @property
    def fields(self) -> str: ...
    def decode_in_steps(self, response: bytes) -> VictoriaLogsRows: ...

@final
class VictoriaLogsRows:
    def __iter__(self) -> VictoriaLogsRows: ...
    def __next__(self) -> list[tuple[int, int, int, bytes]]:
        """Time, source, number and record of the next rows, after a short piece of work. Raises ValueError."""

def release_memory() -> None:
    """Return the core's free memory to the system."""

def set_log_level(level: str) -> None: ...
