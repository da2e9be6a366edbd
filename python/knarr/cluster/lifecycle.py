"""`up`, `down` and `status` as functions, which the subcommands call.

`up --detach` forks a supervisor, which leaves the terminal's session and closes inherited file descriptors. The
parent waits until the cluster serves, so that the next command finds it. Meanwhile the supervisor reports to it
through a pipe, in the same way as a role reports to the supervisor (notify.py).
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from knarr.cluster import notify, stores
from knarr.cluster.config import Config, Paths, load, remembered
from knarr.cluster.process import Process
from knarr.cluster.refusal import Refusal, refused_by_machine
from knarr.cluster.supervisor import (
    ROLES,
    STOP_SECONDS_MAX,
    Supervisor,
    called,
    command,
    end_strays,
    locked,
    read_state,
    role_of,
)

UP_SECONDS_MAX = 120.0
DOWN_SECONDS_MAX = 90.0


class SupervisorEnded(Refusal):
    """The supervisor ended before all roles served, without giving a reason."""

    def __init__(self, config: Config) -> None:
        super().__init__("the supervisor ended before everything had started", f"see {config.paths.log('supervisor')}")


def supervisor_of(config: Config) -> Process | None:
    """The running supervisor of this data directory, or None."""
    return Process.from_json(read_state(config).get("supervisor"))


def up(config: Config, say: Callable[[str], None], take_over: bool = False) -> None:
    """Run the cluster in the foreground until SIGTERM or SIGINT. take_over: replace a running supervisor, but keep its
    processes. Raises Refusal."""
    running = supervisor_of(config)
    if take_over and running is not None:
        refuse_other_settings(config)
        running.signal(signal.SIGKILL)  # kill it, because on SIGTERM it would also stop the servers
        running.wait(5)

    def serving() -> None:
        if config.master:
            say(f"serving on {config.server_url}")
            say(f"kubeconfig is {config.admin_kubeconfig}")
        else:
            say(f"node {config.node_name} is Ready")
        notify.ready()

    try:
        if not notify.awaited():  # if detached, the parent process has already started the output
            begin(config)
        Supervisor(config, serving).run()
    except Refusal as refusal:
        notify.refused(refusal)
        raise
    except OSError as cause:
        told = refused_by_machine(cause, config.data_dir)
        notify.refused(told)
        raise told from None


def up_detached(config: Config, say: Callable[[str], None]) -> None:
    """Start the cluster in the background and return once it serves. Raises Refusal. Does nothing if it is already
    running with these settings."""
    while supervisor_of(config) is not None:
        refuse_other_settings(config)
        try:
            await_ready(config, say, None)
        except SupervisorEnded:
            continue
        # a supervisor that was just killed may still look alive
        if supervisor_of(config) is not None:
            return
    begin(config)
    reader, writer = os.pipe2(os.O_CLOEXEC)
    child = os.fork()
    if child == 0:
        os.close(reader)
        supervise_detached(config, writer)
    os.close(writer)
    try:
        await_ready(config, say, reader)
    except KeyboardInterrupt:
        raise Refusal(
            "interrupted; the cluster continues to start in the background",
            "check `knarr status`, or stop it with `knarr down`",
        ) from None


def begin(config: Config) -> None:
    """Check for problems that would occur later, then create what the roles need. The imports here are local, because a
    detached supervisor does not need them and should not load them."""
    from knarr.cluster.prepare import prepare

    refuse_unfit(config)
    prepare(config)


def refuse_unfit(config: Config) -> None:
    """Report missing packages and conflicts before anything is changed. Raises Refusal."""
    from knarr.cluster.prepare import refuse_taken_ports

    if supervisor_of(config) is not None:
        raise Refusal(
            f"a cluster already runs in {config.data_dir}", "check `knarr status`, or stop it with `knarr down`"
        )
    stores.refuse(config)
    if config.real:
        from knarr.agent import preflight
        from knarr.cluster import node_netns

        problem = preflight(config.cri, config.docker_endpoint)
        if problem:
            raise Refusal(*problem)
        node_netns.refuse(config)
        if config.cri is None:
            refuse_not_forwarding()
    if config.paths.run.exists():
        lock = locked(config)
        if lock is None:
            raise Refusal(f"a cluster already runs in {config.data_dir}", "run `knarr down` first")
        end_strays(config)
        os.close(lock)
    refuse_taken_ports(config, {role for role in ROLES if role_of(config, role) is not None})


def refuse_not_forwarding() -> None:
    """Pods are reached through this host, so it must forward packets. Enables forwarding if permitted. Raises
    Refusal."""
    setting = Path("/proc/sys/net/ipv4/ip_forward")
    if setting.read_text().strip() == "0" and not os.access(setting, os.W_OK):
        raise Refusal("this host does not forward packets, and knarr may not change that", f"write 1 to {setting}")


def refuse_other_settings(config: Config) -> None:
    """A running cluster keeps its settings. Raises Refusal if others are given."""
    other = config.differing_flags(load(config.data_dir)) if remembered(config.data_dir) else []
    if other:
        raise Refusal(
            f"the cluster in {config.data_dir} runs with another {', '.join(other)}",
            "run `knarr down` first; this keeps the data",
        )


def supervise_detached(config: Config, writer: int) -> None:
    """The forked child: creates a new session, closes the inherited terminal, and reports refusals through the pipe.
    Never returns."""
    try:
        os.setsid()
        os.umask(0o077)
        config.paths.logs.mkdir(mode=0o700, parents=True, exist_ok=True)
        null = os.open(os.devnull, os.O_RDWR)
        log = os.open(config.paths.log("supervisor"), os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        for old, new in ((null, 0), (log, 1), (log, 2)):
            os.dup2(old, new)
        os.closerange(3, writer)
        os.closerange(writer + 1, os.sysconf("SC_OPEN_MAX"))
        os.environ[notify.VARIABLE] = str(writer)
        # make the command line readable in process lists: knarr up --data-dir D
        os.set_inheritable(writer, True)
        arguments = [*command(), "up", "--data-dir", config.data_dir]
        os.execv(arguments[0], arguments)
    except OSError as cause:
        os.environ[notify.VARIABLE] = str(writer)
        notify.refused(refused_by_machine(cause, config.data_dir))
    finally:
        os._exit(1)


def await_ready(config: Config, say: Callable[[str], None], reader: int | None) -> None:
    """Wait for /readyz, the default ServiceAccount and the Ready node, and report each of them.

    reader: the pipe on which a new supervisor reports that all roles serve, or why they cannot; None if it was already
    running. Roles that survived another supervisor may already serve, and their Node may be Ready, but only the new
    supervisor knows whether it adopts them.
    """
    from knarr.cluster.health import (
        get,
        node_ready,
    )  # not imported in a long-lived process, because it loads HTTP and TLS

    def ready(role: str) -> bool:
        entry = read_state(config).get("roles", {}).get(role)
        return bool(entry and entry.get("ready") and Process.from_json(entry))

    end = time.monotonic() + UP_SECONDS_MAX

    def node() -> bool:
        return reader is None and all(map(ready, config.processes)) and node_ready(config)

    serving: list[tuple[str, Callable[[], bool]]] = [
        (f"API server is ready on {config.server_url}", lambda: ready("server") and get(config, "/readyz") == b"ok"),
        (
            "namespace default has its ServiceAccount",
            lambda: get(config, "/api/v1/namespaces/default/serviceaccounts/default") is not None,
        ),
    ]
    waits = [*(serving if config.master else ()), (f"node {config.node_name} is Ready", node)]
    if reader is not None:
        os.set_blocking(reader, False)
    for text, done in waits:
        while not done():
            if reader is not None and hear(reader, config):
                os.close(reader)
                reader = None
            if reader is None and supervisor_of(config) is None:
                raise SupervisorEnded(config)
            if time.monotonic() > end:
                raise Refusal(f"not within {UP_SECONDS_MAX:.0f} s: {text}", f"check the logs in {config.paths.logs}")
            time.sleep(0.02)
        say(text)
        if text is serving[0][0]:
            say(f"kubeconfig is {config.admin_kubeconfig}")


def hear(reader: int, config: Config) -> bool:
    """Whether the detached supervisor has reported that all roles serve. Raises the Refusal that it reported, or if it
    ended without one."""
    try:
        said = os.read(reader, 65536)
    except BlockingIOError:
        return False
    message = json.loads(said) if said.endswith(b"\n") else {}
    if message.get("refused"):
        raise Refusal(message["refused"], message.get("hint", ""))
    if not message.get("ready"):
        raise SupervisorEnded(config)
    return True


def down(config: Config, say: Callable[[str], None], purge: bool = False) -> None:
    """Stop the servers, then remove the pods and the node's network. `purge` also deletes the data. Idempotent."""
    from knarr.cluster import node_netns

    with ExitStack() as stack:
        # before the processes that keep the namespace alive end
        node = node_netns.find(config)
        if node is not None:
            stack.callback(os.close, node)
        end_servers(config, say)
        if config.real or node_netns.recorded(config) is not None:
            end_node(config, node, say)
    if purge:
        delete_data(config)
        say(f"{config.data_dir} deleted")


def end_servers(config: Config, say: Callable[[str], None]) -> None:
    """Stop the supervisor and the roles, including those left by an earlier supervisor, recorded or not."""
    supervisor = supervisor_of(config)
    supervisors = [*([supervisor] if supervisor else []), *called("up", config.data_dir)]
    for each in supervisors:
        each.end(DOWN_SECONDS_MAX)
    ended = bool(supervisors)
    for name in reversed(ROLES):
        known = role_of(config, name)
        for each in [*([known] if known else []), *called(name, config.data_dir)]:
            each.end(STOP_SECONDS_MAX[name])
            ended = True
    if config.paths.run.exists():
        lock = locked(config)
        if lock is None:
            raise Refusal(
                f"{config.data_dir} is locked by a `knarr up` whose process was not found",
                "stop that process, then run `knarr down` again",
            )
        os.close(lock)
    if ended:
        say("servers ended")
    config.paths.state.unlink(missing_ok=True)


def end_node(config: Config, node: int | None, say: Callable[[str], None]) -> None:
    """Remove the pods and finally the network, which marks their network namespace. node: a descriptor of that
    namespace."""
    from knarr.agent import AgentError, remove_node
    from knarr.cluster import node_netns
    from knarr.network.remove import remove_network

    if node is None and node_netns.recorded(config) is not None:
        say("the node's network namespace was not found; stopping its pods without it")
    with node_netns.inside(node):
        try:
            remove_node(config.data_dir, config.cri, config.node_name, config.docker_endpoint)
        except AgentError as error:
            raise Refusal(error.message, error.hint) from None
        remove_network()
    config.paths.node_netns.unlink(missing_ok=True)
    say("pods, their network and mounts are removed")


def down_lost(directory: str, say: Callable[[str], None]) -> bool:
    """Remove what is left of a cluster whose data directory was deleted while it was running. Returns False if there is
    nothing of it in this network namespace."""
    from knarr.agent import end_lost_node
    from knarr.cluster import node_netns
    from knarr.network.remove import remove_network

    node = node_netns.lost_node(directory) if os.geteuid() == 0 else ""
    if not node:
        return False

    for role in ("up", *reversed(ROLES)):
        for process in called(role, directory):
            process.end(STOP_SECONDS_MAX.get(role, DOWN_SECONDS_MAX))
    end_lost_node(directory, node)
    remove_network()
    paths = Paths(Path(directory))
    for folder in (paths.run, paths.logs):
        shutil.rmtree(folder, ignore_errors=True)
    if paths.data_dir.is_dir() and not any(paths.data_dir.iterdir()):
        paths.data_dir.rmdir()
    say(f"removed what was left of the cluster in {directory}")
    return True


def delete_data(config: Config) -> None:
    """Delete the data directory, its settings last, so that an interrupted deletion can be repeated."""
    if config.kubeconfig:
        copy, ours = Path(config.kubeconfig), config.paths.admin_kubeconfig
        # do not delete files that others have created there since
        if copy.exists() and ours.exists() and copy.read_bytes() == ours.read_bytes():
            copy.unlink()
    for entry in config.paths.data_dir.iterdir():
        if entry.is_dir() and not entry.is_symlink():
            shutil.rmtree(entry)
        elif entry != config.paths.config:
            entry.unlink()
    shutil.rmtree(config.data_dir)


def status(config: Config) -> dict[str, Any]:
    """Roles, pids, memory, addresses, members and health, as printed by `knarr status -o json`."""
    from knarr.cluster.health import get, node_ready
    from knarr.cluster.renewal import listed

    state = read_state(config)
    named = state.get("roles", {})
    entries = {"supervisor": state.get("supervisor"), **{role: named.get(role) for role in config.processes}}
    roles = {}
    for name, entry in entries.items():
        verb = "up" if name == "supervisor" else name
        process = Process.from_json(entry) or next(iter(called(verb, config.data_dir)), None)
        roles[name] = described(process, entry.get("restarts", 0) if entry else 0)
    if config.runtime == "cri" and config.cri is None:
        roles["containerd"] = described(containerd_of(config), 0)
    ready = get(config, "/readyz") == b"ok"
    members = json.loads(get(config, "/knarr/v1/members") or b"{}") if config.master else {}
    return {
        "dataDir": config.data_dir,
        "server": config.server_url,
        "node": {"name": config.node_name, "address": config.node_ip, "ready": ready and node_ready(config)},
        "role": config.role,
        "kubeconfig": config.admin_kubeconfig if config.master else None,
        "ready": ready,
        "roles": roles,
        "certificates": {each.name: f"{each.expires:%Y-%m-%dT%H:%M:%SZ}" for each in listed(config)},
        "members": members.get("members", []),
        "cluster": {key: value for key, value in members.items() if key not in ("members", "etcd")},
        "store": {"url": config.store or "embedded", "members": members.get("etcd") or []},
    }


def problem(found: dict[str, Any]) -> Refusal | None:
    """The first problem in the result of `status`; it usually explains the others."""
    down = [name for name, role in found["roles"].items() if not role["running"]]
    logs = f"see {found['dataDir']}/logs"
    if len(down) == len(found["roles"]):
        return Refusal("nothing is running here", "start it with `knarr up`")
    if down:
        return Refusal(f"{', '.join(down)} is not running", logs)
    sick = [each for each in found["store"]["members"] if not each["healthy"]]
    if sick:
        return Refusal(f"etcd at {sick[0]['address']}: {sick[0]['problem']}", "see the logs of that etcd")
    if found["members"] and found["cluster"]["standing"]["leader"] is None:
        hint = "start the other masters. Only if they are lost for good: `knarr recover --force-new-cluster`"
        return Refusal("no majority of the masters responds", hint)
    if not found["ready"]:
        return Refusal("the API server is not ready" if found["role"] == "master" else "no master responds", logs)
    if not found["node"]["ready"]:
        return Refusal(f"node {found['node']['name']} is not Ready", f"kubectl describe node {found['node']['name']}")
    lost = [each["name"] for each in found["members"] if not each["heard"] and found["cluster"]["standing"]["leads"]]
    if lost:
        return Refusal(
            f"{', '.join(lost)} does not respond", "start it, or remove it with `knarr member remove` if it is lost"
        )
    return None


def described(process: Process | None, restarts: int) -> dict[str, Any]:
    """One role as `knarr status` shows it."""
    return {
        "pid": process.pid if process else None,
        "running": process is not None,
        "memoryBytes": process.resident_bytes() if process else 0,
        "cpuSeconds": process.cpu_seconds() if process else 0.0,
        "restarts": restarts,
    }


def containerd_of(config: Config) -> Process | None:
    """The node's own containerd. It survives its agent, so it may have any parent."""
    try:
        pid, started = (config.paths.agent / "containerd" / "containerd.pid").read_text().split()
    except (OSError, ValueError):
        return None
    return Process.from_json({"pid": pid, "started": started})


def say_on_stderr(text: str) -> None:
    """Progress goes to standard error, because standard output is for the result."""
    print(text, file=sys.stderr, flush=True)
