"""Goal: the commands of `knarr volume` choose the right data, ask before deleting, and print the truth.
Method: runs them beside real runners; see world.py."""

import asyncio
import json
import shutil
from dataclasses import asdict

import pytest
from knarr.client.errors import Forbidden, NotFound, ServiceUnavailable
from knarr.client.resources import CONFIG_MAPS, NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from knarr.cluster.refusal import Refusal
from knarr.volumes.commands import actions, follow, listing
from knarr.volumes.master import binding, inventory, objects, short_tasks, tasks
from knarr.volumes.master.tasks import Request, State

from tests.support.jumping_clock import on_jumping_clock, running
from tests.unit.volumes.master.world import CLAIM

LOGS = "shop/logs"
MOVE = Request("move", [CLAIM], {"node": "b"})


async def run(world, command, *arguments):
    async with running(world.serve_tasks()):
        return await command(world.api, *arguments)


async def requests(world):
    return sorted((task.request.operation, task.request.claims) for task in await tasks.list_tasks(world.api))


def set_state(world, task, *fields, **named):
    data = {"state": json.dumps(asdict(State(*fields, **named)))}
    world.api.change(CONFIG_MAPS, task.name, {"data": data}, tasks.NAMESPACE)


def rows(text):
    return [" ".join(line.split()) for line in text.splitlines()]


@on_jumping_clock
async def test_a_backup_takes_the_claims_of_the_same_pod_but_no_excluded_or_unused_one(world):
    with pytest.raises(Refusal, match="there is no local volume to back up"):
        await run(world, actions.back_up, [], "")
    for claim in (CLAIM, LOGS, "shop/alone", "shop/cache", "shop/new", "mail/data"):
        world.add_claim(claim, name=f"pvc-{claim.replace('/', '-')}")
    world.add_claim("shop/waiting", None)
    world.api.change(
        PERSISTENT_VOLUME_CLAIMS, "cache", {"metadata": {"annotations": {objects.BACKUP: "False"}}}, "shop"
    )
    world.api.change(PERSISTENT_VOLUMES, "pvc-shop-new", {"metadata": {"annotations": {objects.CREATED: None}}})
    world.add_pod(claims=[CLAIM, LOGS, "shop/cache"])
    with pytest.raises(Refusal, match="claim shop/waiting has no volume"):
        await run(world, actions.back_up, [CLAIM, "shop/waiting"], "")
    await run(world, actions.back_up, [CLAIM], "mail")
    await run(world, actions.back_up, [], "shop")
    assert await requests(world) == [("backup", ["shop/alone", CLAIM, LOGS]), ("backup", [CLAIM, LOGS])]


@pytest.mark.parametrize(
    ("kind", "owner", "annotation", "is_excluded"),
    [
        ("Pod", "web", None, True),
        ("Pod", "web", "true", False),
        ("Pod", "db-0", None, False),
        ("Job", "web", None, False),
    ],
)
def test_the_ephemeral_volume_of_a_pod_is_excluded_by_default(kind, owner, annotation, is_excluded):
    owners = [{"kind": kind, "name": owner}, {"kind": "Other", "name": "x"}]
    metadata = {
        "name": "web-tmp",
        "ownerReferences": owners,
        "annotations": annotation and {objects.BACKUP: annotation},
    }
    assert objects.is_excluded({"metadata": metadata}) == is_excluded


@on_jumping_clock
async def test_a_move_takes_all_volumes_of_a_pod_and_prints_its_messages_once(world, capsys):
    for claim in (CLAIM, LOGS, "shop/alone"):
        world.add_claim(claim)
    world.add_pod(claims=[CLAIM, LOGS])
    with pytest.raises(Refusal, match="there is no claim shop/none"):
        await run(world, actions.move, [CLAIM, "shop/none"], "b")
    await run(world, actions.move, [CLAIM], "b")
    assert [world.data(claim)[0] for claim in (CLAIM, LOGS, "shop/alone")] == ["b", "b", "a"]
    assert [line.split()[0] for line in capsys.readouterr().out.splitlines()] == ["moving", CLAIM, LOGS]
    with pytest.raises(Refusal, match="there is no node c"):
        await run(world, actions.move, [CLAIM], "c")


@on_jumping_clock
async def test_an_interrupted_command_leaves_its_task_and_follows_it_again(world, capsys):
    world.add_claim()
    world.at("create persistentvolumes pvc-data", lambda: None, seconds=20)
    async with running(world.serve_tasks()):
        async with running(actions.move(world.api, [CLAIM], "b")):
            await asyncio.sleep(3)
        assert (
            "goes on. The same command follows it again, and `knarr volume cancel shop/data` ends it"
            in capsys.readouterr().err
        )
        await actions.move(world.api, [CLAIM], "b")
    assert "this move is under way already" in capsys.readouterr().err
    assert await requests(world) == [("move", [CLAIM])]


@on_jumping_clock
async def test_an_interrupted_restore_does_not_advise_repeating_it(world, capsys):
    async with running(follow.run_to_end(world.api, Request("restore", [CLAIM], {}))):
        await asyncio.sleep(3)
    advice = capsys.readouterr().err
    assert "goes on. `knarr volume list` shows its progress, and `knarr volume cancel shop/data` ends it" in advice
    assert "If it fails, `knarr volume list` and `knarr status` will say so" in advice


@pytest.mark.parametrize("earlier", ["ended", "cancelled", "other"])
@on_jumping_clock
async def test_only_an_equal_task_that_goes_on_is_followed(world, earlier):
    task = await tasks.create_task(world.api, Request("backup", [CLAIM]) if earlier == "other" else MOVE)
    if earlier == "ended":
        set_state(world, task, "done")
    elif earlier == "cancelled":
        await tasks.cancel_task(world.api, task)
    async with running(follow.run_to_end(world.api, MOVE)):
        assert len(await requests(world)) == 2


@on_jumping_clock
async def test_a_follower_says_what_it_waits_for(world, capsys):
    async def shown(seconds):
        await asyncio.sleep(seconds)
        return capsys.readouterr().err.splitlines()

    set_state(world, await tasks.create_task(world.api, Request("backup", [LOGS])), "running", "elsewhere")
    backup = await tasks.create_task(world.api, Request("backup", [CLAIM]))
    task = await tasks.create_task(world.api, MOVE)
    with pytest.raises(Refusal, match="the outcome of the move of shop/data is no longer known"):
        async with running(follow.follow(world.api, task)):
            assert await shown(9) == []
            assert await shown(7) == ["waiting to begin"]
            assert await shown(35) == [
                "waiting for a master to begin; `knarr status` shows whether they work, and their versions"
            ]
            set_state(world, backup, "running", "reading")
            assert await shown(1) == ["waiting for the backup of shop/data: reading"]
            set_state(world, task, "running", "copying", ["warning: slow"])
            assert await shown(1) == ["warning: slow"]
            assert await shown(12) == ["copying"]
            world.api.errors["get configmaps"] = [ServiceUnavailable(503, "", "no leader")] * 10
            assert await shown(2) == ["the API does not respond; the work continues when it does (no leader)"]
            assert len(world.api.errors["get configmaps"]) == 8
            world.api.errors["get configmaps"] = [NotFound(404, "", "")]
            await shown(2)


@on_jumping_clock
async def test_a_terminal_shows_progress_in_place_and_is_cleared(world, capsys, monkeypatch):
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    monkeypatch.setenv("COLUMNS", "5")
    task = await tasks.create_task(world.api, MOVE)
    async with running(follow.follow(world.api, task)):
        for state in (("running", "copying"), ("running", "copying", ["warning: x"]), ("done", "end", ["warning: x"])):
            set_state(world, task, *state)
            await asyncio.sleep(1)
    assert capsys.readouterr().err.split("\r\033[K") == ["", "copy", "warning: x\n", "copy", "end", ""]


@pytest.mark.parametrize(
    ("step", "said"), [("receive on b", "was cancelled"), ("install on b", "too far to be cancelled")]
)
@on_jumping_clock
async def test_cancel_waits_for_the_outcome(world, capsys, step, said):
    world.add_claim()
    world.at(step, lambda: None, seconds=10)
    await tasks.create_task(world.api, MOVE)
    async with running(world.serve_tasks()):
        await asyncio.sleep(2)
        with pytest.raises(Refusal, match="nothing is under way for shop/logs"):
            await actions.cancel(world.api, LOGS)
        await actions.cancel(world.api, CLAIM)
        with pytest.raises(Refusal, match="nothing is under way for shop/data"):
            await actions.cancel(world.api, CLAIM)
    assert said in capsys.readouterr().out


@on_jumping_clock
async def test_purge_deletes_only_what_was_named_and_confirmed(world, capsys):
    entries = []
    for claim, node in ((CLAIM, "a"), (LOGS, "b"), ("shop/kept", "a")):
        world.add_claim(claim, node)
        entries.append(world.delete_claim(claim))
    questions = []

    def decline(question):
        questions.append(question)
        raise Refusal("declined")

    with pytest.raises(Refusal, match=r"the bin has nothing called x$"):
        await run(world, actions.purge, [CLAIM, "x"], decline)
    with pytest.raises(Refusal, match="declined"):
        await run(world, actions.purge, [CLAIM], decline)
    assert [line.partition(",")[0] for line in rows(questions[0])[1:-1]] == [f"{entries[0]}: claim {CLAIM}"]
    assert (len(world.bin("a")), await requests(world)) == (2, [])
    await run(world, actions.purge, [CLAIM, entries[1]], print)
    assert (len(world.bin("a")), world.bin("b")) == (1, [])
    assert capsys.readouterr().out.count(" is deleted from the bin of node ") == 2
    world.hosts["a"].volumes.holds.renew(entries[2], "restored")
    with pytest.raises(Refusal, match=f"a restore or a move still needs {entries[2]}"):
        await run(world, actions.purge, [], len)
    assert capsys.readouterr().out == ""
    await asyncio.sleep(61)
    world.set_ready("b", False)
    with pytest.raises(Refusal, match="another bin may still have data of shop/kept; node b was not asked"):
        await run(world, actions.purge, ["shop/kept"], len)
    assert "The bin is empty" not in capsys.readouterr().out
    with pytest.raises(Refusal, match="not every bin is empty; node b was not asked, because it is not ready"):
        await run(world, actions.purge, [], decline)
    world.set_ready("b", True)
    await run(world, actions.purge, [], decline)
    assert capsys.readouterr().out == "The bin is empty.\n"


@on_jumping_clock
async def test_discard_takes_only_a_directory_that_no_claim_has(world, capsys):
    for node in "ab":
        world.add_claim(node=node)
        world.forget_claim()
    world.add_claim(LOGS)
    refusals = {"pvc-data": "is on several nodes", "pvc-logs": "a claim has pvc-logs", "x": "no node has a directory x"}
    for name, error in refusals.items():
        with pytest.raises(Refusal, match=error):
            await run(world, actions.discard, name)
    world.add_claim(node="b")
    assert "is gone, or a claim has it now" in (await world.run("discard", directory="pvc-data", node="b")).error
    world.at("release on a", world.kill_runner)
    await run(world, actions.discard, "pvc-data")
    assert (world.bin("a"), world.data()) == ([("discarded", {"file": "first"})], ("b", {"file": "first"}))
    assert (world.hosts["a"].volumes.names(), world.held()) == (["pvc-logs"], [])
    assert "pvc-data is in the bin of node a, as " in capsys.readouterr().out


@on_jumping_clock
async def test_a_volume_that_was_bound_again_meanwhile_is_not_deleted_with_its_directory(world):
    world.add_claim()
    await binding.remove_unclaimed_volume(world.api, "pvc-data", world.api.find(NODES, "a"))
    world.api.change(PERSISTENT_VOLUMES, "pvc-data", {"status": {"phase": "Released"}})
    await binding.remove_unclaimed_volume(world.api, "pvc-data", world.api.find(NODES, "b"))
    assert world.api.changes == []


@on_jumping_clock
async def test_the_list_shows_volumes_the_bin_strays_and_tasks(world):
    assert (
        listing.format_volumes(await actions.list_volumes(world.api, "", "x"), "x")
        == "There are no local volumes for x."
    )
    world.add_node("c")
    for name, node in {"data": "a", "lost": "a", "far": "c", "old": "b", "stray": "b", "void": "b"}.items():
        world.add_claim(f"shop/{name}", node, content="")
    await world.back_up()
    shutil.rmtree(world.directory("shop/lost"))
    await world.back_up("shop/lost")
    shutil.rmtree(world.directory("shop/void"))
    world.forget_claim("shop/void")
    world.forget_claim("shop/stray")
    world.api.remove(NODES, "c")
    entry = world.delete_claim("shop/old")
    await asyncio.sleep(7200)
    world.hosts["a"].volumes.begin_copy("0000abcd", "")
    set_state(world, await tasks.create_task(world.api, MOVE), "running", "copying")
    document = await actions.list_volumes(world.api, "", "")
    assert document["volumes"][0]["path"] == str(world.directory()) and document["volumes"][0]["used"] is not None
    for row in (document["volumes"][0], *document["bin"], *document["unclaimed"]):
        row["used"] = 5
    assert [row["verdict"] for row in document["volumes"]] == ["present", "stranded", "missing"]
    tables, faults = listing.format_volumes(document, "").split("\n\nerror: ")
    assert "is on node c, which is not in the cluster" in faults and "shop/lost on node a is missing" in faults
    assert [row for row in rows(tables) if row and not row.endswith(":")] == [
        "CLAIM NODE USED REQUESTED NEWEST BACKUP",
        "shop/data a 5 B 2Gi 121m ago (unchanged)",
        "shop/far c (HAS LEFT) - 2Gi none",
        "shop/lost a MISSING 2Gi none, FAILING: the directory of pvc-lost is missing on node a",
        "ID CLAIM NODE USED WHY",
        f"{entry} shop/old b 5 B deleted 120m ago; kept for 2d22h",
        "0000abcd unknown a 5 B an unfinished copy, begun 0s ago; kept for 3d",
        "DIRECTORY LAST CLAIM NODE USED",
        "pvc-stray shop/stray b 5 B",
        "CLAIM TASK STATE",
        "shop/data move running copying",
    ]
    for selection, counts in {("shop/old", ""): [0, 1, 0, 0], ("", "shop"): [3, 1, 1, 1], ("", "sho"): [0] * 4}.items():
        document = await actions.list_volumes(world.api, *selection)
        assert [len(document[key]) for key in ("volumes", "bin", "unclaimed", "tasks")] == counts


def test_an_ended_task_is_listed_only_if_it_was_the_last_and_broke_off_unwatched():
    def listed(*states, operation="move", is_cancelled=False):
        data = {"request": json.dumps(asdict(Request(operation, [CLAIM])))} | ({"cancel": ""} if is_cancelled else {})
        known = [
            {"metadata": {"name": str(index)}, "data": data | {"state": json.dumps(asdict(state))}}
            for index, state in enumerate(states)
        ]
        return len(listing.describe(inventory.Inventory({}, []), known, bool)["tasks"])

    broken = State("failed", messages=["moving"], error="full")
    done = State("done", messages=["moving"])
    assert (listed(broken), listed(done, broken), listed(State())) == (1, 1, 1)
    assert listed(broken, done) == listed(State("failed", error="refused")) == 0
    assert listed(broken, operation="backup") == listed(broken, is_cancelled=True) == 0
    assert str(Request("backup", list("abcde"))) == "backup of a, b, c and 2 more"


@on_jumping_clock
async def test_the_inventory_names_the_nodes_that_it_could_not_ask(world, monkeypatch):
    world.add_claim()
    world.api.change(
        PERSISTENT_VOLUMES, "pvc-data", {"metadata": {"annotations": None}, "status": {"phase": "Available"}}
    )
    world.api.change(PERSISTENT_VOLUMES, "pvc-data", {"spec": {"nodeAffinity": None}})
    for name in ("old", "hollow", "foreign", "marked"):
        world.add_node(name)
        world.hosts[name].error = ServiceUnavailable(503, "", "no route")
    world.hosts["old"].error = NotFound(404, "", "")
    world.api.change(NODES, "hollow", {"status": {"daemonEndpoints": None}})
    world.api.change(NODES, "foreign", {"metadata": {"annotations": None}})
    world.api.change(NODES, "marked", {"metadata": {"annotations": {"knarr.dev/bin-entries": "1"}}})
    result = await inventory.read_inventory(world.api)
    assert result.silent == {"old": "its agent is too old", "marked": "no route"}
    assert (list(result.claimed), result.volumes, result.unclaimed) == (["pvc-data"], [], [])
    monkeypatch.setattr(inventory, "NODES_ALWAYS_ASKED_MAX", 2)
    assert list((await inventory.read_inventory(world.api)).silent) == ["marked"]
    world.hosts["marked"].error = Forbidden(403, "", "")
    with pytest.raises(Forbidden):
        await inventory.read_inventory(world.api)


@on_jumping_clock
async def test_listing_an_unused_backup_directory_suggests_mounting_its_disk(world, capsys):
    await run(world, actions.list_backups, "", "", print)
    warning = capsys.readouterr().err
    assert world.config.volume_backup_dir in warning and "mount its disk" in warning
    world.add_claim()
    await world.back_up()
    await run(world, actions.list_backups, "", "other", print)
    assert capsys.readouterr().err == ""


@on_jumping_clock
async def test_the_readable_backups_are_listed_beside_a_damaged_repository(world, monkeypatch):
    shown = []

    async def claims_of(claim, namespace):
        await run(world, actions.list_backups, claim, namespace, shown.append)
        return [row["claim"] for row in shown[-1]]

    assert await claims_of("", "") == [] and listing.format_backups(shown[0]) == "There are no backups."
    world.add_claim()
    world.add_claim("mail/box")
    await world.back_up(CLAIM, "mail/box")
    assert await claims_of("", "") == ["mail/box", CLAIM]
    assert await claims_of("", "mail") == ["mail/box"]
    assert await claims_of(CLAIM, "") == [CLAIM]
    result = world.result()
    assert rows(listing.format_backups(shown[-1]))[1].startswith(
        f"{CLAIM} {result.id} {result.time} 2.0 KiB unchanged a 0123456789"
    )
    (world.root / "backups" / "mail/box" / "config").unlink()
    for selection in (("", ""), ("mail/box", "")):
        shown.clear()
        with pytest.raises(Refusal, match="mail/box is damaged"):
            await claims_of(*selection)
        assert len(shown) == (selection == ("", ""))
    monkeypatch.setattr(short_tasks, "LISTED_BACKUPS_MAX", 0)
    with pytest.raises(Refusal, match="too many to list at once"):
        await claims_of(CLAIM, "")


@on_jumping_clock
async def test_the_progress_of_a_lost_hosts_restore_names_its_claim(world, capsys):
    task = await tasks.create_task(world.api, Request("restore", [CLAIM], {"lost_host": "a"}))
    set_state(world, task, "running", "looking for its data")
    async with running(follow.follow(world.api, task)):
        await asyncio.sleep(6)
        assert capsys.readouterr().err == f"{CLAIM}: looking for its data\n"
