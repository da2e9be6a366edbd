"""Runs sequences on one cluster, in namespaces of its own. Reads seeds from its input, and prints a result for each.

It ends after the first failure. The kernel then ends all that it started, and removes its mounts and networks.
"""

import json
import os
import shutil
import sys
import time
import traceback
from pathlib import Path
from random import Random

from tests.chaos.drill.accidents import ACCIDENTS, HOSTS_UNTOUCHED, sequence
from tests.chaos.drill.invariants import Violation
from tests.chaos.drill.options import HOSTS, Options
from tests.chaos.drill.owner import Owner
from tests.chaos.drill.world import World
from tests.support.hosts import hosts
from tests.support.isolation import mount_private_directories


def step(world: World, name: str, random: Random) -> None:
    """One accident, its cure, and the invariants. Raises Violation."""
    world.note(f"--- {name}")
    for _ in ACCIDENTS[name][0](world, random) or ():
        Owner(world).cure()
    Owner(world, content=set(world.hosts[1:] if name in HOSTS_UNTOUCHED else ())).cure()
    world.check_all()


def play(world: World, seed: int) -> str:
    """Run one sequence, and return what went wrong, if anything."""
    try:
        if not world.volumes:
            world.found()
        world.transcript.clear()
        world.began = time.monotonic()
        for name, random in sequence(seed, world.options.steps, world.options.only):
            step(world, name, random)
    except Violation as violation:
        return str(violation)
    except Exception:  # noqa: BLE001 - the transcript and the logs explain it, as they do a violation
        return f"the drill failed: {traceback.format_exc()}"
    return ""


def keep_logs(world: World, target: Path) -> None:
    """Copy the logs and records off the hosts' disks, which vanish with this process."""
    for host in (*world.hosts, world.spare):
        folder = target / host.folder.name
        folder.mkdir(parents=True)
        for file in (*host.data_dir.glob("logs/*.log"), *host.data_dir.glob("*.json")):
            shutil.copy(file, folder)
    shutil.copy(world.folder / "transcript.txt", target)


def main() -> None:
    options, folder = Options(**json.loads(sys.argv[1])), Path(sys.argv[2])
    assert os.getppid() == 1, "a worker needs its own namespaces: run `tests/manual.sh drill`"
    mount_private_directories()
    with hosts(len(HOSTS)) as places:
        world = World(options, folder, places)
        for seed in map(int, sys.stdin):
            failure = play(world, seed)
            if failure:
                keep_logs(world, Path(options.folder, f"seed-{seed}"))
            result = {"failure": failure, "seconds": time.monotonic() - world.began, "transcript": world.transcript}
            print(json.dumps(result), flush=True)
            if failure:
                return
