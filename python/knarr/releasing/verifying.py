"""The last phase of a release: probes its entrances (Ingresses, routes, Services, hostPorts), and watches its pods."""

import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from knarr.client.http import HttpClient
from knarr.client.wire import finish
from knarr.conventions.faults import ObjectRef, ref_of
from knarr.kits.objects import Object
from knarr.kits.text.wording import format_names
from knarr.planning.report import Unknown
from knarr.planning.writes import Write
from knarr.releasing.change import Change, Options
from knarr.releasing.crashes import CrashWatch
from knarr.releasing.errors import Fault
from knarr.releasing.preparing import located
from knarr.releasing.probes import Probes, Verification
from knarr.releasing.problems import Clock, unknown
from knarr.releasing.stale_addresses import StaleAddresses
from knarr.releasing.switching import OTHER_ANSWER, Switching
from knarr.releasing.symptoms import RESTARTS_MAX
from knarr.releasing.writes import has_new_template, is_changed, pod_spec_of, ref_of_write

_POLL_SECONDS: Final = 0.5
_EXTENSION_SECONDS_MAX: Final = 300.0
_ENTRANCES_SECONDS: Final = 3.0  # the interval between probes of the entrances


class Verifier:
    """Verifies a release. The methods raise Fault and ApiError."""

    def __init__(
        self, http: HttpClient, change: Change, options: Options, switching: Switching, probes: Probes
    ) -> None:
        self._http = http
        self._change = change
        self._options = options
        self._switching = switching
        self._probes = probes
        self._last = Verification()
        self.stale_addresses = StaleAddresses(http, change, options, switching, probes)

    def try_ahead(self, writes: Sequence[Write]) -> None:
        """Try the pods behind the new routes before the routes change.

        The gates are not enough: they check only new pods, and a route may move to a pod that was already running.
        """
        if self._options.accepts_other_answers:
            return
        changed = [each.after for each in writes if each.after and is_changed(each)]
        clock = Clock(sleep=self._switching.sleep)
        if problems := self._switching.retry_read(lambda: self._probes.try_ahead(changed, clock)):
            lines = ["the pods that the new routes lead to answer worse:", *(each.text for each in problems)]
            raise Fault("\n  ".join(lines), problems[0].item, OTHER_ANSWER)

    def try_entrances(self) -> None:
        switching = self._switching

        def sleep(seconds: float) -> None:
            switching.sleep(seconds)
            switching.check_rollouts(switching.followed)

        def verify() -> Verification:
            return self._probes.verify(
                Clock(sleep=sleep),
                is_strict=self._change.is_strict,
                seconds_max=switching.seconds_left,
                say=self._options.say,
            )

        self._last = result = switching.retry_read(verify)
        if result.failures and self.stale_addresses.repair(result.worse, only_gateways=True):
            self.try_entrances()
        elif result.failures and not self._options.accepts_other_answers:
            first = result.failures[0]
            raise Fault("\n  ".join(each.text for each in result.failures), first.item, first.hint or OTHER_ANSWER)

    def watch(
        self, workloads: Sequence[Object], awaited: set[ObjectRef], seconds: float, remove: Callable[[], object]
    ) -> None:
        """Watch the workloads. `remove` is called once, when the entrances have answered.

        A new workload may exit while another one is still starting. The watch starts over once the exited workload has
        restarted.
        """
        switching = self._switching
        crashes = self._begin(workloads)
        self.try_entrances()
        remove()
        retries = RESTARTS_MAX if len(switching.followed) > 1 else 0
        end = time.monotonic() + seconds
        entrances_at = min(end, time.monotonic() + _ENTRANCES_SECONDS)
        may_extend, has_paused = seconds > 0, False
        while True:
            now = time.monotonic()
            switching.check_rollouts(switching.followed)  # This check also sees a crash just before `begin`.
            problem = switching.retry_read(crashes.first_crash)
            if problem and not (retries and ref_of(problem.item) in switching.newcomers):
                raise Fault(problem.text, problem.item, problem.hint)
            if problem or not switching.are_done(awaited):
                retries -= bool(problem)
                switching.sleep(_POLL_SECONDS)
                switching.wait_for(awaited)
                crashes = self._begin(workloads)
                # Without a crash, reset the timer only once. Otherwise a worker that exits with 0 every few seconds
                # would keep the watch from ending.
                if problem or not has_paused:
                    end = time.monotonic() + seconds
                has_paused = has_paused or not problem
                continue
            until_kill = partial(crashes.seconds_until_kill, switching.followed)
            if now >= end and may_extend and (more := switching.retry_read(until_kill)):
                may_extend = False
                more = min(more, _EXTENSION_SECONDS_MAX)
                self._options.say(f"a liveness probe has failed, so watching for {more:g} s more")
                end = now + more
            if now >= end and switching.retry_read(lambda: self.stale_addresses.old_pod_may_hide_fault):
                end = now + _POLL_SECONDS
            if now >= min(entrances_at, end):
                self.try_entrances()
                entrances_at = time.monotonic() + _ENTRANCES_SECONDS
            if now >= end:
                return
            switching.sleep(max(0.0, min(end - time.monotonic(), _POLL_SECONDS)))

    def _begin(self, workloads: Sequence[Object]) -> CrashWatch:
        crashes = CrashWatch(self._http, workloads, [ref_of(x) for x in workloads if self._probes.trials_before(x)])
        self._switching.retry_read(crashes.begin)
        return crashes

    def check_still_in_place(self, writes: Sequence[Write]) -> None:
        """Fail if something else has reverted a new pod template.

        In that case, the release's checks may have tested the earlier version.
        """
        for write in filter(has_new_template, writes):
            assert write.before is not None
            assert write.after is not None
            live = finish(self._http._patient().get(write.resource, write.name, write.namespace))
            if pod_spec_of(live) == pod_spec_of(write.before) != pod_spec_of(write.after):
                raise Fault(f"something else has changed {self._change.title(ref_of_write(write))} back", live)

    def conclude(self) -> list[str]:
        """Warn about the problems that the last round of probes found. Returns what could not be probed."""
        said_later = {each.text for each in self._last.erring}
        for each in (*self._last.failures, *self._last.warnings):
            if each.text not in said_later:
                self._options.warn(located(self._change, ref_of(each.item), each.text))
        for each in () if self._change.is_strict else self._last.still_erring:
            self._options.warn(located(self._change, ref_of(each.item), f"{each.text}, as it did before"))
        if removed := list(map(str, self._last.removed)):
            self._options.warn(f"this release has removed {format_names(removed)}, which answered before")
        gateways = self._last.bad_gateways
        self._change.bad_gateways = [located(self._change, ref_of(each.item), each.text) for each in gateways]
        return self._last.untried

    def unknowns(self) -> list[Unknown]:
        """Report an `Unknown` for the entrances that answer with an error, or whose controller is down.

        Such an error fails the release only if the entrance gave a better response before the release. Otherwise the
        outcome is unknown, because other URL paths may work.
        """
        erring = [*self._last.erring, *(self._last.still_erring if self._change.is_strict else ())]
        found = [unknown("entrance", ref_of(each.item), f"whether any path works: {each.text}") for each in erring]
        if unserved := self._last.unserved:
            names = format_names([str(each.key) for each in unserved])
            question = f"whether requests reach {names}: the ingress controller has no ready pod"
            found.append(unknown("entrance", unserved[0].source, question))
        return found
