"""The accidents and mistakes. Each one makes its choices from `random` alone, so that a seed repeats them.

The owner cures the cluster after each accident, and at each `yield` of one that has several parts.
"""

import os
import re
import shutil
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from random import Random

from tests.chaos.drill import claims
from tests.chaos.drill.invariants import Violation
lazy from tests.chaos.drill.host import Host
lazy from tests.chaos.drill.volumes import Volume
lazy from tests.chaos.drill.world import World

Accident = Callable[["World", Random], Iterator[None] | None]
ACCIDENTS: dict[str, tuple[Accident, int]] = {}
HOSTS_UNTOUCHED = ("delete-claim", "delete-namespace", "restore-on-spare")
"""After these, `knarr status` runs on one host only, because on all of them it would take most of the time."""

HOUR, DAY = 3600, 86400
CLOCK_SHIFTS = (2 * HOUR, -2 * HOUR, 400 * DAY, -400 * DAY, 11 * 365 * DAY)
STORE_FILES = ("store", "store/log-*.seg", "store/snap*", "store/member")
HOST_FILES = ("group.json", "config.json", "masters.json", "pki", "pki/ca.crt", "pki/agent.crt", "pki/agent.key")
MASTER_KEYS = ("ca.key", "sa.key", "apiserver.crt", "raft.key", "raft-ca.crt", "admin.key", "encryption-config.yaml")


def accident(weight: int) -> Callable[[Accident], Accident]:
    """weight: how often it is chosen. Those that restart many hosts are slow, and so are rarer."""

    def register(function: Accident) -> Accident:
        ACCIDENTS[function.__name__.replace("_", "-")] = (function, weight)
        return function

    return register


def interrupt(world: World, host: Host, how: str) -> None:
    """how: stopped, killed or running."""
    world.note(f"{host.name} is {how}")
    if how == "stopped":
        world.run(host, "down")
    elif how == "killed":
        host.kill()


def switch_on(world: World, random: Random, *hosts: Host) -> None:
    """The hosts start by themselves, or the owner finds them stopped."""
    if random.random() < 0.5:
        world.boot(*hosts)


def remove(path: Path) -> None:
    if path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def damage(world: World, random: Random, change: Callable[[Path], None], verb: str) -> Iterator[None]:
    host = random.choice([*world.masters, *world.hosts])
    keys = [f"pki/{name}" for name in MASTER_KEYS]
    pattern = random.choice([*STORE_FILES, *STORE_FILES, *HOST_FILES, *keys] if host.master else HOST_FILES)
    how = random.choice(("stopped", "killed", "killed", "running"))
    interrupt(world, host, how)
    for path in sorted(host.data_dir.glob(pattern))[-1:]:
        world.note(f"{host.name}: {path.relative_to(host.data_dir)} is {verb}")
        change(path)
    if how == "running":  # the damage may only show at the next start
        yield
        interrupt(world, host, "killed")
    switch_on(world, random, host)


@accident(8)
def delete(world: World, random: Random) -> Iterator[None]:
    return damage(world, random, remove, "deleted")


@accident(6)
def cut(world: World, random: Random) -> Iterator[None]:
    share = random.choice((0, 0.5))

    def truncate(path: Path) -> None:
        for file in [each for each in path.rglob("*") if each.is_file()] if path.is_dir() else [path]:
            os.truncate(file, int(len(file.read_bytes().rstrip(b"\0")) * share))  # a segment ends in unused space

    return damage(world, random, truncate, f"cut to {share:.0%}")


@accident(5)
def roll_back(world: World, random: Random) -> None:
    host = random.choice([*world.masters, *world.hosts])
    what = random.choice(["everything", "group.json", *(["store", "store", "everything"] if host.master else [])])
    how = "stopped" if what == "everything" else random.choice(("stopped", "killed"))
    copy = world.folder / "earlier"
    host.copy_to(copy)
    written = {volume: dict(volume.written) for volume in world.volumes_on(host)}
    for volume in written:
        world.write_volume(volume)
    for _ in range(3):
        world.require_write("before the accident")
    interrupt(world, host, how)
    world.note(f"{host.name}: {what} is rolled back")
    for entry in list(copy.iterdir()):
        if what in ("everything", entry.name):
            remove(host.data_dir / entry.name)
            shutil.move(entry, host.data_dir)
    if what == "everything":
        for volume, files in written.items():
            volume.written = files  # the accident itself took the later file
    shutil.rmtree(copy)
    switch_on(world, random, host)


@accident(2)
def unmount_volumes(world: World, random: Random) -> None:
    volume = random.choice(world.volumes)
    host = volume.host
    usual, aside = volume.path.parent, host.disk / "unmounted"
    interrupt(world, host, "stopped")
    world.note(f"{host.name}: the disk of the volumes is not mounted")
    usual.rename(aside)
    usual.mkdir()
    world.boot(host)
    world.await_failed_mount(volume)
    world.note(f"{host.name}: the disk is mounted again")
    aside.rename(usual)


@accident(2)
def full_disk(world: World, random: Random) -> Iterator[None]:
    host, restart = random.choice(world.hosts), random.random() < 0.5
    world.note(f"{host.name}: the disk is full")
    world.replaced.pop(host, None)  # A node that is low on space empties its bin.
    host.set_disk_full(True)
    world.write(world.masters[0], padding_bytes=20_000)
    if restart:
        interrupt(world, host, "killed")
        world.boot(host)
    yield
    if host.disk_full:
        world.note(f"{host.name}: the disk has room again")
        host.set_disk_full(False)


@accident(2)
def clone(world: World, random: Random) -> None:
    original, copy = random.choice(world.hosts), world.spare
    world.note(f"{original.name} is cloned, and the clone starts at {copy.address}")
    original.copy_to(copy.data_dir)
    copy.name = original.name
    started = world.run(copy, "up", "--detach").code == 0
    addresses = world.read(world.masters[0], f"/api/v1/nodes/{original.name}")["status"]["addresses"]
    if started or any(each["address"] == copy.address for each in addresses):
        raise Violation("groups", f"a clone acts as {original.name}")
    world.run(copy, "down")
    copy.kill()
    shutil.rmtree(copy.data_dir)


def renumber(world: World, random: Random, hosts: list[Host]) -> None:
    how = random.choice(("killed", "running", "stopped"))
    for host in hosts:
        interrupt(world, host, how)
    for host in hosts:
        host.set_address(world.free_address())
        world.note(f"{host.name} now has the address {host.address}")


@accident(3)
def new_address(world: World, random: Random) -> None:
    renumber(world, random, [random.choice(world.hosts)])


@accident(1)
def new_addresses(world: World, random: Random) -> None:
    renumber(world, random, world.masters)


@accident(3)
def wrong_clock(world: World, random: Random) -> Iterator[None]:
    host, shift, restart = random.choice(world.hosts), random.choice(CLOCK_SHIFTS), random.random() < 0.5
    world.note(f"{host.name}: the clock jumps by {shift / HOUR:+.0f} hours")
    host.set_clock(shift)
    if restart:
        interrupt(world, host, "killed")
        world.boot(host)
    yield
    if host.clock_shift:
        world.note(f"{host.name}: NTP corrects the clock")
        host.set_clock(0)


@accident(2)
def removed_while_off(world: World, random: Random) -> None:
    host = random.choice(world.hosts)
    master = random.choice([each for each in world.masters if each is not host])
    off, twice = [host, *maybe(random, [each for each in world.nodes if each is not host])], random.random() < 0.3
    for each in off:
        interrupt(world, each, "killed")
    world.require_write("with one host off")
    world.must(master, "host", "remove", host.name)
    if twice:
        world.run(master, "host", "remove", host.name)
    world.require_write("after the removal")
    switch_on(world, random, *off)


def maybe(random: Random, hosts: list[Host]) -> list[Host]:
    """One of these hosts, or none."""
    return random.sample(hosts, random.choice((0, 0, 1)))


@accident(2)
def silent_loss(world: World, random: Random) -> None:
    master = random.choice(world.masters)
    how = random.choice(("frozen", "unplugged", "frozen and unplugged"))
    world.note(f"{master.name} is {how}")
    master.lost = True
    with master.paused() if "frozen" in how else nullcontext():
        if "unplugged" in how:
            master.set_connected(False)
        world.require_write("after the silent loss")
        world.await_moves()
        world.note(f"{master.name} is back")
        if "unplugged" in how:
            master.set_connected(True)
    master.lost = False


@accident(1)
def lose_two_masters(world: World, random: Random) -> Iterator[None]:
    survivor, *old = random.sample(world.masters, 3)
    off, twice = maybe(random, world.nodes), random.random() < 0.3
    for host in (*old, *off):
        interrupt(world, host, "killed")
        host.lost = True
    world.await_not_serving(survivor)
    yield
    if twice:
        world.run(survivor, "recover", "--force-new-cluster")
    world.require_write("after the recovery")
    for host in (*old, *off):
        world.note(f"{host.name} is back")
        host.lost = False
    world.boot(*old, *off)
    world.await_one_group()


@accident(1)
def restore(world: World, random: Random) -> None:
    master, *others = random.sample(world.masters, 3)
    off, twice = maybe(random, world.nodes), random.random() < 0.3
    backup = world.save_backup(random.choice(world.masters))
    world.require_write("after the backup")
    for host in (*others, *off):
        interrupt(world, host, "killed")
    interrupt(world, master, "stopped")
    world.must(master, "snapshot", "restore", backup)
    if twice:
        world.run(master, "snapshot", "restore", backup)
    world.must(master, "up", "--detach")
    world.require_write("after the restore")
    world.boot(*others, *off)
    world.await_one_group()


@accident(2)
def remove_wrong_master(world: World, random: Random) -> None:
    here, working, down = random.sample(world.masters, 3)
    verb = random.choice(("host", "member"))
    interrupt(world, down, "killed")
    world.require_write("with one master off")
    world.run(here, verb, "remove", working.name)
    world.require_write(f"after `knarr {verb} remove {working.name}`")


@accident(8)
def wrong_command(world: World, random: Random) -> None:
    host = random.choice(world.hosts)
    name = random.choice(("recover", "restore", "init", "join", "join as the other role", "up"))
    if name.startswith("join"):
        world.run(host, *world.join_command(host, host.master == (name == "join")) or ["join"])
    elif name in ("init", "up"):
        world.run(host, *(["init"] if name == "init" else ["up", "--detach"]))
    else:
        words = ["snapshot", "restore", list(world.backups)[-1]] if name == "restore" else [name, "--force-new-cluster"]
        if world.run(host, *words).code == 0:
            raise Violation("groups", f"`knarr {' '.join(words[:2])}` on {host.name} replaced a working cluster")


@accident(4)
def answer_no(world: World, random: Random) -> None:
    world.run(random.choice(world.hosts), *random.choice((["leave"], ["reset"], ["down", "--purge"])), answer="no")


def delete_data(world: World, random: Random, volume: Volume, urls: list[str], is_applied_again: bool) -> None:
    """urls: of the objects that are deleted. The workload may get an empty volume before the owner notices."""
    preferred, is_backed_up = random.choice([volume.host, random.choice(world.hosts)]), random.random() < 0.25
    world.write_volume(volume)
    claims.delete(world, volume, urls)
    if is_applied_again:
        world.note(f"{volume.claim} starts again, empty")
        empty = replace(volume, written={}, backup=None)
        world.apply(empty, preferred)
        world.locate(empty)
        world.write_volume(empty)
        world.foreign.update(empty.written)
        world.replaced.setdefault(empty.host, []).append(empty.written)
        if is_backed_up:
            claims.back_up(world, random.choice(world.masters), empty)
    claims.restore(world, random.choice(world.masters), volume, volume.written, preferred)
    world.apply(volume, preferred)


@accident(4)
def delete_claim(world: World, random: Random) -> None:
    volume, is_applied_again = random.choice(world.volumes), random.random() < 0.5
    user = volume.pod_url if is_applied_again else f"{volume.stateful_sets_url}/files"
    delete_data(world, random, volume, [volume.claim_url, user], is_applied_again)


@accident(3)
def delete_namespace(world: World, random: Random) -> None:
    volume, is_applied_again = random.choice(world.volumes), random.random() < 0.5
    delete_data(world, random, volume, [volume.namespace_url], is_applied_again)


def emptiest(world: World, random: Random, besides: Host) -> Host:
    """Another host with few volumes, so that they do not gather on one."""
    others = random.sample([each for each in world.hosts if each is not besides], len(world.hosts) - 1)
    return min(others, key=lambda host: len(world.volumes_on(host)))


def have_backup(world: World, random: Random, volume: Volume) -> Mapping[str, str]:
    """Returns the files of the volume's newest backup, which may be from an earlier accident. It lacks a later file."""
    master, is_renewed = random.choice(world.masters), random.random() < 0.3
    if is_renewed or volume.backup is None:
        world.write_volume(volume)
        claims.back_up(world, master, volume)
    world.write_volume(volume)
    assert volume.backup
    return volume.backup.files


def wipe(world: World, host: Host) -> None:
    """End all that runs on a host, and empty its disk. The cluster hears nothing of it."""
    host.set_connected(False)
    host.kill()
    world.must(host, "reset", "--yes")
    remove(host.data_dir)
    host.set_connected(True)
    world.replaced.pop(host, None)


def join_replacement(world: World, host: Host) -> None:
    host.set_address(world.free_address())
    host.lost = False
    world.note(f"a new host takes the name {host.name}")
    world.must(host, *world.join_command(host, host.master) or ["join"])


@accident(3)
def lose_node(world: World, random: Random) -> None:
    host = random.choice([each for each in (*world.hosts, *world.nodes) if world.volumes_on(each)])
    master = random.choice([each for each in world.masters if each is not host])
    is_replaced_first = random.random() < 0.5
    due = {volume: have_backup(world, random, volume) for volume in world.volumes_on(host)}
    world.note(f"{host.name} is lost for good")
    wipe(world, host)
    host.lost = True
    world.require_write("with one host lost")
    world.must(master, "host", "remove", host.name)
    if is_replaced_first:
        join_replacement(world, host)
    for volume, files in due.items():
        claims.restore(world, master, volume, files, host if is_replaced_first else emptiest(world, random, host))
    if not is_replaced_first:
        join_replacement(world, host)


@accident(2)
def restore_on_spare(world: World, random: Random) -> None:
    volume, spare = random.choice(world.volumes), world.spare
    due = have_backup(world, random, volume)
    snapshot = world.save_backup(random.choice(world.masters))
    spare.name = "spare"
    # The copy's pods would only cost time.
    done = world.must(spare, "snapshot", "restore", snapshot, *world.flags(master=True), "--runtime=hollow")
    if not (named := re.search(r"a copy of cluster \w+, with the id (\w+)", done.out + done.err)):
        raise Violation("groups", "the cluster on the spare host does not say that it is a copy")
    world.copies.add(named[1])
    world.must(spare, "up", "--detach")
    copy = replace(volume, real=False, backup=None)
    claims.restore(world, spare, copy, due, spare)
    name, content = world.new_file()
    copy.write(name, content)
    world.foreign.add(name)
    claims.back_up(world, spare, copy)
    world.check_all()  # while the copy runs
    wipe(world, spare)


@accident(2)
def interrupt_move(world: World, random: Random) -> None:
    volume = random.choice(world.volumes)
    target = emptiest(world, random, volume.host)
    victim, delay = random.choice((volume.host, target, world.masters[0])), random.uniform(0, 3)  # m1 runs the tasks
    master = random.choice([each for each in world.masters if each is not victim])
    with ThreadPoolExecutor(1) as pool:
        move = pool.submit(world.must, master, "volume", "move", volume.claim, "--to", target.name)
        claims.await_task(world, master, move.done)
        end = time.monotonic() + delay
        while volume.real and time.monotonic() < end:  # Each write that the pod confirms must arrive.
            volume.write(*world.new_file())
            time.sleep(0.3)
        interrupt(world, victim, "killed")
        world.boot(victim)
        move.result()
    world.locate(volume, master)
    if volume.host is not target:
        raise Violation("volumes", f"{volume.claim} is on {volume.host.name} after its move to {target.name}")


def sequence(seed: int, steps: int, only: list[str]) -> list[tuple[str, Random]]:
    """The accidents of one sequence. Each has its own generator, so that a change to one leaves the others alone."""
    random, names = Random(seed), only or list(ACCIDENTS)
    count = random.choice((2, 2, 3))
    chosen = random.choices(names, [ACCIDENTS[name][1] for name in names], k=steps or count)
    return [(name, Random(f"{seed}/{number}")) for number, name in enumerate(chosen)]
