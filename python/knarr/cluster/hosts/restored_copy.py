"""Separates a restored copy of a cluster from the original.

The copy starts with the original's keys, settings and objects.
"""

import dataclasses
import json
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from knarr.apiserver.local import Local
from knarr.cluster import identity
from knarr.cluster.config import DEFAULTS, Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import synced
from knarr.cluster.settings.host_config import FOLLOWED
from knarr.cluster.waiting import Say
from knarr.errors import NotFound
from knarr.ingress.settings import IngressSettings
from knarr.settings.parsing import NEVER
from knarr.settings.setting import describe_value, flag_of

# A copy resets these settings. Otherwise it would take the original's addresses, send its own clients to the original,
# or mix its logs with the original's.
ORIGINALS_FIELDS: Final = ("api_address", "load_balancer_pool", "control_plane_endpoint", "logs_store", "logs_forward")
# A snapshot lacks these settings, but the original's configuration file has them. A copy resets them too, or it would
# write to the original's bucket, report to the original's receivers, and keep the original's heartbeat alive.
FILE_FIELDS: Final = ("snapshot_dir", "notify_url", "notify_command", "heartbeat_url")
# These objects name the original's masters. The copy's own master writes them anew.
MASTER_LISTS: Final = (
    ("", "endpoints", "default", "kubernetes"),
    ("discovery.k8s.io", "endpointslices", "default", "kubernetes"),
    ("", "configmaps", "kube-system", "knarr-volume-backups"),
)


def settings_of_copy(config: Config, saved: Mapping[str, Any], given: Mapping[str, Any], say: Say) -> Config:
    """The settings of a copy, with a new id. saved: the original's settings. given: the flags and the file."""
    values: dict[str, Any] = {
        name: DEFAULTS[name]
        for name in ORIGINALS_FIELDS
        if saved.get(name) and describe_value(saved[name]) == describe_value(getattr(config, name))
    }
    for name in values:
        say(f"the copy does not use the original's {flag_of(name)}")
    for name in (each for each in FILE_FIELDS if each in config.file_fields and getattr(config, each)):
        values[name] = DEFAULTS[name]
        say(f"the copy does not use the {flag_of(name)[2:]} in its configuration file until you change that value")
    values["volume_backup_schedule_cron"] = NEVER
    say("the copy makes no backups of volumes; give it a --volume-backup-dir and a --volume-backup-schedule-cron")
    # The configuration file may be the original's. So for each setting that was reset above, ignore the file's value
    # until that value is edited. Synced settings work that way already; the other settings are marked as overridden.
    overridden = [name for name in values if name in config.file_fields and name not in FOLLOWED]
    values["file_fields"] = tuple(name for name in config.file_fields if name not in overridden)
    values["overridden"] = (*config.overridden, *(f"{name}={json.dumps(given[name])}" for name in overridden))
    return synced.mark_changed(dataclasses.replace(config, cluster_id=identity.new_copy_id(), **values), FOLLOWED)


def separate_objects(objects: Local, say: Say) -> None:
    """Separate the copy's objects from the original cluster. Raises StatusError.

    Deletes the Nodes, so that `exec` and routes do not lead to the original's pods. Switches ACME off, because the
    copy's challenges would reach the original and fail. Those failures count against the original's account.
    """
    for node in objects.list("", "v1", "nodes"):
        name, no_finalizers = node["metadata"]["name"], {"metadata": {"finalizers": None}}
        if node["metadata"].get("finalizers"):
            merge = "application/merge-patch+json"
            objects.request("patch", "", "v1", "nodes", "", name, body=no_finalizers, content_type=merge)
        with suppress(NotFound):  # A terminating Node disappears as soon as its finalizers are removed.
            objects.request("delete", "", "v1", "nodes", "", name)
    for group, resource, namespace, name in MASTER_LISTS:
        with suppress(NotFound):
            objects.request("delete", group, "v1", resource, namespace, name)
    stored = objects.get(IngressSettings().to_config_map())
    with suppress(Refusal):  # ACME does not run with damaged settings.
        if stored and (settings := IngressSettings.parse(stored)).acme_email:
            objects.update(stored | {"data": dataclasses.replace(settings, acme_email="").to_config_map()["data"]})
            say("the copy orders no certificates; `knarr ingress enable --acme-email ADDRESS` changes that")
