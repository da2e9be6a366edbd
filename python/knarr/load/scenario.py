"""A scenario, written in YAML or in Python. It is validated before any request is sent.

A step is a mapping with one key, the name of the step. A field means the same in every step that has it, so
`_FIELDS` defines the valid values of each field once. In a Python scenario, each step is checked when it runs
(script.py).
"""

import atexit
import dataclasses
import gc
import inspect
import re
import runpy
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar, Final, get_args

from knarr.client.kubeconfig import did_you_mean
from knarr.client.protocol import Object
from knarr.cluster.refusal import Refusal
from knarr.conventions.workload_kinds import ROLLOUT_KINDS, SCALABLE_KINDS
from knarr.files.own_files import FileError, LocatedFields
from knarr.kits.system.bounded_read import read_file
from knarr.kits.system.presence import exists
from knarr.load.devices import DEVICES_SHAPE, Devices, is_devices
from knarr.load.readiness import is_condition
from knarr.load.reading import parse_documents
from knarr.sdk.wait import Condition
from knarr.values import duration_seconds

SHIPPED: Final = Path(__file__).with_name("scenarios")
_NODES: Final = 10
_MANUAL: Final = "docs/reference/load-scenarios.md lists steps and fields"


@dataclass(frozen=True, slots=True, kw_only=True)
class Create:
    """Create `count` objects from one template, `rate` a second."""

    word: ClassVar = "create"
    object: Object
    count: int
    rate: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Scale:
    word: ClassVar = "scale"
    of: str
    replicas: int
    rate: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Rollout:
    word: ClassVar = "rollout"
    of: str
    rate: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Delete:
    word: ClassVar = "delete"
    of: str
    rate: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Churn:
    """Create `rate` objects a second for `duration` seconds, and delete each `lifetime` seconds later."""

    word: ClassVar = "churn"
    object: Object
    rate: float
    duration: float
    lifetime: float = 5.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Fill:
    """Create typical workloads with `count` pods for each node, `rate` pods a second, and wait for the pods."""

    word: ClassVar = "fill"
    count: int
    rate: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """Change the workloads of `Fill` for `duration` seconds, so that `rate` pods start each second."""

    word: ClassVar = "change"
    rate: float
    duration: float


@dataclass(frozen=True, slots=True, kw_only=True)
class List:
    word: ClassVar = "list"
    kind: str
    scope: str = "namespace"
    rate: float
    duration: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Watch:
    """Open `count` watches, which stay open until the run ends."""

    word: ClassVar = "watch"
    kind: str
    scope: str = "namespace"
    count: int
    rate: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Wait:
    word: ClassVar = "wait"
    of: str
    until: Condition = "ready"
    timeout: float = 120.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Kill:
    """Kill a control plane process."""

    word: ClassVar = "kill"
    process: str  # a role, or `leader` for the API server of the leading master
    after: float = 0.0  # seconds from the start of the step


@dataclass(frozen=True, slots=True, kw_only=True)
class Fail:
    """Make this number of hollow nodes stop responding for `duration` seconds."""

    word: ClassVar = "fail"
    nodes: int
    duration: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Pause:
    """Wait for `duration` seconds, in which the nodes continue as usual."""

    word: ClassVar = "pause"
    duration: float


@dataclass(frozen=True, slots=True)
class Together:
    """Run several steps at the same time."""

    word: ClassVar = "together"
    steps: tuple[Step, ...]


SingleStep = Create | Scale | Rollout | Delete | Churn | Fill | Change | List | Watch | Wait | Kill | Fail | Pause
Step = SingleStep | Together
_STEPS: Final[dict[str, type[SingleStep]]] = {step.word: step for step in get_args(SingleStep)}


@dataclass(frozen=True, slots=True)
class Scenario:
    name: str
    reader: StepParser
    steps: tuple[Step, ...] = ()
    script: Callable[[Any], Awaitable[None]] | None = None  # the steps of a Python scenario
    nodes: int = _NODES  # the number of hollow nodes; 0: use the cluster's own
    pod_start: float = 0.5  # seconds that a hollow node takes to start a pod
    # Seconds between two renewals of a Lease. None means 10. With the profile `agent`, None means the interval that the
    # masters announce.
    renewal: float | None = None
    watches: int = 18  # per node
    profile: str = "kubelet"  # `kubelet`: the nodes hold a kubelet's watches; `agent`: they do all that an agent does
    node: Object = dataclasses.field(default_factory=dict)  # changes to the default Node
    namespace: str | Object = ""  # a namespace's name, or its metadata
    namespaces: int = 1
    node_devices: Devices = dataclasses.field(default_factory=dict)
    # Whether the hollow nodes also get the pods that an operator or another client creates. This needs an admission
    # policy, which slows down pod writes.
    place_all_pods: bool = True
    latency_limits: Mapping[str, float] = dataclasses.field(default_factory=dict)  # seconds, by the name of a row

    def all_steps(self) -> list[SingleStep]:
        """All steps, including the steps inside a `together` step."""
        return [each for step in self.steps for each in (step.steps if isinstance(step, Together) else (step,))]  # type: ignore[misc]


_DEFAULTS: Final[dict[str, Any]] = {"count": 100, "rate": 50.0, "duration": 30.0}
"""The defaults for values that neither the step, the command line nor the scenario sets."""


def included_scenarios() -> list[str]:
    return sorted(_included_files())


def _included_files() -> dict[str, Path]:
    return {path.stem: path for path in SHIPPED.iterdir() if path.suffix in (".yaml", ".py")}


def load_scenario(word: str, given: Mapping[str, float | str]) -> Scenario:
    """Load an included scenario or a file. `given` holds the command line's overrides. Raises Refusal, OSError."""
    path = _included_files().get(word) or Path(word)
    if not exists(path):
        raise Refusal(
            f"{word} is neither a file nor an included scenario",
            f"the included scenarios are {', '.join(included_scenarios())}",
        )
    text = read_file(path)  # For a script, this only checks the size.
    return _load_script(path, word, given) if path.suffix == ".py" else parse(text, word, given)


def parse(text: bytes, name: str, given: Mapping[str, float | str]) -> Scenario:
    """Parse a YAML scenario. name: used in messages."""
    try:
        documents = parse_documents(text)
    except FileError as error:
        raise Refusal(f"{name}, {error}", _MANUAL) from None
    if len(documents) != 1 or not isinstance(documents[0], dict):
        raise Refusal(f"{name} is not a scenario", f"a scenario is a mapping with 'steps'; {_MANUAL}")
    try:
        top, reader = _parse_header(documents[0], name, given)
        if not top.get("steps"):
            raise Refusal(f"{name} has no steps", _MANUAL)
        with _locate_errors(documents[0], "steps"):
            steps = tuple(
                reader.step(each, f"{name}, step {number}") for number, each in enumerate(top.pop("steps"), 1)
            )
    except _LocatedRefusal as error:
        raise Refusal(f"{name}, line {error.line}{error.message.removeprefix(name)}", error.hint) from None
    for flag in sorted(given.keys() & _DEFAULTS.keys() - reader.used):
        raise Refusal(f"--{flag} has no effect on {name}: every step that has a {flag} sets its own", f"omit --{flag}")
    return Scenario(name, reader, steps, **top)


class _LocatedRefusal(Refusal):
    def __init__(self, refusal: Refusal, line: int) -> None:
        super().__init__(refusal.message, refusal.hint)
        self.line = line


@contextmanager
def _locate_errors(fields: Mapping[str, Any], key: str) -> Iterator[None]:
    """Add the line number of `key` to a Refusal that has none yet. This applies only to fields from a file."""
    try:
        yield
    except Refusal as refusal:
        if isinstance(fields, LocatedFields) and not isinstance(refusal, _LocatedRefusal):
            raise _LocatedRefusal(refusal, fields.lines[key]) from None
        raise


def _parse_header(
    fields: Mapping[str, Any], name: str, given: Mapping[str, float | str]
) -> tuple[dict[str, Any], StepParser]:
    """Return the scenario's top-level fields, and a step parser that uses the scenario's defaults."""
    own = {field.name for field in dataclasses.fields(Scenario)} - {"name", "reader", "script"}
    found = _validate_fields(fields, {*own, *_DEFAULTS, "about", "nodes_per_namespace"}, name)
    found |= _validate_fields(dict(given), given, "the command line")
    if found.get("profile") == "agent" and "watches" in found:
        raise Refusal("with the profile agent, a node's pods decide on its watches", "omit 'watches' and --watches")
    if "nodes_per_namespace" in found:
        if "namespaces" in found:
            raise Refusal(f"{name} has both 'namespaces' and 'nodes_per_namespace'", "omit one of them")
        found["namespaces"] = max(1, found.get("nodes", _NODES) // found["nodes_per_namespace"])
    if found.get("node_devices") and found.get("nodes") == 0:
        raise Refusal("only hollow nodes can get 'node_devices'", "omit 'node_devices', or use at least one node")
    reader = StepParser({**_DEFAULTS, **{key: found[key] for key in _DEFAULTS if key in found}})
    return {key: found[key] for key in own & found.keys()}, reader


def _load_script(path: Path, name: str, given: Mapping[str, float | str]) -> Scenario:
    """Load a Python scenario. The file defines `async def steps(load)`, and variables named like the YAML fields."""
    atexit.unregister(gc.freeze)  # Undo the command line's fast exit, so that the script's open files are flushed.
    try:
        module = runpy.run_path(str(path))
    except Exception as error:  # noqa: BLE001 - whatever somebody's program raises
        raise Refusal(f"{name} cannot be loaded: {type(error).__name__}: {error}", _MANUAL) from None
    function = module.pop("steps", None)
    if not inspect.iscoroutinefunction(function):
        raise Refusal(f"{name} has no steps", f"write them in 'async def steps(load)'; {_MANUAL}")
    top, reader = _parse_header({key: value for key, value in module.items() if key in _FIELDS}, name, given)
    return Scenario(name, reader, script=function, **top)


class StepParser:
    """Parses steps in order, because later ones refer to the objects of earlier ones."""

    def __init__(self, defaults: dict[str, Any]) -> None:
        self._defaults = defaults
        self._kinds: dict[str, str] = {}  # the kind of each template, by its name
        self._is_filled = False
        self.used: set[str] = set()

    def step(self, given: Any, where: str) -> Step:
        """Parse one step. given: a mapping from the step's name to its fields. Raises Refusal."""
        if not isinstance(given, dict) or len(given) != 1:
            raise Refusal(f"{where} is not a mapping with one key, the step's name", _MANUAL)
        [(word, fields)] = given.items()
        with _locate_errors(given, word):
            return self._step(word, fields, where)

    def _step(self, word: str, fields: Any, where: str) -> Step:
        if word == Together.word:
            steps = fields if isinstance(fields, list) else []
            if not steps or any(isinstance(each, dict) and word in each for each in steps):
                raise Refusal(f"{where} (together) is not a list of steps", _MANUAL)
            return Together(tuple(self.step(each, f"{where}.{number}") for number, each in enumerate(fields, 1)))
        if word not in _STEPS:
            known = [*_STEPS, Together.word]
            raise Refusal(f"{where}: there is no step {word!r}{did_you_mean(str(word), known)}", f"{', '.join(known)}")
        where = f"{where} ({word})"
        kind = _STEPS[word]
        known_fields = {field.name: field for field in dataclasses.fields(kind)}
        found = _validate_fields(fields if fields is not None else {}, known_fields.keys(), where)
        for name, field in known_fields.items():
            if name in found or field.default is not dataclasses.MISSING:
                continue
            if name not in self._defaults:
                raise Refusal(f"{where} has no field {name!r}", f"add it; {_MANUAL}")
            found[name] = self._defaults[name]
            self.used.add(name)
        step = kind(**found)
        self._check_references(step, where)
        return step

    def _check_references(self, step: SingleStep, where: str) -> None:
        if isinstance(step, Create | Churn):
            name = step.object["metadata"]["name"]
            if name in self._kinds:
                raise Refusal(
                    f"{where}: an earlier step already creates {name!r}", "give each template a different name"
                )
            self._kinds[name] = step.object["kind"]
        elif isinstance(step, Fill):
            if self._is_filled:
                raise Refusal(f"{where}: an earlier step already fills the cluster", "remove one of them")
            self._is_filled = True
        elif isinstance(step, Change) and not self._is_filled:
            raise Refusal(f"{where}: no earlier step creates the workloads", "add the step 'fill' before it")
        elif isinstance(step, Scale | Rollout | Delete | Wait):
            if step.of not in self._kinds:
                hint = f"'of' is the metadata.name of a template: {', '.join(self._kinds) or 'create one first'}"
                raise Refusal(f"{where}: no earlier step creates {step.of!r}{did_you_mean(step.of, self._kinds)}", hint)
            supported = {Scale: SCALABLE_KINDS, Rollout: ROLLOUT_KINDS}.get(type(step))
            if supported is not None and self._kinds[step.of] not in supported:
                raise Refusal(f"{where}: a {self._kinds[step.of]} cannot do that", f"these can: {', '.join(supported)}")


def _validate_fields(given: Any, known: Any, where: str) -> dict[str, Any]:
    if not isinstance(given, dict):
        raise Refusal(f"{where} is not a mapping of fields", _MANUAL)
    found = {}
    for name, value in given.items():
        with _locate_errors(given, name):
            if name not in known:
                raise Refusal(
                    f"{where} has no field {name!r}{did_you_mean(str(name), known)}",
                    f"it knows {', '.join(sorted(known))}",
                )
            wanted, accepts = _FIELDS[name]
            value = _parse_number(name, value) if isinstance(value, str) else value
            if name == "latency_limits" and isinstance(value, dict):
                value = {row: _parse_number("timeout", at) if isinstance(at, str) else at for row, at in value.items()}
            if not accepts(value):
                raise Refusal(f"{where}: {name!r} is {wanted}, not {value!r:.60}", _MANUAL)
        found[name] = value
    return found


def _parse_number(name: str, text: str) -> str | float:
    """The number for a time such as `30s`, or a rate such as `1e3`. Any other text is returned unchanged."""
    with suppress(ValueError):
        if _FIELDS[name][0].startswith("a number of seconds"):
            return duration_seconds(text)
        if name == "rate" and re.fullmatch(r"[\d.]+[eE][-+]?\d+", text):
            return float(text)
    return text


def _integer_at_least(least: int) -> tuple[str, Callable[[Any], bool]]:
    def is_valid(value: Any) -> bool:
        return isinstance(value, int) and not isinstance(value, bool) and value >= least

    return f"a whole number, at least {least}", is_valid


def _is_positive(value: Any) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool) and 0 < value < float("inf")


def _is_text(value: Any) -> bool:
    return isinstance(value, str) and value != ""


def _is_name(value: Any) -> bool:
    return isinstance(value, str) and re.fullmatch(r"[a-z0-9]([-a-z0-9]{0,40}[a-z0-9])?", value) is not None


def _is_manifest(value: Any) -> bool:
    return (
        isinstance(value, dict)
        and _is_text(value.get("apiVersion"))
        and _is_text(value.get("kind"))
        and isinstance(value.get("metadata"), dict)
        and _is_name(value["metadata"].get("name"))
        and "namespace" not in value["metadata"]
    )


def _is_metadata(value: Any) -> bool:
    if not isinstance(value, dict) or value.keys() - {"name", "labels", "annotations"}:
        return False
    return "name" not in value or _is_name(value["name"])


def _is_limits(value: Any) -> bool:
    return isinstance(value, dict) and all(
        isinstance(row, str) and " " in row.strip() and _is_positive(seconds) for row, seconds in value.items()
    )


_SECONDS: Final = ("a number of seconds greater than 0", _is_positive)
_FIELDS: Final[dict[str, tuple[str, Callable[[Any], bool]]]] = {
    "about": ("a text", _is_text),
    "steps": ("a list", lambda value: isinstance(value, list)),
    "nodes": _integer_at_least(0),
    "namespaces": _integer_at_least(1),
    "nodes_per_namespace": _integer_at_least(1),
    "namespace": (
        "a name in lower case, of at most 42 characters, or metadata with name, labels, annotations",
        lambda value: _is_name(value) or _is_metadata(value),
    ),
    "node": ("a mapping with changes to the default Node", lambda value: isinstance(value, dict)),
    "node_devices": (DEVICES_SHAPE, is_devices),
    "watches": _integer_at_least(1),
    "profile": ("'kubelet' or 'agent'", lambda value: value in ("kubelet", "agent")),
    "renewal": ("a number of seconds, at least 1", lambda value: _is_positive(value) and value >= 1),
    "process": ("a text", _is_text),
    "after": ("a number of seconds, at least 0", lambda value: value == 0 or _is_positive(value)),
    "pod_start": _SECONDS,
    "object": ("a manifest with apiVersion, kind, a short metadata.name and no namespace", _is_manifest),
    "count": _integer_at_least(1),
    "replicas": _integer_at_least(0),
    "rate": ("a number per second, greater than 0", _is_positive),
    "duration": _SECONDS,
    "lifetime": _SECONDS,
    "timeout": _SECONDS,
    "of": ("a text", _is_text),
    "kind": ("a text", _is_text),
    "scope": ("'namespace' or 'cluster'", lambda value: value in ("namespace", "cluster")),
    "until": (
        "'ready', 'bound', 'gone', 'rollout', 'condition=TYPE[=STATUS]' or 'jsonpath={.PATH}[=VALUE]'",
        is_condition,
    ),
    "place_all_pods": ("true or false", lambda value: isinstance(value, bool)),
    "latency_limits": ("a mapping from rows of the result, such as 'create pods', to seconds", _is_limits),
}
