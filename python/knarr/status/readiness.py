"""Waits for a host to become ready after a start in the background, and reports what is still pending."""

import time
from collections.abc import Callable
from functools import partial

from knarr.cluster.api.admin_client import CERTIFICATE_REJECTED, ready_condition, why_not_ready, why_unavailable
from knarr.cluster.config import Config
from knarr.cluster.refusal import JOIN_AGAIN, JOIN_AS_MASTER, Refusal
from knarr.cluster.supervision.failures import last_log_line, saved_refusals
from knarr.cluster.supervision.processes import containerd_of, read_state, role_process
from knarr.cluster.waiting import wait_until
from knarr.conventions.node_readiness import NO_POD_NETWORK
from knarr.kits.deadline import Deadline
from knarr.kits.system.process import Process
lazy from knarr.cluster.pki import credentials
lazy from knarr.status import master_status

# The timeout of each step. It exceeds the supervisor's timeout, so that the supervisor's error arrives first.
STALL_SECONDS_MAX = 120.0
REJECTION_CHECK_SECONDS = 3.0
_REJECTION_CHECK_SECONDS_MAX = 30.0
"""The pause between two checks doubles up to this. Each costs a TLS handshake, on a host that is already slow."""


def await_ready(
    config: Config, say: Callable[[str], None], supervisor: Process | None, announced: Callable[[], bool]
) -> None:
    """Wait for /readyz, the default ServiceAccount and the Ready node, and report the progress. Raises Refusal.

    announced: returns whether the supervisor says that all roles serve, and raises Refusal if the supervisor has ended.
    A Ready Node alone is not enough, because its roles may be left over from an earlier supervisor. Only the present
    supervisor knows whether it will adopt those roles.
    """

    checked_at, needs_add_on = time.monotonic(), False
    pause = REJECTION_CHECK_SECONDS

    def processes() -> list[Process | None]:
        return [supervisor, containerd_of(config), *(role_process(config, role) for role in config.processes)]

    def wait(what: str, pending: Callable[[], str]) -> None:
        def cause() -> str:
            # After all roles have been ready once, the supervisor retries a role that refuses to start, instead of
            # exiting. So the refusal must be raised here.
            if announced() and read_state(config).get("announced"):
                for refusal in saved_refusals(config).values():
                    raise refusal
            return pending()

        wait_until(what, cause, Deadline(STALL_SECONDS_MAX, processes), f"check the logs in {config.paths.logs}", say)

    def node() -> str:
        nonlocal checked_at, needs_add_on, pause
        if cause := next(filter(None, map(starting, config.processes)), ""):
            # Check whether the masters reject this host, because its agent would then wait forever.
            if time.monotonic() - checked_at > pause:
                _check_access(config)
                checked_at = time.monotonic()
                pause = min(2 * pause, _REJECTION_CHECK_SECONDS_MAX)
            return cause
        if not announced():
            return "the supervisor is starting"
        ready = ready_condition(config)
        # Do not wait for the pod network: its add-on can only be installed once the cluster runs.
        needs_add_on = ready.get("reason") == NO_POD_NETWORK
        return "" if needs_add_on else why_not_ready(ready)

    starting = partial(_why_starting, config)
    if config.master:
        wait("the API server", lambda: starting("server") or why_unavailable(config, "/readyz"))
        say(f"API server is ready on {config.server_url}")
        say(f"kubeconfig is {config.admin_kubeconfig}")
        account = "/api/v1/namespaces/default/serviceaccounts/default"
        wait("the default ServiceAccount", lambda: starting("controllers") or why_unavailable(config, account))
    wait(f"node {config.node_name} to be Ready", node)
    state = "NotReady until an add-on provides the pod network" if needs_add_on else "Ready"
    say(f"node {config.node_name} is {state}")


def _check_access(config: Config) -> None:
    """Raises Refusal if this host's clock or certificates prevent it from connecting to the masters.

    The host's roles go on trying, and so recover when the clock is set.
    """
    if not (why := why_unavailable(config, "/readyz")):
        return
    if problem := master_status.clock_problem(config) or credentials.certificate_problem(config):
        raise problem
    if why == CERTIFICATE_REJECTED:
        raise Refusal(CERTIFICATE_REJECTED, JOIN_AS_MASTER if config.master else JOIN_AGAIN)


def _why_starting(config: Config, role: str) -> str:
    """What a role that does not serve yet is doing; "" if it serves."""
    entry = read_state(config).get("roles", {}).get(role)
    if entry is None:
        return f"{role} has not been started yet"
    if entry.get("ready") and Process.from_json(entry):
        return ""
    return f"{role} is starting: {last_log_line(config.paths.log(role))}"
