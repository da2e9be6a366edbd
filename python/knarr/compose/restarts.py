"""Decides whether a service is a Deployment or a Job, from its restart policy and from what waits for it."""

from typing import Final, NamedTuple

from knarr.compose.service import Service
from knarr.kits.objects import Object

STARTED: Final = "service_started"
HEALTHY: Final = "service_healthy"
COMPLETED: Final = "service_completed_successfully"
_UNLIMITED: Final = 2**31 - 1
_SWARM_POLICIES: Final = {"none": "no", "any": "always", "on-failure": "on-failure"}


class Restarts(NamedTuple):
    is_job: bool
    is_stated: bool  # whether the file has a policy
    retries_max: int | None = None  # the most retries of a Job; None for no limit
    serves: bool = False  # whether a Job is a server rather than a task

    def job_fields(self) -> Object:
        return {"backoffLimit": _UNLIMITED if self.retries_max is None else self.retries_max}

    def pod_fields(self) -> Object:
        """The pod's restart policy. With `Never`, a Job counts its attempts exactly, and keeps the log of each."""
        return {"restartPolicy": "OnFailure" if self.retries_max is None else "Never"} if self.is_job else {}


def read_restarts(service: Service, awaited: set[str], serves: bool, is_public: bool) -> Restarts:
    """Read a service's restart policy.

    awaited: the `depends_on` conditions that other services require of this service.
    serves: whether the service has ports or a health check. is_public: whether it has a published port or a host name.
    """
    keys = service.keys
    policy, _, count = str(keys.get("restart", "")).partition(":")
    section = keys.section("deploy").section("restart_policy")
    if section.values:
        policy = _SWARM_POLICIES.get(condition := section.get("condition", "any"), condition)
        count = str(section.get("max_attempts", ""))
        for key in ("delay", "window"):
            if section.get(key):
                section.warn(key, "has no effect; the pause starts at 10 seconds and doubles")
    if policy not in ("", "no", "always", "unless-stopped", "on-failure") or not (count or "0").isdecimal():
        keys.refuse("restart", f"{policy}:{count}".rstrip(":") + " is unknown", 'use "no", always or on-failure')
        return Restarts(is_job=False, is_stated=True)
    is_server = COMPLETED not in awaited and (serves or HEALTHY in awaited)
    if policy == "no" or (not policy and COMPLETED in awaited):
        return Restarts(is_job=True, is_stated=True, retries_max=0, serves=is_server)
    # A retry limit normally makes the service a Job. A public server stays a Deployment, because a Job must stop before
    # its successor starts, and that would cause downtime.
    if policy == "on-failure" and int(count or 0) and is_public and is_server:
        keys.warn("restart", "a service with a public address is restarted without a limit, as with `always`")
    elif policy == "on-failure" and (int(count or 0) or not serves):
        return Restarts(is_job=True, is_stated=True, retries_max=int(count or 0) or None, serves=is_server)
    if COMPLETED in awaited:
        if policy != "on-failure":
            keys.warn("restart", "another service waits for this one to complete, so it restarts only after a failure")
        return Restarts(is_job=True, is_stated=True)
    if not policy and not serves and not awaited:
        keys.warn("", 'restarts whenever it ends. Add `restart: always` to confirm that, or `restart: "no"`')
    return Restarts(is_job=False, is_stated=bool(policy))
