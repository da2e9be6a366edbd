"""The data that the volume sections of `knarr status` share, so that one run reads each list only once."""

import time
from contextlib import suppress
from functools import cached_property
from typing import Final

from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.client.pages import list_items
from knarr.client.protocol import Resource
from knarr.client.resources import CONFIG_MAPS, NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from knarr.cluster.api.admin_client import SECONDS_MAX, send_to_master
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.conventions.faults import Finding
from knarr.conventions.volume_reports import unconfirmed_volumes
from knarr.kits.objects import Object, annotations_of, name_of
from knarr.volumes.conventions import tasks as volume_tasks
from knarr.volumes.master import objects
lazy from knarr.diagnosis.volume_faults import find_volume_faults

_METADATA: Final = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io,application/json"


class VolumeSurvey:
    """Volumes, Nodes and volume faults, each read on first use. Each property raises ApiError or Refusal."""

    def __init__(self, config: Config) -> None:
        self._config = config

    @cached_property
    def volumes(self) -> list[Object]:
        return self._list(PERSISTENT_VOLUMES.path())

    @cached_property
    def nodes(self) -> list[Object]:
        """The Nodes. If the cluster has no volumes, only the Nodes' metadata is fetched."""
        return self._list(NODES.path(), accept="application/json" if self.volumes else _METADATA)

    @cached_property
    def findings(self) -> list[Finding]:
        """What the detectors of `knarr why` find."""
        lists: dict[Resource, list[Object]] = {
            PERSISTENT_VOLUMES: self.volumes,
            PERSISTENT_VOLUME_CLAIMS: self._list(PERSISTENT_VOLUME_CLAIMS.path()),
            CONFIG_MAPS: self._list(CONFIG_MAPS.path(volume_tasks.NAMESPACE), labels=volume_tasks.LABEL),
        }
        if not any(lists.values()) and not any(unconfirmed_volumes("", annotations_of(each)) for each in self.nodes):
            return []
        lists[NODES] = self.nodes
        found = send_to_master(
            self._config, lambda http: find_volume_faults(http, lists, time.time()), seconds=SECONDS_MAX
        )
        if found.unchecked:
            raise Refusal("; ".join(found.unchecked), "try again")
        return found.findings

    def has_volumes(self, node: str) -> bool:
        """Whether a claim has its data on this node. False if that cannot be read."""
        with suppress(ApiError, Refusal):
            hosts = {objects.host_of(each) for each in self.volumes if objects.claim_of(each)}
            return any(name_of(each) == node and objects.host_name(each) in hosts for each in self.nodes)
        return False

    def _list(self, path: str, labels: str = "", accept: str = "application/json") -> list[Object]:
        async def read(http: HttpClient) -> list[Object]:
            return [each async for each in list_items(http, path, {"labelSelector": labels}, accept=accept)]

        return send_to_master(self._config, read, seconds=SECONDS_MAX)
