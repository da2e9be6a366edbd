"""Goal: paths find what they find in kubectl. Method: the cases of client-go's jsonpath_test.go."""

from typing import Any

import pytest
from knarr.client.jsonpath import JsonPath, PathError, normalize_path

TYPES: dict[str, Any] = {
    "bools": [True, False, True, False],
    "integers": [1, 2, 3, 4],
    "floats": [1.0, 2.2, 3.3, 4.0],
    "mixed": [True, "one", 1, 1.1],
    "maps": [{"name": "one", "value": 1}, {"name": "two", "value": 2.02}, {"name": "three", "value": 3}],
    "null": [None],
}
NODES: dict[str, Any] = {
    "kind": "List",
    "items": [
        {
            "kind": "None",
            "metadata": {"name": "127.0.0.1", "labels": {"kubernetes.io/hostname": "127.0.0.1"}},
            "status": {
                "capacity": {"cpu": "4"},
                "ready": True,
                "addresses": [{"type": "LegacyHostIP", "address": "127.0.0.1"}],
            },
        },
        {
            "kind": "None",
            "metadata": {"name": "127.0.0.2", "labels": {"kubernetes.io/hostname": "127.0.0.2"}},
            "status": {
                "capacity": {"cpu": "8"},
                "ready": False,
                "addresses": [
                    {"type": "LegacyHostIP", "address": "127.0.0.2"},
                    {"type": "another", "address": "127.0.0.3"},
                ],
            },
        },
    ],
    "users": [{"name": "myself", "user": {}}, {"name": "e2e", "user": {"username": "admin", "password": "secret"}}],
}


@pytest.mark.parametrize(
    ("template", "data", "expected"),
    [
        ("{ .bools }", TYPES, "[true,false,true,false]"),
        ("{ .bools[-1] }", TYPES, "false"),
        ("{ .bools[:4:2] }", TYPES, "true true"),
        ("{ .floats }", TYPES, "[1,2.2,3.3,4]"),
        ("{ .floats[:2] }", TYPES, "1 2.2"),
        ("{ .mixed[-2] }", TYPES, "1"),
        ("{ .maps[0] }", TYPES, '{"name":"one","value":1}'),
        ("{ .maps[::2] }", TYPES, '{"name":"one","value":1} {"name":"three","value":3}'),
        ("{ .null[0] }", TYPES, "null"),
        ("hello jsonpath", {}, "hello jsonpath"),
        ("{..}", [1, 2, 3], "[1,2,3]"),
        ("{[?(@<5)]}", [2, 6, 3, 7], "2 3"),
        ('{"{"}', {}, "{"),
        ("{[1,3,4]}", [0, 1, 2, 3, 4], "1 3 4"),
        ("before-{.hello}after", {}, "before-after"),
        ("{range .items[*]}{.metadata.name}, {end}{.kind}", NODES, "127.0.0.1, 127.0.0.2, List"),
        ('{range .items[*]}{.metadata.name}{"\\t"}{end}', NODES, "127.0.0.1\t127.0.0.2\t"),
        ("{.items[*].status.addresses[*].address}", NODES, "127.0.0.1 127.0.0.2 127.0.0.3"),
        (
            "{range .items[*]}{range .status.addresses[*]}{.address}, {end}{end}",
            NODES,
            "127.0.0.1, 127.0.0.2, 127.0.0.3, ",
        ),
        (
            "{.items[*]['metadata.name', 'status.capacity']}",
            NODES,
            '127.0.0.1 127.0.0.2 {"cpu":"4"} {"cpu":"8"}',
        ),
        ('{.users[?(@.name=="e2e")].user.password}', NODES, "secret"),
        (r"{.items[0].metadata.labels.kubernetes\.io/hostname}", NODES, "127.0.0.1"),
        (r'{.items[?(@.metadata.labels.kubernetes\.io/hostname=="127.0.0.1")].kind}', NODES, "None"),
        ("{.items[?(@..ready==true)].metadata.name}", NODES, "127.0.0.1"),
        ("{..name}", NODES, "127.0.0.1 127.0.0.2 myself e2e"),
        ("{range .items[*]}{.metadata.name}{end}", {"items": []}, ""),
    ],
)
def test_text(template: str, data: Any, expected: str) -> None:
    assert JsonPath(template).text(data) == expected


@pytest.mark.parametrize(
    ("template", "message"),
    [
        ("{hello}", "unrecognized identifier hello"),
        ("{.hello}", "hello is not found"),
        ("{.kind[0]}", "string is not array or slice"),
        ("{.items[5]}", "array index out of bounds: index 5, length 2"),
        ("{.items[?(@.kind<>10)]}", "unrecognized filter operator <>"),
        ('{.items[?(@.status.ready=="True")]}', "incompatible types for comparison"),
        ("{range .items[*]}{@}{end}{end}", "not in range, nothing to end"),
        ("{.items", "unclosed action"),
        ("{.items[0}", "unterminated array"),
        ("{.items[a]}", "invalid array index a"),
        ('{"a}', "unterminated quoted string"),
        ("{......a}", "invalid multiple recursive descent"),
        ("{(}", "unrecognized character in action: U+0028 '('"),
    ],
)
def test_errors(template: str, message: str) -> None:
    with pytest.raises(PathError) as caught:
        JsonPath(template, allow_missing=False).text(NODES)
    assert str(caught.value) == message


@pytest.mark.parametrize("text", ["metadata.name", ".metadata.name", "{metadata.name}", "{.metadata.name}"])
def test_relaxed(text: str) -> None:
    assert normalize_path(text) == "{.metadata.name}"
