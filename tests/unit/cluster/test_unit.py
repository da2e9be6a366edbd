"""Goal: systemd reads the unit as it is meant, and knarr controls only the unit of its own data directory. Method:
systemd's own parser, and prepared output of systemctl."""

import shutil
from pathlib import Path

import pytest
from knarr.cluster.supervision import systemd, systemd_unit

from tests.support.clusters import run

needs_analyze = pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="systemd-analyze is not installed")


def test_the_printed_unit_is_the_packaged_one() -> None:
    assert systemd_unit.render(["/usr/bin/knarr"], "/var/lib/knarr") == systemd_unit.PACKAGED_UNIT.read_text()


@needs_analyze
@pytest.mark.parametrize("directory", ["/srv/knarr", "/srv/a b/100%n/it's"])
def test_systemd_reads_the_data_directory_unchanged(tmp_path: Path, directory: str) -> None:
    file = tmp_path / "knarr.service"
    file.write_text(systemd_unit.render(["/bin/true"], directory))
    done = run("systemd-analyze", "verify", "--man=no", file, SYSTEMD_LOG_LEVEL="debug")
    assert done.code == 0, done.err
    assert all(f"ConditionPathExists: |{directory}/config.{end}" in done.out for end in ("json", "copy"))
    assert f"RequiresMountsFor: {directory} " in done.out
    assert f"EnvironmentFile: -{directory}/proxy.env" in done.out
    assert f"--data-dir {directory}\n" in done.out.replace('"', "")


@pytest.mark.parametrize(("directory", "ours"), [("/srv/a b", True), ("/srv/a", False), ("/srv", False)])
def test_the_unit_of_another_directory_is_left_alone(
    monkeypatch: pytest.MonkeyPatch, directory: str, ours: bool
) -> None:
    shown = "{ path=/bin/knarr ; argv[]=/bin/knarr up --take-over --data-dir /srv/a b ; ignore_errors=no }"
    monkeypatch.setattr(systemd, "is_available", lambda: True)
    monkeypatch.setattr(systemd, "_systemctl", lambda *_: shown)
    assert (systemd.installed_unit(directory) is not None) == ours


def test_saved_proxies_are_private_and_survive_a_shell_without_any(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in systemd_unit.PROXY_VARIABLES:
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HTTPS_PROXY", 'http://me:a"b@proxy')
    systemd_unit.save_proxies(str(tmp_path))
    monkeypatch.delenv("HTTPS_PROXY")
    systemd_unit.save_proxies(str(tmp_path))
    assert (tmp_path / "proxy.env").read_text() == 'HTTPS_PROXY="http://me:a\\"b@proxy"\n'
    assert (tmp_path / "proxy.env").stat().st_mode & 0o777 == 0o600
