"""Compares the verdict of a plan with what clients saw when the change was made."""

from dataclasses import dataclass, field

from tests.chaos.verdicts.applications import KNOWN_PORTS, KNOWN_SUBJECTS

NO_HARM, ERROR, HARM, CANNOT_TELL = 0, 1, 2, 3
VERDICTS = {NO_HARM: "no harm", ERROR: "error", HARM: "harm", CANNOT_TELL: "cannot tell"}


@dataclass(frozen=True)
class Response:
    """status: 0 if there was none. body: then the error. Its first line may be the evidence that app.c describes.
    sent_at, ended_at: by the monotonic clock."""

    url: str
    status: int
    body: str
    sent_at: float = 0.0
    ended_at: float = 0.0

    @property
    def is_ok(self) -> bool:
        return self.status == 200 and self.body.startswith("ok ")

    def __str__(self) -> str:
        first_line = self.body.partition("\n")[0]
        return f"{self.url}: {self.status or 'no response'}: {first_line}"


@dataclass
class Observation:
    """losses: how many acknowledged records a list lacked, with that list.
    probed: the addresses of pods that were seen to pass a probe of their own.
    ports: the workload of each such pod that is new, with the port on which its program says that it listens."""

    request_count: int = 0
    failures: list[Response] = field(default_factory=list)
    losses: list[tuple[int, Response]] = field(default_factory=list)
    probed: set[str] = field(default_factory=set)
    ports: set[tuple[str, int]] = field(default_factory=set)

    def is_inside_container(self, response: Response) -> bool:
        """Whether a program that passes its probe has itself said that its settings are the cause.

        A call or a file that fails is the cluster's doing, unless the program has asked for another one than before.
        """
        match response.body.partition("\n")[0].split(" ", 3):
            case ["ok" | "failed", address, "call" | "data", subject]:
                return address in self.probed and subject not in KNOWN_SUBJECTS
            case ["failed", address, "page" | "password", _]:
                return address in self.probed
        return False

    def harms(self) -> list[str]:
        """What a plan must foresee."""
        lines = [f"{count} records lost: {each}" for count, each in self.losses if not self.is_inside_container(each)]
        failures = [each for each in self.failures if not self.is_inside_container(each)]
        has_moved = any(KNOWN_PORTS.get(workload, port) != port for workload, port in self.ports)
        if failures and not has_moved:
            lines.append(f"{len(failures)} of {self.request_count} requests failed, first {failures[0]}")
        return lines

    @property
    def is_harmless(self) -> bool:
        return not self.failures and not self.losses


@dataclass
class Result:
    """observation: None if the change was not made. error: why the trial itself has failed."""

    seed: int
    is_everyday: bool
    description: str = ""
    verdict: int = ERROR
    observation: Observation | None = None
    transcript: list[str] = field(default_factory=list)
    error: str = ""

    @property
    def is_false_all_clear(self) -> bool:
        return self.verdict == NO_HARM and self.observation is not None and bool(self.observation.harms())

    @property
    def is_false_alarm(self) -> bool:
        return self.verdict != NO_HARM and self.observation is not None and self.observation.is_harmless

    @property
    def failure(self) -> str:
        if self.error:
            return self.error
        if self.verdict not in VERDICTS:
            return f"the plan ended with code {self.verdict}"
        if self.observation is None:
            return ""
        if self.is_false_all_clear:
            return f"false all-clear: {'; '.join(self.observation.harms())}"
        if self.is_everyday and not self.observation.is_harmless:
            return "an everyday change was not harmless"
        return ""
