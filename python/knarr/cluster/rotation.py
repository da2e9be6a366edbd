"""`knarr keys`: takes a rotation through its stages (rotation_state.py), and reports what lags behind.

Its only state is the cluster's Secret, which it updates by compare-and-swap. So the command can be killed at any
moment, and continued on any master.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from fnmatch import fnmatchcase
from urllib.parse import urlencode

from knarr.client.errors import AlreadyExists, ApiError, Conflict, NotFound
from knarr.client.pages import read_items
from knarr.cluster import identity
from knarr.cluster.api.admin_client import call, get_members, require_master, translate_api_errors
from knarr.cluster.config import Config
from knarr.cluster.hosts import tokens
from knarr.cluster.pki import keyring, rotation_state
from knarr.cluster.pki.prepare import lock_directory
from knarr.cluster.pki.rotation_state import (
    ANNOTATION,
    CA,
    FIELD,
    KEYS,
    NAMESPACE,
    RENEWED,
    RETIRED,
    SECRET,
    SERVICE_ACCOUNT,
    SIGNING,
    TRUSTED,
    Rotation,
)
from knarr.cluster.refusal import Refusal
from knarr.cluster.waiting import Say, wait_until
from knarr.kits.crypto.pem import key_id_of_secret
from knarr.kits.deadline import Deadline
from knarr.kits.objects import Object, condition, namespaced_name
from knarr.kits.text.timestamps import format_time, parse_time
from knarr.settings.registration import CONTROL_PLANE
lazy from knarr.cluster.documents import LaggardEntry, RotationStatus

SECRETS = f"/api/v1/namespaces/{NAMESPACE}/secrets"
FOLLOWED_KEY = "followed"  # A key in the Secret. Its value is SERIAL:TIME, when all hosts had reached `renewed`.
ROTATION_LEVEL = 5  # the feature level whose masters follow a rotation
PAGE = 500
POLL_SECONDS = 0.25
SHOWN_MAX = 5
OUTCOMES = {
    TRUSTED: "all hosts trust the new keys",
    SIGNING: "the masters sign with the new keys",
    RENEWED: "hosts and pods have new credentials",
    RETIRED: "the old keys are no longer accepted",
}
LAGGARD_HINT = (
    "start the host, remove it with `knarr host remove NAME`, or leave out a node or an object with --skip NAME"
)


@dataclass(frozen=True, slots=True)
class Laggard:
    """A host or object that has not reached the current stage of a key rotation."""

    kind: str  # master, node, ConfigMap or Secret
    name: str
    reason: str

    def __str__(self) -> str:
        return f"{self.kind} {self.name} {self.reason}"


@dataclass(frozen=True, slots=True)
class PublishedState:
    """The newest key rotation state that this master can verify."""

    secret: Object | None  # None if the Secret does not exist.
    state: Rotation | None
    is_lost: bool = False  # The Secret lacks the state, so `state` is this master's copy.


def read_published(config: Config) -> PublishedState:
    """Read the rotation state from the Secret, or from the local copy if that is newer. Raises ApiError, Refusal."""
    require_master(config)
    pki = config.paths.pki
    # Read the local state first. Otherwise a concurrent update could make the local state seem newer than the Secret.
    own = rotation_state.read_local(pki)
    try:
        secret = call(config, "GET", f"{SECRETS}/{SECRET}")
    except NotFound:
        secret = None
    document = rotation_state.rotation_document(secret)
    try:
        is_own = document == rotation_state.local_document(pki)
        state = rotation_state.parse(document) if is_own else keyring.verify_state(pki, document)
    except ValueError:
        state = None
    if own is not None and (state is None or state.serial < own.serial):
        return PublishedState(secret, own, is_lost=True)
    return PublishedState(secret, state)


def _write_secret(config: Config, published: PublishedState, data: dict[str, str]) -> None:
    """Write the rotation's Secret. Raises Conflict or AlreadyExists if it has changed since it was read."""
    if published.secret is None:
        body = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": SECRET}, "stringData": data}
        call(config, "POST", SECRETS, body)
    else:
        call(config, "PUT", f"{SECRETS}/{SECRET}", published.secret | {"stringData": data})


def _list_all(config: Config, path: str, **query: str) -> Iterator[Object]:
    return read_items(lambda params: call(config, "GET", f"{path}?{urlencode(params)}"), query | {"limit": str(PAGE)})


def hosts_behind(nodes: Sequence[Object], masters: set[str], serial: int) -> list[Laggard]:
    """The hosts that have not yet reported `serial` or a later one, masters first."""
    laggards = [
        Laggard("master", name, "has no Node") for name in masters - {node["metadata"]["name"] for node in nodes}
    ]
    for node in nodes:
        name, reported = node["metadata"]["name"], node["metadata"].get("annotations", {}).get(ANNOTATION, "")
        if reported.isdecimal() and int(reported) >= serial:  # after a restore, a host may be ahead
            continue
        reason = "has not followed" if reported else "has not followed (is it down?)"
        if condition(node, "Ready", "Unknown"):
            reason = "is down"
        elif failing := condition(node, "TasksFailing", "True"):
            reason = f"has not followed ({failing.get('message') or 'unknown'})"
        laggards.append(Laggard("master" if name in masters else "node", name, reason))
    return sorted(laggards, key=lambda each: (each.kind, each.name))


def _objects_behind(config: Config, state: Rotation) -> Iterator[Laggard]:
    if CA in state.keys:
        namespaces = _list_all(config, "/api/v1/namespaces", fieldSelector="status.phase=Terminating")
        ending = {each["metadata"]["name"] for each in namespaces}
        for item in _list_all(config, "/api/v1/configmaps", fieldSelector="metadata.name=kube-root-ca.crt"):
            is_current = (item.get("data") or {}).get("ca.crt") == "".join(state.authorities)
            if not is_current and item["metadata"]["namespace"] not in ending:
                yield Laggard("ConfigMap", namespaced_name(item), "is not updated")
        with suppress(NotFound):  # The kind is served only once all masters know it.
            selector = "spec.signerName=kubernetes.io/kube-apiserver-serving"
            for item in _list_all(config, "/apis/certificates.k8s.io/v1/clustertrustbundles", fieldSelector=selector):
                if item["spec"]["trustBundle"] != "".join(state.authorities):
                    yield Laggard("ClusterTrustBundle", item["metadata"]["name"], "is not replaced")
    if old := state.old_token_keys:
        for item in _list_all(config, "/api/v1/secrets", fieldSelector="type=kubernetes.io/service-account-token"):
            if key_id_of_secret((item.get("data") or {}).get("token")) in old:
                problem = "is immutable" if item.get("immutable") else "has an old token"
                yield Laggard("Secret", namespaced_name(item), problem)


def find_laggards(config: Config, state: Rotation, skipped: Sequence[str] = ()) -> list[Laggard]:
    """The hosts or objects that are behind. `skipped` patterns never match masters. Raises ApiError, Refusal."""

    def is_awaited(each: Laggard) -> bool:
        return each.kind == "master" or not any(fnmatchcase(each.name, pattern) for pattern in skipped)

    masters = {each["name"] for each in get_members(config)["members"]}
    nodes = list(_list_all(config, "/api/v1/nodes"))
    if config.store:  # On etcd, only running masters are members, so find the stopped ones by their Nodes.
        masters |= {each["metadata"]["name"] for each in nodes if CONTROL_PLANE in each["metadata"].get("labels", {})}
    hosts = list(filter(is_awaited, hosts_behind(nodes, masters, state.serial)))
    return hosts or list(filter(is_awaited, _objects_behind(config, state)))


def _summarize_laggards(laggards: Sequence[Laggard]) -> str:
    more = f"; and {len(laggards) - SHOWN_MAX} more" if len(laggards) > SHOWN_MAX else ""
    return "; ".join(map(str, laggards[:SHOWN_MAX])) + more


@dataclass(frozen=True, slots=True)
class RotationDriver:
    """Advances a rotation."""

    config: Config
    say: Say
    seconds: float  # How long a stage may make no progress.
    skipped: Sequence[str] = ()  # Name patterns. The rotation does not wait for nodes and objects that match.

    def rotate(self, keys: Sequence[str], pause: bool) -> Rotation:
        """Start or continue a rotation, until all hosts reach the stage `renewed`. With `pause`, stop at `trusted`.

        Empty `keys` means all keys for a new rotation, and the same keys for an unfinished one. Raises Refusal.
        """
        keys = [key for key in KEYS if key in keys]
        state = self._read()
        identity.save_id(self.config)
        if state is None or state.stage == RETIRED:
            if not self.config.store and get_members(self.config)["standing"]["level"] < ROTATION_LEVEL:
                hint = "upgrade all masters, and run `knarr upgrade finish`"
                raise Refusal("the rotation of keys is held back while masters can run an older version", hint)
            with lock_directory(self.config.paths.data_dir):
                first = keyring.first_stage(self.config.paths.pki, keys or KEYS, state)
            state = self._publish(state, first)
        if keys and keys != state.keys:
            raise Refusal(
                f"a rotation of {' and '.join(state.keys)} is in progress",
                "finish it with `knarr keys rotate` and `knarr keys retire`",
            )
        self._await_followers(state)
        while state.stage in (TRUSTED, SIGNING) and not pause:
            state = self._publish(state, keyring.next_stage(state))
            self._await_followers(state)
        if state.stage == RENEWED:
            self._followed_since(state)
        return state

    def retire(self, grace_seconds: float) -> Rotation:
        """Retire the old keys, once pods have had their new tokens for `grace_seconds`. Raises Refusal."""
        state = self._read()
        if state is None or not state.keys:
            raise Refusal("no key is being replaced", "run `knarr keys rotate` first")
        if state.stage in (TRUSTED, SIGNING):
            raise Refusal("the old keys are still in use", "run `knarr keys rotate` first")
        if state.stage == RENEWED:
            self._await_followers(state, quiet=True)
            left = self._followed_since(state) + grace_seconds - time.time()
            if SERVICE_ACCOUNT in state.keys and left > 0:
                self.say(f"waiting {left:.0f} s, so that programs in pods read their new tokens")
                time.sleep(left)
                self._await_followers(state, quiet=True)
            if CA in state.keys:
                self._delete_join_tokens(state)
            state = self._publish(state, keyring.next_stage(state))
        self._await_followers(state)
        return state

    def _read(self) -> Rotation | None:
        with translate_api_errors("cannot read the state of the keys"):
            return read_published(self.config).state

    def _wait(self, what: str, pending: Callable[[], str], hint: str, deadline: Deadline) -> None:
        """Wait, and retry after errors, because this host's certificates and the leader may be changing."""

        def cause() -> str:
            try:
                delay = pending()
            except (ApiError, Refusal) as error:
                delay = error.message
            time.sleep(POLL_SECONDS if delay else 0)
            return delay

        wait_until(what, cause, deadline, hint, self.say)

    def _publish(self, before: Rotation | None, state: Rotation) -> Rotation:
        """Write `state`, unless the published state is no longer `before`. Returns the current state."""
        result = [state]

        def pending() -> str:
            published = read_published(self.config)
            if published.state is not None and published.state != before:
                result[0] = published.state  # another command was faster, or our response was lost
                return ""
            try:
                _write_secret(self.config, published, {FIELD: keyring.sign_state(self.config.paths.pki, state)})
            except AlreadyExists, Conflict:
                return "somebody else is writing it"
            return ""

        self._wait(f"the Secret {NAMESPACE}/{SECRET}", pending, "see `knarr status`", Deadline(self.seconds))
        return result[0]

    def _await_followers(self, state: Rotation, quiet: bool = False) -> None:
        deadline = Deadline(self.seconds)

        def pending() -> str:
            published = read_published(self.config)
            if published.is_lost:
                _write_secret(self.config, published, {FIELD: rotation_state.local_document(self.config.paths.pki)})
            if published.state is not None and published.state.serial > state.serial:
                return ""  # Another command has already finished this stage.
            laggards = find_laggards(self.config, state, self.skipped)
            deadline.progress(len(laggards))
            return _summarize_laggards(laggards)

        self._wait(f"the stage {state.stage}", pending, f"{LAGGARD_HINT}; then run the command again", deadline)
        if not quiet:
            self.say(f"{state.stage}: {OUTCOMES[state.stage]}")

    def _followed_since(self, state: Rotation) -> int:
        """When all hosts were first seen at this stage, in seconds since the epoch."""
        since = [int(time.time())]

        def pending() -> str:
            published = read_published(self.config)
            serial, _, known = rotation_state.secret_value(published.secret, FOLLOWED_KEY).partition(":")
            if serial == str(state.serial) and known.isdecimal():
                since[0] = min(int(known), since[0])
            else:
                _write_secret(self.config, published, {FOLLOWED_KEY: f"{state.serial}:{since[0]}"})
            return ""

        self._wait(f"the Secret {NAMESPACE}/{SECRET}", pending, "see `knarr status`", Deadline(self.seconds))
        return since[0]

    def _delete_join_tokens(self, state: Rotation) -> None:
        """Delete join tokens that predate the rotation: whoever had the old keys could get new keys with those
        tokens.
        """
        with translate_api_errors("cannot list the tokens"):
            secrets = list(_list_all(self.config, SECRETS, fieldSelector=f"type={tokens.SECRET_TYPE}"))
        for secret in secrets:
            created = parse_time(secret["metadata"]["creationTimestamp"]).timestamp()
            if created <= state.started and (token := tokens.parse_secret(secret)) is not None:
                with translate_api_errors(f"cannot delete the token {token.id}"), suppress(NotFound):
                    call(self.config, "DELETE", f"{SECRETS}/{secret['metadata']['name']}")
                self.say(f"join token {token.id} deleted")


def status(config: Config) -> RotationStatus:
    """The rotation's state, as printed by `knarr keys status -o json`. Raises Refusal."""
    with translate_api_errors("cannot read the state of the keys"):
        state = read_published(config).state
        if state is None or not state.keys:
            return {"stage": None, "keys": [], "started": None, "behind": []}
        laggards = find_laggards(config, state)
    behind: list[LaggardEntry] = [{"kind": each.kind, "name": each.name, "reason": each.reason} for each in laggards]
    started = format_time(state.started)
    return {"stage": state.stage, "keys": state.keys, "started": started, "behind": behind}
