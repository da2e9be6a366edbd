"""Goal: crates import only downwards, modules of a crate do not import each other in a circle, and the lint refuses a
pure crate that reads a clock.

Method: cargo's crate graph is compared with the levels in docs/maintainers/architecture.md. For purity, a temporary
crate with a pure crate's clippy.toml and one line that reads the clock is linted.
"""

import json
import re
import subprocess
import tomllib
from collections.abc import Iterator
from graphlib import TopologicalSorter
from pathlib import Path

import grimp
import pytest

ROOT = Path(__file__).parents[2]

# level by crate; pure crates know no tokio, clock, thread, file or global random source
LEVELS = {
    "knarr-base": 0,
    "knarr-metrics": 0,
    "knarr-value": 1,
    "knarr-raft": 1,
    "knarr-stream": 1,
    "knarr-dns": 1,
    "knarr-standby": 1,
    "knarr-tls": 1,
    "knarr-store": 2,
    "knarr-pod": 2,
    "knarr-cel": 2,
    "knarr-feed": 2,
    "knarr-encryption": 3,
    "knarr-schema": 3,
    "knarr-authz": 3,
    "knarr-devices": 3,
    "knarr-admission": 4,
    "knarr-kinds": 4,
    "knarr-scheduler": 4,
    "knarr-watch": 4,
    "knarr-view": 4,
    "knarr-machinery": 5,
    "knarr-client": 6,
    "knarr-etcd": 6,
    "knarr-gateway": 6,
    "knarr-history": 6,
    "knarr-io": 6,
    "knarr-logs": 6,
    "knarr-replica": 3,
    "knarr-sim": 6,
    "knarr-fuzz": 7,
    "knarr-hollow": 7,
    "knarr-remote": 7,
    "knarr-py": 8,
}
IMPURE = {
    "knarr-client",
    "knarr-encryption",
    "knarr-etcd",
    "knarr-fuzz",
    "knarr-gateway",
    "knarr-history",
    "knarr-hollow",
    "knarr-io",
    "knarr-logs",
    "knarr-metrics",
    "knarr-sim",
    "knarr-py",
    "knarr-remote",
    "knarr-tls",
}
FORBIDDEN_IN_PURE = {"tokio", "tokio-rustls", "hyper", "hyper-util", "rustls", "mio", "rand", "getrandom", "pyo3"}


def packages() -> dict[str, list[tuple[str, str | None]]]:
    """Crate to its dependencies: (name, kind); kind is None for an ordinary one, else dev or build."""
    command = ["cargo", "metadata", "--format-version", "1", "--no-deps", "--locked", "--offline"]
    found = json.loads(subprocess.run(command, cwd=ROOT, check=True, capture_output=True).stdout)
    return {p["name"]: [(d["name"], d["kind"]) for d in p["dependencies"]] for p in found["packages"]}


def test_every_crate_has_a_level_and_imports_downwards() -> None:
    graph = packages()
    assert set(graph) == set(LEVELS)
    for crate, dependencies in graph.items():
        for name, kind in dependencies:
            if name in LEVELS and kind != "dev":
                assert LEVELS[name] < LEVELS[crate], f"{crate} imports {name}, which is not below it"


def test_pure_crates_depend_on_nothing_that_does_input_or_output() -> None:
    for crate, dependencies in packages().items():
        if crate in IMPURE:
            continue
        found = {name for name, kind in dependencies if kind != "dev"} & FORBIDDEN_IN_PURE
        assert not found, f"{crate} is pure and depends on {found}"


def test_pure_crates_share_one_lint_configuration() -> None:
    texts = {crate: (ROOT / "rust" / crate / "clippy.toml").read_text() for crate in LEVELS if crate not in IMPURE}
    assert len(set(texts.values())) == 1, "the pure crates' clippy.toml differ"


def test_a_pure_crate_that_reads_a_clock_fails_the_lint(tmp_path: Path) -> None:
    (tmp_path / "src").mkdir()
    (tmp_path / "clippy.toml").write_text((ROOT / "rust" / "knarr-store" / "clippy.toml").read_text())
    (tmp_path / "Cargo.toml").write_text(
        '[package]\nname = "scratch"\nversion = "0.0.0"\nedition = "2024"\n[workspace]\n'
    )
    source = tmp_path / "src" / "lib.rs"
    lint = ["cargo", "clippy", "--offline", "-q", "--target-dir", str(tmp_path / "target"), "--", "-D", "warnings"]

    source.write_text("pub fn at(now: u64) -> u64 {\n    now\n}\n")
    assert subprocess.run(lint, cwd=tmp_path, capture_output=True).returncode == 0
    source.write_text("pub fn at() -> std::time::Instant {\n    std::time::Instant::now()\n}\n")
    failed = subprocess.run(lint, cwd=tmp_path, capture_output=True, text=True)
    assert failed.returncode != 0
    assert "the time is handed in" in failed.stderr


def test_the_table_of_docs_names_every_crate() -> None:
    text = (ROOT / "docs" / "maintainers" / "architecture.md").read_text()
    missing = [crate for crate in LEVELS if not re.search(rf"`{crate}`", text)]
    assert not missing


def modules(crate: str) -> dict[tuple[str, ...], str]:
    """The crate's modules by path, each with its code: no comments, no tests."""
    source = ROOT / "rust" / crate / "src"
    found = {}
    for file in source.rglob("*.rs"):
        parts = file.relative_to(source).with_suffix("").parts
        code = re.sub(r"//[^\n]*", "", file.read_text().split("#[cfg(test)]")[0])
        found[parts[:-1] if parts[-1] in ("mod", "lib") else parts] = code
    return found


def imported(module: tuple[str, ...], code: str) -> Iterator[tuple[str, ...]]:
    """The paths that a module's code begins with `crate` or `super`."""
    for start, path, group in re.findall(r"\b(crate|super)((?:::\w+)*)(?:::\{([^;]*?)\})?", code):
        base = (() if start == "crate" else module[:-1]) + tuple(path.split("::")[1:])
        yield base
        for item in re.findall(r"(?:^|[,{])\s*([\w:]+)", group):
            yield base + tuple(item.split("::"))


@pytest.mark.parametrize("crate", sorted(set(LEVELS) - {"knarr-fuzz"}))
def test_modules_do_not_import_each_other_in_a_circle(crate: str) -> None:
    """A folder's mod.rs and the files in it may know each other: rules hold rules."""
    known = modules(crate)
    graph: dict[tuple[str, ...], set[tuple[str, ...]]] = {}
    for module, code in known.items():
        for path in imported(module, code):
            while path not in known:
                path = path[:-1]
            if path and module and path != module and path != module[:-1]:
                graph.setdefault(module, set()).add(path)
    TopologicalSorter(graph).prepare()  # raises CycleError, which names the circle


def test_python_modules_do_not_import_each_other_in_a_circle() -> None:
    """Imports inside functions count, and so do those for the type checker."""
    graph = grimp.build_graph("knarr", cache_dir=None)
    # grimp counts an import of the compiled core as one of `knarr`.
    imports = {name: graph.find_modules_directly_imported_by(name) - {name, "knarr"} for name in graph.modules}
    TopologicalSorter(imports).prepare()


def test_every_python_module_has_a_layer() -> None:
    """import-linter checks this only for the direct children of a package."""
    contract = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]["contracts"][0]
    layers = tuple(f"knarr.{name}." for level in contract["layers"] for name in level.split(" | "))
    graph = grimp.build_graph("knarr", cache_dir=None)
    left_out = {name for name in graph.modules if not f"{name}.".startswith(layers)}
    assert left_out == {"knarr", "knarr.__main__", "knarr.cluster", "knarr.volumes"}


def test_only_named_modules_use_the_standard_librarys_http_clients() -> None:
    """pyproject.toml has the contract for other libraries."""
    package = ROOT / "python" / "knarr"
    imports = re.compile(
        r"^(lazy )?(from|import) (urllib\.request|http\.client|urllib import request|http import client)", re.M
    )
    users = {str(path.relative_to(package)) for path in package.rglob("*.py") if imports.search(path.read_text())}
    assert users == {
        "apiserver/usage.py",  # the servers of nodes
        "cluster/backup/s3_versions.py",  # the requests to S3 that obstore lacks
        "ingress/gateway_crds.py",  # a proxy of Go modules
        "notifications/transport.py",  # the receivers of messages and heartbeats
        "kubectl/resource/builder.py",  # -f URL: any web server
    }
