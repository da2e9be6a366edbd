"""Gives YAML to kubectl and to knarr's reader of manifests, and compares the objects.

    python -m tests.peers.differential.manifests [COUNT]     compares COUNT generated texts, and the written ones
    python -m tests.peers.differential.manifests --record    saves the sample of the suite

kubectl needs no cluster for this. knarr may accept a text that kubectl rejects, if it is valid JSON or YAML 1.2.
"""

import gzip
import json
import random
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from knarr.codec import CodecError
from knarr.files.documents import documents

RECORDED = Path(__file__).with_name("manifests.json.gz")
RECORDED_COUNT = 4000
KNOWN = ("-0.0: a\n",)
"""Texts that differ: this key is `-0` for kubectl, and `0` for knarr."""
HEAD = "apiVersion: v1\nkind: Case\nmetadata: {name: %s}\n"

_SCALARS = """
y N yes No on OFF yEs true False ~ null Null nULL 0 -0 +1 0644 0o644 0O17 08 0x1F -0x1f 0X1f 0xg 0b101 -0b11 1_000 _1
1_ 1__0 1.0 1. .5 -.5 +.5 ._5 .5_0 .5_ 1_0.5 1e3 1E+3 1e-7 1e 1e400 1.5e21 0.1e1 1e20 -0.0 9223372036854775807
9223372036854775808 -9223372036854775808 -9223372036854775809 12345678901234567890 123456789012345678901234567890
0xFFFFFFFFFFFFFFFF +0xFFFFFFFFFFFFFFFF 0777777777777777777777777 2001-12-14 2001-12-14T21:59:43Z 1:30 1.2.3 500m = <<
.inf -.Inf .nan 1000000.0 0.00001 3.14159265358979 http://a/b#c a:b -a ?a :a é😀 --- ...
"""
SCALARS = _SCALARS.split()
TAGS = ["!!str", "!!int", "!!float", "!!bool", "!!null", "!!binary", "!!map", "!", "!own", "!<tag:yaml.org,2002:int>"]
WRITTEN = [
    "base: &b {k: base, l: base}\ndata:\n  k: own\n  <<: *b\n  l: own\n",
    "data:\n  <<: {k: one}\n  <<: {k: two}\n",
    "a: &a {k: a}\nb: &b {k: b, l: b}\ndata: {<<: [*a, *b]}\n",
    "a: &a {k: a}\nb: &b {<<: *a, l: b}\ndata: {'<<': *a, !!merge '<<': *b}\n",
    "a: &a 1\nb: &a [*a]\n",
    "a: &a [&a 1, *a]\nb: *a\n*a : c\n",
    "a: 1\na: 2\n",
    *(
        f"a: {head}\n  x\n\n   y\n  z\n\n{end}"
        for head in ["|", "|+", "|-", ">", ">+", ">-", "|1", ">2+", "|#c"]
        for end in ("", "---\n")
    ),
    "a: |\n  no newline at the end",
    "a: >+\n  x\n  ",
    "a: |\n\n\nb: |+\n\n\nc: >\n  # text\n # comment\n",
    "a:\n- |\n x\n \ty\n- >\n\n x\n",
    "a: |\r\n  x\r\n  y\r\nb: 'c\r\n\r\n  d'\r\n",
    "a: 1\rb: |\r  x\r",
    'a:\n  b: "x\ny\n\nz"\n',
    "a:\n  b: [\n1,\n2\n]\n  c: {\nd: e\n}\n",
    'a: "x"# comment\nb: [1]#comment\nc: [1,#comment\n2]\n',
    'a: "it\\\'s \\x41\\u00e9\\U0001F600\\N\\_\\L\\P\\e\\0\\ \\\t"\n',
    'a: "x\\\n   y\\\n\n  z"\n',
    "a: 'it''s\n\n\n  x '\n",
    "a: x\n  - y\n\n  z # comment\n",
    "a:\tb\nc: [\td,\te]\t# comment\n",
    'a: {b:, c:d, "e":f, g, ? h, i: }\n',
    'a: [b: c, ? d, "e":f, -, g h, ]\n',
    "? a\n: - b\n  - c\n? |\n  d\n",
    "a:\n- - b\n  -\n- c: d\n  e:\n  - f\n-\n  &x\n",
    "a: x\u0085  y\nb: 'x\u2028y'\nc: |\n  x\u2029  y\n",
    "a: !!binary aGk=\nb: !!binary |\n  aG\n  k=\nc: !!binary 4oI=\n",
    "a: 1\n...\n",
    "a: b: c\n",
    "a: [1\n",
    "a: {{ b }}\n",
    "a:\n\tb: 1\n",
    "a: *nowhere\n",
    'a: "\\d"\n',
    "a: \x1b[0m\n",
    *(f"a: {scalar}\n" for scalar in SCALARS),
    *(f"{scalar}: a\n" for scalar in SCALARS if scalar != "---"),
    *(f"a: {tag} {scalar}\n" for tag in TAGS for scalar in ("1", "'1'", "1.5", "yes", "", "abcd", "[1]")),
]
PIECES = [
    *["\n", "\n ", "\n  ", "\n    ", " ", "  ", ": ", ":\n", "- ", "a", "b", "c d"] * 3,
    *"\t:-?,[]{}#'\"\\|>!1é%",
    *("|+", ">-", "|2", "&x", "*x", "<<", "!!str", "\r\n"),
    *("? ", ", ", " #", "&x ", "<<: "),
]


def generated(count: int) -> Iterator[str]:
    """Valid texts with small changes, and random sequences of pieces of the syntax."""
    rng = random.Random(1)
    structured = [text for text in WRITTEN if len(text) > 24 and "---" not in text]
    for _ in range(count):
        if rng.random() < 0.5:
            yield "a: " + "".join(rng.choices(PIECES, k=rng.randint(1, 9)))
            continue
        text = rng.choice(structured)
        for _ in range(rng.randint(1, 3)):
            at = rng.randrange(len(text))
            text = text[:at] + rng.choice(PIECES) + text[at + rng.randint(0, 2) :]
        yield text


def body(document: dict[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in document.items() if key not in ("apiVersion", "kind", "metadata")}


def _number(text: str) -> float:
    """Go writes large floats without a point."""
    return int(text) if -(2**63) <= int(text) < 2**63 else float(text)


def read_with_kubectl(texts: list[str]) -> list[dict[str, Any] | None]:
    """What kubectl reads in each text; None if it rejects it."""
    kubectl = subprocess.check_output(["sh", "tests/programs/get.sh", "kubectl"], text=True).strip()
    with tempfile.TemporaryDirectory() as directory:
        for number, text in enumerate(texts):
            Path(directory, f"case{number}.yaml").write_bytes((HEAD % f"case{number}" + text).encode())
        command = [kubectl, "--kubeconfig=/dev/null", "label", "--local", "-f", directory, "-o", "json", "a=b"]
        result = subprocess.run(command, capture_output=True, check=False)
    decoder, output, at, found = json.JSONDecoder(parse_int=_number), result.stdout.decode(), 0, {}
    while at < len(output):
        document, end = decoder.raw_decode(output, at)
        found[document["metadata"]["name"]], at = body(document), end + 1
    rejected = set(re.findall(r"(case\d+)\.yaml", result.stderr.decode(errors="replace")))
    return [None if f"case{number}" in rejected else found.get(f"case{number}") for number in range(len(texts))]


def read_with_knarr(text: str) -> dict[str, Any] | None:
    try:
        first, *_ = documents(HEAD % "case" + text)
    except CodecError:
        return None
    return body(first)


def same(left: Any, right: Any) -> bool:
    """Equal as JSON, where true is not 1."""
    if isinstance(left, dict) and isinstance(right, dict):
        return left.keys() == right.keys() and all(same(left[key], right[key]) for key in left)
    if isinstance(left, list) and isinstance(right, list):
        return len(left) == len(right) and all(map(same, left, right, strict=True))
    return bool(left == right) and isinstance(left, bool) == isinstance(right, bool)


def main(argument: str = "50000") -> int:
    texts = list(dict.fromkeys([*WRITTEN, *generated(RECORDED_COUNT if argument == "--record" else int(argument))]))
    cases = list(zip(texts, read_with_kubectl(texts), strict=True))
    if argument == "--record":
        RECORDED.write_bytes(gzip.compress(json.dumps(cases).encode(), mtime=0))
    accepted = [(text, theirs) for text, theirs in cases if theirs is not None]
    different = [(text, theirs) for text, theirs in accepted if not same(read_with_knarr(text), theirs)]
    for text, theirs in different:
        print(f"{text!r}\n  kubectl: {theirs}\n  knarr:   {read_with_knarr(text)}")
    more = sum(read_with_knarr(text) is not None for text, theirs in cases if theirs is None)
    print(f"kubectl reads {len(accepted)} of {len(cases)} texts; {len(different)} differ; knarr reads {more} more")
    return int(any(text not in KNOWN for text, _ in different))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
