"""Goal: `knarr check` finds each fault of a host, without root and whatever this machine has. Method: the whole command
runs on a made-up host: a directory tree, with fake programs, sockets, routes and nftables."""

import errno
import json
import re
from dataclasses import replace
from types import SimpleNamespace

import pytest
from knarr import checks
from knarr.agent import AgentError
from knarr.agent.daemons import drop_ins
from knarr.agent.runtime import RuntimeCallError
from knarr.checks import firewall, kernel, node, pod_start, ports, programs
from knarr.checks.host import Host
from knarr.cluster import address
from knarr.cluster.refusal import Refusal
from knarr.conventions.node_reports import KEY, Report, encode
from knarr.kits.system.directory_probe import Directory, DirectoryProbe, Trouble
from knarr.network.linux.kernel import SYSCTLS, sysctl_path
from knarr.network.nft import NftError
from knarr.network.pod_routes.routes import TUNNEL

from tests.unit.checks.machine import CONTROLLERS, DROPPING, FILES, IP, MODULES_DEP, READY, UID_MAP, machine

__all__ = ["machine"]

CRI = {"cri": "unix:///run/crio.sock"}
DOCKER = {"runtime": "docker"}
HOLLOW = {"runtime": "hollow"}
LOADED = "/sys/module/br_netfilter/refcnt"
API_DOWN = ("error ipv6: could not check", "error node: could not check")
UFW = "-P INPUT DROP\n-A INPUT -j ufw-before-input\n"


def fails(error):
    def call(*_, **__):
        raise error

    return call


@pytest.fixture(autouse=True)
def runtime(machine):
    """The client of a CRI runtime or of Docker."""

    class Client:
        driver = "cgroupfs"
        closed = 0

        def __init__(self, _endpoint):
            pass

        async def close(self):
            Client.closed += 1

        async def info(self):
            return SimpleNamespace(cgroup_driver=self.driver)

        async def call(self, *_):
            return {"CgroupDriver": self.driver}

    machine.patch("knarr.agent.runtime.cri.CriRuntime", Client)
    machine.patch("knarr.agent.runtime.docker.engine.Engine", Client)
    return Client


def test_a_healthy_host_and_the_text_of_an_error(machine):
    names = dict.fromkeys(each.split()[1][:-1] for each in machine.results() if each.startswith("ok"))
    assert " ".join(names) == (
        "system resolver proxy ports ipv6 runtime runc programs restic rsync cni modules sysctls cgroups"
        " cgroup-driver nftables routes firewall disks"
    )
    machine.missing = ("ip",)
    result = machine.run()
    assert f"error    programs       ip is not installed\n{'':24}fix: apt-get install iproute2\nok" in result.output
    assert result.exception.message == "these checks failed: programs"


def test_a_start_is_stopped_by_what_is_fatal_even_if_the_host_has_run(machine):
    machine.results()
    machine.config.paths.data_dir.mkdir()
    machine.missing = ("bridge", "rsync", "restic")
    with pytest.raises(Refusal, match=r"^bridge is not installed$"):
        checks.require_checks_pass(machine.config, print)
    machine.config.save()
    said = []
    checks.require_checks_pass(machine.config, said.append)
    assert said == ["warning: bridge is not installed\n  fix: apt-get install iproute2"]
    machine.missing = ("ip",)
    with pytest.raises(Refusal, match=r"^ip is not installed$"):
        checks.require_checks_pass(machine.config, print)


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"user": 1000, "missing": ["ip"]}, ["error user: .*needs root"]),
        ({"user": 1000, "settings": HOLLOW, "files": {"/etc/resolv.conf": "", CONTROLLERS: ""}}, []),
        ({"settings": {"system_reserved": ("memory=900Ti",)}}, ["ok system: Debian 13", "error system: .*memory"]),
        ({"files": {"/etc/resolv.conf": None}}, ["warning resolver: .*names no DNS server"]),
        ({"settings": {"resolv_conf": "/etc"}}, ["error resolver: .*is not a file"]),
        ({"settings": {"resolv_conf": "/none"}}, ["error resolver: .*is not a file"]),
        ({"missing": ["containerd"]}, ["error runtime: containerd is not", "ok runtime: /bin/runc"]),
        (
            {"missing": ["iptables"], "outputs": {"restic": "restic 0.18.0"}},
            ["ok programs:"] * 2 + ["warning programs:"],
        ),
        ({"outputs": {"restic": "", "iptables": ""}}, ["warning restic: .*does not print its version"]),
        ({"outputs": {"restic": "restic 0.9.6", "iptables": ""}}, ["warning restic: .*has version 0.9"]),
        ({"outputs": {"restic": "restic 0.18.0"}}, ["error firewall: could not check firewall"]),
        # modules
        ({}, ["ok modules: knarr will load"]),
        ({"files": {LOADED: "0"}, "missing": ["modprobe"]}, ["ok modules: br_netfilter is loaded"]),
        ({"files": {str(sysctl_path(kernel.BRIDGE_FILTER)): "1"}}, ["ok modules: br_netfilter is loaded"]),
        ({"missing": ["modprobe"]}, ["error modules: .*modprobe is not installed"]),
        ({"files": {"/proc/sys/kernel/modules_disabled": "1"}}, ["error modules: .*loads no more modules"]),
        ({"files": {MODULES_DEP: None}}, ["error modules: .*br_netfilter is missing.*in a container"]),
        ({"files": {MODULES_DEP: None}, "settings": CRI}, ["warning modules: .*br_netfilter is missing"]),
        (
            {"files": {MODULES_DEP: FILES[MODULES_DEP].replace("vxlan", "x")}},
            ["warning modules: .*vxlan", "ok modules:"],
        ),
        (
            {"files": {MODULES_DEP: FILES[MODULES_DEP].replace("vxlan", "x")}, "settings": {"pod_routing": "vxlan"}},
            ["error modules: .*vxlan", "ok modules:"],
        ),
        ({"files": {UID_MAP: "0 100000 65536", LOADED: "0"}}, ["ok nesting: .*may run", "ok modules:"]),
        # sysctls and cgroups
        ({"read_only": "/proc/sys"}, []),
        ({"read_only": "/proc/sys", "files": {str(sysctl_path(name)): text for name, text in SYSCTLS.items()}}, []),
        ({"read_only": "/sys"}, ["error cgroups: /sys/fs/cgroup is read-only", "ok cgroups: cgroup v2"]),
        ({"files": {CONTROLLERS: None}}, ["error cgroups: no cgroups are mounted"]),
        ({"files": {CONTROLLERS: "cpu memory"}}, ["warning cgroups: the pids .*boot with cgroup_enable=pids"]),
        ({"files": {CONTROLLERS: "cpu memory"}, "settings": {"pod_max_pids": 9}}, ["error cgroups: the pids"]),
        (
            {"files": {CONTROLLERS: None, "/sys/fs/cgroup/memory/cgroup.procs": ""}, "read_only": "/sys"},
            [
                "error cgroups: /sys/fs/cgroup/memory is read-only",
                "error cgroups: the cpu",
                "warning cgroups: the pids",
            ],
        ),
        # ports
        ({"settings": {"port": 10250}}, ["error ports: --port 10250 is the node's own"]),
        ({"bind_errors": {6444: errno.EACCES}}, [f"error ports: {IP}:6444 cannot be opened: Permission"]),
        ({"bind_errors": {6444: errno.EACCES}, "running": ["server"]}, ["ok ports:"]),
        ({"bind_errors": {6444: errno.EACCES}, "settings": {"role": "node"}}, ["ok ports:"]),
        ({"bind_errors": {10250: errno.EADDRNOTAVAIL}}, [f"error ports: {IP} is not an address of this host"]),
        ({"bind_errors": {10250: errno.EACCES}, "running": ["agent"]}, ["ok ports:", *API_DOWN]),
        ({"settings": {"service_node_port_range": "6444-10249"}}, ["warning node-ports: .*port 6444, which"]),
        ({"bind_errors": {4789: errno.EADDRINUSE}}, ["warning tunnel: UDP port 4789 is in use"]),
        ({"bind_errors": {4789: errno.EADDRNOTAVAIL}}, []),
        ({"bind_errors": {4789: errno.EADDRINUSE}, "links": [{"ifname": TUNNEL}]}, []),
        ({"bind_errors": {4789: errno.EADDRINUSE}, "settings": CRI}, []),
        ({"bind_errors": {4789: errno.EADDRINUSE}, "settings": {"disable": ("pod-network",)}}, []),
        # routes
        ({"routes": [{"dst": "10.244.0.0/24", "dev": "cni0"}]}, ["error routes: .*`ip link delete cni0`"]),
        ({"routes": [{"dst": "10.96.0.7"}]}, ["error routes: --service-cidr .*`ip route delete 10.96.0.7/32`"]),
        ({"routes": [{"dst": "10.128.0.0/9", "dev": "eth0"}]}, ["warning routes: .*hides a part of .* on eth0"]),
        ({"routes": [{"dst": dst} for dst in ("default", "0.0.0.0/1", "192.168.1.0/24")]}, ["ok routes:"]),
        ({"routes": [{"dst": "10.244.0.0/24", "dev": "knarr0"}, {"dst": "10.244.1.0/24", "protocol": 107}]}, []),
        ({"routes": [{"dst": "10.244.0.0/24"}], "settings": CRI}, []),
        ({"routes": [{"dst": "10.244.0.0/24"}], "settings": {"disable": ("pod-network",)}}, []),
        # nftables of others
        ({"ruleset": DROPPING.format("own", "out", "forward", "")}, ["warning firewall: .*ip saddr.* && .*ip daddr"]),
        ({"ruleset": DROPPING.format("own", "INPUT", "input", "")}, ["warning firewall: [^&]*ip saddr[^&]*$"]),
        ({"ruleset": DROPPING.format("own", "in", "input", "iifname knarr0 accept")}, ["ok firewall:"]),
        ({"ruleset": DROPPING.format("own", "in", "input", "ip saddr 10.0.0.0/8 accept")}, ["ok firewall:"]),
        ({"ruleset": DROPPING.format("filter", "INPUT", "input", "").replace("inet", "ip")}, ["ok firewall:"]),
        ({"ruleset": DROPPING.format("filter", "in", "input", "").replace("inet", "ip")}, ["warning firewall:"]),
        (
            {"ruleset": "table inet firewalld {\n}\n"},
            ["error firewall: firewalld blocks", "warning firewall: .*--add-source=192.168.1.0/24"],
        ),
        ({"ruleset": "table inet firewalld {\n\t\tgoto filter_IN_trusted\n}\n"}, ["ok firewall:"]),
    ],
)
def test_each_fault_is_found_by_its_check(machine, changes, expected):
    machine.expect(*expected, **changes)


@pytest.mark.parametrize(
    ("rules", "setting", "expected"),
    [
        ("", "bypass", []),
        (UFW, "bypass", ["are open even if no ufw rule allows them"]),
        (UFW, "obey", ["ufw blocks your site"]),
        (UFW + "-A ufw-user-input -p tcp -m multiport --dports 80,443 -j ACCEPT", "obey", []),
    ],
)
def test_the_check_says_how_to_open_a_site_in_ufw(machine, rules, setting, expected):
    results = firewall.check_pod_ports(replace(machine.config, ufw=setting), rules)
    for result, text in zip(results, expected, strict=True):
        assert result.status == "warning" and text in result.message and "ufw allow 80,443/tcp" in result.fix


@pytest.mark.parametrize(
    ("rules", "fixes"),
    [
        ("-P INPUT DROP", []),
        (UFW.replace("DROP", "ACCEPT"), []),
        (UFW + "-A ufw-user-input -s 0.0.0.0/0 -j ACCEPT", []),
        (UFW + "-A ufw-user-input -s 192.168.1.0/24 -j ACCEPT", ["ufw allow from 10.244.0.0/16"]),
        (
            UFW + "-A ufw-user-input -s 0.0.0.0/0 -p tcp -m multiport --dports 22,6000:6443 -j ACCEPT",
            [
                "ufw allow from 192.168.1.0/24 to any port 6444,10250 proto tcp"
                " && ufw allow from 192.168.1.0/24 to any port 4789 proto udp",
                "ufw allow from 10.244.0.0/16",
            ],
        ),
    ],
)
def test_ufw_is_asked_to_open_what_is_closed(machine, rules, fixes):
    assert [each.fix for each in firewall.check_ufw(machine.config, rules)] == fixes


@pytest.mark.parametrize(("ip", "bits"), [("8.8.8.8", 24), (IP, 32)])
def test_a_public_or_single_address_suggests_no_subnet(machine, ip, bits):
    machine.patch(firewall, "ip_json", lambda *_: [{"addr_info": [{"local": ip, "prefixlen": bits}]}])
    assert firewall.node_subnet(replace(machine.config, node_ip=ip)) == "OTHER_HOST"


def listening(*rows):
    return "header\n" + "".join(f"0: {local} 0:0 {state} 0 0 0 0 0 {inode}\n" for local, state, inode in rows)


@pytest.mark.parametrize(
    ("command", "name"),
    [
        ("python3 /bin/knarr server -v", "knarr server"),
        ("python3 -m x", "comm"),
        ("nginx on", "comm"),
        ("python", "comm"),
    ],
)
def test_the_process_that_has_a_port_is_named(machine, command, name):
    rows = [("0A01A8C0:192C", "01", 1), ("0B01A8C0:192C", "0A", 2), ("0A01A8C0:0016", "0A", 3)]
    rows.append(("00000000:192C" if name == "comm" else "0A01A8C0:192C", "0A", 4))
    files = {"/proc/net/tcp": listening(*rows), "/proc/7/fd/0": "/dev/null", "/proc/7/fd/3": "socket:[4]"}
    files |= {"/proc/7/cmdline": f"{command} ".replace(" ", "\0"), "/proc/7/comm": "comm\n"}
    machine.expect(rf"error ports: {IP}:6444 is in use by {name} \(pid 7\)", files=files, bind_errors={6444: 98})
    assert ports.listener_inodes(IP, 6444) == {"socket:[4]"}


def test_a_user_is_told_that_roots_cluster_may_have_the_port(machine):
    machine.patch(ports, "belongs_to_root", lambda: True)
    machine.expect("error ports: .* is in use.*root has a cluster on this host; use sudo", bind_errors={6444: 98})


@pytest.mark.parametrize(
    ("settings", "healthz", "port"),
    [
        (HOLLOW | {"node_ip": "127.0.0.1"}, "2808", 10251),
        (HOLLOW | {"node_ip": "127.0.0.1"}, "0016", 10250),
        ({"node_ip": "127.0.0.1"}, "2808", 10250),
        (HOLLOW, "2808", 10250),
    ],
)
def test_a_hollow_node_yields_its_port_to_a_real_one(machine, settings, healthz, port):
    machine.results(settings, {"/proc/net/tcp": listening((f"00000000:{healthz}", "0A", 4))})
    assert ports.agent_port(machine.config) == port


@pytest.mark.parametrize(
    ("settings", "routed", "links", "expected"),
    [
        ({}, None, [IP, "10.0.0.1"], ["warning address: .*several addresses"]),
        ({"node_ip": "127.0.0.1"}, None, [], ["warning address: this host has no network"]),
        ({}, None, [IP], []),
        ({}, IP, [IP, "10.0.0.1"], []),
        ({"join": "a:1"}, None, [IP, "10.0.0.1"], []),
        ({"node_ip_detected": False}, None, [IP, "10.0.0.1"], []),
        ({"node_ip": "10.0.0.9"}, None, [IP, "10.0.0.1"], []),
    ],
)
def test_a_doubtful_address_is_a_warning(machine, settings, routed, links, expected):
    machine.patch(address, "routed_address", lambda: routed)
    machine.patch(address, "link_addresses", lambda: links)
    machine.patch(address, "is_local", lambda ip: ip != "10.0.0.9")
    machine.expect(*expected, settings={"node_ip_detected": True} | settings)


def test_virtual_addresses_need_a_link(machine):
    machine.patch("knarr.cluster.settings.virtual_settings.check_host", lambda _: None)
    machine.patch("knarr.network.virtual.link.find_link", lambda _: None)
    settings = {"api_address": "192.168.1.200", "load_balancer_pool": ("192.168.1.201",)}
    machine.expect("warning virtual: this master cannot", "warning virtual: this host cannot", settings=settings)
    machine.expect("warning virtual: this master cannot", settings={"control_plane_only": True})
    machine.expect(settings={"control_plane_only": False, "role": "node"})
    machine.patch("knarr.cluster.settings.virtual_settings.check_host", fails(Refusal("own address")))
    machine.patch("knarr.network.virtual.link.find_link", lambda _: SimpleNamespace(subnet="net", name="eth0"))
    machine.expect("error virtual: own address", *["ok virtual: .* is in net on eth0"] * 2)


def test_only_a_masters_clients_must_bypass_the_proxy(machine, monkeypatch):
    monkeypatch.setenv("https_proxy", "http://proxy.invalid")
    machine.expect("warning proxy: HTTPS_PROXY is set")
    machine.expect("ok proxy: HTTPS_PROXY is set", settings={"role": "node"})
    monkeypatch.setenv("no_proxy", IP)
    machine.expect("ok proxy: HTTPS_PROXY is set", settings={"role": "master"})


def test_a_container_that_cannot_nest(machine):
    machine.outputs["unshare"] = "not permitted\nmore"
    machine.expect(r"warning nesting: .*: not permitted \|", files={UID_MAP: "0 100000 65536", LOADED: "0"})


@pytest.mark.parametrize(("settings", "fix"), [(CRI, "SystemdCgroup = false"), (DOCKER, "cgroupdriver=cgroupfs")])
def test_the_cgroup_driver_of_another_runtime(machine, runtime, settings, fix):
    machine.expect("ok cgroup-driver: the runtime uses cgroupfs", settings=settings)
    assert runtime.closed == 1 and not [each for each in machine.results() if " runc:" in each]
    assert any(" cni:" in each for each in machine.results()) == (settings == DOCKER)
    runtime.driver = "systemd"
    machine.expect(f"error cgroup-driver: .*{fix}")
    machine.expect("ok cgroup-driver: the runtime uses systemd", files={"/run/systemd/system/unit": ""})
    runtime.info = runtime.call = fails(RuntimeCallError("gone"))
    machine.expect("error cgroup-driver: could not check")


def test_a_runtime_or_its_plugins_are_missing(machine):
    for name in ("require_cri", "require_docker", "cni_bin_dir"):
        machine.patch(programs, name, fails(AgentError(name, "start it")))
    machine.expect("error cni: .*install containernetworking-plugins")
    machine.expect("error runtime: require_docker . start it", "error cni:", settings=DOCKER)
    machine.expect("error runtime: .*apt-get install docker.io", "error cni:", missing=["dockerd"])
    machine.expect("error runtime: require_cri", settings=CRI | {"runtime": "cri"}, missing=["bridge"])


@pytest.mark.parametrize("missing", ["containerd", "runc"])
def test_only_installed_programs_are_tried(machine, missing):
    machine.patch(pod_start, "require_working_program", fails(AgentError("it crashes", "reinstall")))
    machine.expect(*["error runc: it crashes"] * 2)
    assert "runc:" not in str(machine.results(missing=[missing]))


def test_the_support_of_nftables(machine):
    machine.patch(programs.port_guard.PortGuardTable, "is_supported", lambda _: False)
    machine.expect("ok nftables:", "warning nftables: .*CONFIG_NF_TABLES_BRIDGE")
    machine.expect("ok nftables:", settings={"disable": ("network-policy",)})
    machine.patch(programs.nft, "check_nftables_support", fails(NftError("no map\nmore")))
    machine.expect(r"error nftables: .*Services: no map \|")
    machine.patch(programs.nft, "Nft", fails(NftError("no library")))
    machine.patch(firewall, "Nft", programs.nft.Nft)
    machine.expect("error nftables: no library . apt-get install libnftables1", "error firewall: could not check")


def test_the_files_of_the_runtime(machine):
    registries = {"/data/registries.yaml": "docker.io: {insecure_skip_verify: true}"}
    machine.expect("ok runtime-files: registries.yaml is valid", files=registries)
    machine.expect("error runtime-files: ", settings=CRI)
    machine.expect("error runtime-files: ", files={"/data/registries.yaml": "docker.io: 1"}, settings={"cri": None})
    problems = []
    machine.patch("knarr.agent.daemons.containerd.Containerd.validate_drop_ins", lambda _: problems)
    files = {"/data/registries.yaml": None, f"/data/{drop_ins.DIRECTORY}/a.toml": ""}
    machine.expect("ok runtime-files: the drop-ins are valid", files=files)
    problems.append("a.toml is wrong")
    machine.expect("error runtime-files: a.toml is wrong")
    machine.expect("error runtime-files: .*has no effect", settings=DOCKER)


def test_the_last_trial_pod_counts_while_the_agent_runs(machine):
    record = f"/data/{pod_start.START_CHECK_RECORD}"
    machine.patch(pod_start, "role_process", lambda *_: True)
    machine.expect()
    machine.expect("error pod-start: .*no pause image", files={record: '{"failure": "no pause image"}'})
    machine.patch("knarr.agent.runtime.trial.is_slowness", lambda _: True)
    machine.expect("warning pod-start: .*the host's load")
    machine.patch(pod_start, "role_process", lambda *_: None)
    machine.expect()


@pytest.mark.parametrize(
    ("release", "package", "command"),
    [
        ("ID=rhel", "runc", "--add-repo .* containerd.io$"),
        ("ID=fedora", "runc", "^dnf install runc"),
        ("", "a", "equiv"),
    ],
)
def test_the_command_that_installs_a_package(machine, release, package, command):
    machine.results(files={"/etc/os-release": None, "/usr/lib/os-release": release})
    assert re.search(command, Host(machine.root).install_command(package))


def test_the_faults_of_the_disks_and_of_the_running_node_have_codes_and_show_once(machine):
    path = machine.config.data_dir
    reports = [Report("DiskFull", {"path": path}), Report("ForwardingDropped", {"ranges": "10.244.0.0/16"})]
    own = {"metadata": {"name": "m1", "annotations": {KEY: encode(reports)}}, "status": {"conditions": READY}}
    machine.patch(DirectoryProbe, "probe", lambda *_: [Trouble("full", [Directory(path, "the data directory")])])
    machine.patch(node, "role_process", lambda *_: True)
    machine.patch(node, "load", lambda _: machine.config)
    for response, code in (((json.dumps(own), ""), "ForwardingDropped"), ((None, "no master responds"), "CheckFailed")):
        machine.patch(node.admin_client, "probe", lambda *_, response=response: response)
        result = machine.run("-o", "json")
        rows = [(each["name"], each["code"]) for each in json.loads(result.output)["checks"] if "code" in each]
        assert (rows, result.exit_code) == ([("disks", "DiskFull"), ("node", code)], 1)


@pytest.mark.parametrize(
    ("thresholds", "expected"),
    [
        (("memory.available<500Mi",), "warning eviction: eviction-hard leaves out nodefs.available"),
        (("nodefs.available<5%",), "warning eviction: eviction-hard leaves out memory.available"),
        (("memory.available<500Mi", "nodefs.available<0%"), "ok eviction: "),
    ],
)
def test_a_vital_signal_that_eviction_hard_switches_off_is_named(machine, thresholds, expected):
    machine.expect(expected, settings={"eviction_hard": thresholds})


@pytest.mark.parametrize(
    ("seconds", "expected"),
    [(29, "warning heartbeat: node-monitor-grace-period is 29 s"), (30, "ok heartbeat: ")],
)
def test_a_grace_period_that_leaves_no_time_to_change_masters_is_named(machine, seconds, expected):
    machine.expect(expected, settings={"node_monitor_grace_period": seconds})
