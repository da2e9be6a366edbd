"""Fixtures that all integration tests share. Each test file gets new clusters, so the order of files is irrelevant."""

import gc
import os
import subprocess
import sys
from collections.abc import Generator, Iterator
from contextlib import closing
from pathlib import Path

import hypothesis
import pytest
from hypothesis.internal import entropy
from hypothesis.internal.conjecture import providers
from knarr import _core
from knarr.cluster.pki import prepare
from knarr.kits import clock
lazy from knarr.agent.daemons.containerd import import_images

from tests.cluster.agent.dockerd import shared
from tests.support import forked_commands, forked_plans, lazy_patches, stages
from tests.support.clusters import ROOT, WORKER, Cluster, cluster, free_port, logs
from tests.support.hosts import HostCluster, hosts
from tests.support.targets import Target, given
from tests.support.temporary_files import empty_temporary_directories as empty_temporary_directories
from tests.support.temporary_files import session_tmp_path as session_tmp_path

# The tests start thousands of Python processes. Without cached bytecode, each would compile its modules again.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False
# Collect garbage less often than by default. Many tests build large syntax trees and documents.
gc.set_threshold(20_000, 20, 50)
lazy_patches.install()

hypothesis.settings.register_profile(
    "untimed", deadline=None, suppress_health_check=[hypothesis.HealthCheck.too_slow], print_blob=True
)
hypothesis.settings.load_profile("untimed")
# Hypothesis would parse all loaded modules for constants to try. A seed's cases would then depend on the earlier tests.
pytest.MonkeyPatch().setattr(providers, "_get_local_constants", lambda: providers._local_constants)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Modules and collected tests stay to the end, so the garbage collector need not scan them, then or later."""
    entropy._ensure_hypothesis_global_random()  # Hypothesis warns if only frozen objects refer to it.
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        for marker in stages.markers(item.nodeid):
            item.add_marker(marker)
    items.sort(key=lambda item: stages.rank(item.nodeid))


@pytest.fixture(scope="module", autouse=True)
def real_time() -> Iterator[None]:
    """`Cluster.advance` moves the clock of the whole process, and so of all later files."""
    before = clock.offset_seconds()
    yield
    assert clock.offset_seconds() == before, "a test that advances the clock needs @in_own_process"


@pytest.fixture(scope="session", autouse=True)
def own_state_directory(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Commands note themselves there for `knarr undo`, and must not push out the notes of whoever runs the tests."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))
        yield


@pytest.fixture(scope="session", autouse=True)
def certificates_without_fork() -> Iterator[None]:
    """A worker has threads, so its fork could deadlock. Commands still make their certificates in a child."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(prepare, "run_in_child", lambda work, *_: work())
        yield


@pytest.fixture(scope="session")
def fork_server(tmp_path_factory: pytest.TempPathFactory, worker_id: str) -> Iterator[forked_commands.ForkServer]:
    used_verbs = None
    if worker_id != "master":  # The workers' directories are side by side.
        used_verbs = tmp_path_factory.getbasetemp().with_name("used-verbs")
        used_verbs.mkdir(exist_ok=True)
    with closing(forked_commands.ForkServer(used_verbs)) as server:
        yield server


@pytest.fixture(scope="module", autouse=True)
def fork_commands(request: pytest.FixtureRequest) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        if os.environ.get("FORK_COMMANDS") == "1":
            server = request.getfixturevalue("fork_server")
            patch.setattr(forked_commands, "server", server)
            patch.setattr(server, "real_verbs", () if stages.may_fork_up(request.node.nodeid) else ("up",))
            forked_plans.fork_engines(server, patch)
        yield


@pytest.fixture
def own_caplog(caplog: pytest.LogCaptureFixture) -> pytest.LogCaptureFixture:
    """For assertions about all records. asyncio logs when it collects an earlier test's pending or failed task."""
    gc.collect()
    return caplog


@pytest.fixture(scope="session")
def core_threads() -> None:
    """Start the core's I/O threads. They stay in the network namespace of their first use, so a test that entered one
    first would cut off the clients of all later tests."""
    _core.Dns("cluster.local").listen("127.0.0.1", free_port("127.0.0.1"))


@pytest.fixture(scope="module")
def hollow(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A cluster without containers, for the tests of the API."""
    with cluster(tmp_path_factory.mktemp("hollow"), f"127.1.{WORKER}.21") as made:
        yield made


@pytest.fixture(scope="module")
def target(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Target:
    """The cluster for the API and client tests: the hollow one, or the one of TARGET_KUBECONFIG."""
    folder = tmp_path_factory.mktemp("target")
    found = given(folder)
    if found is None:
        hollow: Cluster = request.getfixturevalue("hollow")
        found = Target(hollow.kubeconfig, folder)
    return found


@pytest.fixture(scope="session")
def images(session_tmp_path: Path) -> Path:
    """The local images as an archive: pause and busybox."""
    made = session_tmp_path / "images.tar"
    subprocess.run([sys.executable, ROOT / "deploy" / "images" / "build.py", made], check=True)
    return made


@pytest.fixture(scope="module")
def real(tmp_path_factory: pytest.TempPathFactory, images: Path) -> Iterator[HostCluster]:
    """A cluster that runs containers, with the local images loaded. Needs root.

    It has its own network namespace, which is reachable from this one. This machine may already run a developer's
    cluster, or have leftovers of a killed one.
    """
    assert os.geteuid() == 0, "tests with real containers need root"
    with hosts(1) as [(name, address)]:
        made = HostCluster(tmp_path_factory.mktemp("real") / "data", address, 6443, "cri", namespace=name)
        try:
            done = made.up()
            assert done.code == 0, done.err + logs(made)
            import_images(f"unix://{made.socket}", images)
            yield made
        finally:
            if made.data_dir.exists():
                done = made.down("--purge")
                assert done.code == 0, done.err


@pytest.fixture(scope="module")
def real_docker(tmp_path_factory: pytest.TempPathFactory, images: Path) -> Iterator[HostCluster]:
    """The same on Docker Engine."""
    flags = ("--docker", shared().endpoint)
    with hosts(1) as [(name, address)]:
        made = HostCluster(tmp_path_factory.mktemp("docker") / "data", address, 6443, "docker", flags, namespace=name)
        try:
            done = made.up()
            assert done.code == 0, done.err + logs(made)
            done = made.knarr("image", "load", images)
            assert done.code == 0, done.err
            yield made
        finally:
            if made.data_dir.exists():
                done = made.down("--purge")
                assert done.code == 0, done.err
