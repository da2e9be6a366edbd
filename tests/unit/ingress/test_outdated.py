"""Goal: a Traefik that is older than this release's is reported, and `knarr upgrade finish` updates it. Method: the
commands run against an API in memory."""

import pytest
from click.testing import CliRunner
from knarr.cli.verbs import upgrade
from knarr.ingress import health, objects
from knarr.ingress.settings import IMAGE
from knarr.status import ingress_status

from tests.support.jumping_clock import run_on_jumping_clock
from tests.unit.ingress import test_enable

master = test_enable.master
OLD = "docker.io/library/traefik:v3.7.10"


def inspect(master):
    return run_on_jumping_clock(health.inspect(master.api, master.settings))


def install_with_release(master, monkeypatch, image, *flags):
    with monkeypatch.context() as patch:
        patch.setattr(objects, "IMAGE", image)
        master.enable("--trusted-proxies=192.0.2.0/24", *flags)


@pytest.mark.parametrize(
    ("image", "flags", "is_held", "severities"),
    [
        (OLD, (), False, ["error"]),
        (OLD, (), True, ["warning"]),
        (IMAGE, (f"--image={OLD}",), False, ["warning"]),
        (IMAGE, ("--image=example.com:5000/traefik:own",), False, []),
        (IMAGE, (), False, []),
        ("docker.io/library/traefik:v3.10.0", (), False, []),
    ],
)
def test_only_an_older_traefik_is_reported(master, monkeypatch, image, flags, is_held, severities):
    install_with_release(master, monkeypatch, image, *flags)
    assert [each.severity for each in ingress_status.outdated_faults(inspect(master), is_held)] == severities


@pytest.mark.parametrize(("flags", "image"), [((), IMAGE), ((f"--image={OLD}",), OLD)])
def test_finishing_an_upgrade_updates_traefik_unless_its_image_was_chosen(master, monkeypatch, flags, image):
    install_with_release(master, monkeypatch, OLD, *flags)
    monkeypatch.setattr(upgrade, "call", lambda *_: {"previousLevel": 6, "level": 6})
    monkeypatch.setattr(ingress_status, "status", lambda _: inspect(master))
    monkeypatch.setattr(ingress_status, "wait_until_serving", lambda *_: {})
    monkeypatch.setattr(upgrade, "load", lambda _: master.config)
    result = CliRunner().invoke(upgrade.command, ["finish"], catch_exceptions=False)
    assert result.exit_code == 0 and "Traefik 3.7.10 is older than" in result.output
    assert (master.pod["containers"][0]["image"], master.settings.trusted_proxies) == (image, ["192.0.2.0/24"])
