"""Goal: a table that only ever gets differences has the same elements as one that is computed from scratch. Method:
hypothesis changes objects in any order, and a model of the kernel takes the differences."""

from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from knarr.network.merging import MergedMaps, merge_maps
from knarr.network.service_proxy.service_state import ServiceState

from tests.unit.network.kernel_model import KernelModel

PARTS = st.dictionaries(st.sampled_from("mn"), st.dictionaries(st.sampled_from("abc"), st.sampled_from(["", "x", "y"])))


@given(st.lists(st.lists(st.tuples(st.sampled_from("123"), PARTS), max_size=3), max_size=8))
def test_the_changes_lead_to_the_merge_of_all_parts(rounds: list[list[tuple[str, Any]]]) -> None:
    merged, parts, entries = MergedMaps[str](), dict[str, Any](), dict[tuple[str, str], str]()
    assert merged.take() is None
    for puts in rounds:
        for owner, part in puts:
            merged.put((owner,), part)
            parts[owner] = part
        for name, key, before, after in merged.take():
            assert entries.pop((name, key), None) == before != after
            entries |= {} if after is None else {(name, key): after}
        expected = merge_maps(parts[owner] for owner in sorted(parts))
        assert merged.whole() == expected
        assert entries == {(name, key): value for name, part in expected.items() for key, value in part.items()}
        assert [merged.has_entries(name) for name in "mn"] == [bool(expected.get(name)) for name in "mn"]


ADDRESSES = st.sampled_from(["10.96.0.1", "10.96.0.2", "10.96.0.10", "192.0.2.1"])
NAMES = st.sampled_from("abc")
SPECS = st.fixed_dictionaries(
    {"clusterIP": ADDRESSES, "ports": st.just([{"port": 80, "nodePort": 30080}]), "type": st.just("LoadBalancer")},
    optional={
        "externalIPs": st.lists(ADDRESSES, max_size=2),
        "sessionAffinity": st.just("ClientIP"),
        "externalTrafficPolicy": st.just("Local"),
        "healthCheckNodePort": st.just(30001),
    },
)
CHANGES = st.one_of(
    st.tuples(st.just("service"), NAMES, st.none() | SPECS),
    st.tuples(st.just("slice"), NAMES, st.none() | st.tuples(NAMES, st.sets(st.integers(1, 4)))),
)


def change(state: ServiceState, kind: str, name: str, content: Any) -> None:
    metadata = {"namespace": "d", "name": name}
    if content is None:
        (state.remove_service if kind == "service" else state.remove_slice)(("d", name))
    elif kind == "service":
        state.put_service({"metadata": metadata, "spec": content}, print)
    else:
        endpoints = [{"addresses": [f"10.244.0.{n}"], "nodeName": f"n{n % 2}"} for n in content[1]]
        metadata["labels"] = {"kubernetes.io/service-name": content[0]}
        state.put_slice({"metadata": metadata, "ports": [{"port": 8080}], "endpoints": endpoints}, print)


@given(st.lists(st.lists(CHANGES, max_size=4), max_size=10))
def test_services_that_changed_in_any_order_have_the_elements_of_a_fresh_start(rounds: list[list[Any]]) -> None:
    dns = frozenset({"10.96.0.10"})
    state, kernel, final = ServiceState("n0", dns), KernelModel(), dict[tuple[str, str], Any]()
    for changes in rounds:
        for kind, name, content in changes:
            change(state, kind, name, content)
            final[kind, name] = content
        kernel.follow(state.sync_all(None))
        # Only the order of the endpoints depends on the history.
        fresh = ServiceState("n0", dns, numbering={key: dict(ports) for key, ports in state.numbering.items()})
        for (kind, name), content in sorted(final.items()):
            change(fresh, kind, name, content)
        kernel.check(fresh.sync_all(None).whole())
        assert (state.problems, state.checked) == (fresh.problems, fresh.checked)
