"""The checks before a release's first write. They run in parallel, and change none of the release's objects."""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from queue import Empty, SimpleQueue
from typing import Final, NamedTuple

from knarr.client.errors import ApiError, ConnectionFailed
from knarr.client.http import HttpClient
from knarr.conventions.faults import ObjectRef, ref_of
from knarr.kits.objects import Object, at
from knarr.kits.text.quantity import quantity
from knarr.kits.text.wording import format_names
from knarr.planning.child import Child
from knarr.planning.errors import PlanError
from knarr.planning.rehearsal import rehearse
from knarr.planning.report import Harm, Unknown
from knarr.planning.writes import Write
from knarr.releasing.change import Change, Options
from knarr.releasing.errors import ReleaseFailed
from knarr.releasing.free_ports import taken_ports
from knarr.releasing.images import Waiting, prepare_images
from knarr.releasing.missing_data import find_missing_data
from knarr.releasing.moved_data import MovedData
from knarr.releasing.moved_ports import unexplained_port
from knarr.releasing.obstacles import cautions, obstacles
from knarr.releasing.probes import Probes
from knarr.releasing.readers import readers
from knarr.releasing.switching import Switching
from knarr.releasing.trial_pods import try_commands
from knarr.releasing.writes import has_new_template, is_new, pod_spec_of, ref_of_write, stops_first, stops_pods

_POLL_SECONDS: Final = 0.1
_HOPELESS_BYTES: Final = 1 << 20  # A smaller memory limit is a typo, such as 512m, which is half a byte.


class _Result(NamedTuple):
    """The result of one check. stops: why the release must not begin."""

    stops: Sequence[str] = ()
    hint: str = ""
    warnings: Sequence[str] = ()
    unchecked: Sequence[str] = ()


def located(change: Change, ref: ObjectRef | None, text: str) -> str:
    """A message with the file and line of its object."""
    position = change.position(ref) if ref else ""
    return f"{position}: {text}" if position else text


class Preparation:
    def __init__(
        self, http: HttpClient, change: Change, writes: Sequence[Write], options: Options, switching: Switching
    ) -> None:
        self._http = http
        self._change = change
        self._writes = writes
        self._options = options
        self._switching = switching
        self._items = [each.after for each in writes if each.after]
        self._children: list[Child] = []
        self._ended = threading.Event()

    def run(self, *others: Callable[[], object]) -> list[str]:
        """Run the checks, and return what could not be checked.

        others: more work to do meanwhile. Raises ReleaseFailed, ApiError.
        """
        self._judge(self._check_last_copies())
        checks = [self._check_limits, self._check_plan, self._check_images, self._check_ports, *others]
        results: SimpleQueue[object] = SimpleQueue()

        def work(check: Callable[[], object]) -> None:
            try:
                results.put(check())
            except BaseException as error:  # noqa: BLE001 - the waiting thread raises the error
                results.put(error)

        for check in checks:
            threading.Thread(target=work, args=(check,), name="release-check", daemon=True).start()
        unchecked: list[str] = []
        try:
            for _ in checks:
                result = self._await_result(results)
                if isinstance(result, BaseException):
                    raise result
                if isinstance(result, _Result):
                    unchecked += self._judge(result)
        finally:
            self._ended.set()
            for child in self._children:
                child.interrupt()
        return unchecked

    def check_moved_ports(self, probes: Probes) -> None:
        """Refuse the release if a workload will probably not open its new port and could not then be rolled back.

        Call this after `run`. Raises ReleaseFailed.
        """
        if self._options.accepts_other_answers or self._options.rollback == "always":
            return
        hint = "correct the port, or if the program will listen there, say so with --accept entrance"
        problems = [
            (write.after, f"{self._change.title(ref_of_write(write))} {text}", hint)
            for write in self._writes
            if write.after
            and (text := unexplained_port(write, self._writes, probes))
            and not self._change.may_go_back(write.after)
        ]
        self._judge(self._result_of(problems))

    def _await_result(self, results: SimpleQueue[object]) -> object:
        while True:
            with suppress(Empty):
                return results.get(timeout=_POLL_SECONDS)
            self._switching.sleep(0)

    def _judge(self, result: _Result) -> Sequence[str]:
        if result.stops:
            raise ReleaseFailed(
                "\n  ".join(result.stops), "; ".join(filter(None, ("nothing was changed", result.hint)))
            )
        for text in result.warnings:
            self._options.warn(text)
        return result.unchecked

    def _check_plan(self) -> _Result:
        change = self._change
        try:
            report = rehearse(
                self._http, change.namespace, change.command, change.rehearse, on_child=self._children.append
            )
        except ConnectionFailed:
            raise
        except (PlanError, ApiError) as error:  # Go on without a plan, because the writes have passed their dry runs.
            return _Result(unchecked=[f"no plan could be made: {getattr(error, 'message', error)}"])
        report = change.review(report).accepting(*self._options.accept)
        found = obstacles(report, self._writes)
        types = ",".join(sorted({each.type for each in found}))
        hint = f"if you mean this, accept it with --accept {types}"
        new = {ref_of_write(each)[1:] for each in self._writes if is_new(each)}
        if any(each.type == "data-hidden" and (each.kind, each.namespace, each.name) not in new for each in found):
            hint = f"to keep using the data, mount its volume at that path under the earlier name; {hint}"
        return _Result(list(map(self._describe, found)), hint, list(map(self._describe, cautions(report))))

    def _describe(self, finding: Harm | Unknown) -> str:
        if not finding.kind:
            return finding.message
        subject = finding.kind, finding.namespace, finding.name
        ref = next((each for each in map(ref_of_write, self._writes) if each[1:] == subject), ObjectRef("", *subject))
        return located(self._change, ref, f"{self._change.title(ref)}: {finding.message}")

    def _check_images(self) -> _Result:
        unchecked: list[str] = []
        is_accepted = {"data-hidden", "data"} & set(self._options.accept)
        moved_data = MovedData(self._http, () if is_accepted else self._writes)
        if not self._change.has_images:
            workloads = [each.after for each in self._writes if each.after and (is_new(each) or has_new_template(each))]
            waiting = Waiting(self._switching.deadline, lambda name: self._options.say(f"pulling {name}"), self._ended)
            images = prepare_images(self._http, workloads, self._items, waiting)
            if images.problems:
                return self._result_of(images.problems)
            unchecked += images.unchecked
        if problems := moved_data.problems():
            return self._result_of(problems)
        fragile = [each for each in self._writes if has_new_template(each) and each.after and stops_first(each.after)]
        problems, untried = try_commands(self._http, fragile, self._ended)
        if untried:
            names = format_names(map(self._change.title, untried))
            unchecked.append(f"whether the image of {names} has its command, before the old pods stopped")
        return self._result_of(problems) if problems else _Result(unchecked=unchecked)

    def _check_last_copies(self) -> _Result:
        if {"data-lost", "data"} & set(self._options.accept):
            return _Result()
        stopping = [*filter(stops_pods, self._writes), *readers(self._writes, are_restarted=True)]
        missing = find_missing_data(self._http, [each.before for each in stopping if each.before])
        if not (held := [each for each in missing if each.last_copy]):
            return _Result()
        lines = [f"{self._change.title(each.workload)} would stop, but {each.last_copy}" for each in held]
        return _Result(lines, f"{held[0].rescue_hint}. To stop it anyway, add --accept data-lost")

    def _check_limits(self) -> _Result:
        problems = [
            (write.after, f"the memory limit {limit} of {write.name} is too low for any container", "check its unit")
            for write in self._writes
            if write.after and has_new_template(write)
            for container in pod_spec_of(write.after)["containers"]
            if (limit := at(container, "resources", "limits", "memory")) and 0 < quantity(limit) < _HOPELESS_BYTES
        ]
        return self._result_of(problems)

    def _check_ports(self) -> _Result:
        leaving = [each.before for each in self._writes if each.before and each.after is None]
        is_accepted = {"port-taken", "lasting"} & set(self._options.accept)
        return _Result() if is_accepted else self._result_of(taken_ports(self._http, self._items, leaving))

    def _result_of(self, problems: Sequence[tuple[Object, str, str]]) -> _Result:
        lines = [located(self._change, ref_of(item), text) for item, text, _ in problems]
        return _Result(list(dict.fromkeys(lines)), "; ".join(dict.fromkeys(hint for _, _, hint in problems if hint)))
