"""Goal: only a new value on a master changes a synced setting. Method: the settings of a start, without processes."""

from pathlib import Path
from typing import Any

import pytest
from knarr.cluster import startup
from knarr.cluster.config import Config, load
from knarr.cluster.refusal import Refusal
from knarr.cluster.roles.settings_followers import with_changes
from knarr.cluster.settings import synced
from knarr.conventions.faults import host_ref
from knarr.status import parts_status

from tests.support.status import first_finding

FUTURE_MS = 10**14


def start(folder: Path, text: str, **flags: Any) -> Config:
    file, directory = folder / "config.yaml", str(folder / "data")
    file.write_text(f"node-ip: 127.0.0.1\nnode-name: a\n{text}\n")
    startup.configure(startup.merge_settings(directory, str(file), flags, print), print).save()
    return load(directory)


def change_elsewhere(config: Config) -> None:
    """The other master's clock is far ahead."""
    config.paths.synced_settings.write_text(synced.encode({"disable": synced.Change(FUTURE_MS, '["dns"]')}))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("disable: [metrics, log-store]", ("dns",)),
        ("disable: log-store,metrics", ("dns",)),
        ("", ("dns",)),
        ("disable: []", ()),
        ("disable: none", ()),
        ("disable: [metrics]", ("metrics",)),
    ],
)
def test_only_an_edit_replaces_the_clusters_value(tmp_path: Path, text: str, expected: tuple[str, ...]) -> None:
    change_elsewhere(start(tmp_path, "disable: [metrics, log-store]"))
    assert start(tmp_path, text).disable == start(tmp_path, text).disable == expected


def test_an_edit_that_is_older_than_the_clusters_change_does_not_undo_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    change_elsewhere(start(tmp_path, ""))
    monkeypatch.setattr(synced.time, "time", lambda: FUTURE_MS / 1000)
    assert start(tmp_path, "disable: [metrics]").disable == ("dns",)


def test_status_fails_while_stub_domains_have_no_server(tmp_path: Path) -> None:
    def problem(text: str):
        return first_finding(parts_status.faults(parts_status.of_settings(start(tmp_path, text)), host_ref("m")))

    stubs = "dns-stub-domains: [corp=192.0.2.1]"
    assert problem(stubs) is None
    refusal = problem(f"{stubs}\ndisable: [dns]")
    assert refusal and "dns-stub-domains has no effect" in refusal.message
    assert problem("dns-stub-domains: []") is None


def test_a_node_ignores_its_own_value_with_a_warning(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    change_elsewhere(start(tmp_path, "", role="node", join="127.0.0.1:1"))
    assert start(tmp_path, "disable: [metrics]").disable == ("dns",)
    assert "only a master can change it" in capsys.readouterr().out


@pytest.mark.parametrize("content", ["", '{"disable": {"ti', "[]", '{"disable": {"time": 1e14, "value": 7}}'])
def test_a_damaged_copy_leaves_the_value_of_the_last_start(tmp_path: Path, content: str) -> None:
    start(tmp_path, "disable: [metrics]").paths.synced_settings.write_text(content)
    config = start(tmp_path, "")
    assert config.disable == with_changes(config, synced.read_copy(config.paths)).disable == ("metrics",)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("disable: [traefik]", "line 3: disable 'traefik' is not a built-in part"),
        ("disable: [none, dns]", "'none' is not a built-in part"),
        ("service-account-issuer: http://a.example", "is not an https URL"),
        ("service-account-issuer: https://b.example", "lacks https://a.example"),
        ("", "lacks https://a.example"),
        (
            "service-account-issuer: https://a.example\noidc-issuer-url: https://a.example\noidc-client-id: a",
            "is also an OIDC provider",
        ),
    ],
)
def test_unusable_values_are_rejected(tmp_path: Path, text: str, message: str) -> None:
    start(tmp_path, "service-account-issuer: https://a.example")
    with pytest.raises(Refusal, match=message):
        start(tmp_path, text)
