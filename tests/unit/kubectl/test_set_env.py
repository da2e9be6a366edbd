"""Goal: `set env` reads variables and changes lists of them like kubectl."""

import pytest
from knarr.kubectl import main
from knarr.kubectl.commands.set_.env import parse_env_changes, update_variables
from knarr.kubectl.errors import CommandError


def test_parse() -> None:
    assert parse_env_changes(["A=b=c", "B=", "C-"]) == ([{"name": "A", "value": "b=c"}, {"name": "B"}], ["C"])
    with pytest.raises(CommandError, match="can not both modify and remove"):
        parse_env_changes(["A=b", "A-"])
    with pytest.raises(CommandError, match='"1" is not a valid key name'):
        parse_env_changes(["1=b"])


def test_updated() -> None:
    a, b, new = {"name": "A", "value": "1"}, {"name": "B", "value": "1"}, {"name": "A", "value": "2"}
    assert update_variables([a, b], [new, {"name": "C"}], ["B"]) == [new, {"name": "C"}]
    assert update_variables([], [new, a], []) == [new]
    assert update_variables([a, b], [], []) == [a, b]


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("apiVersion: v1\nkind: Pod\nspec: {containers: 3}", "unable to decode"),
        ("apiVersion: example.com/v1\nkind: Deployment\nspec: 3", "unable to decode"),
        ("spec: {}", "unable to decode"),
        ("apiVersion: v1\nkind: Pod", 'unable to find container named "a"'),
    ],
)
def test_set_reports_a_malformed_local_file_in_one_line(tmp_path, capsys, content, message):
    (tmp_path / "file").write_text(content)
    assert main(["set", "image", "--local", "-f", str(tmp_path / "file"), "a=b"], "knarr") == 1
    (line,) = capsys.readouterr().err.splitlines()
    assert message in line
