"""Reads `deploy.update_config` and `deploy.rollback_config`: how a service's containers are replaced."""

from typing import Final, NamedTuple

from knarr.compose.container import seconds
from knarr.compose.keys import Keys
from knarr.compose.service import Service
from knarr.conventions.rollouts import ROLLBACK_ON_FAILURE
from knarr.kits.objects import Object

_DEADLINE_SECONDS: Final = 600  # Kubernetes' default for progressDeadlineSeconds


class Updates(NamedTuple):
    starts_first: bool  # whether the new container starts before the old one stops
    monitor_seconds: int  # how long a new container must work before it counts as available
    rolls_back: bool

    def annotations(self) -> dict[str, str]:
        return {ROLLBACK_ON_FAILURE: "true"} if self.rolls_back else {}

    def deadline_fields(self, health_seconds: int) -> Object:
        """The fields that set the progress deadline.

        The deadline is extended by the start time that the Compose file allows, so that a slow start is no failure.
        """
        if not self.rolls_back and not self.monitor_seconds:
            return {}
        return {"progressDeadlineSeconds": _DEADLINE_SECONDS + self.monitor_seconds + health_seconds}


def read_updates(service: Service, is_job: bool, starts_first: bool) -> Updates:
    """Read a service's update settings.

    starts_first: the default, used if the file does not set `order`.
    """
    deploy = service.keys.section("deploy")
    update = deploy.section("update_config")
    action = update.get("failure_action", "pause")
    if action not in ("pause", "rollback"):
        update.refuse("failure_action", f"{action} is not supported", "use `pause` or `rollback`")
    updates = Updates(_starts_first(update, starts_first), seconds(update.get("monitor", "0s")), action == "rollback")
    replicas = int(service.keys.get("scale", deploy.get("replicas", 1)))
    _check_parallelism(update, updates, replicas)
    _check_rollback_config(deploy.section("rollback_config"), updates)
    if is_job:
        for key, is_set in (("failure_action", updates.rolls_back), ("monitor", updates.monitor_seconds)):
            if is_set:
                update.refuse(key, "is not supported for a one-off service", "remove it, or set `restart: always`")
        return Updates(starts_first=False, monitor_seconds=0, rolls_back=False)
    if updates.rolls_back and not service.context.target.is_known:
        update.warn("failure_action", "only knarr rolls back; other clusters pause")
    return updates


def _starts_first(section: Keys, default: bool) -> bool:
    order = section.get("order")
    return default if order is None else bool(order == "start-first")


def _check_parallelism(section: Keys, updates: Updates, replicas: int) -> None:
    """Check `parallelism`.

    A rolling update replaces one container at a time, and any other update replaces all at once.
    """
    count = section.get("parallelism")
    if count is None or replicas <= 1:
        return
    at_once = min(count or replicas, replicas)  # 0 means all.
    if updates.starts_first and at_once != 1:
        section.refuse("parallelism", "must be 1 if new containers start first", "use 1, or `order: stop-first`")
    elif not updates.starts_first and at_once != replicas:
        section.warn("parallelism", "has no effect; all containers stop first, unless you set `order: start-first`")


def _check_rollback_config(section: Keys, updates: Updates) -> None:
    """Check `rollback_config`. A rollback is an update like any other, so it cannot have settings of its own."""
    way = "remove it, or give `update_config` the same value"
    if _starts_first(section, updates.starts_first) != updates.starts_first:
        section.refuse("order", "must be the same as for updates", way)
    if (monitor := section.get("monitor")) is not None and seconds(monitor) != updates.monitor_seconds:
        section.refuse("monitor", "must be the same as for updates", way)
    if section.values.get("parallelism") == 1:  # The default. Other values stay unread, and unread keys are refused.
        section.get("parallelism")
    if (action := section.get("failure_action", "pause")) != "pause":
        section.refuse("failure_action", f"{action} is not supported", "use `pause`")
