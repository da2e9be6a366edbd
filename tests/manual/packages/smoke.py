"""Goal: the knarr that is installed for this Python is complete and works. Method: import every module, start the
pause program, and roll out a Deployment on a hollow cluster with the installed command."""

import importlib.util
import pkgutil
import platform
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import knarr
from knarr._core import PAUSE

NOT_IMPORTED = {"knarr.__main__", "knarr.testing.plugin"}  # a program, and a plugin that needs pytest
if importlib.util.find_spec("acme") is None:  # an optional dependency
    NOT_IMPORTED.update(("knarr.ingress.acme_client", "knarr.cluster.ingress.acme_client"))


def command(*arguments: str) -> None:
    subprocess.run([Path(sys.executable).with_name("knarr"), *arguments], check=True, stdout=subprocess.DEVNULL)


def check_modules() -> None:
    assert Path(knarr.__file__).is_relative_to(sys.prefix), knarr.__file__
    for module in pkgutil.walk_packages(knarr.__path__, "knarr."):
        if module.name not in NOT_IMPORTED:
            importlib.import_module(module.name)


def check_pause(program: Path) -> None:
    program.write_bytes(PAUSE)
    program.chmod(0o755)
    assert PAUSE[18:20] == Path(sys.executable).read_bytes()[18:20], "the ELF headers name different machines"
    with subprocess.Popen([program]) as process:
        end = time.monotonic() + 60
        while "sigtimedwait" not in Path(f"/proc/{process.pid}/wchan").read_text() and time.monotonic() < end:
            time.sleep(0.05)
        process.terminate()
    assert process.returncode == 0, process.returncode


def check_cluster(data_dir: Path) -> None:
    kubeconfig = data_dir / "admin.conf"
    command("up", "--detach", "--config=/dev/null", "--runtime=hollow", "--node-ip=127.0.0.1", f"--data-dir={data_dir}")
    try:
        command("create", "deployment", "web", "--image=web:1", "--replicas=3", f"--kubeconfig={kubeconfig}")
        command("rollout", "status", "deployment/web", "--timeout=300s", f"--kubeconfig={kubeconfig}")
        with knarr.Client.sync(kubeconfig=str(kubeconfig)) as client:
            assert [pod.status.phase for pod in client.list("pods")] == ["Running"] * 3
    finally:
        command("down", f"--data-dir={data_dir}")


if __name__ == "__main__":
    check_modules()
    with tempfile.TemporaryDirectory() as scratch:
        check_pause(Path(scratch) / "pause")
        check_cluster(Path(scratch) / "data")
    print(f"passed: Python {platform.python_version()} on {platform.machine()}")
