"""How the processes of a host follow a key rotation without a restart.

    master:  server (writes the files) --> controllers --> agent --> annotation of the Node
    node:                                  agent (writes the files) --> annotation of the Node

On a master, each process writes the serial that it has loaded to a file in `run`, which the next process in the chain
reads. The agent's part is in `node_key_follower.py`.
"""

import logging
import threading
from collections.abc import Callable
from dataclasses import replace

from knarr.cluster.config import Config, saved_settings, write_private
from knarr.cluster.pki import rotation_state
from knarr.cluster.pki.prepare import lock_directory
from knarr.cluster.pki.rotation_state import EXTENDED_MARK, FIELD, NAMESPACE, SECRET
from knarr.cluster.refusal import JOIN_AS_MASTER, Refusal
from knarr.errors import NotFound
from knarr.kits.objects import Object
from knarr.kits.system.paths import read_if_present
from knarr.kits.system.presence import exists
from knarr.kits.ticks import ticks_with_changes
lazy from knarr.apiserver.bootstrap.objects import publish_client_ca
lazy from knarr.apiserver.local import Local
lazy from knarr.cluster.pki import extension, host_certificates, keyring
lazy from knarr.cluster.pki.keyring import without_retired_cas

POLL_SECONDS = 1.0
STOP_SECONDS_MAX = 1.0  # How long to wait for the thread's write. Stopping the server aborts a longer write.
log = logging.getLogger(__name__)


def loaded_serial(config: Config, role: str) -> int:
    """The serial of the rotation state that a role's process has loaded; 0 if none."""
    try:
        return int(read_if_present(config.paths.loaded_keys(role)) or 0)
    except FileNotFoundError, ValueError:
        return 0


def mark_loaded(config: Config, role: str, serial: int) -> None:
    if serial != loaded_serial(config, role):
        write_private(config.paths.loaded_keys(role), str(serial).encode())


def apply_rotation_document(config: Config, document: str) -> None:
    """Update this host's keys and certificates from a rotation document. Raises Refusal."""
    with lock_directory(config.paths.data_dir):
        try:
            keyring.save_state_if_newer(config.paths.pki, document, config.master)
        except ValueError as error:
            log.warning("ignoring the Secret", extra={"secret": f"{NAMESPACE}/{SECRET}", "error": str(error)})
        except keyring.MissedKeyError as error:
            raise MissedRotation(str(error), JOIN_AS_MASTER) from None
        # The API's address may have changed since this process started.
        api_address = saved_settings(config.data_dir).get("api_address", config.api_address)
        host_certificates.ensure(replace(config, api_address=api_address))


def _has_lower_serial(document: str, other: str) -> bool:
    """Whether `document` has a lower serial than `other`. After a start, the store briefly lags behind the files."""
    try:
        return rotation_state.parse(document).serial < rotation_state.parse(other).serial
    except ValueError, TypeError:
        return False


class MissedRotation(Refusal):
    """This master has only retired keys, and must not serve with them."""


class ServerKeyFollower:
    """Follows rotations in the server. It has its own thread, because other tasks may wait for a leader."""

    def __init__(self, config: Config, local: Local, reload_certificates: Callable[[], None]) -> None:
        self._config = config
        self._local = local
        self._reload_certificates = reload_certificates
        self._seen = rotation_state.local_document(config.paths.pki)
        self._needs_publishing = bool(self._seen) and rotation_state.parse(self._seen).serial != loaded_serial(
            config, "server"
        )
        self._failure = ""
        self._missed: MissedRotation | None = None
        self._thread: threading.Thread | None = None

    def catch_up(self) -> None:
        """Load the state from the store, before the server listens. Raises MissedRotation."""
        self._try_step(self._load)
        self.raise_if_missed()

    def start(self, stop: threading.Event, store_state: Callable[[], object]) -> None:
        """Start the thread that follows key rotations until `stop`. It sets `stop` if this master must not serve."""

        def run() -> None:
            for _ in ticks_with_changes(stop, POLL_SECONDS, lambda: None if self._failure else store_state()):
                self._try_step(self._follow)
                if self._missed is not None:
                    stop.set()

        self._thread = threading.Thread(target=run, name="knarr-keys")
        self._thread.start()

    def raise_if_missed(self) -> None:
        if self._missed is not None:
            raise self._missed

    def join(self) -> None:
        if self._thread is not None:
            self._thread.join(STOP_SECONDS_MAX)

    def _try_step(self, step: Callable[[], None]) -> None:
        """Run a step, and log its error unless it is the same as last time. The next poll retries it."""
        try:
            step()
            self._failure = ""
        except Exception as error:  # noqa: BLE001 - the thread must go on
            # A master can miss a rotation only on etcd. With an embedded store, a rotation waits for all members.
            # There, MissedRotation means that the state is from an old snapshot, so it is only logged.
            if isinstance(error, MissedRotation) and self._config.store:
                self._missed = error
            elif str(error) != self._failure:
                log.warning("could not follow the rotation of the keys", extra={"error": str(error)})
            self._failure = str(error)

    def _read_secret(self) -> Object | None:
        try:
            # Accept any revision, so that the read never waits for a majority of the masters
            query = {"resourceVersion": "0"}
            return self._local.request("get", "", "v1", "secrets", NAMESPACE, SECRET, query=query)
        except NotFound:
            return None

    def _load(self) -> None:
        document = rotation_state.rotation_document(self._read_secret())
        if document and document != self._seen and not _has_lower_serial(document, self._seen):
            apply_rotation_document(self._config, document)
            self._reload_certificates()
            self._seen, self._needs_publishing = document, True

    def _follow(self) -> None:
        self._load()
        if self._needs_publishing and (state := rotation_state.read_local(self._config.paths.pki)):
            self._publish_client_ca(state)
            mark_loaded(self._config, "server", state.serial)
            log.info("followed the rotation of the keys", extra={"stage": state.stage})
        self._needs_publishing = False
        if exists(self._config.paths.pki / EXTENDED_MARK):
            self._publish_extended_ca()

    def _publish_extended_ca(self) -> None:
        """Publish this master's extended CA in the Secret.

        Does nothing if the Secret has a state that this master has not loaded yet. A concurrent write wins.
        """
        pki, secret = self._config.paths.pki, self._read_secret()
        published = rotation_state.rotation_document(secret)
        with lock_directory(self._config.paths.data_dir):
            own = rotation_state.local_document(pki)
            if published not in ("", own) and not _has_lower_serial(published, own):
                return
            if (state := extension.unpublished_state(pki)) is None:
                (pki / EXTENDED_MARK).unlink(missing_ok=True)
                return
            data = {"stringData": {FIELD: keyring.sign_state(pki, state)}}
        if secret is None:
            metadata = {"name": SECRET, "namespace": NAMESPACE}
            self._local.create({"apiVersion": "v1", "kind": "Secret", "metadata": metadata} | data)
        else:
            self._local.update(secret | data)
        log.info("published the extended CA")

    def _publish_client_ca(self, state: rotation_state.Rotation) -> None:
        ca, front_proxy = ((self._config.paths.pki / name).read_text() for name in ("ca.crt", "front-proxy-ca.crt"))
        publish_client_ca(self._local, ca, front_proxy, lambda bundle: without_retired_cas(bundle, state))
