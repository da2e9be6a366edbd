"""Goal: the scripts in deploy/ name what is missing, and do not touch what they did not create. Method: they run in
a copy of the folder, with a special PATH. They do not build knarr here."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.manual.packages.stand_in import write_wheel
from tests.support.clusters import COMMAND_SECONDS, ROOT, Done, run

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
    "grep",
    "tr",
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
        timeout=COMMAND_SECONDS,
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
        "Rust 1.100 or later is needed, and could not be downloaded",
        "check the network and HTTPS_PROXY, or install it yourself: https://rustup.rs",
    )
    assert not (bare / ".venv").exists()


def test_rust_from_the_users_own_folder_is_found(bare: Path) -> None:
    """rustup installs to ~/.cargo/bin, which is not in every root's PATH."""
    for name in ("cargo", "rustc"):
        program(bare / ".cargo", name, "echo rustc 1.101.0")
    assert library(bare, "need_rust; rustc") == Done(0, "rustc 1.101.0\n", "")


@pytest.mark.parametrize(("installed", "selected"), [("1.100.0-host", "pinned"), ("beta-host", "stable-host")])
def test_the_pinned_toolchain_is_used_only_if_it_is_installed(bare: Path, installed: str, selected: str) -> None:
    (bare / "rust-toolchain.toml").write_text('[toolchain]\nchannel = "1.100.0"\n')
    program(bare, "rustup", f'echo "stable-host (default)"; [ "$1" = default ] || echo {installed}')
    for name in ("cargo", "rustc"):
        program(bare, name, "echo rustc 1.101.0")
    assert library(bare, 'need_rust; echo "${RUSTUP_TOOLCHAIN:-pinned}"') == Done(0, f"{selected}\n", "")


@pytest.mark.parametrize(
    ("version", "used"), [("", "1.100.7"), ("1.99.9", "1.100.7"), ("1.9.0", "1.100.7"), ("1.100.0",) * 2]
)
def test_a_missing_or_old_rust_is_downloaded_once(bare: Path, version: str, used: str) -> None:
    for name in ("cargo", "rustc"):
        program(bare / "toolchain", name, "echo 1.100.7")
        if version:
            program(bare, name, f"echo {version}")
    program(bare / "server", "rustup-init", 'cp -r toolchain/bin "$CARGO_HOME"')
    program(bare, "curl", 'until [ "$1" = --output ]; do shift; done; cp server/bin/rustup-init "$2"')
    assert library(bare, "need_rust; rustc").out == f"{used}\n"
    assert library(bare, "need_rust; rustc") == Done(0, f"{used}\n", "")
    assert not (bare / ".cargo").exists()


def test_an_old_python_is_used_to_download_a_supported_one(bare: Path) -> None:
    program(bare, "python3", 'case $1$2 in -I-c) exit 1 ;; -mvenv) mkdir -p "$3"; cp -r uv/bin "$3" ;; esac')
    program(bare / "uv", "pip", "exit 0")
    program(bare / "uv", "uv", 'until [ "$1" = --install-dir ]; do shift; done; cp -r "cpython-$3" "$2"')
    program(bare / "cpython-3.15", "python3", "echo downloaded")
    done = library(bare, 'need_python cache >/dev/null; "$PYTHON"', "ID=ubuntu")
    assert (done.code, done.out) == (0, "downloaded\n"), done
    assert os.listdir(bare / "cache") == ["cpython-3.15"]


@pytest.mark.parametrize(("release", "package"), [("ID=rhel", "python3.15"), ("ID=debian", "python3.15-venv")])
def test_the_distributions_python_is_preferred_to_a_download(bare: Path, release: str, package: str) -> None:
    program(bare, "id", "echo 0")
    program(bare, "apt-cache", "exit 0")
    program(bare / package, "python3.15", "exit 0")
    for manager in ("dnf", "apt-get"):
        program(bare, manager, 'for last do :; done; [ "$1" = update ] || cp "$last"/bin/* bin')
    assert library(bare, "need_python cache; echo $PYTHON", release).out == "python3.15\n"


@pytest.mark.parametrize("release", ["ID=rhel", "ID=debian", "ID=arch"])
def test_a_failed_download_of_python_says_what_to_do(bare: Path, release: str) -> None:
    program(bare, "id", "echo 0")
    for name in ("python3", "dnf", "apt-get", "apt-cache"):
        program(bare, name, "exit 1")
    two_lines(
        library(bare, "need_python cache", release),
        "Python 3.15 is needed, and could not be downloaded",
        "check the network and HTTPS_PROXY, or install it yourself as /usr/local/bin/python3.15",
    )


def old_environment(checkout: Path, name: str) -> Path:
    """A working virtual environment of Python 3.11, and a python3.15 that makes new ones."""
    venv = checkout / name
    (venv / "lib/python3.11").mkdir(parents=True)
    for file in ("pyvenv.cfg", "built", "requirements.txt"):
        (venv / file).touch()
    for command in ("pip", "knarr"):
        program(venv, command, "exit 0")
    for command in ("pip", "python", "maturin"):
        program(checkout / "new", command, "exit 0")
    (checkout / "new/lib/python3.15").mkdir(parents=True)
    make = 'for last do :; done; [ "$3" != --clear ] || rm -r "$last"; mkdir -p "$last"; cp -r new/* "$last"'
    program(checkout, "python3.15", f'[ "$2" = venv ] || exit 0; {make}')
    return venv


@pytest.mark.parametrize(("running", "kept"), [("", []), ("/data", ["python3.11"])])
def test_a_venv_of_an_older_python_is_made_anew(bare: Path, running: str, kept: list[str]) -> None:
    """A running cluster keeps the libraries that it may still import."""
    venv = old_environment(bare, ".venv")
    for name in ("cargo", "rustc"):
        program(bare, name, "echo rustc 1.100.0")
    done = library(bare, f"data_directories() {{ echo {running}; }}; build")
    assert done.code == 0 and ("restart it" in done.err) == bool(running), done
    assert sorted(os.listdir(venv / "lib")) == [*kept, "python3.15"]
    assert not (venv / "requirements.txt").exists(), "the tools of the tests would count as installed"


def test_tools_of_an_older_python_are_installed_anew(bare: Path) -> None:
    tools = old_environment(bare, ".cache/tools")
    assert library(bare, "need_tools uv") == Done(0, "", "")
    assert os.listdir(tools / "lib") == ["python3.15"]


def test_down_does_not_run_todays_sources_on_an_older_python(bare: Path) -> None:
    old_environment(bare, ".venv")
    two_lines(
        script(bare, "down.sh"), ".venv was not made with Python 3.15", "BUILD_ONLY=1 sh deploy/up.sh makes it anew"
    )


def test_a_wheel_replaces_the_installation_only_if_nothing_is_lost(bare: Path) -> None:
    """With the real pip, and no index. The first release has an extra that cannot be had for the second."""
    venv = bare / "opt/venv"

    def install(version: str, dependency: str = "") -> Done:
        wheel = write_wheel(bare, version, "cp315", dependency)
        settings = f"export PIP_NO_INDEX=1 PIP_CONFIG_FILE=/dev/null; PYTHON={sys.executable}"
        return library(bare, f". deploy/lib/wheel.sh; {settings}; replace_environment {venv} {wheel}")

    def check(done: Done, code: int, message: str, version: str) -> None:
        assert done.code == code and message in done.err, done
        assert run(venv / "bin/knarr").out == f"knarr {version}\n"
        assert os.listdir(venv.parent) == ["venv"]

    check(install("1"), 0, "warning: backups to S3 will not work", "1")
    check(install("2", "absent=absent"), 1, "error: pip could not install knarr-2-", "1")
    # This module is found only in the old environment, like one that is compiled for the old Python.
    (venv / "lib/python3.11").mkdir()
    (venv / "lib/python3.11/obstore.py").write_text("import sys; assert not sys.prefix.endswith('.new')")
    (venv / "lib/python3.15/site-packages/old.pth").write_text("../../python3.11")
    check(install("2"), 1, "error: pip could not install obstore", "1")
    (venv / "lib/python3.11/obstore.py").unlink()
    check(install("2"), 0, "", "2")
    assert (venv / "lib/python3.11").exists(), "a cluster may still run from it"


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
        program(bare, name, "echo rustc 1.100.0")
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
    assert done.code == 1 and "Rust 1.100 or later is needed" in done.err, "a changed source asks for the compiler"


def test_the_build_goes_into_this_checkout_whatever_the_caller_has_activated(bare: Path) -> None:
    (bare / ".venv" / "bin").mkdir(parents=True)
    for name in ("cargo", "python3"):
        program(bare, name, "exit 0")
    program(bare, "rustc", "echo rustc 1.100.0")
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
    program(bare, "rustc", "echo rustc 1.100.0")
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


@pytest.mark.parametrize("kept", ["config.json", "volumes"])
def test_down_leaves_the_confirmation_to_the_user(bare, tmp_path, kept):
    (bare / ".venv" / "bin").mkdir(parents=True)
    program(bare, "knarr", 'echo "$@"')
    (bare / "bin" / "knarr").rename(bare / ".venv" / "bin" / "knarr")
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / kept).touch()
    done = script(bare, "down.sh", DATA_DIR=str(tmp_path / "data"))
    assert (done.code, done.out) == (0, f"down --purge --data-dir {tmp_path / 'data'}\n")


def test_down_where_nothing_was_built_or_runs(bare: Path, tmp_path: Path) -> None:
    two_lines(script(bare, "down.sh"), "nothing was built here", "sh deploy/up.sh builds and starts")
    (bare / ".venv" / "bin").mkdir(parents=True)
    program(bare, "knarr", 'echo "error: $4 holds no cluster" >&2; exit 1')
    (bare / "bin" / "knarr").rename(bare / ".venv" / "bin" / "knarr")
    done = script(bare, "down.sh", DATA_DIR=str(tmp_path / "none"))
    assert done.code == 0 and f"no cluster in {tmp_path / 'none'}" in done.err
    program(bare, "knarr", 'echo "error: $4 cannot be read by this user" >&2; exit 1')
    (bare / "bin" / "knarr").rename(bare / ".venv" / "bin" / "knarr")
    done = script(bare, "down.sh", DATA_DIR=str(tmp_path / "none"))
    assert done.code == 1 and done.err == f"error: {tmp_path / 'none'} cannot be read by this user\n"
