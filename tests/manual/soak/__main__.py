"""The soak's command: runs the worker in namespaces of its own, and removes what it leaves behind."""

import argparse
import dataclasses
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.manual.soak.options import CONTAINERD_LOG, Options
from tests.support.clusters import ROOT
from tests.support.isolation import ISOLATED, remove_cgroups

BUSY_PER_CORE = 30
WORKER = "from tests.manual.soak.worker import main; main()"


def count(text: str) -> int:
    if int(text) < 0:
        raise argparse.ArgumentTypeError("must not be negative")
    return int(text)


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="sh tests/manual.sh soak")
    busy = BUSY_PER_CORE * len(os.sched_getaffinity(0))
    parser.add_argument("--minutes", type=count, default=60, help="default: 60; 0 is one round after the warm-up")
    parser.add_argument("--busy", type=count, default=busy, help=f"busy processes; default: {BUSY_PER_CORE} a core")
    parser.add_argument("--nodes", type=int, choices=(1, 2, 3), default=2, help="including the master; default: 2")
    parser.add_argument("--seed", type=int, default=1, help="chooses the order of the work, and where clients are cut")
    return parser.parse_args()


def run_worker(options: Options) -> int:
    """Returns its exit code. A signal kills it, and with it every process that it has started."""
    command = [*ISOLATED, sys.executable, "-u", "-c", WORKER, json.dumps(dataclasses.asdict(options))]
    with subprocess.Popen(command, cwd=ROOT, stdin=subprocess.DEVNULL, start_new_session=True) as worker:
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, lambda *_: worker.kill())
        return worker.wait()


def keep_only_logs(options: Options) -> None:
    for data_dir in options.data_dirs:
        for log in (*data_dir.glob("logs/*"), *data_dir.glob(CONTAINERD_LOG)):
            log.rename(f"{data_dir}-{log.name}")
        if data_dir.exists():
            shutil.rmtree(data_dir)
    shutil.rmtree(Path(options.folder, "scratch"))


def main() -> int:
    arguments = parse()
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # or each of the many commands would compile its modules
    folder = os.path.realpath(tempfile.mkdtemp(prefix="soak-"))
    Path(folder, "scratch").mkdir()
    options = Options(folder, arguments.seed, arguments.minutes * 60, arguments.busy, arguments.nodes)
    print(f"seed {options.seed}, {arguments.minutes} minutes, {options.busy} busy processes, in {folder}", flush=True)
    code = run_worker(options)
    remove_cgroups(options.cgroups)
    if code == 0:
        shutil.rmtree(folder)
        return 0
    keep_only_logs(options)
    print(f"the soak {'was interrupted' if code < 0 else 'failed'}; its logs are in {folder}")
    return 1


if __name__ == "__main__":
    raise SystemExit(main())
