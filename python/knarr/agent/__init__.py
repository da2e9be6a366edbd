"""The node agent, the counterpart of Kubernetes' kubelet.

Knows the pods of one node, its runtime, and the client interface. Does not know other nodes, the store or the
scheduler.

Start reading at `pods/step.py`, which decides what to do (a pure function of pod, observed state and time), and
`pods/status.py`, which computes the reported status (pure). `pods/worker.py` carries out the decisions for one pod,
`parts/` builds everything, and `agent.py` starts it. Each directory is described in its `__init__.py`.

This module imports nothing heavy, because the supervisor imports it for `remove_node`.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
lazy import asyncio
lazy import os

lazy import uvloop

lazy from knarr.client import load_kubeconfig
lazy from knarr.network import nft

from .errors import AgentError
lazy from .companion import CompanionTask
lazy from .config import SHUTDOWN_SIGNAL, AgentConfig, instance_id
lazy from .host import requirements
lazy from .host.paths import cni_bin_dir
lazy from .main import serve
lazy from .node import leftovers, lost_node
lazy from .node.teardown import drain_and_remove
lazy from .runtime import RuntimeCallError

__all__ = [
    "SHUTDOWN_SIGNAL",
    "AgentConfig",
    "AgentError",
    "end_lost_node",
    "node_config",
    "node_id",
    "preflight",
    "remove_leftovers",
    "remove_node",
    "run",
]


def run(
    config: AgentConfig,
    on_ready: Callable[[], None] | None = None,
    companions: Sequence[CompanionTask] = (),
) -> None:
    """Run the node until a signal ends it. SIGTERM and SIGINT leave containers running, and SHUTDOWN_SIGNAL stops them.
    Blocks, and creates its own event loop.

    on_ready: called once, when the node is registered and Ready. companions: further tasks to supervise.
    Raises AgentError when the node cannot be started.
    """
    connection = load_kubeconfig(config.kubeconfig)
    # Make new files world-readable, because a container may read its volumes as any user. Private files get an
    # explicit mode.
    os.umask(0o022)
    if config.real:
        with suppress(nft.NftError):  # Each part that needs nftables reports the failure itself.
            nft.reserve_context()
    uvloop.run(serve(config, connection, on_ready, companions))


def preflight(cri: str | None, docker: str | None = None) -> tuple[str, str] | None:
    """Return a message and a hint if this machine cannot run real containers, else None.

    cri: an endpoint, or None for knarr's own containerd.
    docker: the endpoint of a Docker Engine to use instead, or "" for the default one.
    """
    try:
        requirements.require_root()
        if docker is not None:
            requirements.require_docker(docker)
        elif cri:
            requirements.require_cri(cri)
        else:
            for name in requirements.OWN_RUNTIME_PROGRAMS:
                requirements.require_program(name, f"apt-get install {name}")
        if not cri:
            cni_bin_dir(AgentConfig.cni_bin_dirs)
        requirements.require_program("ip", "apt-get install iproute2")
    except AgentError as error:
        return error.message, error.hint
    return None


def remove_node(
    data_dir: str, cri: str | None, node_name: str, docker: str | None = None, cni_bin_dir: str | None = None
) -> None:
    """Remove the pods, mounts, cgroups, links and knarr's containerd, after `knarr down` has stopped the agent.

    Blocks; repeating it is harmless. Raises AgentError.
    """
    config = node_config(data_dir, node_name, cri or "", docker, cni_bin_dir)
    try:
        asyncio.run(drain_and_remove(config))
    except (RuntimeCallError, OSError) as error:
        log = config.data_dir / "agent" / "containerd" / "containerd.log"
        own = cri is None and docker is None
        raise AgentError(str(error).partition("\n")[0], "run it again" + (f"; see {log}" if own else "")) from None


def end_lost_node(data_dir: str, node: str) -> None:
    """Remove the pods and network of a node whose data was deleted. `node` is its id. Blocks. Raises OSError."""
    lost_node.remove_lost_node(node_config(data_dir, "", ""), node)


def remove_leftovers() -> None:
    """Remove the bridge and the rules that a deleted node left in this network namespace."""
    leftovers.remove(node_config("", "", ""))


def node_id(data_dir: str, node_name: str) -> str:
    """The id that marks a node's sandboxes, cgroups and network."""
    return instance_id(node_config(data_dir, node_name, ""))


def node_config(
    data_dir: str, node_name: str, cri: str, docker: str | None = None, cni_bin_dir: str | None = None
) -> AgentConfig:
    """Build the minimal config for removing a node or finding its images. docker: None for other runtimes."""
    folder = Path(data_dir)
    return AgentConfig(
        kubeconfig=folder / "agent.conf",
        node_name=node_name,
        node_ip="",
        data_dir=folder,
        runtime="cri" if docker is None else "docker",
        cri_endpoint=cri,
        docker_endpoint=docker or "",
        cni_bin_dirs=(cni_bin_dir,) if cni_bin_dir else AgentConfig.cni_bin_dirs,
    )
