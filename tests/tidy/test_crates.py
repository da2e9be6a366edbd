"""The crates switch off cargo's discovery of tests to build faster. No test may get lost that way."""

import re
import subprocess
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


@pytest.mark.parametrize("crate", sorted((ROOT / "rust").iterdir()), ids=lambda crate: crate.name)
def test_every_rust_test_is_compiled(crate: Path) -> None:
    manifest = tomllib.loads((crate / "Cargo.toml").read_text())
    library = manifest.get("lib", {})
    sources = "\n".join(path.read_text() for path in crate.glob("src/**/*.rs"))
    assert library.get("test", True) or not re.search(r"#\[(tokio::)?test\b", sources)
    opening_fences = re.findall(r"//[/!] *```(\w*)", sources)[::2]
    assert library.get("doctest", True) or set(opening_fences) <= {"text"}
    files = {path.stem for path in crate.glob("tests/*.rs")}
    if manifest["package"].get("autotests", True):
        assert len(files) <= 1, "several test files share one binary, main.rs"
    else:
        assert files <= {"main", *re.findall(r"^mod (\w+);", (crate / "tests/main.rs").read_text(), re.MULTILINE)}


def crates_with_features(*selection):
    command = ["cargo", "tree", "--locked", "--prefix=none", "--format={p} {f}", *selection]
    lines = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout.splitlines()
    return {line.removesuffix(" (*)") for line in lines}


def test_the_tests_can_use_the_crates_that_were_compiled_for_the_wheel():
    for_wheel = crates_with_features("--package=knarr-py", "--edges=normal")
    assert for_wheel - crates_with_features("--workspace", "--edges=normal,dev") == set()


def test_an_update_of_dependencies_has_not_added_icu() -> None:
    packages = {package["name"] for package in tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]}
    assert "icu_normalizer" not in packages, "run: cargo update idna_adapter --precise 1.0.0"
