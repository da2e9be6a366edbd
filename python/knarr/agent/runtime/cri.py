"""A runtime behind a CRI v1 endpoint (containerd, CRI-O): converts values, and provides events.

containerd 1.6 has no GetContainerEvents, so its own event service is used to learn about terminated tasks. If a
runtime has neither, `events()` ends at once, and the caller lists the containers once a second.
"""

import asyncio
import json
import logging
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from dataclasses import asdict, replace
from functools import lru_cache, partial
from typing import Any

from knarr.containerd import full_name
from knarr.containerd.api import events_pb2, task_events_pb2
from knarr.kits.grpc import Service, unix_channel
from knarr.kits.text.image_references import server_url

from ..host import netns, sessions
from ..host.huge_pages import size_name
from ..pods.podspec import POD_UID
from . import (
    CgroupDriver,
    Container,
    ContainerSpec,
    ContainerState,
    ContainerStats,
    ExecResult,
    Filesystem,
    HandlerFeatures,
    Image,
    ImagePullError,
    Limits,
    Namespaces,
    RuntimeCallError,
    RuntimeInfo,
    Sandbox,
    SandboxSpec,
    ignore_not_found,
)
from ._cri import cri_pb2 as pb
from .commands import Commands, Request
from .containerd_pulls import PullProgress
from .cri_commands import CommandFinder
from .cri_exec import ExecClient
from .disk import flush_images
from .grpc import to_runtime_error
from .image_names import digest_name, repository_of
from .pull_watch import Progress, PullStalled, watch_pull

log = logging.getLogger(__name__)

CALL_SECONDS = 120.0
"""The timeout of all calls except pulls and stops, like kubelet's --runtime-request-timeout. Load extends it."""
INFO_SECONDS = 30.0
VISIBLE_CONTAINERS_MAX = 4096
IMAGE_ANNOTATION = "knarr.dev/image"
"""The image's name in the pod's spec, which containerd 1.x does not keep."""

_STATES = {
    pb.CONTAINER_CREATED: ContainerState.CREATED,
    pb.CONTAINER_RUNNING: ContainerState.RUNNING,
    pb.CONTAINER_EXITED: ContainerState.EXITED,
}
_PROPAGATION = {
    "None": pb.PROPAGATION_PRIVATE,
    "HostToContainer": pb.PROPAGATION_HOST_TO_CONTAINER,
    "Bidirectional": pb.PROPAGATION_BIDIRECTIONAL,
}


class CriRuntime:
    """A CRI client for `endpoint` (`unix:///path`). `pod_uids` names the pods to query if a full list is too large."""

    def __init__(self, endpoint: str, pod_uids: Callable[[], Iterable[str]] | None = None) -> None:
        self._pod_uids = pod_uids
        # Use a fixed flow-control window. Otherwise gRPC sends pings after each call to estimate the bandwidth.
        self._channel = unix_channel(endpoint, ("grpc.http2.bdp_probe", 0), ("grpc.http2.lookahead_bytes", 4 << 20))
        self._socket_path = endpoint.removeprefix("unix://")
        self._exec = ExecClient(endpoint)
        self._commands = Commands()
        self._command_finder = CommandFinder(self._channel)
        self._is_visible = lru_cache(VISIBLE_CONTAINERS_MAX)(sessions.is_visible)
        services = pb.DESCRIPTOR.services_by_name
        self._runtime = Service(self._channel, services["RuntimeService"], to_runtime_error, is_patient=True)
        self._images = Service(self._channel, services["ImageService"], to_runtime_error, is_patient=True)
        self._events = Service(self._channel, events_pb2.DESCRIPTOR.services_by_name["Events"], to_runtime_error)
        self._driver: CgroupDriver | None = None

    async def _call(self, method: str, request: Any, timeout_seconds: float | None = CALL_SECONDS) -> Any:
        return await self._runtime.call(method, request, timeout_seconds)

    async def _list(self, method: str, field: str, labels: Mapping[str, str] | None) -> AsyncIterator[Any]:
        """List records. If the response exceeds 16 MiB, list them pod by pod. The annotations of 64 pods can reach
        that size."""

        async def items(selector: Mapping[str, str]) -> Any:
            request = getattr(pb, f"{method}Request")(filter={"label_selector": selector})
            return getattr(await self._call(method, request), field)

        labels = dict(labels or {})
        try:
            for item in await items(labels):
                yield item
        except RuntimeCallError as error:
            if error.code != "ResourceExhausted" or self._pod_uids is None or POD_UID in labels:
                raise
            for uid in self._pod_uids():
                for item in await items(labels | {POD_UID: uid}):
                    yield item

    async def info(self) -> RuntimeInfo:
        version = await self._call("Version", pb.VersionRequest(version="v1"), INFO_SECONDS)
        status = await self._call("Status", pb.StatusRequest(verbose=True), INFO_SECONDS)
        settings = json.loads(status.info.get("config") or "{}")
        handlers = status.runtime_handlers
        conditions = {c.type: c for c in status.status.conditions}
        ready, network = conditions.get("RuntimeReady"), conditions.get("NetworkReady")
        return RuntimeInfo(
            name=version.runtime_name,
            version=version.runtime_version,
            ready=ready is None or ready.status,
            network_ready=network is None or network.status,
            message=" ".join(c.message for c in (ready, network) if c is not None and not c.status),
            cgroup_driver=await self._cgroup_driver(settings),
            recursive_readonly=any(h.name == "" and h.features.recursive_read_only_mounts for h in handlers),
            selinux=bool(settings.get("enableSelinux", True)),  # only containerd has this switch
            strict_groups=status.features.supplemental_groups_policy,
            cdi=bool(settings.get("enableCDI", not _is_containerd_1(version))),
            handler_features={handler.name: _handler_features(handler.features) for handler in handlers},
        )

    async def _cgroup_driver(self, settings: Mapping[str, Any]) -> CgroupDriver:
        """Get the cgroup driver from RuntimeConfig or, before containerd 2.0, from the verbose status."""
        if self._driver is None:
            try:
                config = await self._call("RuntimeConfig", pb.RuntimeConfigRequest(), INFO_SECONDS)
            except RuntimeCallError as error:
                if error.code != "Unimplemented":
                    raise
                config = pb.RuntimeConfigResponse()
            if config.HasField("linux"):
                self._driver = "systemd" if config.linux.cgroup_driver == pb.SYSTEMD else "cgroupfs"
            else:
                self._driver = _configured_driver(settings)
        return self._driver

    # Sandboxes

    async def run_sandbox(self, spec: SandboxSpec) -> str:
        request = pb.RunPodSandboxRequest(config=sandbox_config(spec), runtime_handler=spec.runtime_handler)
        return str((await self._call("RunPodSandbox", request, 240.0)).pod_sandbox_id)

    async def stop_sandbox(self, sandbox_id: str) -> None:
        """Stop a sandbox. If a mount hides its network namespace, remove the namespace's file and retry."""
        request = pb.StopPodSandboxRequest(pod_sandbox_id=sandbox_id)
        try:
            await self._call_ignoring_not_found("StopPodSandbox", request)
        except RuntimeCallError as error:
            if not (path := netns.hidden_file_in(str(error))):
                raise
            log.info("network namespace freed", extra={"path": path})
            await asyncio.to_thread(netns.remove_hidden, path)
            await self._call_ignoring_not_found("StopPodSandbox", request)

    async def remove_sandbox(self, sandbox_id: str) -> None:
        await self._call_ignoring_not_found("RemovePodSandbox", pb.RemovePodSandboxRequest(pod_sandbox_id=sandbox_id))

    async def sandbox(self, sandbox_id: str) -> Sandbox:
        s = (await self._call("PodSandboxStatus", pb.PodSandboxStatusRequest(pod_sandbox_id=sandbox_id))).status
        ips = tuple(ip for ip in (s.network.ip, *(a.ip for a in s.network.additional_ips)) if ip)
        return _sandbox_from_cri(s, ips)

    async def sandboxes(self, labels: Mapping[str, str] | None = None) -> Sequence[Sandbox]:
        return [_sandbox_from_cri(s, ()) async for s in self._list("ListPodSandbox", "items", labels)]

    # Containers

    async def create_container(self, sandbox_id: str, spec: ContainerSpec, sandbox: SandboxSpec) -> str:
        request = pb.CreateContainerRequest(
            pod_sandbox_id=sandbox_id, config=container_config(spec), sandbox_config=sandbox_config(sandbox)
        )
        return str((await self._call("CreateContainer", request)).container_id)

    async def start_container(self, container_id: str) -> None:
        await self._call("StartContainer", pb.StartContainerRequest(container_id=container_id))

    async def update_container(self, container_id: str, limits: Limits) -> None:
        request = pb.UpdateContainerResourcesRequest(container_id=container_id, linux=_linux_resources(limits))
        await self._call("UpdateContainerResources", request)

    async def stop_container(self, container_id: str, grace_seconds: int) -> None:
        request = pb.StopContainerRequest(container_id=container_id, timeout=grace_seconds)
        await self._call_ignoring_not_found("StopContainer", request, grace_seconds + CALL_SECONDS)

    async def remove_container(self, container_id: str) -> None:
        await self._call_ignoring_not_found("RemoveContainer", pb.RemoveContainerRequest(container_id=container_id))

    async def container(self, container_id: str) -> Container:
        s = (await self._call("ContainerStatus", pb.ContainerStatusRequest(container_id=container_id))).status
        user = None
        if s.HasField("user") and s.user.HasField("linux"):
            user = (s.user.linux.uid, s.user.linux.gid, tuple(s.user.linux.supplemental_groups))
        requested = s.annotations.get(IMAGE_ANNOTATION)
        container = _container_from_cri(
            s,
            sandbox_id="",
            image=s.image.user_specified_image or (full_name(requested) if requested else s.image.image),
            started_at=s.started_at,
            finished_at=s.finished_at,
            exit_code=s.exit_code,
            reason=s.reason,
            message=s.message,
            log_path=s.log_path,
            user=user,
        )
        if requested and _may_be_other_name(s.image_ref, requested) and (image := await self.image(s.image_ref)):
            return replace(container, image_ref=digest_name(image, requested))
        return container

    async def containers(self, labels: Mapping[str, str] | None = None) -> Sequence[Container]:
        listed = self._list("ListContainers", "containers", labels)
        return [_container_from_cri(c, sandbox_id=c.pod_sandbox_id, image=c.image.image) async for c in listed]

    async def exec_sync(self, container_id: str, command: Sequence[str], timeout_seconds: int) -> ExecResult:
        request = pb.ExecSyncRequest(container_id=container_id, cmd=command)
        if not await asyncio.to_thread(self._is_visible, container_id):  # Only the runtime can end this command.
            request.timeout = timeout_seconds
            return await self._exec.run(request, timeout_seconds + CALL_SECONDS if timeout_seconds else None)

        def make_request() -> Request:
            return Request(self._exec.run(request, None), self._command_finder.watch(container_id))

        return await self._commands.run(container_id, timeout_seconds, make_request)

    async def exec_url(
        self, container_id: str, command: Sequence[str], *, tty: bool, stdin: bool, stdout: bool, stderr: bool
    ) -> str:
        request = pb.ExecRequest(
            container_id=container_id, cmd=command, tty=tty, stdin=stdin, stdout=stdout, stderr=stderr
        )
        return str((await self._call("Exec", request)).url)

    async def attach_url(self, container_id: str, *, tty: bool, stdin: bool, stdout: bool, stderr: bool) -> str:
        request = pb.AttachRequest(container_id=container_id, tty=tty, stdin=stdin, stdout=stdout, stderr=stderr)
        return str((await self._call("Attach", request)).url)

    async def port_forward_url(self, sandbox_id: str, ports: Sequence[int]) -> str:
        request = pb.PortForwardRequest(pod_sandbox_id=sandbox_id, port=ports)
        return str((await self._call("PortForward", request)).url)

    async def reopen_log(self, container_id: str) -> None:
        await self._call("ReopenContainerLog", pb.ReopenContainerLogRequest(container_id=container_id))

    async def stats(self) -> Sequence[ContainerStats]:
        return [
            ContainerStats(
                id=s.attributes.id,
                at=s.cpu.timestamp,
                cpu_ns=s.cpu.usage_core_nano_seconds.value,
                working_set=s.memory.working_set_bytes.value,
                rss=s.memory.rss_bytes.value,
                writable=s.writable_layer.used_bytes.value,
                writable_inodes=s.writable_layer.inodes_used.value,
                nano_cores=s.cpu.usage_nano_cores.value,
            )
            async for s in self._list("ListContainerStats", "stats", None)
        ]

    async def probe_tcp(self, host: str, port: int, timeout_seconds: float) -> bool | None:
        return None

    # Images

    async def image(self, reference: str) -> Image | None:
        request = pb.ImageStatusRequest(image=pb.ImageSpec(image=reference))
        answer = await self._images.call("ImageStatus", request, CALL_SECONDS)
        return _image_from_cri(answer.image) if answer.HasField("image") and answer.image.id else None

    async def images(self) -> Sequence[Image]:
        answer = await self._images.call("ListImages", pb.ListImagesRequest(), CALL_SECONDS)
        return [_image_from_cri(i) for i in answer.images]

    async def pull_image(self, reference: str, auth: Mapping[str, str] | None, sandbox: SandboxSpec) -> str:
        # Bind the login to its registry. Otherwise containerd sends it to any mirror or redirect target that asks.
        if auth:
            auth = {"server_address": server_url(full_name(reference).partition("/")[0]), **auth}
        request = pb.PullImageRequest(
            image=pb.ImageSpec(image=reference),
            auth=pb.AuthConfig(**auth) if auth else None,
            sandbox_config=sandbox_config(sandbox),
        )
        try:
            before = await self.image(reference)
            progress = partial(self._read_progress, PullProgress(self._channel, reference))
            response = await watch_pull(self._images.call("PullImage", request), progress, self._socket_path)
            pulled = str(response.image_ref)
            if before is None or pulled not in (before.id, *before.digests):
                await self.flush_images()
            return pulled
        except PullStalled:
            raise
        except RuntimeCallError as error:
            raise ImagePullError(str(error)) from None

    async def _read_progress(self, pull: PullProgress) -> Progress:
        filesystem = await self.image_filesystem()
        return await pull.read(filesystem.mountpoint if filesystem is not None else "")

    async def flush_images(self) -> None:
        """Sync the runtime's unpacked images to disk, so that they survive a power cut."""
        if (filesystem := await self.image_filesystem()) is not None:
            await asyncio.to_thread(flush_images, filesystem.mountpoint)

    async def remove_image(self, reference: str) -> None:
        request = pb.RemoveImageRequest(image=pb.ImageSpec(image=reference))
        await self._images.call("RemoveImage", request, CALL_SECONDS)

    async def image_filesystem(self) -> Filesystem | None:
        answer = await self._images.call("ImageFsInfo", pb.ImageFsInfoRequest(), CALL_SECONDS)
        for fs in answer.image_filesystems:
            return Filesystem(fs.fs_id.mountpoint, fs.used_bytes.value, fs.inodes_used.value)
        return None

    # Events

    async def events(self) -> AsyncIterator[str]:
        """Yield the ids of exited containers. Prefers containerd's own event service, because containerd 1.6 and
        earlier have no CRI events."""
        filters = ['topic=="/tasks/exit",namespace==k8s.io', 'topic=="/tasks/oom",namespace==k8s.io']
        request = events_pb2.SubscribeRequest(filters=filters)
        try:
            async for envelope in self._events.stream("Subscribe", request):
                ended = task_events_pb2.TaskExit.FromString(envelope.event.value)
                # The exit of an exec, such as a probe, has its own id and is ignored.
                if ended.id in ("", ended.container_id):
                    yield ended.container_id
            return
        except RuntimeCallError as error:
            if error.code != "Unimplemented":
                raise
        try:
            async for event in self._runtime.stream("GetContainerEvents", pb.GetEventsRequest()):
                if event.container_event_type == pb.CONTAINER_STOPPED_EVENT:
                    yield event.container_id
        except RuntimeCallError as error:
            if error.code != "Unimplemented":
                raise

    async def close(self) -> None:
        await self._commands.close()
        self._command_finder.close()
        await self._exec.close()
        await self._channel.close()

    async def _call_ignoring_not_found(self, method: str, request: Any, timeout_seconds: float = CALL_SECONDS) -> None:
        with ignore_not_found():
            await self._call(method, request, timeout_seconds)


def _may_be_other_name(image_ref: str, requested: str) -> bool:
    """Whether the runtime's name for an image differs in repository or digest from the name that the pod requested."""
    if "@" not in image_ref:
        return False
    wanted_digest = requested.partition("@")[2]
    return repository_of(image_ref) != repository_of(requested) or not image_ref.endswith(wanted_digest)


def _is_containerd_1(version: Any) -> bool:
    return bool(version.runtime_name == "containerd" and version.runtime_version.lstrip("v").startswith("1."))


def _handler_features(features: Any) -> HandlerFeatures:
    return HandlerFeatures(
        recursive_readonly=features.recursive_read_only_mounts, user_namespaces=features.user_namespaces
    )


def _configured_driver(config: Mapping[str, Any]) -> CgroupDriver:
    """The driver of the default runtime in the configuration of containerd 1.x's CRI plugin."""
    section = config.get("containerd") or {}
    default = (section.get("runtimes") or {}).get(section.get("defaultRuntimeName")) or {}
    options = {name.lower(): value for name, value in (default.get("options") or {}).items()}
    return "systemd" if options.get("systemdcgroup") or config.get("systemdCgroup") else "cgroupfs"


def _sandbox_from_cri(s: Any, ips: tuple[str, ...]) -> Sandbox:
    return Sandbox(
        id=s.id,
        name=s.metadata.name,
        namespace=s.metadata.namespace,
        uid=s.metadata.uid,
        attempt=s.metadata.attempt,
        ready=s.state == pb.SANDBOX_READY,
        created_at=s.created_at,
        ips=ips,
        runtime_handler=s.runtime_handler,
        labels=dict(s.labels),
        annotations=dict(s.annotations),
    )


def _container_from_cri(c: Any, **details: Any) -> Container:
    return Container(
        id=c.id,
        name=c.metadata.name,
        attempt=c.metadata.attempt,
        state=_STATES.get(c.state, ContainerState.UNKNOWN),
        created_at=c.created_at,
        image_ref=c.image_ref,
        labels=dict(c.labels),
        annotations={name: value for name, value in c.annotations.items() if name != IMAGE_ANNOTATION},
        **details,
    )


def _image_from_cri(i: Any) -> Image:
    return Image(
        id=i.id,
        tags=tuple(i.repo_tags),
        digests=tuple(i.repo_digests),
        size=i.size,
        uid=i.uid.value if i.HasField("uid") else None,
        username=i.username,
        pinned=i.pinned,
    )


def _id_mappings(ids: range | None) -> list[Any]:
    return [pb.IDMapping(host_id=ids.start, container_id=0, length=len(ids))] if ids else []


def _namespace_option(n: Namespaces) -> Any:
    ids = _id_mappings(n.host_ids)
    node, pod, own = pb.NODE, pb.POD, pb.CONTAINER
    return pb.NamespaceOption(
        network=node if n.host_network else pod,
        pid=node if n.host_pid else pod if n.share_process else pb.TARGET if n.target else own,
        ipc=node if n.host_ipc else pod,
        target_id=n.target,
        userns_options=pb.UserNamespace(mode=pod, uids=ids, gids=ids) if ids else None,
    )


def _security_profile(profile: str) -> Any:
    kind, _, reference = profile.partition(":")
    return pb.SecurityProfile(profile_type=kind, localhost_ref=reference)


def _int64(value: int | None) -> Any:
    return None if value is None else pb.Int64Value(value=value)


def _common_security(spec: SandboxSpec | ContainerSpec) -> dict[str, Any]:
    """Return the fields that the security contexts of sandboxes and containers have in common."""
    security = spec.security
    return {
        "namespace_options": _namespace_option(spec.namespaces),
        "run_as_user": _int64(security.user),
        "run_as_group": _int64(security.group),
        "supplemental_groups": security.supplemental_groups,
        "supplemental_groups_policy": pb.Strict if security.supplemental_groups_strict else pb.Merge,
        "privileged": security.privileged,
        "seccomp": _security_profile(security.seccomp),
        "selinux_options": pb.SELinuxOption(**asdict(security.selinux)) if security.selinux else None,
    }


def _linux_resources(limits: Limits) -> Any:
    return pb.LinuxContainerResources(
        cpu_period=limits.cpu_period,
        cpu_quota=limits.cpu_quota,
        cpu_shares=limits.cpu_shares,
        memory_limit_in_bytes=limits.memory,
        oom_score_adj=limits.oom_score_adj,
        unified=dict(limits.unified),
        hugepage_limits=[
            pb.HugepageLimit(page_size=size_name(size), limit=limit) for size, limit in limits.huge_pages.items()
        ],
    )


def sandbox_config(spec: SandboxSpec) -> Any:
    return pb.PodSandboxConfig(
        metadata=pb.PodSandboxMetadata(name=spec.name, uid=spec.uid, namespace=spec.namespace, attempt=spec.attempt),
        hostname=spec.hostname,
        log_directory=spec.log_directory,
        dns_config=pb.DNSConfig(servers=spec.dns_servers, searches=spec.dns_searches, options=spec.dns_options),
        port_mappings=[pb.PortMapping(**asdict(port)) for port in spec.ports],
        labels=dict(spec.labels),
        annotations=dict(spec.annotations),
        linux=pb.LinuxPodSandboxConfig(
            cgroup_parent=spec.cgroup_parent,
            security_context=pb.LinuxSandboxSecurityContext(**_common_security(spec)),
            sysctls=dict(spec.sysctls),
            overhead=_linux_resources(spec.overhead),
            resources=_linux_resources(spec.limits),
        ),
    )


def container_config(spec: ContainerSpec) -> Any:
    security, ids = spec.security, _id_mappings(spec.namespaces.host_ids)
    # List CDI devices in an annotation too, because the first releases of containerd 1.7 read only that. Later releases
    # ignore the duplicates.
    cdi = {"cdi.k8s.io/knarr_devices": ",".join(spec.cdi_devices)} if spec.cdi_devices else {}
    return pb.ContainerConfig(
        metadata=pb.ContainerMetadata(name=spec.name, attempt=spec.attempt),
        image=pb.ImageSpec(image=spec.image, user_specified_image=spec.image_name),
        command=spec.command,
        args=spec.args,
        working_dir=spec.working_dir,
        # Pass dicts to save memory: each KeyValue object would take 1 KB.
        envs=({"key": k, "value": v.encode(errors="surrogateescape")} for k, v in spec.env),
        mounts=[
            pb.Mount(
                container_path=m.container_path,
                host_path=m.host_path,
                readonly=m.readonly,
                propagation=_PROPAGATION[m.propagation],
                recursive_read_only=m.recursive_readonly,
                selinux_relabel=m.selinux_relabel,
                uidMappings=ids if m.idmapped else (),
                gidMappings=ids if m.idmapped else (),
            )
            for m in spec.mounts
        ],
        devices=[pb.Device(**asdict(device)) for device in spec.all_devices],
        CDI_devices=[pb.CDIDevice(name=name) for name in spec.cdi_devices],
        labels=dict(spec.labels),
        annotations={**spec.annotations, **cdi, IMAGE_ANNOTATION: spec.image_name},
        log_path=spec.log_path,
        stdin=spec.stdin,
        stdin_once=spec.stdin_once,
        tty=spec.tty,
        linux=pb.LinuxContainerConfig(
            resources=_linux_resources(spec.limits),
            security_context=pb.LinuxContainerSecurityContext(
                capabilities=pb.Capability(
                    add_capabilities=security.add_capabilities, drop_capabilities=security.drop_capabilities
                ),
                run_as_username=security.username,
                readonly_rootfs=security.readonly_rootfs,
                no_new_privs=security.no_new_privs,
                masked_paths=security.masked_paths,
                readonly_paths=security.readonly_paths,
                apparmor=_security_profile(security.apparmor) if security.apparmor else None,
                **_common_security(spec),
            ),
        ),
    )
