"""Goal: on every host, `knarr status` fails while a master is down, and names what is wrong with the host itself.
Method: three masters and a node, all hollow, on separate loopback addresses."""

from tests.cluster.hosts.test_masters import Group, voters
from tests.cluster.hosts.test_masters import group as group
from tests.support.clusters import KNARR, Done, eventually, run


def test_status_names_the_cause_on_every_host(group: Group) -> None:
    def knarr(name: str, *words: str) -> Done:
        return run(KNARR, *words, "--data-dir", group.of(name).data_dir)

    def says(name: str, text: str) -> bool:
        done = knarr(name, "status")
        return done.code == 1 and text in done.err

    for name in ("m2", "m3"):
        assert group.join(name, "--master", token="master_token").code == 0
    assert group.join("n4").code == 0
    eventually(lambda: voters(group.of("m1")) == {"m1", "m2", "m3"})
    eventually(lambda: knarr("n4", "status").code == 0)

    assert knarr("m3", "down").code == 0
    for name in ("m1", "m2", "n4"):
        eventually(lambda name=name: says(name, "master m3 is down"))
    assert knarr("m1", "member", "remove", "m3").code == 0
    for name in ("m1", "m2", "n4"):
        eventually(lambda name=name: knarr(name, "status").code == 0)

    group.of("m1").ok("delete", "node", "n4")
    eventually(lambda: says("n4", "the Node n4 was deleted"))
    (group.of("n4").data_dir / "pki" / "agent.key").write_bytes(b"")
    assert says("n4", "agent.key is damaged")
    assert knarr("n4", "down").code == 0
    assert "agent.key is damaged" in knarr("n4", "up", "--detach").err
