"""Goal: the scripts in deploy/ name what is missing, and do not touch what they did not create. Method: they run in
a copy of the folder, with a special PATH. They do not build knarr here."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.clusters import ROOT, Done, run

TOOLS = (
    "sh",
    "cut",
    "sort",
    "head",
    "tail",
    "find",
    "touch",
    "mkdir",
    "mv",
    "dirname",
    "id",
    "rm",
    "printf",
    "env",
    "sed",
    "cat",
    "mktemp",
    "tee",
    "uname",
    "chmod",
    "cp",
    "realpath",
    "basename",
)


@pytest.fixture
def bare(tmp_path: Path) -> Path:
    """An unbuilt checkout, and `bin`: a PATH with a shell's tools and nothing else."""
    checkout = tmp_path / "knarr"
    shutil.copytree(ROOT / "deploy", checkout / "deploy", ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("rust", "python/knarr"):
        (checkout / name).mkdir(parents=True)
    for name in ("Cargo.toml", "Cargo.lock", "pyproject.toml", "python/knarr/__init__.py"):
        (checkout / name).touch()
    (checkout / "bin").mkdir()
    for name in TOOLS:
        found = shutil.which(name)
        assert found, name
        (checkout / "bin" / name).symlink_to(found)
    return checkout


def program(checkout: Path, name: str, script: str) -> None:
    path = checkout / "bin" / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)


def script(checkout: Path, name: str, *arguments: str, **environment: str) -> Done:
    done = subprocess.run(
        [shutil.which("sh") or "sh", f"deploy/{name}", *arguments],
        cwd=checkout,
        env={"PATH": str(checkout / "bin"), "HOME": str(checkout), **environment},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    return Done(done.returncode, done.stdout, done.stderr)


def library(checkout: Path, commands: str, os_release: str = "ID=debian") -> Done:
    """Run shell commands with the functions of deploy/lib.sh."""
    (checkout / "os-release").write_text(os_release)
    (checkout / "deploy" / "commands.sh").write_text(f"set -eu\n. deploy/lib.sh\n{commands}\n")
    return script(checkout, "commands.sh", OS_RELEASE="./os-release")


def two_lines(done: Done, error: str, hint: str) -> None:
    assert done.code == 1 and done.out == "", done
    lines = done.err.splitlines()
    assert lines[-2:] == [f"error: {error}", f"hint: {hint}"], done.err


@pytest.mark.parametrize("name", ["up.sh", "down.sh"])
def test_arguments_are_not_passed_over(bare: Path, name: str) -> None:
    """A request for help must not start or delete a cluster."""
    called = bare / "called"
    knarr = bare / ".venv" / "bin" / "knarr"
    knarr.parent.mkdir(parents=True)
    knarr.write_text(f"#!/bin/sh\n: > {called}\n")
    knarr.chmod(0o755)
    (bare / ".venv" / "built").touch()
    done = script(bare, name, "--help")
    assert done.code == 0 and f"usage: sh deploy/{name}" in done.out and done.err == "", done
    done = script(bare, name, "--data-dir=/x")
    assert done.code == 2 and done.out == "", done
    lines = [f"error: deploy/{name} takes no arguments: --data-dir=/x", f"hint: see sh deploy/{name} --help"]
    assert done.err.splitlines() == lines
    assert not called.exists()


def test_a_failed_download_of_rust_says_what_to_do(bare: Path) -> None:
    program(bare, "curl", "exit 6")
    two_lines(
        library(bare, "build"),
        "Rust 1.95 or later is needed, and could not be downloaded",
        "check the network and HTTPS_PROXY, or install it yourself: https://rustup.rs",
    )
    assert not (bare / ".venv").exists()


def test_rust_from_the_users_own_folder_is_found(bare: Path) -> None:
    """rustup installs to ~/.cargo/bin, which is not in every root's PATH."""
    for name in ("cargo", "rustc"):
        program(bare / ".cargo", name, "echo rustc 1.96.0")
    assert library(bare, "need_rust; rustc") == Done(0, "rustc 1.96.0\n", "")


@pytest.mark.parametrize(("installed", "selected"), [("1.95.0-host", "pinned"), ("beta-host", "stable-host")])
def test_the_pinned_toolchain_is_used_only_if_it_is_installed(bare: Path, installed: str, selected: str) -> None:
    (bare / "rust-toolchain.toml").write_text('[toolchain]\nchannel = "1.95.0"\n')
    program(bare, "rustup", f'echo "stable-host (default)"; [ "$1" = default ] || echo {installed}')
    for name in ("cargo", "rustc"):
        program(bare, name, "echo rustc 1.96.0")
    assert library(bare, 'need_rust; echo "${RUSTUP_TOOLCHAIN:-pinned}"') == Done(0, f"{selected}\n", "")


@pytest.mark.parametrize(
    ("version", "used"), [("", "1.95.7"), ("1.94.9", "1.95.7"), ("1.9.0", "1.95.7"), ("1.95.0",) * 2, ("1.100.0",) * 2]
)
def test_a_missing_or_old_rust_is_downloaded_once(bare: Path, version: str, used: str) -> None:
    for name in ("cargo", "rustc"):
        program(bare / "toolchain", name, "echo 1.95.7")
        if version:
            program(bare, name, f"echo {version}")
    program(bare / "server", "rustup-init", 'cp -r toolchain/bin "$CARGO_HOME"')
    program(bare, "curl", 'until [ "$1" = --output ]; do shift; done; cp server/bin/rustup-init "$2"')
    assert library(bare, "need_rust; rustc").out == f"{used}\n"
    assert library(bare, "need_rust; rustc") == Done(0, f"{used}\n", "")
    assert not (bare / ".cargo").exists()


def test_an_old_python_is_used_to_download_a_supported_one(bare: Path) -> None:
    program(bare, "python3", 'case $2 in *version_info*) exit 1 ;; venv) mkdir -p "$3"; cp -r uv/bin "$3" ;; esac')
    program(bare / "uv", "pip", "exit 0")
    program(bare / "uv", "uv", 'until [ "$1" = --install-dir ]; do shift; done; cp -r cpython-3.13 "$2"')
    program(bare / "cpython-3.13", "python3", "echo downloaded")
    done = library(bare, 'need_python cache >/dev/null; "$PYTHON"', "ID=ubuntu")
    assert (done.code, done.out) == (0, "downloaded\n"), done


def test_rhel_gets_its_own_newer_python(bare: Path) -> None:
    program(bare, "python3", "exit 1")
    program(bare / "rpm", "python3.12", "exit 0")
    program(bare, "dnf", 'cp "rpm/bin/$4" bin')
    assert library(bare, "need_python cache; echo $PYTHON", "ID=rhel").out == "python3.12\n"


@pytest.mark.parametrize(
    ("release", "package", "hint"),
    [
        ("ID=debian", "iproute2", "run as root, or: apt-get install iproute2"),
        ("ID=linuxmint ID_LIKE=ubuntu", "iproute2", "run as root, or: apt-get install iproute2"),
        ("ID=fedora", "iproute", "run as root, or: dnf install iproute"),
        ('ID=rocky ID_LIKE="rhel centos fedora"', "iproute", "run as root, or: dnf install iproute"),
        ("ID=arch", "iproute2", "install their equivalents with this system's package manager"),
    ],
)
def test_missing_packages_have_the_distributions_names(bare: Path, release: str, package: str, hint: str) -> None:
    program(bare, "id", "echo 1000")
    done = library(bare, "install_packages absent=iproute2 sh=dash /absent,/bin/sh=dash", release)
    two_lines(done, f"these packages are missing: {package}", hint)


def test_a_failing_apt_is_shown(bare: Path) -> None:
    program(bare, "apt-get", "echo 'E: no network'; exit 100")
    done = library(bare, "install_packages no-such-program=no-such-package")
    assert done.code == 1 and "E: no network" in done.err
    assert "error: apt-get could not install: no-such-package" in done.err


def test_the_deb_depends_on_every_package_that_a_node_needs(bare: Path) -> None:
    needed = library(bare, 'is_present() { false; }; add_packages() { echo "$@"; }; runtime_packages').out.split()
    assert "kmod" in needed
    assert set(needed) <= set((bare / "deploy/packaging/control").read_text().replace(",", " ").split())


def test_a_missing_recommended_package_is_only_a_warning(bare: Path) -> None:
    program(bare, "id", "echo 0")
    program(bare, "dnf", '[ "$4" = rsync ] && echo "installed $4"')
    done = library(bare, "is_present() { false; }; recommended_packages; echo done", "ID=rhel")
    assert (done.code, done.out) == (0, "done\n"), done
    assert "warning: restic could not" in done.err and "installed rsync" in done.err and "error" not in done.err


@pytest.mark.parametrize(
    ("command", "error"),
    [
        ("install.sh", "expected one package, or --uninstall"),
        ("install.sh knarr.tar.gz", "knarr.tar.gz is neither a .deb nor a wheel"),
        ("package.sh --arch", "--arch needs a value"),
        ("package.sh --arch armhf", "--arch must be amd64 or arm64, not armhf"),
        ("package.sh --optimize --wheel a.whl", "--wheel and --optimize cannot be combined"),
        ("package.sh --arch arm64 --wheel a.whl", "--wheel and --arch cannot be combined"),
    ],
)
def test_invalid_arguments_are_rejected(bare: Path, command: str, error: str) -> None:
    name, *arguments = command.split()
    assert script(bare, name, *arguments) == Done(2, "", f"error: {error}\nhint: see sh deploy/{name} --help\n")


@pytest.mark.parametrize("code", [0, 1])
def test_the_build_shows_its_progress_and_keeps_its_exit_code(bare: Path, code: int) -> None:
    for name in ("cargo", "rustc", "python3"):
        program(bare, name, "echo rustc 1.95.0")
    program(bare / ".venv", "pip", "exit 0")
    program(bare / ".venv", "python", "exit 0")
    program(bare / ".venv", "maturin", f"echo Compiling knarr-store; exit {code}")
    (bare / ".venv" / "built").touch()
    done = library(bare, "build")
    assert done.code == code and "Compiling knarr-store" in done.err, done
    assert (bare / ".venv" / "built").exists() == (code == 0)


def test_a_build_that_is_done_is_not_done_again(bare: Path) -> None:
    """The second run of up.sh takes seconds, but a changed source is built."""
    (bare / ".venv" / "bin").mkdir(parents=True)
    shutil.copy(bare / "bin" / "sh", bare / ".venv" / "bin" / "knarr")
    (bare / ".venv" / "built").touch()
    ask = ("sh", "-ec", f"cd {bare}; . deploy/lib.sh; build")
    environment = {"PATH": str(bare / "bin"), "HOME": str(bare)}
    assert run(*ask, **environment) == Done(0, "", "")
    later = os.stat(bare / ".venv" / "built").st_mtime + 10
    source = bare / "rust" / "lib.rs"
    source.touch()
    os.utime(source, (later, later))
    program(bare, "curl", "exit 6")
    done = run(*ask, **environment)
    assert done.code == 1 and "Rust 1.95 or later is needed" in done.err, "a changed source asks for the compiler"


def test_the_build_goes_into_this_checkout_whatever_the_caller_has_activated(bare: Path) -> None:
    (bare / ".venv" / "bin").mkdir(parents=True)
    for name in ("cargo", "python3"):
        program(bare, name, "exit 0")
    program(bare, "rustc", "echo rustc 1.95.0")
    programs = {"python": "exit 0", "pip": "exit 0", "maturin": "echo $VIRTUAL_ENV ${CONDA_PREFIX-none}"}
    for name, text in programs.items():
        program(bare, name, text)
        (bare / "bin" / name).rename(bare / ".venv" / "bin" / name)
    done = run(
        "sh", "-ec", f"cd {bare}; . deploy/lib.sh; build; cat .venv/build.log",
        PATH=str(bare / "bin"), HOME=str(bare), VIRTUAL_ENV="/elsewhere", CONDA_PREFIX="/elsewhere",
    )  # fmt: skip
    assert (done.code, done.out.split()) == (0, [str(bare / ".venv"), "none"]), done


def test_build_only_stops_after_the_build(bare: Path) -> None:
    (bare / ".venv" / "bin").mkdir(parents=True)
    program(bare, "knarr", "echo started >&2; exit 9")
    (bare / "bin" / "knarr").rename(bare / ".venv" / "bin" / "knarr")
    (bare / ".venv" / "built").touch()
    for name in ("cargo", "cc", "make", "git"):
        program(bare, name, "exit 0")
    program(bare, "rustc", "echo rustc 1.95.0")
    done = script(bare, "up.sh", BUILD_ONLY="1")
    assert done.code == 0 and done.err.splitlines()[-1].endswith("built: .venv/bin/knarr"), done
    assert "started" not in done.err


def test_who_is_not_root_is_told_what_works_without(bare: Path) -> None:
    """After a build, neither a compiler nor packages are required."""
    (bare / ".venv" / "bin").mkdir(parents=True)
    program(bare, "knarr", "exit 9")
    (bare / "bin" / "knarr").rename(bare / ".venv" / "bin" / "knarr")
    (bare / ".venv" / "built").touch()
    program(bare, "id", "echo 1000")
    two_lines(script(bare, "up.sh"), "containers need root", "run as root, or try: .venv/bin/knarr up --runtime hollow")
    done = script(bare, "up.sh", BUILD_ONLY="1")
    assert done.code == 0 and done.err.splitlines()[-1].endswith("built: .venv/bin/knarr"), done


def test_down_where_nothing_was_built_or_runs(bare: Path, tmp_path: Path) -> None:
    two_lines(script(bare, "down.sh"), "nothing was built here", "sh deploy/up.sh builds and starts")
    (bare / ".venv" / "bin").mkdir(parents=True)
    program(bare, "knarr", 'echo "error: $4 holds no cluster" >&2; exit 1')
    (bare / "bin" / "knarr").rename(bare / ".venv" / "bin" / "knarr")
    done = script(bare, "down.sh", DATA_DIR=str(tmp_path / "none"))
    assert done.code == 0 and f"no cluster in {tmp_path / 'none'}" in done.err
    program(bare, "knarr", 'echo "error: $5 cannot be read by this user" >&2; exit 1')
    (bare / "bin" / "knarr").rename(bare / ".venv" / "bin" / "knarr")
    done = script(bare, "down.sh", DATA_DIR=str(tmp_path / "none"))
    assert done.code == 1 and done.err == f"error: {tmp_path / 'none'} cannot be read by this user\n"
