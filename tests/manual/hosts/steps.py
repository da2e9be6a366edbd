"""The steps of the test, in their order. The first one that fails ends it."""

import json
import os
import signal
import sys
import time
import traceback
from pathlib import Path

from knarr.kits.objects import name_of

from deploy.images import build
from tests.manual.hosts.site import NODES, PODS, Site
from tests.support.clusters import KNARR, run
from tests.support.fleet import STALL_SECONDS, Fleet, all_pids, cpu_seconds, some_of, wait_for
from tests.support.hosts import HostCluster, ip
from tests.support.key_rotation import Caller
from tests.support.processes import resident_bytes

MASTERS = 3
LEAVING_MAX = 10
POLICIES = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies"
ROLES = ("supervisor", "server", "controllers", "agent")
GREETING = "hello from"
SERVE = f'echo "{GREETING} $(hostname)"; hostname >/www/index.html; exec httpd -f -p 8080 -h /www'


def start_masters(site: Site) -> None:
    site.fleet.start_masters()


def join_at_once(site: Site) -> None:
    site.fleet.knarr_on_all(site.fleet.nodes, *site.fleet.join_command())
    wait_for("Ready nodes", lambda: site.names() - site.ready_since().keys())


def spread_an_image(site: Site) -> None:
    """No registry can be reached, so the next step shows that each host has it."""
    archive = site.fleet.folder / "image.tar"
    assert build.main([str(archive)]) == 0
    site.fleet.knarr(site.master, "image", "load", archive)


def run_a_pod_each(site: Site) -> None:
    labels = {"app": "web"}
    container = {"name": "web", "image": build.BUSYBOX, "command": ["sh", "-c", SERVE]}
    pod = {"containers": [container], "terminationGracePeriodSeconds": 1}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
    site.request("POST", "/apis/apps/v1/namespaces/default/daemonsets", {"metadata": {"name": "web"}, "spec": spec})
    wait_for("Ready pods", lambda: site.names() - site.ready_pods().keys())
    site.pods = site.ready_pods()


def connect_all_pods(site: Site) -> None:
    site.await_routes()
    site.check_traffic(site.all_pairs())


def enforce_a_policy(site: Site) -> None:
    """All pods accept only the pods with a label, which half of those on each subnet get."""
    trusted = {host.node for number, host in enumerate(site.fleet.hosts) if number % 4 < 2}
    labels = {"trusted": "yes"}
    for name in trusted:
        site.request("PATCH", f"{PODS}/{name_of(site.pods[name])}", {"metadata": {"labels": labels}})
    spec = {"podSelector": {}, "ingress": [{"from": [{"podSelector": {"matchLabels": labels}}]}]}
    site.request("POST", POLICIES, {"metadata": {"name": "trusted"}, "spec": spec})
    pairs = site.some_pairs()
    allowed = {pair for pair in pairs if pair.source in trusted}
    site.await_traffic("blocked connections", pairs - allowed, is_allowed=False)
    site.await_traffic("allowed connections", allowed, is_allowed=True)
    site.request("DELETE", f"{POLICIES}/trusted")
    site.await_traffic("connections without the policy", pairs - allowed, is_allowed=True)


def search_the_logs(site: Site) -> None:
    search = (*site.master.prefix, KNARR, "logs", "--grep", GREETING)
    done = run(*search, timeout=STALL_SECONDS, KUBECONFIG=str(site.master.kubeconfig))
    assert done.code == 0, done.err
    found = sorted(line.rpartition(" ")[2] for line in done.out.splitlines())
    expected = sorted(name_of(site.pods[name]) for name in site.names())
    assert found == expected, f"{len(found)} lines of {len(expected)}; missing: {some_of({*expected} - {*found})}"


def kill_the_leader(site: Site) -> None:
    """All other nodes must stay Ready. Then the killed master starts again."""
    fleet = site.fleet
    before = site.ready_since()
    leader = avoid_the_leader(site)
    name = leader.node
    for pid in [leader.pid(role) for role in ROLES]:
        os.kill(pid, signal.SIGKILL)
    wait_for("a new leader", lambda: [] if leaders(site) - {name} else ["a leader"])
    survivors = site.names() - {name}
    site.await_renewals(survivors)
    site.check_traffic({pair for pair in site.some_pairs() if pair.source != name})
    fleet.start_master(leader, "up", "--detach")
    site.await_renewals(site.names())
    site.check_stayed_ready(before, survivors)
    site.check_same_containers()


def silence_the_leader(site: Site) -> None:
    """The leader's host freezes, and its packets are dropped. All other nodes must stay Ready, and get new pods."""
    before = site.ready_since()
    leader = avoid_the_leader(site)
    survivors = site.names() - {leader.node}
    pids = [leader.pid(role) for role in ROLES]
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    drop_everything = ("priority", "1", "blackhole")
    ip("-n", leader.namespace, "rule", "add", *drop_everything)
    wait_for("a new leader", lambda: [] if leaders(site) - {leader.node} else ["a leader"])
    site.await_deliveries(survivors)
    site.await_renewals(survivors)
    ip("-n", leader.namespace, "rule", "delete", *drop_everything)
    for pid in pids:
        os.kill(pid, signal.SIGCONT)
    site.await_renewals(site.names())
    site.check_stayed_ready(before, survivors)
    site.check_same_containers()


def avoid_the_leader(site: Site) -> HostCluster:
    """Send the test's requests to a follower, and return the leader."""
    [name] = leaders(site)
    site.master = next(each for each in site.fleet.masters if each.node != name)
    return next(each for each in site.fleet.masters if each.node == name)


def leaders(site: Site) -> set[str]:
    """The leader that the master knows, if any."""
    code, found = site.master.http("GET", "/knarr/v1/members")
    return {each["name"] for each in found["members"] if each["leads"]} if code == 200 else set()


def rotate_the_keys(site: Site) -> None:
    before = site.ready_since()
    old_node = Caller.of(site.fleet.nodes[0], "agent")
    assert old_node.code(site.master) == 200
    site.fleet.knarr(site.master, "keys", "rotate")
    site.fleet.knarr(site.master, "keys", "retire", "--grace", "1s")
    assert old_node.code(site.master) == 401, "a certificate of the old CA is still accepted"
    site.await_renewals(site.names())
    site.check_traffic(site.some_pairs())  # The master connects to each agent for this.
    site.check_stayed_ready(before, site.names())
    site.check_same_containers()


def leave_at_once(site: Site) -> None:
    fleet = site.fleet
    before = site.ready_since()
    count = min(LEAVING_MAX, len(fleet.nodes) // 2)
    leaving, fleet.nodes = fleet.nodes[:count], fleet.nodes[count:]
    fleet.knarr_on_all(leaving, "leave", "--yes")
    assert site.by_name(NODES).keys() == site.names(), "a host that has left still has its Node"
    site.await_routes()
    site.check_traffic(site.some_pairs())
    site.check_stayed_ready(before, site.names())
    site.check_same_containers()


STEPS = (
    start_masters,
    join_at_once,
    spread_an_image,
    run_a_pod_each,
    connect_all_pods,
    enforce_a_policy,
    search_the_logs,
    kill_the_leader,
    silence_the_leader,
    rotate_the_keys,
    leave_at_once,
)


def run_all(folder: Path, nodes: str) -> None:
    site = Site(Fleet(folder, MASTERS, int(nodes)))
    print(f"{'step':<20}{'time':>10}{'CPU time':>12}{'memory':>14}")
    for step in STEPS:
        name = step.__name__.replace("_", " ")
        began, cpu_before = time.monotonic(), cpu_seconds()
        try:
            step(site)
        except Exception:  # noqa: BLE001 - it ends the test
            print(f"{name}: failed after {time.monotonic() - began:.0f} s\n{traceback.format_exc()}", file=sys.stderr)
            save_objects(site)
            os._exit(1)
        seconds, cpu = time.monotonic() - began, cpu_seconds() - cpu_before
        print(f"{name:<20}{seconds:>8.1f} s{cpu:>10.1f} s{resident_bytes(all_pids()) >> 20:>10,} MiB")
    print("all steps passed")
    os._exit(0)  # The kernel ends the hosts faster than their commands would.


def save_objects(site: Site) -> None:
    try:
        objects = {kind: site.request("GET", f"/api/v1/{kind}")["items"] for kind in ("nodes", "pods", "events")}
    except (AssertionError, OSError) as error:
        print(f"cannot save the objects: {error}", file=sys.stderr)
    else:
        (site.fleet.folder / "objects.json").write_text(json.dumps(objects, indent=1))
