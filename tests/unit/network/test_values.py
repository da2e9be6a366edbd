"""Goal: addresses mean what they mean to Kubernetes, and no other text gets through. Method: examples, and any text."""

import re

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from knarr.network.services import SOURCE_RANGES_ANNOTATION, parse_service
from knarr.network.values import CANONICAL_IPV4, ignore_warning, parse_address, parse_each, parse_network


@pytest.mark.parametrize(
    ("text", "expected"),
    [("010.000.100.008", "10.0.100.8"), ("::ffff:192.0.2.01", "192.0.2.1"), ("FD00:00000::0a", "fd00::a")],
)
def test_addresses_are_read_as_the_api_reads_them(text: str, expected: str) -> None:
    assert str(parse_address(text)) == expected


@pytest.mark.parametrize(
    ("text", "expected"),
    [(" 010.1.2.3/08 ", "10.0.0.0/8"), ("::ffff:10.0.0.0/104", "10.0.0.0/8"), ("::ffff:10.0.0.0/64", "::/64")],
)
def test_ranges_are_read_as_the_api_reads_them(text: str, expected: str) -> None:
    assert str(parse_network(text)) == expected


@given(st.builds("{}{}".format, st.ip_addresses(), st.text("%/.:0a ;}\n\u0663", max_size=4)))
@example("fe80::1% }; flush ruleset")
def test_parsed_values_contain_no_syntax(text: str) -> None:
    for parsed in (
        *parse_each(parse_address, [text], ignore_warning),
        *parse_each(parse_network, [text], ignore_warning),
    ):
        assert re.fullmatch(r"[0-9a-f.:/]+", str(parsed))


@pytest.mark.parametrize(
    ("field", "annotation", "allowed"),
    [
        ([], "10.0.0.0/8, 192.0.2.0/24", ("10.0.0.0/8", "192.0.2.0/24")),
        (["10.1.0.0/16"], "10.0.0.0/8", ("10.1.0.0/16",)),
        ([], "office", ()),
        ([], " ", None),
    ],
)
def test_the_source_ranges_annotation_restricts_a_load_balancer(
    field: list[str], annotation: str, allowed: tuple[str, ...] | None
) -> None:
    service = parse_service(
        {
            "metadata": {"namespace": "d", "name": "s", "annotations": {SOURCE_RANGES_ANNOTATION: annotation}},
            "spec": {"type": "LoadBalancer", "loadBalancerSourceRanges": field},
            "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}},
        }
    )
    assert (service.sources if service.guarded else None) == allowed


def test_exactly_the_canonical_ipv4_addresses_skip_the_parser() -> None:
    octets = [*map(str, range(300)), "00", "01", "", "1\n", "\N{ARABIC-INDIC DIGIT ONE}", "1.1"]
    for text in (form.format(octet) for form in ("{}.0.0.1", "10.0.0.{}") for octet in octets):
        canonical = [str(each) for each in parse_each(parse_address, [text], ignore_warning)] == [text]
        assert bool(CANONICAL_IPV4.fullmatch(text)) == canonical, text
