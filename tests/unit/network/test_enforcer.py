"""Goal: policies are in force before a container starts, and follow their peers. Method: the enforcer's loop runs
against a fake API and kernel, in virtual time."""

import asyncio

import pytest
from knarr.client.resources import NAMESPACES, NETWORK_POLICIES, PODS
from knarr.kits.tasks import TaskHealth, supervise
from knarr.network.attachments import LocalPods
from knarr.network.nft import Nft
from knarr.network.policy import peer_watches, policy_state
from knarr.network.policy.enforcer import Enforcer, NetworkError
from knarr.network.policy.peer_watches import LIST_SECONDS_MAX, UNUSED_SECONDS_MAX, WIDENED_SECONDS
from knarr.network.policy.port_guard import UNSUPPORTED
from knarr.network.reconcile import CHECK_SECONDS

from tests.support.jumping_clock import on_jumping_clock, settle, settled
from tests.unit.network.fakes.api import namespace, pod, policy

TABLE, GUARD = "ip knarr-policies", "bridge knarr-policies"
DB = {"app": "db"}
FROM_WEB = {"podSelector": {"matchLabels": {"app": "web"}}}


def new_enforcer(host, api, **options):
    local = LocalPods(lambda: host.pods, host.directory)
    return Enforcer(api, api.events.append, "here", Nft(), "10.244.0.0/16", local, **options)


def start_db(host, api, **options):
    api.add(namespace("default"), described := pod("db", "10.244.0.7", **DB))
    host.start_pod(described[1], **options)


def isolated(host):
    return set(host.nft.elements(TABLE, "ingress"))


def peers(host):
    sets = host.nft.tables[TABLE].sets
    return {address for name, members in sets.items() if name.startswith("pods_") for address in members}


def stall_peers(api):
    """Returns the event that lets the lists of peers continue."""
    request, resumed = api.request, asyncio.Event()

    async def stalling(method, path, params, **options):
        if "labelSelector" in params:
            await resumed.wait()
        return await request(method, path, params=params, **options)

    api.request = stalling
    return resumed


@on_jumping_clock
async def test_rules_and_watches_of_policies_exist_only_while_there_are_policies(host, api):
    start_db(host, api)
    host.start_pod(pod("open", "10.244.0.8")[1])
    api.add(pod("web", "10.244.1.5", "other", app="web"))
    host.nft.execute(f"table {TABLE}\ntable {GUARD}")
    enforcer = new_enforcer(host, api)
    async with settled(enforcer.run()):
        assert host.nft.tables.keys() == {GUARD} and not api.watched("pods") and not enforcer.has_policies
        api.add(policy("db", DB, FROM_WEB))
        await settle()
        assert (isolated(host), peers(host)) == ({"10.244.0.7"}, {"10.244.1.5"})
        assert api.watched("pods") == [("", ""), ("default", "app=web")]
        assert {name: list(each) for name, each in host.nft.tables[GUARD].sets.items()} == {
            "ports": ['"veth-db"', '"veth-open"'],
            "isolated": ['"veth-db"'],
            "macs": ['"veth-db" . 02:00:00:00:01:02', '"veth-open" . 02:00:00:00:01:02'],
            "addresses": ['"veth-db" . 10.244.0.7', '"veth-open" . 10.244.0.8'],
        }
        assert host.sysctl("net/bridge/bridge-nf-call-iptables") == 1
        assert (enforcer.describe_gap(), enforcer.describe_weakness()) == ("", "")
        api.remove(NETWORK_POLICIES, "db", "default")
        await settle()
        assert host.nft.tables.keys() == {GUARD} and len(api.watched("pods")) == 2
        assert not host.nft.elements(GUARD, "isolated")
        await asyncio.sleep(UNUSED_SECONDS_MAX + CHECK_SECONDS)
        assert api.watched("pods") == [("", "")]
        api.remove(PODS, "web", "default")
        api.add(policy("db", DB, FROM_WEB))
        await settle()
        assert (isolated(host), peers(host)) == ({"10.244.0.7"}, set())
    await settle()
    assert not api.watched("pods")


@on_jumping_clock
async def test_a_pod_with_ipv6_waits_for_the_ipv6_rules_which_exist_only_from_then_on(host, api):
    table = "ip6 knarr-policies"
    host.set_sysctl("net/bridge/bridge-nf-call-ip6tables", 0)
    host.nft.execute(f"table {table}")
    start_db(host, api)
    api.add(policy("db", DB))
    enforcer = new_enforcer(host, api)
    async with settled(enforcer.run()):
        assert host.nft.tables.keys() == {TABLE, GUARD} and "ip6" not in host.nft.tables[GUARD].text
        second = pod("second", "10.244.0.8", **DB)[1]
        second["status"]["podIPs"].append({"ip": "fd00::8"})
        host.start_pod(second)
        host.nft.refuse = lambda script: "no" * (table in script)
        with pytest.raises(NetworkError, match="the kernel has not accepted the rules"):
            await enforcer.secure_pod("uid-second", new=True)
        assert isolated(host) == {"10.244.0.7", "10.244.0.8"}
        host.nft.refuse = lambda _: ""
        await enforcer.secure_pod("uid-second", new=True)
        assert list(host.nft.elements(table, "ingress")) == ["fd00::8"]
        assert list(host.nft.elements(GUARD, "addresses6")) == ['"veth-second" . fd00::8']
        assert host.sysctl("net/bridge/bridge-nf-call-ip6tables") == 1
        api.remove(NETWORK_POLICIES, "db", "default")
        await settle()
        assert host.nft.tables.keys() == {GUARD}


@on_jumping_clock
async def test_peers_namespaces_labels_and_ranges_are_followed(host, api):
    start_db(host, api)
    team = {"namespaceSelector": {"matchLabels": {"team": "a"}}}
    api.add(policy("db", DB, FROM_WEB, team), namespace("shop"), pod("shop/cart", "10.244.1.6", "other"))
    enforcer = new_enforcer(host, api)
    async with settled(enforcer.run()):
        steps = [
            (lambda: api.add(pod("web", "10.244.1.5", "other", app="web")), {"10.244.1.5"}),
            (lambda: api.add(namespace("shop", labels={"team": "a"})), {"10.244.1.5", "10.244.1.6"}),
            (lambda: api.add(pod("web", "10.244.1.5", "other", app="old")), {"10.244.1.6"}),
            (lambda: api.remove(NAMESPACES, "shop"), set()),
        ]
        for change, expected in steps:
            change()
            await settle()
            assert peers(host) == expected
        api.add(pod("db", "10.244.0.7", app="free"))
        await settle()
        assert not isolated(host), "the agent's copy of the pod still has the old labels"
        api.remove(PODS, "db", "default")
        await settle()
        assert isolated(host) == {"10.244.0.7"}
        host.pods[0] = host.pods[0]._replace(pod=pod("db", "10.244.0.7")[1])
        enforcer.set_cluster_cidr("10.244.0.0/15")
        await settle()
        assert not isolated(host) and "10.244.0.0/15" in host.nft.tables[TABLE].text


@on_jumping_clock
async def test_a_pod_is_relabeled_before_the_api_has_its_address_and_is_isolated_until_it_is_deleted(host, api):
    api.add(policy("db", DB), pod("db", "", app="new"), pod("gone", "10.244.0.9", **DB))
    host.start_pod(pod("db", "10.244.0.7", app="new")[1])
    async with settled(new_enforcer(host, api).run()):
        assert isolated(host) == {"10.244.0.9"}
        api.add(pod("db", "", **DB))
        await settle()
        assert isolated(host) == {"10.244.0.7", "10.244.0.9"}
        api.remove(PODS, "gone", "default")
        await settle()
        assert isolated(host) == {"10.244.0.7"}


@on_jumping_clock
async def test_a_new_pod_waits_for_a_policy_that_the_watch_has_not_delivered(host, api):
    enforcer = new_enforcer(host, api)
    async with settled(enforcer.run()):
        api.stalled.add("networkpolicies")
        api.add(policy("db", DB))
        start_db(host, api)
        await enforcer.secure_pod("uid-db")  # A restart does not ask the API.
        await enforcer.secure_pod("uid-of-a-pod-in-the-host-network", new=True)
        with pytest.raises(NetworkError, match="the node has not received the policy db"):
            await enforcer.secure_pod("uid-db", new=True)
        asyncio.get_running_loop().call_later(1, api.stalled.clear)
        await enforcer.secure_pod("uid-db", new=True)
        assert isolated(host) == {"10.244.0.7"}
        host.start_pod(pod("second", "10.244.0.8", **DB)[1])
        async with asyncio.timeout(0.1):
            await enforcer.secure_pod("uid-second", new=True)
        assert isolated(host) == {"10.244.0.7", "10.244.0.8"}
        api.stalled.add("networkpolicies")
        api.add(policy("db", DB, FROM_WEB))
        with pytest.raises(NetworkError, match="the node has not received the policy db"):
            await enforcer.secure_pod("uid-db", new=True)
        api.fail("networkpolicies", 500)
        with pytest.raises(NetworkError, match="they cannot be listed"):
            await enforcer.secure_pod("uid-db", new=True)


@pytest.mark.parametrize("obstacle", ["networkpolicies", "namespaces", "pods", "pods that they name", "kernel"])
@on_jumping_clock
async def test_a_pod_that_cannot_be_secured_is_told_why_and_the_old_table_stays(host, api, obstacle):
    start_db(host, api)
    api.add(policy("db", DB, FROM_WEB))
    api.stalled.add(obstacle)
    host.nft.execute(f"table {TABLE}")
    expected = f"the API server has not listed the {obstacle}$"
    if obstacle == "kernel":
        host.nft.refuse = lambda _: "no"
        expected = "the kernel has not accepted the rules"
    elif " " in obstacle:
        stall_peers(api)
    enforcer = new_enforcer(host, api)
    async with settled(enforcer.run()):
        with pytest.raises(NetworkError, match=expected):
            await enforcer.secure_pod("uid-db")
    assert host.nft.scripts == [f"table {TABLE}"]


@on_jumping_clock
async def test_new_rules_wait_a_moment_for_their_peers_and_old_watches_stay_meanwhile(host, api):
    start_db(host, api)
    api.add(policy("db", DB, FROM_WEB), pod("job", "10.244.1.6", "other", app="job"))
    async with settled(new_enforcer(host, api).run()):
        resumed = stall_peers(api)
        api.add(policy("db", DB, {"podSelector": {"matchLabels": {"app": "job"}}}))
        await asyncio.sleep(LIST_SECONDS_MAX - 1)
        assert len(host.nft.scripts) == 2
        await asyncio.sleep(2)
        assert len(host.nft.scripts) == 3 and not peers(host)
        await asyncio.sleep(UNUSED_SECONDS_MAX + CHECK_SECONDS)
        assert ("default", "app=web") in api.watched("pods")
        resumed.set()
        await settle()
        assert peers(host) == {"10.244.1.6"} and api.watched("pods") == [("", ""), ("default", "app=job")]


@pytest.mark.parametrize(
    ("resource", "code", "is_lost"), [("pods", 403, True), ("namespaces", 401, True), ("pods", 503, False)]
)
@on_jumping_clock
async def test_the_peers_of_a_rejected_watch_lose_access_until_it_works(host, api, resource, code, is_lost):
    start_db(host, api)
    api.add(policy("db", DB, FROM_WEB), pod("web", "10.244.1.5", "other", app="web"))
    async with settled(new_enforcer(host, api).run()):
        api.fail(resource, code)
        await asyncio.sleep(25)
        assert peers(host) == {"10.244.1.5"}
        await asyncio.sleep(150)
        assert peers(host) == (set() if is_lost else {"10.244.1.5"})
        api.failing.clear()
        await asyncio.sleep(70)
        assert peers(host) == {"10.244.1.5"}


@on_jumping_clock
async def test_watches_that_deliver_the_same_pod_are_replaced_by_one_for_a_while(host, api, monkeypatch):
    monkeypatch.setattr(peer_watches, "WIDENED_SECONDS", WIDENED_SECONDS / 30)
    start_db(host, api)
    labels = dict.fromkeys("abcde", "1")
    selectors = [{"podSelector": {"matchLabels": {key: "1"}}} for key in labels]
    api.add(policy("db", DB, *selectors), pod("web", "10.244.1.5", "other", **labels))
    async with settled(new_enforcer(host, api).run()):
        await asyncio.sleep(2 * CHECK_SECONDS)
        assert api.watched("pods") == [("", ""), ("default", "")] and peers(host) == {"10.244.1.5"}
        api.add(pod("web", "10.244.1.5", "other", a="1"))
        await asyncio.sleep(20)
        assert ("default", "a=1") in api.watched("pods")


@on_jumping_clock
async def test_a_watch_of_peers_that_crashes_is_started_again(host, api):
    start_db(host, api)
    api.add(policy("db", DB, FROM_WEB), pod("web", "10.244.1.5", "other", app="web"))
    health = TaskHealth()
    async with settled(supervise("policies", new_enforcer(host, api).run, health=health)):
        (watch,) = [each for each in api.watches if "labelSelector" in each.query]
        watch.events.put_nowait({"type": "MODIFIED"})
        await settle()
        assert health.failures["policies"].reason == "KeyError: 'object'"
        await asyncio.sleep(1)
        assert ("default", "app=web") in api.watched("pods") and not health.failures


@pytest.mark.parametrize("own_network", [True, False])
@on_jumping_clock
async def test_a_sandbox_on_our_bridge_needs_its_cni_result(host, api, own_network):
    start_db(host, api, result=False)
    enforcer = new_enforcer(host, api, own_network=lambda: own_network)
    async with settled(asyncio.gather(enforcer.secure_pod("uid-db"), enforcer.run())):
        api.add(policy("db", DB))
        await settle()
        (outcome,) = await asyncio.gather(enforcer.secure_pod("uid-db"), return_exceptions=True)
    assert ("the runtime has no CNI result" in str(outcome)) if own_network else outcome is None


@pytest.mark.parametrize(
    ("enabled", "own_network", "enforces"), [(True, True, True), (True, False, False), (False, True, False)]
)
@on_jumping_clock
async def test_policies_are_left_to_a_network_that_enforces_them(host, api, enabled, own_network, enforces):
    host.add_link("cali1234")
    start_db(host, api, bridge="")
    api.add(policy("db", DB))
    enforcer = new_enforcer(host, api, enabled=enabled, own_network=lambda: own_network)
    async with settled(enforcer.run()):
        await enforcer.secure_pod("uid-db", new=True)
        assert (TABLE in host.nft.tables) == enforces and enforcer.has_policies
        gap = "NetworkPolicies are not enforced in default: its pods' network bypasses the host"
        assert enforcer.describe_gap() == (gap if enforces else "")


@on_jumping_clock
async def test_a_disabled_enforcer_delays_no_pod(host, api):
    start_db(host, api)
    api.fail("networkpolicies", 403)
    assert await new_enforcer(host, api, enabled=False).secure_pod("uid-db", new=True) is None


@pytest.mark.parametrize(("refused", "is_weak"), [("table bridge", True), ("add element bridge", False)])
@on_jumping_clock
async def test_only_a_kernel_without_bridge_tables_gets_policies_without_the_guard(host, api, refused, is_weak):
    host.nft.refuse = lambda script: "not supported" * (refused in script)
    start_db(host, api)
    api.add(policy("db", DB))
    enforcer = new_enforcer(host, api)
    async with settled(enforcer.run()):
        (outcome,) = await asyncio.gather(enforcer.secure_pod("uid-db"), return_exceptions=True)
        assert (outcome is None, enforcer.describe_weakness()) == (is_weak, UNSUPPORTED * is_weak)
        assert GUARD not in host.nft.tables
        api.remove(NETWORK_POLICIES, "db", "default")
        await settle()
        assert enforcer.describe_weakness() == ""


@on_jumping_clock
async def test_a_policy_that_does_not_fit_gets_an_event_and_a_namespace_in_debt_continues_later(host, api, monkeypatch):
    monkeypatch.setattr(policy_state, "NAMESPACE_RULES_MAX", 1)
    monkeypatch.setattr(policy_state, "RULE_CPU_SECONDS", 2.1)
    start_db(host, api)
    api.add(policy("first", DB, FROM_WEB))
    async with settled(new_enforcer(host, api).run()):
        api.add(policy("second", DB, FROM_WEB))
        await settle()
        assert not api.messages
        await asyncio.sleep(2)
        assert api.messages == [
            ("second", "this policy allows nothing on here: those of its namespace need more than 1 rules")
        ]


def guarded(host):
    return list(host.nft.elements(GUARD, "ports")) if GUARD in host.nft.tables else []


@on_jumping_clock
async def test_without_policies_a_pod_starts_as_soon_as_it_cannot_forge_its_address(host, api):
    enforcer = new_enforcer(host, api)
    async with settled(enforcer.run()), asyncio.timeout(0.1):
        assert not host.nft.tables
        start_db(host, api)
        await enforcer.secure_pod("uid-db", new=True)
        assert list(host.nft.elements(GUARD, "addresses")) == ['"veth-db" . 10.244.0.7']
        assert not api.watched("pods")


def container(**context):
    return [{"name": "a", "securityContext": context}]


@pytest.mark.parametrize(
    ("spec", "may_route"),
    [
        ({"containers": container(privileged=True)}, True),
        ({"containers": container(capabilities={"add": ["NET_ADMIN"]})}, True),
        ({"initContainers": container(capabilities={"add": ["cap_net_admin"]})}, True),
        ({"ephemeralContainers": container(capabilities={"add": ["ALL"]})}, True),
        ({"containers": container(capabilities={"add": ["NET_RAW"]})}, True),
        ({"securityContext": {"sysctls": [{"name": "net.ipv4.ip_forward", "value": "1"}]}}, True),
        ({"securityContext": {"sysctls": [{"name": "net/ipv6/conf/all/forwarding", "value": "1"}]}}, True),
        ({"securityContext": {"sysctls": [{"name": "net.ipv4.tcp_syncookies", "value": "1"}]}}, False),
        ({"containers": container(privileged=False, capabilities={"add": ["CHOWN"], "drop": ["ALL"]})}, False),
    ],
)
@on_jumping_clock
async def test_a_pod_with_rights_over_its_network_is_guarded_only_while_there_are_policies(host, api, spec, may_route):
    router = pod("router", "10.244.0.7")[1]
    router["spec"] |= spec
    host.start_pod(router)
    async with settled(new_enforcer(host, api).run()):
        assert guarded(host) == ([] if may_route else ['"veth-router"'])
        api.add(policy("db", DB))
        await settle()
        assert guarded(host) == ['"veth-router"']
        api.remove(NETWORK_POLICIES, "db", "default")
        await settle()
        assert guarded(host) == ([] if may_route else ['"veth-router"'])


@pytest.mark.parametrize("options", [{"enabled": False}, {"own_network": lambda: False}, {"bridge": "another"}])
@on_jumping_clock
async def test_without_policies_only_the_built_in_network_is_guarded(host, api, options):
    start_db(host, api)
    enforcer = new_enforcer(host, api, **options)
    async with settled(enforcer.run()):
        await enforcer.secure_pod("uid-db", new=True)
        assert not host.nft.tables


@on_jumping_clock
async def test_without_policies_a_kernel_without_bridge_tables_runs_pods_and_is_asked_only_for_new_ones(host, api):
    host.nft.refuse = lambda script: "not supported" * ("table bridge" in script)
    start_db(host, api)
    enforcer = new_enforcer(host, api)
    async with settled(enforcer.run()):
        await enforcer.secure_pod("uid-db", new=True)
        assert not enforcer.describe_weakness()
        host.nft.refuse = lambda _: ""
        await asyncio.sleep(2 * CHECK_SECONDS)
        assert not guarded(host)
        await enforcer.secure_pod("uid-db")
        assert guarded(host) == ['"veth-db"']


@on_jumping_clock
async def test_the_first_rules_wait_for_the_nodes_own_pods(host, api):
    start_db(host, api)
    api.add(policy("db", DB))
    api.stalled.add("pods")
    async with settled(new_enforcer(host, api, own_network=lambda: False).run()):
        assert not host.nft.tables
        api.stalled.clear()
        await settle()
        assert isolated(host) == {"10.244.0.7"}


@on_jumping_clock
async def test_while_its_own_watch_fails_the_node_trusts_the_agents_labels_and_no_local_peer(host, api):
    start_db(host, api)
    api.add(pod("db", "10.244.0.7"), pod("web", "10.244.0.9", app="web"), policy("db", DB, FROM_WEB))
    async with settled(new_enforcer(host, api).run()):
        assert not isolated(host)
        api.fail("pods", 403)
        await asyncio.sleep(175)
        assert (isolated(host), peers(host)) == ({"10.244.0.7"}, set())


@on_jumping_clock
async def test_unused_watches_end_early_when_there_are_too_many(host, api, monkeypatch):
    monkeypatch.setattr(peer_watches, "SCOPES_MAX", 1)
    start_db(host, api)
    async with settled(new_enforcer(host, api).run()):
        for app in "abc":
            api.add(policy("db", DB, {"podSelector": {"matchLabels": {"app": app}}}))
            await settle()
        assert [labels for _, labels in api.watched("pods")] == ["", "app=b", "app=c"]
