"""Goal: templates print what they print with Go's text/template. Method: short templates, each for one feature."""

from typing import Any

import pytest
from knarr.kubectl.gotemplate import Template, TemplateError

POD: dict[str, Any] = {
    "kind": "Pod",
    "metadata": {"name": "web", "labels": {"b": "2", "a": "1"}, "generation": 1000000},
    "spec": {"containers": [{"name": "c"}, {"name": "d"}], "replicas": 3, "paused": False},
    "data": {"password": "aGlkZGVu"},
}


@pytest.mark.parametrize(
    ("template", "expected"),
    [
        ("{{.kind}}/{{.metadata.name}}", "Pod/web"),
        ("{{.absent}} {{.absent.too}}", "<no value> <no value>"),
        ("{{.spec.replicas}} {{.metadata.generation}} {{.spec.paused}}", "3 1000000 false"),
        ("{{.metadata.labels}}", "map[a:1 b:2]"),
        ("{{range .spec.containers}}{{.name}} {{end}}", "c d "),
        ("{{range $i, $c := .spec.containers}}{{$i}}={{$c.name}} {{end}}", "0=c 1=d "),
        ("{{range $k, $v := .metadata.labels}}{{$k}}{{$v}} {{end}}", "a1 b2 "),
        ("{{range .absent}}x{{else}}none{{end}}", "none"),
        ('{{range .spec.containers}}{{if eq .name "d"}}{{break}}{{end}}{{.name}}{{end}}', "c"),
        ("{{if .spec.paused}}a{{else if eq .kind `Pod`}}b{{else}}c{{end}}", "b"),
        ("{{with .metadata}}{{.name}} {{$.kind}}{{end}}", "web Pod"),
        ("{{$x := 1}}{{if true}}{{$x = 2}}{{end}}{{$x}}", "2"),
        ("a {{- /* nothing */ -}} b", "ab"),
        ("a  {{- .kind -}}  b", "aPodb"),
        ("{{len .spec.containers}} {{(index .spec.containers 1).name}}", "2 d"),
        ('{{index .metadata.labels "a" | printf "%s-%03d" }}', "1-%!d(MISSING)"),
        (
            '{{printf "%5s|%-5s|%q|%d|%v" "a" "b" .kind .spec.replicas .spec.containers}}',
            '    a|b    |"Pod"|3|[map[name:c] map[name:d]]',
        ),
        ("{{eq .spec.replicas 3}} {{and 1 0}} {{or 0 `x`}} {{not .absent}}", "true 0 x true"),
        ("{{eq .spec.replicas 3}} {{gt .spec.replicas 1}}", "true true"),
        ("{{lt 1 2}} {{ge 1 2}} {{ne .kind `Pod`}} {{eq .kind `a` `Pod`}}", "true false false true"),
        ("{{.data.password | base64decode}}", "hidden"),
        ("{{exists .spec.containers 1 `name`}} {{exists . `x` `y`}}", "true false"),
        ('{{define "t"}}<{{.}}>{{end}}{{template "t" .kind}}', "<Pod>"),
        ('{{"\\n"}}{{`\\n`}}', "\n\\n"),
    ],
)
def test_text(template: str, expected: str) -> None:
    assert Template(template).text(POD) == expected


@pytest.mark.parametrize(
    ("template", "message"),
    [
        ("{{.a", "1: unclosed action"),
        ("\n{{foo}}", '2: function "foo" not defined'),
        ("{{$x}}", '1: undefined variable "$x"'),
        ("{{if .a}}", "1: unexpected EOF"),
        ("{{end}}", "1: unexpected {{end}}"),
        ("{{.kind.x}}", '1:7: executing "output" at <.kind.x>: can\'t evaluate field x in type interface {}'),
        (
            "{{eq .spec.replicas `3`}}",
            '1:2: executing "output" at <eq .spec.replicas `3`>: error calling eq: incompatible types for comparison',
        ),
    ],
)
def test_errors(template: str, message: str) -> None:
    with pytest.raises(TemplateError) as caught:
        Template(template).text(POD)
    assert str(caught.value) == message


def test_missing_key() -> None:
    with pytest.raises(TemplateError) as caught:
        Template("{{.absent}}", allow_missing=False).text(POD)
    assert str(caught.value) == '1:2: executing "output" at <.absent>: map has no entry for key "absent"'
