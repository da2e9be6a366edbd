"""Goal: a receiver that cannot work is rejected at once, and no output has its value. Method: resolves settings."""

from pathlib import Path
from urllib.parse import urlsplit

import pytest
from knarr.cluster import startup
from knarr.cluster.config import Config, load, resolve_config
from knarr.cluster.refusal import Refusal
from knarr.settings.notify_settings import service_of
from knarr.settings.setting import visible_flags

SECRETS = {"notify_url": "https://a/s3cret", "notify_command": "true s3cret", "heartbeat_url": "http://b/s3cret"}


def resolve(directory: Path, **given: str) -> Config:
    return resolve_config(str(directory), {"node_ip": "127.0.0.1", "node_name": "m1", **given})


@pytest.mark.parametrize(
    ("name", "value", "error"),
    [
        ("notify_url", "", "does not begin with https://"),
        ("notify_url", "ntfy.sh/s3cret", "does not begin with https://"),
        ("notify_url", "https://a/s3cret b", "has a character"),
        ("notify_url", "https://a/${s3cret}", "has a character"),
        ("notify_url", "https://a/s3cret\n", "has a character"),
        ("notify_url", "https:///s3cret", "no valid host"),
        ("notify_url", "https://user:s3cret/x@a/", "no valid host"),
        ("notify_url", "https://[s3cret/", "no valid host"),
        ("notify_url", "https://ntfy.sh/", "names no topic"),
        ("notify_url", "https://hooks.slack.com/triggers/s3cret", "not an incoming webhook"),
        ("notify_url", "https://discord.com/channels/1/s3cret", "not a webhook"),
        ("notify_url", "http://discord.com/api/webhooks/1/s3cret", "unencrypted"),
        ("heartbeat_url", "https://a:99999/s3cret", "no valid host"),
        ("notify_command", " ", "names no program"),
        ("notify_command", "true 's3cret", "without an end"),
        ("notify_command", "cat >>/s3cret", "not run by a shell"),
        ("notify_command", "cat | s3cret", "not run by a shell"),
        ("notify_command", "./s3cret", "absolute path"),
        ("notify_command", "/nowhere/s3cret", "is not there"),
    ],
)
def test_a_bad_value_is_rejected_and_not_repeated(tmp_path: Path, name: str, value: str, error: str) -> None:
    with pytest.raises(Refusal, match=error) as raised:
        resolve(tmp_path, **{name: value})
    assert "s3cret" not in raised.value.text()


@pytest.mark.parametrize(
    ("url", "service"),
    [
        ("https://hooks.slack.com/services/T1/B2/c3", "slack"),
        ("https://canary.Discord.com/api/v10/webhooks/1/a-b_c?thread_id=2", "discord"),
        ("https://:tk_a@ntfy.sh/my-topic?priority=4", "text"),
        ("https://hooks.slack.com.example/services/T1/B2/c3", "text"),
        ("HTTP://[::1]:8080", "text"),
    ],
)
def test_the_url_chooses_the_format(tmp_path: Path, url: str, service: str) -> None:
    assert service_of(urlsplit(resolve(tmp_path, notify_url=url).notify_url)) == service


@pytest.mark.parametrize("command", ["sh -c 'cat >> /tmp/x | true'", "true -r 'knarr <a@b>' \"it's\"", "true '>'"])
def test_a_command_may_quote_what_a_shell_would_act_on(tmp_path: Path, command: str) -> None:
    assert resolve(tmp_path, notify_command=command).notifies


@pytest.mark.parametrize("name", SECRETS)
def test_a_node_rejects_the_settings(tmp_path: Path, name: str) -> None:
    with pytest.raises(Refusal, match="is for masters"):
        resolve(tmp_path, role="node", **{name: SECRETS[name]})


def test_the_values_are_saved_but_never_shown_and_none_removes_them(tmp_path: Path) -> None:
    resolve(tmp_path, **SECRETS).save()
    config = load(str(tmp_path))
    assert config.notify_url == SECRETS["notify_url"]
    assert "s3cret" not in f"{config!r} {visible_flags(config)} {config.shared()}"
    assert not resolve(tmp_path, **dict.fromkeys(SECRETS, "none")).notifies


def test_a_lost_program_does_not_prevent_a_start(tmp_path: Path) -> None:
    program = tmp_path / "program"
    program.touch(0o700)
    resolve(tmp_path / "data", notify_command=str(program)).save()
    program.unlink()
    assert load(str(tmp_path / "data")).notifies


@pytest.mark.parametrize(("mode", "is_warned"), [(0o644, True), (0o600, False)])
def test_a_file_with_a_url_should_not_be_readable_by_all(tmp_path: Path, mode: int, is_warned: bool) -> None:
    file, said = tmp_path / "config.yaml", []
    file.write_text("node-ip: 127.0.0.1\nnotify-url: https://a/s3cret\n")
    file.chmod(mode)
    startup.configure(startup.merge_settings(str(tmp_path / "data"), str(file), {}, said.append), said.append)
    assert ("has notify-url, and all users can read it" in str(said)) == is_warned
    assert "s3cret" not in str(said)
