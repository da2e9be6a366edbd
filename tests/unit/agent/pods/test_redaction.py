"""Goal: no value of a Secret is left in a runtime's error or a probe's output, and the reason is."""

from base64 import b64encode

import pytest
from knarr.agent.pods.redaction import Redactor
from knarr.kits.text.gofmt import quoted

VALUES = ("S3CR3T", 'a"b: \\c`d', "/bin/first line\n\tsecond: no such file or directory", "héllo\x01wörld-42")
FROM_SECRET = {"env": [{"name": "PW", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}}]}
RUNC = "OCI runtime create failed: unable to start container process: "
FORMS = (
    RUNC + "exec: {quoted}: executable file not found in $PATH: unknown",
    RUNC + "exec: {quoted}: stat {plain}: no such file or directory: unknown",
    RUNC + "exec: {quoted}: permission denied",
    "executable file `{plain}` not found in $PATH: No such file or directory",
    "error finding executable {quoted} in PATH [/bin]: no such file or directory",
)


def secrets(**values):
    return {"s": {"data": {key: b64encode(value.encode()).decode() for key, value in values.items()}}}


@pytest.mark.parametrize("field", ["command", "args"])
@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("value", VALUES)
def test_a_program_is_named_as_in_the_spec_although_its_value_is_unknown(field, form, value):
    redactor = Redactor({field: ["$(PW)"], **FROM_SECRET}, secrets(k="changed since"))
    text = form.format(quoted=quoted(value), plain=value)
    assert redactor.start_error(text) == form.format(quoted='"$(PW)"', plain="$(PW)")


@pytest.mark.parametrize("form", FORMS)
def test_a_message_that_is_cut_anywhere_shows_no_part_of_the_program(form):
    text = form.format(quoted=quoted('ZZ"Z: ZZ'), plain='ZZ"Z: ZZ')
    redactor = Redactor({"command": ["$(PW)"]}, {})
    assert not any("Z" in redactor.start_error(text[:length]) for length in range(len(text)))


def test_a_program_without_a_variable_is_named():
    text = FORMS[1].format(quoted='"/web"', plain="/web")
    assert Redactor({"command": ["/web", "$(PW)"], **FROM_SECRET}, secrets(k="S3CR3T")).start_error(text) == text


def test_an_invalid_variable_is_not_quoted():
    text = RUNC + "invalid environment variable"
    assert Redactor({}, {}).start_error(f'{text}: "PW=a\\x00"') == text


@pytest.mark.parametrize("container", [FROM_SECRET, {"envFrom": [{"secretRef": {"name": "s"}}]}])
@pytest.mark.parametrize("value", VALUES)
def test_values_are_masked_plain_quoted_and_in_part(container, value):
    output = Redactor(container, secrets(k=value + "\n")).output
    assert output(f"<{value}> <{quoted(value)}> <{value[-9:]}>") == '<***> <"***"> <***>'


def test_short_values_and_unused_keys_are_not_masked():
    assert Redactor(FROM_SECRET, secrets(k="1", other="refused")).output("1 refused") == "1 refused"
