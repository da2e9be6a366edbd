"""Generates the committed tables of Kubernetes' API types from its Go sources.

Only `types.go` has everything in one place: the order of a struct's fields (which canonical JSON uses), json,
protobuf and patch tags, pointers and omitempty, embedding, list and map types, required and optional, and the
comments that become OpenAPI's descriptions. Two other sources verify the result: kubernetes-validate's definitions
(`tests/unit/tools`), and the golden protobuf files of k8s.io/api (rust/knarr-value, `protobuf::tests`).

There are two files, both zlib over JSON with sorted types:

- `types.json.zz`, which the core loads (format: rust/knarr-value/src/types/load.rs). Its `resources` are the
  contents of discovery.
- `descriptions.json.zz`, for OpenAPI and explain: `{name: {"d": text, "f": {field: {"d": text, "enum": [..],
  "default": json}}}}`.

`--check` compares the contents, because zlib's bytes may differ between versions.
"""

import json
import sys
import zlib
from pathlib import Path
from typing import Any

from knarr.kits.api_level import KUBERNETES

from tools.gen_schema import build, sources

FOLDER = Path(__file__).parents[2] / "python" / "knarr" / "api" / "_tables"

NOTICE = f"""\
types.json.zz and descriptions.json.zz are derived from the Go sources of Kubernetes {KUBERNETES} (k8s.io/api,
k8s.io/apimachinery, k8s.io/apiextensions-apiserver, k8s.io/kube-aggregator, k8s.io/metrics, k8s.io/kubernetes),
Copyright The Kubernetes Authors, licensed under the Apache License, Version 2.0
(http://www.apache.org/licenses/LICENSE-2.0). They are made by `python -m tools generate schema`;
field names, types, tags, markers and comments are taken over, their arrangement is changed.
"""


def load(name: str) -> Any:
    """A committed table as plain data. name: `types` or `descriptions`."""
    return json.loads(zlib.decompress((FOLDER / f"{name}.json.zz").read_bytes()))


def run(check: bool) -> int:
    """Generate the tables, or compare them with the committed ones. Returns the exit code."""
    try:
        made = build.tables(sources.fetch())
    except sources.SourceError as error:
        print(f"error: {error}", file=sys.stderr)
        return 2
    different = []
    for name, table in made.items():
        path = FOLDER / f"{name}.json.zz"
        if check:
            if not path.exists() or load(name) != table:
                different.append(path.name)
            continue
        FOLDER.mkdir(parents=True, exist_ok=True)
        text = json.dumps(table, separators=(",", ":"), ensure_ascii=False).encode()
        path.write_bytes(zlib.compress(text, 9))
        print(f"{path.name}: {len(text)} bytes, {path.stat().st_size} compressed")
    notice = FOLDER / "NOTICE"
    if not check:
        notice.write_text(NOTICE)
    elif not notice.exists() or notice.read_text() != NOTICE:
        different.append("NOTICE")
    if different:
        print(f"error: {', '.join(different)} differ from what the sources give", file=sys.stderr)
        print("hint: python -m tools generate schema", file=sys.stderr)
    return 1 if different else 0
