"""Faults that knarr once had, or must never have. The drill must fail on a copy of the package that has one of them."""

import shutil
from pathlib import Path
from typing import NamedTuple

import knarr


class Fault(NamedTuple):
    """accident: the one that shows it. disabled: by module, the functions that then do nothing and return None."""

    accident: str
    disabled: dict[str, tuple[str, ...]]
    replaced: tuple[str, str, str] | None = None  # module, old text, new text


FAULTS = {
    "volumes-made-again": Fault(
        "unmount-volumes",
        {},
        ("volumes/disk/local_volumes.py", "path is None and (is_recorded or was_created)", "False"),
    ),
    "no-bin": Fault("delete-claim", {}, ("volumes/disk/local_volumes.py", "path is not None and to_bin", "False")),
    "copy-pushes-out": Fault("restore-on-spare", {}, ("volumes/master/retention.py", 'tags.get("series")', "None")),
    "no-majority-check": Fault("remove-wrong-master", {"apiserver/membership.py": ("require_majority_without",)}),
    "no-record": Fault("delete", {"cluster/store_guard.py": ("local_file_problem", "required_checkpoint")}),
    "old-masters-serve": Fault(
        "lose-two-masters",
        {
            "cluster/api/peers.py": ("find_successor_peer",),
            "cluster/roles/group_watch.py": ("GroupWatch._observe_group",),
        },
    ),
}


def patched(fault: Fault) -> dict[str, str]:
    """The new text of each module. Raises LookupError if the fault no longer fits the code."""
    package, texts = Path(knarr.__file__).parent, {}
    for module, functions in fault.disabled.items():
        texts[module] = (package / module).read_text()
        for function in functions:
            if f"def {function.rpartition('.')[2]}(" not in texts[module]:
                raise LookupError(f"{module} has no function {function}")
            texts[module] += f"\n{function} = lambda *_, **__: None\n"
    if fault.replaced:
        module, old, new = fault.replaced
        text = (package / module).read_text()
        if old not in text:
            raise LookupError(f"{module} does not contain {old!r}")
        texts[module] = text.replace(old, new)
    return texts


def faulty_copy(fault: Fault, folder: Path) -> Path:
    """Copy the package into `folder`, with the fault. Returns the folder, for PYTHONPATH."""
    shutil.copytree(Path(knarr.__file__).parent, folder / "knarr")
    for module, text in patched(fault).items():
        (folder / "knarr" / module).write_text(text)
    return folder
