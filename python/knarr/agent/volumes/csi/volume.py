"""One CSI volume of one pod: a PersistentVolume, or an inline volume that lives as long as the pod.

Source: pkg/volume/csi/{csi_mounter,csi_block,csi_attacher}.go.
"""

import json
import math
import time
from base64 import b64decode, urlsafe_b64decode
from collections.abc import Mapping
from typing import Any

from knarr.client import ApiError, NotFound
from knarr.client.resources import CSI_DRIVERS, SECRETS
from knarr.conventions.csi_names import digest
from knarr.kits.system.presence import exists

from ...host import mounts
from ...pods.observed import timestamp
from ..base import Budget, Context, Volume
from ..errors import VolumeError
from ..ownership import apply_fs_group_once
from . import records, statistics
from .expansion import Expansion
from .records import Record

REFRESH_SECONDS = 60.0
"""How often a volume is republished (if its driver requires that) and its claim is polled for a new size. Nodes may
not watch claims."""
TOKEN_SECONDS = 3600
_PREFIX = "csi.storage.k8s.io/"
_MODES = {"ReadOnlyMany": "MULTI_NODE_READER_ONLY", "ReadWriteMany": "MULTI_NODE_MULTI_WRITER"}
_SINGLE_NODE_MODES = {"ReadWriteOnce": "SINGLE_NODE_MULTI_WRITER", "ReadWriteOncePod": "SINGLE_NODE_SINGLE_WRITER"}


class CsiVolume(Volume):
    """A CSI volume. `name` and `spec` are the PersistentVolume's. `claim` is the claim's name, or "" if inline."""

    def __init__(self, name: str, spec: Mapping[str, Any], claim: str, read_only: bool, context: Context) -> None:
        if context.csi is None:
            raise VolumeError("no volume plugin matched: csi")
        self._manager, self._context = context.csi, context
        self._name, self._spec, self._source, self._claim = name, spec, spec["csi"], claim
        self._uid = context.pod["metadata"]["uid"]
        self.is_block = spec.get("volumeMode") == "Block"
        self.path = records.target_path(self._manager.root, self._uid, name, self.is_block)
        self.read_only, self.managed = read_only, False
        self._expansion = Expansion(self._manager, claim, name, read_only, context)
        self._driver_spec: Mapping[str, Any] = {}
        self._capabilities: frozenset[str] = frozenset()
        self._record: Record | None = None
        self._prepared = self._in_use = False
        self._refresh_at = math.inf

    @classmethod
    def inline(cls, name: str, source: Mapping[str, Any], context: Context) -> CsiVolume:
        metadata = context.pod["metadata"]
        filled = {**source, "volumeHandle": f"csi-{digest(metadata['uid'], name)}"}
        if secret := source.get("nodePublishSecretRef"):
            filled["nodePublishSecretRef"] = {**secret, "namespace": metadata["namespace"]}
        return cls(name, {"csi": filled, "accessModes": ["ReadWriteOnce"]}, "", bool(source.get("readOnly")), context)

    async def fetch(self, budget: Budget) -> None:
        try:
            if self._record is None or self._driver_spec.get("requiresRepublish"):
                await self._publish()
            if self._claim and "EXPAND_VOLUME" in self._capabilities:
                await self._expansion.run(self._expand)
        except ApiError as error:
            raise VolumeError(str(error)) from None
        if self._driver_spec.get("requiresRepublish") or (self._claim and "EXPAND_VOLUME" in self._capabilities):
            self._refresh_at = time.time() + REFRESH_SECONDS

    def setup(self) -> None:
        if self._prepared or self.is_block:
            return
        if self._applies_fs_group():
            apply_fs_group_once(self.path, self._context, is_shared=self._in_use)
        self.managed = not self.read_only and exists(self.path) and mounts.has_selinux_labels(self.path)
        self._prepared = True

    def renew_at(self) -> float:
        return self._refresh_at

    async def statistics(self) -> dict[str, int]:
        """The fields of the stats summary; empty if the driver has none."""
        driver = self._manager.registered(self._source["driver"])
        if driver is None or self._record is None or "GET_VOLUME_STATS" not in self._capabilities:
            return {}
        return await statistics.measure(driver, self._record)

    async def _publish(self) -> None:
        manager, name, handle = self._manager, self._source["driver"], self._source["volumeHandle"]
        driver = await manager.driver(name)
        self._driver_spec = await self._read_driver_spec(name)
        self._capabilities = await driver.capabilities()
        staging = records.staging_path(manager.root, name, handle, self._name, self.is_block) if self._claim else None
        attached = bool(self._claim) and self._driver_spec.get("attachRequired") is not False
        record = self._record or Record(self._uid, self._name, name, handle, self.path, staging, attached)
        common = {
            "volume_id": handle,
            "publish_context": await self._wait_for_attachment(record) if record.attached else {},
            "staging_target_path": self._staging_path(record),
            "volume_capability": self._volume_capability(),
        }
        attributes = self._source.get("volumeAttributes") or {}
        stage = None
        if common["staging_target_path"] and self._record is None:
            stage = {**common, "secrets": await self._read_secret("nodeStageSecretRef"), "volume_context": attributes}
        publish: dict[str, Any] = {
            **common,
            "target_path": str(self.path),
            "readonly": self.read_only,
            "secrets": await self._read_secret("nodePublishSecretRef"),
            "volume_context": {**attributes, **self._pod_info()},
        }
        token_field = "secrets" if self._driver_spec.get("serviceAccountTokenInSecrets") else "volume_context"
        publish[token_field] |= await self._token_attributes()
        await manager.publish(record, driver, stage, publish)
        self._record, self._in_use = record, bool(self._claim) and self._context.is_in_use(self._claim)

    async def _wait_for_attachment(self, record: Record) -> dict[str, str]:
        try:
            return await self._manager.wait_for_attachment(record)
        except VolumeError:
            if self._driver_spec.get("nodeAllocatableUpdatePeriodSeconds"):
                await self._manager.check_attach_limit(record)
            raise

    async def _expand(self, size_bytes: int) -> None:
        assert self._record is not None
        driver = await self._manager.driver(self._record.driver)
        request = {
            "volume_id": self._record.handle,
            "volume_path": str(self.path),
            "staging_target_path": self._staging_path(self._record),
            "capacity_range": {"required_bytes": size_bytes},
            "volume_capability": self._volume_capability(),
            "secrets": await self._read_secret("nodeExpandSecretRef"),
        }
        await self._manager.exclusively(self._record, lambda: driver.call("NodeExpandVolume", **request))

    async def _read_driver_spec(self, name: str) -> Mapping[str, Any]:
        """The spec of the CSIDriver object, which is optional for persistent volumes."""
        try:
            settings: Mapping[str, Any] = (await self._manager.client.get(CSI_DRIVERS, name))["spec"]
        except NotFound:
            settings = {}
        mode, modes = "Persistent" if self._claim else "Ephemeral", settings.get("volumeLifecycleModes")
        if mode not in (modes or ["Persistent"]):
            why = f"only supports {json.dumps(modes)}" if modes else "no CSIDriver object"
            raise VolumeError(f'volume mode "{mode}" not supported by driver {name} ({why})')
        return settings

    def _staging_path(self, record: Record) -> str:
        return str(record.staging) if record.staging and "STAGE_UNSTAGE_VOLUME" in self._capabilities else ""

    def _volume_capability(self) -> dict[str, Any]:
        modes = _MODES | (_SINGLE_NODE_MODES if "SINGLE_NODE_MULTI_WRITER" in self._capabilities else {})
        access = {"access_mode": {"mode": modes.get(self._spec["accessModes"][0], "SINGLE_NODE_WRITER")}}
        if self.is_block:
            return {**access, "block": {}}
        mount = {"fs_type": self._source.get("fsType") or "", "mount_flags": self._spec.get("mountOptions") or []}
        if "VOLUME_MOUNT_GROUP" in self._capabilities and self._context.fs_group is not None:
            mount["volume_mount_group"] = str(self._context.fs_group)
        return {**access, "mount": mount}

    def _applies_fs_group(self) -> bool:
        """Whether the agent must apply the pod's fsGroup to the files."""
        policy = self._driver_spec.get("fsGroupPolicy")
        if self._context.fs_group is None or self.read_only or policy == "None":
            return False
        exclusive = bool(self._source.get("fsType") and _SINGLE_NODE_MODES.keys() & self._spec["accessModes"])
        return "VOLUME_MOUNT_GROUP" not in self._capabilities and (policy == "File" or exclusive)

    async def _read_secret(self, field: str) -> dict[str, str]:
        if not (reference := self._source.get(field)):
            return {}
        if not (reference.get("namespace") and reference.get("name")):  # the server does not check nodeStageSecretRef
            raise VolumeError(f"{field} must have a namespace and a name")
        where = f"{field} {reference['namespace']}/{reference['name']}"
        try:
            secret = await self._manager.client.get(SECRETS, reference["name"], reference["namespace"])
            return {key: b64decode(value).decode() for key, value in (secret.get("data") or {}).items()}
        except ApiError as error:
            raise VolumeError(f"fetching {where} failed: {error}") from None
        except UnicodeDecodeError:
            raise VolumeError(f"{where} has a value that is not valid UTF-8") from None

    def _pod_info(self) -> dict[str, str]:
        if not self._driver_spec.get("podInfoOnMount"):
            return {}
        pod = self._context.pod
        return {
            **{f"{_PREFIX}pod.{key}": pod["metadata"][key] for key in ("name", "namespace", "uid")},
            f"{_PREFIX}serviceAccount.name": pod["spec"].get("serviceAccountName") or "",
            f"{_PREFIX}ephemeral": "false" if self._claim else "true",
        }

    async def _token_attributes(self) -> dict[str, str]:
        tokens = {}
        for request in self._driver_spec.get("tokenRequests") or ():
            audience = request.get("audience") or ""
            token = await self._context.token(audience, request.get("expirationSeconds") or TOKEN_SECONDS)
            claims = json.loads(urlsafe_b64decode(token.value.split(".")[1] + "=="))
            expires = timestamp(claims["exp"] * 10**9)
            tokens[audience] = {"token": token.value, "expirationTimestamp": expires}
        return {f"{_PREFIX}serviceAccount.tokens": json.dumps(tokens)} if tokens else {}
