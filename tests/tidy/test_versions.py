"""Goal: an example of the manual works with this release. Method: each version that the users' pages name is compared
with the file that decides it."""

import re
import tomllib

import pytest
from knarr.ingress.settings import IMAGE as TRAEFIK_IMAGE
from knarr.kits.api_level import KUBERNETES

from tests.support.doc_examples import users_pages
from tests.tidy.test_manual import CODE_BLOCK, MEASUREMENTS, README, ROOT


def toml(name: str) -> dict:
    return tomllib.loads((ROOT / name).read_text())


PYTHON = toml("pyproject.toml")["project"]["requires-python"].removeprefix(">=")
WORKSPACE = toml("Cargo.toml")["workspace"]["package"]
[MANYLINUX] = re.findall(r"manylinux_\d+_\d+", (ROOT / "deploy/package.sh").read_text())
#: For each pattern, what its group must be.
ANYWHERE = {
    r"(?i)\bpython[ :]?(3\.\d+)": PYTHON,
    r"\bcp(3\d+)-": PYTHON.replace(".", ""),
    r"\bRust (1\.\d+)": WORKSPACE["rust-version"],
    r"\b(manylinux_\d+_\d+)": MANYLINUX,
    r"\btraefik:(v\d+\.\d+\.\d+)": TRAEFIK_IMAGE.rpartition(":")[2],
    r"\bknarr(?:[-_]|==)(\d+\.\d+\.\d+)": WORKSPACE["version"],
}
#: The text around the examples may speak of other releases of Kubernetes.
IN_EXAMPLES = {r"\bv(1\.[3-9]\d\.\d+)\b": KUBERNETES}


def wrong_versions(page: str) -> list[str]:
    text = MEASUREMENTS.sub("", page)
    searches = ((ANYWHERE, text), (IN_EXAMPLES, "\n".join(CODE_BLOCK.findall(text))))
    return [
        f"{found[0]}, not {version}"
        for versions, searched in searches
        for pattern, version in versions.items()
        for found in re.finditer(pattern, searched)
        if found[1] != version
    ]


@pytest.mark.parametrize(
    "text",
    [
        "FROM python:3.13-slim",
        "python3.11 -m venv",
        "knarr-*-cp311-abi3",
        "with Rust 1.85",
        "manylinux_2_17",
        "traefik:v2.0.1",
        "knarr_0.1.0_amd64.deb",
        "```\nVERSION v1.30.1\n```",
    ],
)
def test_an_old_version_is_found(text):
    assert len(wrong_versions(text)) == 1


def test_the_manual_names_the_versions_of_this_release():
    pages = [page for page in (README, *users_pages()) if page.stem != "benchmarks"]  # A figure names what it ran on.
    found = {page.name: wrong_versions(page.read_text()) for page in pages}
    assert {name: wrong for name, wrong in found.items() if wrong} == {}
