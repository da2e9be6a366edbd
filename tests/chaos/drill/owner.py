"""The cluster's owner, who runs `knarr status` on each host and does what the hints say.

The owner knows the hosts' names, addresses and settings, where the backups are, and which hosts are lost for good. The
owner does not know the accident.
"""

import re
import time
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

from tests.chaos.drill.hints import EVERYWHERE, ON_A_MASTER, Advice, advice, complaint, from_help
from tests.chaos.drill.host import Host
from tests.chaos.drill.invariants import Violation
from tests.chaos.drill.world import World, in_parallel
from tests.support.clusters import Done
from tests.support.polling import DEADLINE_SECONDS

TRIES_MAX = 3  # of one step on one host
PAUSE_SECONDS_MAX = 8.0


@dataclass
class Owner:
    """Cures one accident. content: the hosts whose status was fine, with nothing done or seen to be wrong since."""

    world: World
    tries: Counter[tuple[Host, tuple[str, ...]]] = field(default_factory=Counter)
    content: set[Host] = field(default_factory=set)

    def cure(self) -> None:
        """Returns once `knarr status` succeeds on each host that is not lost. Raises Violation."""
        world = self.world
        world.check_disks()
        hosts = [host for host in world.hosts if not host.lost]
        suspects = [host for host in hosts if host in world.failed or not host.processes()]
        deadline, pause = time.monotonic() + DEADLINE_SECONDS, 1.0
        while asked := suspects or [host for host in hosts if host not in self.content]:
            results = dict(zip(asked, in_parallel(self._look, asked), strict=True))
            complaints = {host: done for host, done in results.items() if done.code != 0}
            self.content = (self.content | set(asked)) - set(complaints)
            suspects = list(complaints)
            world.check_disks()
            if not complaints:
                continue
            world.write_anywhere()
            if self._act(complaints):
                self.content.clear()
                deadline, pause = time.monotonic() + DEADLINE_SECONDS, 1.0
            elif time.monotonic() > deadline:
                said = "; ".join(f"{host.name}: {' / '.join(complaint(done.err))}" for host, done in complaints.items())
                raise Violation("health", f"no hint leads to a cure: {said}")
            else:
                time.sleep(pause)
                pause = min(2 * pause, PAUSE_SECONDS_MAX)
                # The cause may be on another host, also on one that was fine a while ago.
                suspects += [host for host in hosts if host not in suspects and (pause > 4 or host not in self.content)]

    def _look(self, host: Host) -> Done:
        """What the last command on this host said if it failed, else what `knarr status` says."""
        done = self.world.failed.pop(host, None) or self.world.run(host, "status")
        if "Traceback (most recent call last)" in done.err or "panicked at" in done.err:
            raise Violation("health", f"a command crashed on {host.name}: {done.err.strip().splitlines()[-1]}")
        return done

    def _act(self, complaints: dict[Host, Done]) -> bool:
        """Follow hints. Returns whether anything was done."""
        plans = {host: steps for host, done in complaints.items() if (steps := self._choose(host, done))}
        # Starting hosts comes first, and at the same time, because they may wait for each other.
        starts = [host for host, steps in plans.items() if steps[-1].words[0] == "up" and not _is_shared(steps)]
        if starts:
            acted = any(in_parallel(lambda host: self._follow(host, complaints[host], plans[host]), starts))
        else:
            starts = next(([host] for host in plans if self._follow(host, complaints[host], plans[host])), [])
            acted = bool(starts)
        for host in plans:
            if host not in starts and complaints[host].out == "" and host.processes() == []:
                self.world.failed.setdefault(host, complaints[host])  # a stopped host would only say the same again
        return acted

    def _choose(self, host: Host, done: Done) -> list[Advice]:
        """The first alternative in the hint that applies: the steps of one clause."""
        steps = [step for step in advice(complaint(done.err)[1]) if self._applies(host, step)]
        chosen = [step for step in steps if step.clause == steps[0].clause]
        if any(step.deletes_volumes for step in chosen):
            raise Violation("volumes", f"the hint on {host.name} leads to a deletion: {done.err.strip()}")
        return chosen if chosen and self.tries[host, chosen[0].words] < TRIES_MAX else []

    def _applies(self, host: Host, step: Advice) -> bool:
        """Whether the step's condition holds. A person can see a full disk, a wrong clock and a new address."""
        world = self.world
        named = [each for each in world.hosts if each.name in step.words] or world.masters
        if step.only_if_lost and not any(each.lost for each in named):
            return False
        if step.only_if_moved and not self._have_masters_moved(host):
            return False
        if step.words == ("free space",):
            return host.disk_full
        if step.words == ("set the clock",):
            return any(each.clock_shift for each in self.world.hosts)
        return True

    def _have_masters_moved(self, host: Host) -> bool:
        """Whether most masters have new addresses, or this node asks only at an address that none of them has."""
        world = self.world
        if sum(each.address != world.known_addresses.get(each) for each in world.masters) >= 2:
            return True
        fallback = None if host.master else host.fallback_address()
        return fallback is not None and all(each.address != fallback for each in world.masters)

    def _follow(self, host: Host, done: Done, steps: list[Advice]) -> bool:
        """Returns False if the first step has to wait for a master that works."""
        world = self.world
        for offered in steps:
            step = from_help(world.must(host, *offered.words).out) if "--help" in offered.words else offered
            if step.physical:
                self._by_hand(host, step, done.err)
                continue
            places = self._places(host, step)
            commands = {place: self._filled(place, step, done.err) for place in places}
            if not commands or None in commands.values():
                return offered is not steps[0]
            self.tries[host, offered.words] += 1
            in_parallel(lambda place, commands=commands: world.attempt(place, *commands[place]), places)
            again = world.failed.get(host)
            if again and step.words[0] != "up" and complaint(again.err) == complaint(done.err):
                raise Violation("health", f"the hint on {host.name} leads back to itself: {again.err.strip()}")
            if any(place in world.failed for place in places):
                break
        return True

    def _by_hand(self, host: Host, step: Advice, said: str) -> None:
        self.tries[host, step.words] += 1
        self.world.note(f"{host.name}: {step.words[0]}")
        if step.words == ("free space",):
            host.set_disk_full(False)
        elif step.words == ("delete the file",):
            named = re.findall(rf"{re.escape(str(host.data_dir))}/[\w./-]*\w", complaint(said)[0])
            if not named:
                raise Violation("health", f"the hint on {host.name} does not name the file: {said.strip()}")
            Path(named[0]).unlink(missing_ok=True)
        else:
            for each in self.world.hosts:
                each.set_clock(0)

    def _places(self, host: Host, step: Advice) -> list[Host]:
        if step.words[0] != "join" and EVERYWHERE.search(step.clause):
            return [each for each in self.world.hosts if not each.lost]
        if step.words[0] not in ("join", "up", "down") and ON_A_MASTER.search(step.clause):
            return [each for each in self.world.serving() if each is not host][:1]
        return [host]

    def _filled(self, host: Host, step: Advice, said: str) -> list[str] | None:
        """The command with its placeholders filled in; None if that needs a working master, and there is none."""
        world = self.world
        if step.words[0] == "join":
            return world.join_command(host, "--master" in step.words)
        lost = [each.name for each in world.hosts if each.lost and each.name in said]
        values = {
            "ADDRESS": [host.address],
            "NEW": [host.address],
            "FILE": list(world.backups)[-1:],
            "NAME": lost[:1] or [host.name],
            "NAME=ADDRESS": [f"{each.name}={each.address}" for each in world.masters],
            "...": [],
        }
        words = [value for word in step.words for value in values.get(word, [word])]
        if unknown := [word for word in words if re.fullmatch(r"[A-Z][A-Z=:_-]+", word)]:
            raise Violation("health", f"the hint on {host.name} does not say what {unknown[0]} is: {said.strip()}")
        if words[0] == "up":
            words += [] if "--detach" in words else ["--detach"]
            words += world.flags(host.master) if "flags" in step.clause else ()
        return words


def _is_shared(steps: list[Advice]) -> bool:
    """Whether these steps concern other hosts too."""
    return any(step.words[0] not in ("up", "down") and not step.physical for step in steps)
