"""Generates the client of containerd's API: `proto/containerd/*.proto` -> `python/knarr/containerd/api`.

Besides the messages, it writes `services.py`: a class for each service, with a typed method for each call.
`python -m tools.gen_containerd VERSION` takes the definitions from another version of the Go module
github.com/containerd/containerd/api.
"""

import importlib
import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

from tools.containerd_calls import CALLS
from tools.messages import PROTO, ROOT, header, render, settle

OUT = ROOT / "python/knarr/containerd/api"
MODULE = "github.com/containerd/containerd/api"
FILES = {
    "descriptor": "types/descriptor",
    "event": "types/event",
    "metrics": "types/metrics",
    "mount": "types/mount",
    "platform": "types/platform",
    "process": "types/task/task",
    "container_events": "events/container",
    "content_events": "events/content",
    "image_events": "events/image",
    "namespace_events": "events/namespace",
    "snapshot_events": "events/snapshot",
    "task_events": "events/task",
    "containers": "services/containers/v1/containers",
    "content": "services/content/v1/content",
    "diff": "services/diff/v1/diff",
    "events": "services/events/v1/events",
    "images": "services/images/v1/images",
    "leases": "services/leases/v1/leases",
    "namespaces": "services/namespaces/v1/namespace",
    "snapshots": "services/snapshots/v1/snapshots",
    "tasks": "services/tasks/v1/tasks",
    "version": "services/version/v1/version",
}
"""The name of a definition here, and its path in the module."""
SERVICES = {
    "namespaces": "Namespaces: each has its own images, containers and leases. The calls below work on names.",
    "images": "Images: names for content. Deleting one lets its content be collected, unless others use it.",
    "content": "Content: blobs by digest, such as manifests, configurations and layers.",
    "snapshots": "Snapshots: file systems of layers and containers, by the name of a snapshotter (overlayfs, native).",
    "diff": "Diff: unpacks a layer into mounts, and makes a layer from the difference of two.",
    "leases": "Leases: they protect what was made under them from the garbage collector.",
    "containers": "Containers: configurations. Their processes are tasks.",
    "tasks": "Tasks: the processes of containers.",
    "events": "Events: what happens in all namespaces.",
    "version": "Version: that of the containerd that answers.",
}
"""The services that the client has, and the first line of their documentation."""
ANY = '# mypy: disable-error-code="no-any-return"\n'
"""Responses are made from descriptors, which have no static types."""
SCALARS = {
    "TYPE_STRING": ("str", '""'),
    "TYPE_BYTES": ("bytes", 'b""'),
    "TYPE_BOOL": ("bool", "False"),
    "TYPE_INT64": ("int", "0"),
    "TYPE_UINT32": ("int", "0"),
}
NOISE = re.compile(
    r"/\*.*?\*/|//[^\n]*|import \"[^\"]*fieldpath.proto\";"
    r"|option go_package = \"[^\"]*\";|option \(containerd.types.fieldpath\w*\) = true;",
    re.DOTALL,
)
"""What the definitions have beyond names and numbers: comments, and options for generators of Go."""


def run(check: bool) -> int:
    """Returns the exit code (1: something differs)."""
    first = header("containerd", "proto/containerd/")
    made = render([f"containerd/{name}.proto" for name in FILES], first)
    # The modules are a package here, whatever the definitions' folder is called.
    local = {name: re.sub(r"(?m)^from containerd import ", "from . import ", text) for name, text in made.items()}
    code = settle(OUT, local, check)
    return code if code else settle(OUT, {"services.py": first + ANY + services()}, check)


def services() -> str:
    """The module with the services."""
    lines = [
        f'"""The services of containerd\'s API ({MODULE}), with a method for each call.\n',
        "Arguments are the fields of the request, and the result is the response as it is defined there. Every call",
        'raises knarr.containerd.Error.\n"""\n',
        "from collections.abc import AsyncIterator, Iterable, Mapping",
        "from typing import Any\n",
        "from google.protobuf import any_pb2, empty_pb2, field_mask_pb2, timestamp_pb2\n",
        "from knarr.kits.grpc import Service\n",
        f"from . import {', '.join(f'{name}_pb2' for name in sorted(FILES))}",
    ]
    for name, text in SERVICES.items():
        module = importlib.import_module(f"knarr.containerd.api.{name}_pb2")
        (service,) = module.DESCRIPTOR.services_by_name.values()
        lines += ["", "", f"class {service.name}:", f'    """{text}"""', ""]
        lines += ["    def __init__(self, service: Service) -> None:", "        self._service = service"]
        for method in service.methods:
            lines += ["", *_method(method)]
    return "\n".join(lines) + "\n"


def _method(method: Any) -> list[str]:
    """A call as a method. Streams of requests take an iterator of them."""
    name = re.sub(r"(?<=[a-z])(?=[A-Z])", "_", method.name).lower()
    answer = _type(method.output_type)
    said = f'        """{CALLS[f"{method.containing_service.name}.{method.name}"]}"""'
    if method.client_streaming:
        return [
            f"    def {name}(self, requests: AsyncIterator[{_type(method.input_type)}]) -> AsyncIterator[{answer}]:",
            said,
            f'        return self._service.exchange("{method.name}", requests)',
        ]
    fields = [_parameter(field) for field in method.input_type.fields]
    names = ", ".join(f"{field.name}={field.name}" for field in method.input_type.fields)
    begin = f"    {'' if method.server_streaming else 'async '}def {name}(self{', *, ' if fields else ''}"
    result = f"AsyncIterator[{answer}]" if method.server_streaming else answer
    call = "return self._service.stream" if method.server_streaming else "return await self._service.call"
    return [
        f"{begin}{', '.join(fields)}) -> {result}:",
        said,
        f"        request = {_type(method.input_type)}({names})",
        f'        {call}("{method.name}", request)',
    ]


def _parameter(field: Any) -> str:
    kind = next(name for name in dir(field) if name.startswith("TYPE_") and getattr(field, name) == field.type)
    if field.message_type is not None and field.message_type.GetOptions().map_entry:
        value = field.message_type.fields_by_name["value"]
        held = "str" if value.message_type is None else _type(value.message_type)
        return f"{field.name}: Mapping[str, {held}] | None = None"
    scalar, default = SCALARS[kind] if kind in SCALARS else (_type(field.message_type), "None")
    if field.is_repeated:
        return f"{field.name}: Iterable[{scalar}] = ()"
    return f"{field.name}: {scalar}{' | None' if default == 'None' else ''} = {default}"


def _type(message: Any) -> str:
    """The message's class, as `services.py` names it."""
    stem = Path(message.file.name).stem
    return f"{stem}_pb2.{message.name}"


def take(version: str) -> None:
    """Replace the definitions by those of this version, by names and numbers only. Needs Go."""
    command = ["go", "mod", "download", "-json", f"{MODULE}@{version}"]
    found = json.loads(subprocess.run(command, check=True, capture_output=True, text=True).stdout)
    places = {f"{MODULE}/{path}.proto": f"containerd/{name}.proto" for name, path in FILES.items()}
    for name, path in FILES.items():
        text = NOISE.sub("", (Path(found["Dir"]) / f"{path}.proto").read_text())
        for there, here in places.items():
            text = text.replace(there, here)
        text = "\n".join(line.rstrip().replace("\t", "  ") for line in text.splitlines() if line.strip())
        first = f"// {path}.proto of {MODULE} {version} (Apache-2.0): names and numbers"
        (PROTO / "containerd" / f"{name}.proto").write_text(f"{first}\n{text}\n")


if __name__ == "__main__":
    take(sys.argv[1])
