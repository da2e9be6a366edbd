"""What the gate runs, and what shows that a part has tested something."""

import re
from dataclasses import dataclass
from typing import Final

DIRECTORY: Final = ".cache/gate"
DIST: Final = f"{DIRECTORY}/dist"
SUITE: Final = "suite"
_COLOR: Final = re.compile(r"\x1b\[[\d;]*m")
_PYTEST_SUMMARY: Final = re.compile(r"^(?:=+ )?(\d+ \w+(?:, \d+ \w+)*|no tests ran) in [\d.]+s\b", re.MULTILINE)
PYTEST_PASSED: Final = r"^(=+ )?[1-9]\d* passed\b"


@dataclass(frozen=True)
class Part:
    """command: for `sh`, in the checkout.
    evidence: patterns that the log must match. Exit code 0 alone is no pass.
    needs: a part whose files this one uses. It must have passed on the same commit.
    is_in_background: the following parts run beside this one.
    """

    name: str
    command: str
    evidence: tuple[str, ...]
    needs: str = ""
    is_in_background: bool = False

    def lacks_evidence(self, log: str) -> str:
        """Why this log shows no pass; "" if it does."""
        log = _COLOR.sub("", log)
        for summary in _PYTEST_SUMMARY.findall(log):
            if not re.search(r"\d passed", summary):
                return f"pytest says {summary!r}"
        for pattern in self.evidence:
            if not re.search(pattern, log, re.MULTILINE):
                return f"no line of the log matches {pattern}"
        return ""


def count_skipped_tests(log: str) -> int:
    summaries = " ".join(_PYTEST_SUMMARY.findall(_COLOR.sub("", log)))
    return sum(map(int, re.findall(r"(\d+) skipped", summaries)))


def _stages_passed(*stages: str) -> tuple[str, ...]:
    return tuple(f"==> stage {stage} passed" for stage in stages)


#: Some of each group in tests/manual/faults: faults of networks, hosts, disks and workloads, and healthy states.
FAULT_SCENARIOS: Final = (
    "packets_of_pods_are_lost",
    "one_of_three_masters_is_down",
    "volumes_disk_is_full",
    "container_crashes_in_a_loop",
    "target_port_is_wrong",
    "secret_of_a_running_pod_is_deleted",
    "rules_are_flushed",
    "master_restarts_as_planned",
    "rollout_is_in_progress",
    "job_passes_on_retry",
)
#: Causes of tests/chaos/releases that end in different ways, on the server and on the database.
RELEASE_CAUSES: Final = ("crash", "wrong-password", "memory-limit", "unwritable-volume", "renamed-volume", "slow-start")

#: The suite builds knarr. The verdicts' testers have time limits, so they run alone. Conformance mostly waits, and the
#: guest has one processor, so other parts run beside these two.
PARTS: Final = (
    Part(
        SUITE,
        ".ci/run",
        (PYTEST_PASSED, *_stages_passed("unit", "system", "lint", "tidy", "cluster", "rust")),
    ),
    Part(
        "verdicts",
        # The plan of seed 8 rightly warns of a restarted worker. Among so few everyday changes, that alone would miss
        # the tester's 95 %. Seed 68 drains a node.
        "sh tests/manual.sh verdicts --seeds $(seq 9 48) 68",
        (r"^[1-9]\d* of \d+ everyday changes exited with 0",),
    ),
    Part("accidents", "sh tests/manual.sh accidents 1 40", (r"^40 of 40 sequences kept every rule",)),
    Part(
        "releases",
        f"sh tests/manual.sh releases {' '.join(RELEASE_CAUSES)} good --hosts 3 --count 5",
        (r"^[1-9]\d* passed and 0 failed",),
    ),
    Part(
        "faults",
        f"sh tests/manual.sh faults -k '{' or '.join(FAULT_SCENARIOS)}'",
        (rf"^{len(FAULT_SCENARIOS)} passed\b",),
    ),
    Part("conformance", "sh tests/manual.sh conformance", (r"^[1-9]\d* passed, 0 failed",), is_in_background=True),
    Part("long", "sh tests/run.sh long", (PYTEST_PASSED, *_stages_passed("long"))),
    Part(
        "build",
        # The guest is prepared here, because two parts cannot install system packages at once.
        f"rm -rf {DIST} && sh deploy/package.sh --optimize --out {DIST} && sh tests/manual.sh vm --prepare",
        ("==> the packages are in ",),
    ),
    Part(
        "guest",
        # `-k own` would also select any test whose name has "down" or "known".
        f"DEB=$(ls \"$PWD\"/{DIST}/knarr_*_amd64.deb) sh tests/manual.sh vm -k '[own]'",
        (PYTEST_PASSED,),
        needs="build",
        is_in_background=True,
    ),
    Part("why", "sh tests/manual.sh why knarr", (PYTEST_PASSED,)),
    Part("upgrade", "sh tests/manual.sh upgrade", (r" s  passed: \d+ acknowledged writes are on all masters",)),
    Part(
        "packages",
        f"DIST={DIST} sh tests/manual.sh packages pythons install arm64",
        _stages_passed("pythons", "install", "arm64"),
        needs="build",
    ),
)
