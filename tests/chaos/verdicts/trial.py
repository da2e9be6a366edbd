"""One seed: chooses a change, takes the verdict of its plan, and makes it while clients send requests."""

import json
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from random import Random

from tests.chaos.accidents.api import Object
from tests.chaos.verdicts.applications import BLOG, NOTES, SHOP
from tests.chaos.verdicts.changes import Change, any_change, drain_of, node_change
from tests.chaos.verdicts.clients import clock
from tests.chaos.verdicts.everyday import everyday_change
from tests.chaos.verdicts.judge import ERROR, NO_HARM, Observation, Result
from tests.chaos.verdicts.site import RunningCopy
from tests.support.hosts import ip
from tests.support.polling import eventually

EVERYDAY_STEP = 4
NODE_SHARE = 0.03
SAMPLE_SHARE = 0.15
DRAW_COUNT_MAX = 8
FAILURE_COUNT_MAX = 50


@dataclass(frozen=True)
class Setting:
    """is_of_node: it drains or loses a node, so it runs alone. is_sampled: it is made whatever the verdict."""

    seed: int
    application: str
    is_everyday: bool
    is_of_node: bool
    is_sampled: bool

    @classmethod
    def of(cls, seed: int) -> Setting:
        random = Random(f"setting {seed}")
        is_everyday, is_of_node = seed % EVERYDAY_STEP == 0, random.random() < NODE_SHARE
        application = SHOP if is_everyday and is_of_node else random.choices([SHOP, NOTES, BLOG], [6, 2, 2])[0]
        is_sampled = is_everyday or is_of_node or random.random() < SAMPLE_SHARE
        return cls(seed, application, is_everyday, is_of_node, is_sampled)

    def draw(self, random: Random, running: RunningCopy) -> Change:
        if self.is_of_node:
            # The shop's database is on the first node.
            return drain_of(f"node-{random.randint(2, 3)}") if self.is_everyday else node_change(random)
        return (everyday_change if self.is_everyday else any_change)(random, running.copy)


def run_trial(setting: Setting, running: RunningCopy, result: Result) -> bool:
    """Fills in `result`. Returns whether the copy is as it was, so that another trial can use it."""
    change = _plan(setting, running, result)
    if result.verdict != NO_HARM and not setting.is_sampled:
        return True
    seen = result.observation = Observation()
    began = clock()
    before = running.pods()
    with ExitStack() as stack:
        with running.clients.polling(seen):
            stack.enter_context(_made(change, running, result))
            is_complete = running.await_rest(before, seen)
        _check(running, seen)
        if seen.is_harmless and (users := _users(change, before, running.pods())):
            result.transcript.append(f"# deleted the pods {', '.join(users)}, which must start once more")
            for name in users:
                running.delete_pod(name)
            is_complete = running.await_rest(before, seen)
            _check(running, seen)
        result.transcript += [f"# failed: {each}" for each in seen.failures[:3] + seen.failures[3:][-1:]]
        if seen.harms():
            seen.ports = running.ports(before)
            result.transcript += [_describe_pod(each) for each in running.pods().values()]
            result.transcript += [f"# {each}" for each in running.events() if each >= began]
    is_reusable = is_complete and seen.is_harmless and not setting.is_of_node
    if not is_reusable or not (result.verdict == NO_HARM or setting.is_everyday):
        return False
    try:
        running.revert(change)
    except AssertionError:  # Some changes have no way back, such as a larger claim.
        return False
    return True


def _plan(setting: Setting, running: RunningCopy, result: Result) -> Change:
    """Draws again while the plan ends with an error, as it does for a change that the server refuses."""
    random = Random(f"change {setting.seed}")
    for _ in range(1 if setting.is_everyday else DRAW_COUNT_MAX):
        change = setting.draw(random, running)
        result.description = f"{running.copy.application}: {change.description}"
        result.transcript.append(f"# {change.description}")
        result.verdict = _run(running, result, "plan", *running.command(change))
        if result.verdict != ERROR:
            break
    return change


def _run(running: RunningCopy, result: Result, *words: str) -> int:
    began = clock()
    done = running.site.knarr(*words, is_needless=lambda: bool(result.observation and _is_decided(result.observation)))
    lines = [line for line in done.output.splitlines() if line and not line.endswith((" unchanged", " configured"))]
    result.transcript += [f"$ knarr {' '.join(words)}", *lines, f"exit code {done.code}, {began} to {clock()}"]
    assert "Traceback (most recent call last)" not in done.output, "the command has crashed"
    return done.code


@contextmanager
def _made(change: Change, running: RunningCopy, result: Result) -> Iterator[None]:
    """A drained or lost node is back after the block."""
    site = running.site
    with ExitStack() as stack:
        match change.words:
            case ["lose", node]:
                (link,) = (f"v{each.namespace}" for each in site.hosts if each.node == node)
                stack.callback(eventually, lambda: site.hosts[0].knarr("status").code == 0, step=3)
                stack.callback(ip, "link", "set", link, "up")
                ip("link", "set", link, "down")
            case ["drain", node, *_]:
                stack.callback(site.knarr, "uncordon", node)
                _run(running, result, *change.words)
            case _:
                _run(running, result, *running.real_command(change))
        yield


def _is_decided(seen: Observation) -> bool:
    """Whether requests keep failing for a cause that the programs do not name. `compose up` would wait for minutes."""
    return sum(not each.body.startswith("failed ") for each in seen.failures) >= FAILURE_COUNT_MAX


def _check(running: RunningCopy, seen: Observation) -> None:
    last = running.clients.check()
    seen.request_count += last.request_count
    seen.failures += last.failures
    seen.losses += last.losses


def _users(change: Change, before: dict[str, Object], after: dict[str, Object]) -> list[str]:
    """The pods that name the changed object, and have not started since."""
    return [
        name
        for name, pod in after.items()
        if change.subject
        and pod["metadata"]["uid"] == before.get(name, {}).get("metadata", {}).get("uid")
        and change.subject not in pod["metadata"]["labels"].values()
        and json.dumps(change.subject) in json.dumps(pod["spec"])
    ]


def _describe_pod(pod: Object) -> str:
    status = pod["status"]
    containers = [(each["ready"], each["restartCount"], each["state"]) for each in status.get("containerStatuses", ())]
    return f"# pod {pod['metadata']['name']} at {status.get('podIP')} on {pod['spec'].get('nodeName')}: {containers}"
