"""Checks whether pods can start. Covers runc and its shim, the runtime's files, and the agent's last trial pod."""

import shutil
from collections.abc import Iterator

from knarr.agent import AgentConfig, AgentError
from knarr.agent.host.paths import START_CHECK_RECORD
from knarr.agent.host.programs import RUNC_PROGRAMS, require_working_program
from knarr.checks.host import Host
from knarr.checks.programs import check_requirement
from knarr.checks.result import Result, error, ok, warning
from knarr.cluster.config import Config
from knarr.cluster.supervision.processes import role_process
lazy from knarr.agent.daemons import drop_ins
lazy from knarr.agent.daemons.containerd import Containerd
lazy from knarr.agent.images import registries
lazy from knarr.agent.node.start_check import describe_failure
lazy from knarr.agent.runtime.disk import read_state
lazy from knarr.agent.runtime.trial import is_slowness


def _has_own_containerd(config: Config) -> bool:
    return config.cri is None and config.docker_endpoint is None and shutil.which("containerd") is not None


def check_runc(config: Config, host: Host) -> Iterator[Result]:
    if not _has_own_containerd(config) or shutil.which("runc") is None:
        return  # The check `runtime` reports what is missing.
    for name, package in zip(RUNC_PROGRAMS, ("containerd", "runc"), strict=True):
        hint = f"install its package again: {host.install_command(package)}"
        yield check_requirement(error, require_working_program, name, hint)


def check_files(config: Config, _host: Host) -> Iterator[Result]:
    data_dir = config.paths.data_dir
    try:
        known = registries.read(data_dir / registries.FILE)
        runtime = "docker" if config.docker_endpoint is not None else "containerd" if config.cri is None else "cri"
        if problem := registries.unsupported(known, runtime):
            yield error(problem, "docs/guides/images.md describes what each runtime supports")
        elif known:
            yield ok(f"{registries.FILE} is valid")
    except AgentError as cause:
        yield error(cause.message, cause.hint)
    if not drop_ins.files(data_dir):
        return
    directory = data_dir / drop_ins.DIRECTORY
    if not _has_own_containerd(config):
        yield error(f"{directory} has no effect without knarr's containerd", "configure this node's runtime instead")
        return
    plugins = (config.cni_bin_dir,) if config.cni_bin_dir else AgentConfig.cni_bin_dirs
    agent = AgentConfig(kubeconfig=data_dir, node_name="", node_ip="", data_dir=data_dir, cni_bin_dirs=plugins)
    try:
        problems = Containerd(agent).validate_drop_ins()
    except AgentError as cause:
        raise ValueError(cause.message) from None
    yield from [error(each, f"correct or remove it in {directory}") for each in problems] or [
        ok("the drop-ins are valid")
    ]


def check_last_trial(config: Config, _host: Host) -> Iterator[Result]:
    failure = (read_state(config.paths.data_dir / START_CHECK_RECORD) or {}).get("failure")
    if not failure or not role_process(config, "agent"):
        return
    if is_slowness(failure):
        yield warning(describe_failure(failure), "see the host's load with `top`, and the agent's log")
    else:
        yield error(describe_failure(failure), "repair that; the node recovers within a minute")
