"""Goal: each problem of a host is named with a fix that solves it. Method: other machines are directory trees; routes
and firewall rules are real, in an empty network namespace."""

import dataclasses
import os
import subprocess
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest
from knarr import checks
from knarr.checks import firewall, kernel, network, programs
from knarr.checks.host import Host
from knarr.checks.result import Result
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.kits.system import netns
from knarr.network.linux.kernel import MODULES

CONFIG = Config("/nonexistent", "a", "192.168.1.10")


def host_with(root: Path, files: dict[str, str]) -> Host:
    host = Host(root, "6.1")
    for name, text in files.items():
        host.path(name).parent.mkdir(parents=True, exist_ok=True)
        host.path(name).write_text(text)
    return host


def problems(results: Iterable[Result]) -> list[tuple[str, str]]:
    return [(each.status, each.fix) for each in results if each.status != "ok"]


def shell(command: str) -> None:
    subprocess.run(["sh", "-ec", command], check=True)


@pytest.fixture
def namespace() -> Iterator[None]:
    if os.geteuid() != 0:
        pytest.skip("only root can make a network namespace")
    with netns.inside_new_namespace():
        shell("ip address add 192.168.1.10/24 dev lo")
        yield


@pytest.mark.parametrize(
    ("release", "fix"),
    [
        ("ID=raspbian\nID_LIKE=debian", "apt-get install --reinstall linux-image-6.1"),
        ("ID=ubuntu\nID_LIKE=debian", "apt-get install linux-modules-extra-6.1"),
        ('ID="rocky"\nID_LIKE="rhel centos fedora"', "dnf install kernel-modules-extra-6.1"),
        ("ID=arch", "install the modules of kernel 6.1"),
    ],
)
def test_a_missing_module_gets_the_command_of_the_distribution(tmp_path: Path, release: str, fix: str) -> None:
    others = "".join(f"kernel/net/{name}.ko.xz: kernel/llc.ko.xz\n" for name in MODULES if name != "br_netfilter")
    host = host_with(tmp_path, {"/etc/os-release": release, "/lib/modules/6.1/modules.dep": others})
    assert problems(kernel.check_modules(CONFIG, host)) == [("error", fix)]
    host_with(tmp_path, {"/lib/modules/6.1/modules.builtin": "kernel/net/bridge/br_netfilter.ko"})
    assert problems(kernel.check_modules(CONFIG, host)) == []


def test_an_unprivileged_container_needs_its_host_to_load_modules(tmp_path: Path) -> None:
    installed = "".join(f"kernel/net/{name}.ko.xz:\n" for name in MODULES)
    host = host_with(tmp_path, {"/proc/self/uid_map": "0 100000 65536", "/lib/modules/6.1/modules.dep": installed})
    ((status, fix),) = problems(kernel.check_modules(CONFIG, host))
    assert status == "error" and "on this container's host" in fix
    host_with(tmp_path, {"/sys/module/br_netfilter/refcnt": "0"})
    assert problems(kernel.check_modules(CONFIG, host)) == []


def test_restic_must_be_new_enough(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    host = host_with(tmp_path, {"/etc/os-release": 'ID=rocky\nID_LIKE="rhel fedora"'})
    assert problems(programs.check_restic(CONFIG, host)) == [("warning", "enable EPEL, then dnf install restic")]
    assert problems(programs.check_rsync(CONFIG, host)) == [("warning", "dnf install rsync")]
    for version, status in (("0.12.1", "warning"), ("0.14.0", "ok")):
        (tmp_path / "restic").write_text(f"#!/bin/sh\necho restic {version} compiled with go1.19.8 on linux/amd64")
        (tmp_path / "restic").chmod(0o755)
        (result,) = programs.check_restic(CONFIG, host)
        assert result.status == status and f"version {version[:4]}" in result.message


def test_a_missing_restic_stops_only_the_start_that_turns_backups_on(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def select_checks(config: Config, starting: bool) -> dict[str, checks.Check]:
        return {name: check for name, check in select_all(config, starting).items() if name in ("restic", "rsync")}

    select_all = checks.select_checks
    monkeypatch.setattr(checks, "select_checks", select_checks)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setenv("PATH", str(tmp_path))
    plain = dataclasses.replace(CONFIG, data_dir=str(tmp_path))
    assert [result.status for _, result in checks.run(plain, select_checks(plain, False))] == ["warning", "warning"]
    warnings: list[str] = []
    checks.require_checks_pass(plain, warnings.append)
    plain.save()
    with_backups = dataclasses.replace(plain, volume_backup_dir="/backups")
    with pytest.raises(Refusal, match="restic is not installed"):
        checks.require_checks_pass(with_backups, warnings.append)
    assert not warnings
    with_backups.save()
    checks.require_checks_pass(with_backups, warnings.append)
    assert len(warnings) == 1


def test_missing_programs_get_their_rpm_names(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    found = problems(programs.check_tools(CONFIG, host_with(tmp_path, {"/etc/os-release": "ID=fedora"})))
    assert set(found) == {("error", "dnf install iproute"), ("warning", "dnf install iptables-nft")}


def test_a_raspberry_pi_is_told_to_enable_the_memory_controller(tmp_path: Path) -> None:
    files = {"/sys/fs/cgroup/cgroup.controllers": "cpuset cpu io pids", "/boot/firmware/cmdline.txt": "rootwait"}
    assert problems(kernel.check_cgroups(CONFIG, host_with(tmp_path, files))) == [
        ("error", "sed -i '1s/$/ cgroup_enable=memory/' /boot/firmware/cmdline.txt, then reboot")
    ]


def test_a_sysctl_is_a_problem_only_if_it_cannot_be_set(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    host = host_with(tmp_path, {"/proc/sys/net/ipv4/ip_forward": "0\n"})
    assert problems(kernel.check_sysctls(CONFIG, host)) == []
    monkeypatch.setattr(Host, "is_read_only", lambda *_: True)
    [(status, fix)] = problems(kernel.check_sysctls(CONFIG, host))
    assert status == "error" and "net.ipv4.ip_forward=1" in fix


@pytest.mark.parametrize(("exempt", "status"), [("localhost", "warning"), ("a, 192.168.0.0/16", "ok"), ("*", "ok")])
def test_the_master_should_bypass_the_proxy(monkeypatch: pytest.MonkeyPatch, exempt: str, status: str) -> None:
    monkeypatch.setenv("HTTPS_PROXY", "http://me:secret@proxy.example")
    monkeypatch.setenv("NO_PROXY", exempt)
    [result] = network.check_proxy(CONFIG, Host())
    assert result.status == status and "secret" not in repr(result)


@pytest.mark.usefixtures("namespace")
@pytest.mark.parametrize(
    ("route", "statuses"),
    [
        ("10.244.0.0/24 dev cni0", ["error"]),
        ("blackhole 10.96.0.7", ["error"]),
        ("10.128.0.0/9 dev cni0", ["warning"]),
        ("0.0.0.0/1 dev cni0", []),
        ("10.244.0.0/24 dev knarr0", []),
        ("10.244.1.0/24 dev cni0 proto 107", []),
    ],
)
def test_only_foreign_routes_overlap(route: str, statuses: list[str]) -> None:
    shell(f"ip link add cni0 up type bridge; ip link add knarr0 up type bridge; ip route add {route}")
    assert [status for status, _ in problems(network.check_routes(CONFIG, Host()))] == statuses


@pytest.mark.usefixtures("namespace")
def test_the_fixes_for_dropping_chains_work() -> None:
    shell("iptables -P FORWARD DROP; nft add table inet filter")
    for hook in ("input", "forward"):
        shell(f"nft 'add chain inet filter {hook} {{ type filter hook {hook} priority 0; policy drop; }}'")
    for remaining in (2, 1):
        found = problems(firewall.check_firewall(CONFIG, Host()))
        assert len(found) == remaining
        shell(found[0][1])
    assert problems(firewall.check_firewall(CONFIG, Host())) == []


@pytest.mark.usefixtures("namespace")
def test_ufw_is_asked_to_open_only_what_is_closed() -> None:
    rules = """-P INPUT DROP
-A INPUT -j ufw-before-input
-A ufw-user-input -p tcp -m multiport --dports 22,6443:6444 -j ACCEPT
-A ufw-user-input -p udp -m udp --dport 4789 -j ACCEPT
-A ufw-user-input -s 10.244.0.0/16 -j ACCEPT
"""
    fix = "ufw allow from 192.168.1.0/24 to any port 10250 proto tcp"
    assert problems(firewall.check_ufw(CONFIG, rules)) == [("warning", fix)]
    assert problems(firewall.check_ufw(CONFIG, rules.replace("INPUT DROP", "INPUT ACCEPT"))) == []


def test_firewalld_needs_a_zone_for_the_pods() -> None:
    rules = "\t\tip saddr 192.168.1.0/24 goto filter_IN_trusted\n\t\tgoto filter_IN_public\n"
    [(status, fix)] = problems(firewall.check_firewalld(CONFIG, rules))
    assert status == "error" and "--zone=trusted --add-source=10.244.0.0/16" in fix
    assert (
        problems(firewall.check_firewalld(CONFIG, f"\t\tip saddr 10.244.0.0/16 goto filter_IN_trusted\n{rules}")) == []
    )


@pytest.mark.usefixtures("namespace")
def test_an_error_stops_a_first_start_and_a_new_setting_but_no_restart(tmp_path: Path) -> None:
    config = Config(str(tmp_path), "a", "127.0.0.1", runtime="hollow", resolv_conf="/no/such")
    warnings: list[str] = []
    with pytest.raises(Refusal, match="/no/such is not a file"):
        checks.require_checks_pass(config, warnings.append)
    config.save()
    checks.require_checks_pass(config, warnings.append)
    checks.require_checks_pass(dataclasses.replace(config, max_pods=5), warnings.append)
    assert len(warnings) == 2 and "/no/such is not a file" in warnings[0]
    with pytest.raises(Refusal, match="/no/other is not a file"):
        checks.require_checks_pass(dataclasses.replace(config, resolv_conf="/no/other"), warnings.append)
