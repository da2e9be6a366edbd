"""The checks before a release's first write. They run in parallel, and change none of the release's objects.

A check that cannot be made stops the release, unless the user accepts `not-read`.
"""

import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from queue import Empty, SimpleQueue
from typing import Final, NamedTuple

from knarr.client.errors import ApiError, ConnectionFailed
from knarr.client.http import HttpClient
from knarr.conventions.faults import ObjectRef, ref_of
from knarr.diagnosis.data_losses import data_losses
from knarr.kits.objects import Object, at
from knarr.kits.text.quantity import quantity
from knarr.kits.text.wording import format_names
from knarr.planning.child import Child
from knarr.planning.errors import PlanError
from knarr.planning.rehearsal import rehearse
from knarr.planning.report import Harm, PlanReport, Unknown
from knarr.planning.writes import Write
from knarr.releasing.change import Change, Options
from knarr.releasing.errors import ReleaseFailed
from knarr.releasing.free_ports import taken_ports
from knarr.releasing.image_volumes import unread_image_volumes
from knarr.releasing.images import NodeImage, Waiting, prepare_images
from knarr.releasing.missing_data import find_missing_data
from knarr.releasing.moved_data import MovedData, images_of
from knarr.releasing.moved_ports import unexplained_port
from knarr.releasing.obstacles import cautions, failed_checks, obstacles
from knarr.releasing.probes import Probes
from knarr.releasing.problems import not_read
from knarr.releasing.readers import readers, unlisted_readers
from knarr.releasing.server_checks import NotRead
from knarr.releasing.switching import Switching
from knarr.releasing.trial_pods import try_commands
from knarr.releasing.writes import (
    has_new_template,
    is_changed,
    is_new,
    pod_spec_of,
    ref_of_write,
    stops_first,
    stops_pods,
)

_POLL_SECONDS: Final = 0.1
_HOPELESS_BYTES: Final = 1 << 20  # A smaller memory limit is a typo, such as 512m, which is half a byte.


class _Result(NamedTuple):
    """The result of one check.

    stops: why the release must not begin. unread: a clause about each part of the check that could not be made.
    """

    stops: Sequence[str] = ()
    hint: str = ""
    warnings: Sequence[str] = ()
    unread: Sequence[str] = ()


def located(change: Change, ref: ObjectRef | None, text: str) -> str:
    """A message with the file and line of its object."""
    position = change.position(ref) if ref else ""
    return f"{position}: {text}" if position else text


def _stops_old_pods_first(write: Write) -> bool:
    return write.after is not None and has_new_template(write) and stops_first(write.after)


def _needs_images(write: Write) -> bool:
    return is_new(write) or has_new_template(write) or (write.resource.kind == "CronJob" and is_changed(write))


def _why_unasked(image: NodeImage) -> str:
    """Why a node that may need an image could not be asked for it; "" if all have answered."""
    silent = (f"node {each.node}: {each.message}" for each in image.reports if each.state == "unknown")
    return image.obstacle or next(silent, "")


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

    def run(self, *others: Callable[[], object], unread: Sequence[str] = ()) -> list[str]:
        """Run the checks, and return those that could not be made, if the user accepts that.

        others: more work to do meanwhile. unread: the caller's own checks that could not be made.
        Raises ReleaseFailed, ApiError.
        """
        unchecked = [*unread, *self._judge(self._check_last_copies()), *unlisted_readers(self._http, self._writes)]
        checks = [
            self._check_limits,
            self._check_plan,
            self._check_images,
            self._check_image_volumes,
            self._check_ports,
            *others,
        ]
        results: SimpleQueue[object] = SimpleQueue()

        def work(check: Callable[[], object]) -> None:
            try:
                results.put(check())
            except BaseException as error:  # noqa: BLE001 - the waiting thread raises the error
                results.put(error)

        for check in checks:
            threading.Thread(target=work, args=(check,), name="release-check", daemon=True).start()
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
        if "not-read" not in self._options.accept:
            lines = [f"not checked: {each}" for each in unchecked]
            self._judge(_Result(lines, "remove the cause, or take the risk with --accept not-read"))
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
        return result.unread

    def _make_plan(self) -> PlanReport:
        """The plan's report. If the plan fails, the report has only the harms that the writes themselves show."""
        change = self._change
        try:
            return rehearse(
                self._http, change.namespace, change.command, change.rehearse, on_child=self._children.append
            )
        except ConnectionFailed:
            raise
        except (PlanError, ApiError, OSError) as error:
            failure = not_read(
                f"what the release does, because no plan could be made: {getattr(error, 'message', error)}"
            )
        losses = data_losses([each.before for each in self._writes if each.before], self._items)
        harms = tuple(
            Harm(
                type="data-hidden",
                impact="data",
                kind=ref.kind,
                namespace=ref.namespace,
                name=ref.name,
                message=each.text,
            )
            for each in losses
            for ref in [each.path.workload]
        )
        return PlanReport(
            change=change.command, objects=(), workloads=(), harms=harms, assumptions=(), unread=(), unknowns=(failure,)
        )

    def _check_plan(self) -> _Result:
        report = self._change.review(self._make_plan()).accepting(*self._options.accept)
        found = obstacles(report, self._writes)
        types = ",".join(sorted({each.type for each in found}))
        hint = f"if you mean this, accept it with --accept {types}"
        new = {ref_of_write(each)[1:] for each in self._writes if is_new(each)}
        if any(each.type == "data-hidden" and (each.kind, each.namespace, each.name) not in new for each in found):
            hint = f"to keep using the data, mount its volume at that path under the earlier name; {hint}"
        return _Result(
            stops=list(map(self._describe, found)),
            hint=hint,
            warnings=list(map(self._describe, cautions(report))),
            unread=list(map(self._describe, failed_checks(report))),
        )

    def _describe(self, finding: Harm | Unknown) -> str:
        if not finding.kind:
            return finding.message
        subject = finding.kind, finding.namespace, finding.name
        ref = next((each for each in map(ref_of_write, self._writes) if each[1:] == subject), ObjectRef("", *subject))
        return located(self._change, ref, f"{self._change.title(ref)}: {finding.message}")

    def _check_images(self) -> _Result:
        is_accepted = {"data-hidden", "data"} & set(self._options.accept)
        moved_data = MovedData(self._http, () if is_accepted else self._writes)
        pulls = _Result() if self._change.has_images else self._pull_images()
        if pulls.stops:
            return pulls
        problems, unread_images = moved_data.check()
        if problems:
            return self._result_of(problems)
        fragile = list(filter(_stops_old_pods_first, self._writes))
        problems, refusals = try_commands(self._http, fragile, self._switching.deadline, self._ended)
        untried = [f"whether the image of {self._change.title(ref)} has its command: {why}" for ref, why in refusals]
        return self._result_of(problems)._replace(
            warnings=pulls.warnings, unread=[*pulls.unread, *unread_images, *untried]
        )

    def _pull_images(self) -> _Result:
        """Have the nodes pull the new images.

        A node that cannot be asked matters only if the old pods stop first. Otherwise they outlast a failed pull.
        """
        workloads = [each.after for each in self._writes if each.after and _needs_images(each)]
        waiting = Waiting(
            deadline=self._switching.deadline,
            on_pull=lambda name: self._options.say(f"pulling {name}"),
            on_copy=lambda name, nodes: self._options.say(f"copying {name} to {format_names(nodes)}"),
            stop=self._ended,
        )
        prepared = prepare_images(self._http, workloads, self._items, waiting)
        if prepared.problems:
            return self._result_of(prepared.problems)
        fragile = {ref_of_write(each): each.before for each in self._writes if _stops_old_pods_first(each)}
        warnings: list[str] = []
        unread: list[str] = []
        for workload, images in prepared.images:
            before = fragile.get(ref_of(workload))
            for image in images.values():
                if not (reason := _why_unasked(image)):
                    warnings += image.doubts
                elif before and image.name not in images_of(before).values():
                    unread.append(f"whether the nodes get the image {image.name}: {reason}")
        return _Result(warnings=list(dict.fromkeys(warnings)), unread=list(dict.fromkeys(unread)))

    @property
    def _accepts_loss(self) -> bool:
        return not {"data-lost", "data"}.isdisjoint(self._options.accept)

    def _check_image_volumes(self) -> _Result:
        return _Result() if self._accepts_loss else _Result(unread=list(unread_image_volumes(self._http, self._writes)))

    def _check_last_copies(self) -> _Result:
        if self._accepts_loss:
            return _Result()
        stopping = [*filter(stops_pods, self._writes), *readers(self._writes, are_restarted=True)]
        try:
            missing = find_missing_data(self._http, [each.before for each in stopping if each.before])
        except NotRead as error:
            return _Result(unread=[f"whether a pod that stops holds the only copy of its data: {error}"])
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
