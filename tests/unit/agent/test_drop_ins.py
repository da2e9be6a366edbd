"""Goal: drop-ins and installed runtimes extend containerd's configuration, and leave knarr's part intact. Method:
texts, and the tables that are made of them."""

from __future__ import annotations

import tomllib

import pytest
from knarr.agent.daemons import drop_ins

CRI = 'plugins."io.containerd.grpc.v1.cri"'
BASE = f"""
root = "/data"
[{CRI}.containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options = {{SystemdCgroup = true, Root = "/runc"}}
"""


def test_both_formats_are_merged_key_by_key_in_order():
    first = (
        f'root = "/data"\n[{CRI}.containerd.runtimes.a]\nruntime_type = "x"\noptions.BinaryName = "/ä"\n[[b.c]]\nd=1'
    )
    second = """version = 3
    plugins."io.containerd.cri.v1.runtime".containerd.runtimes.a.runtime_type = "io.containerd.runc.v2"
    """
    merged = drop_ins.merge(BASE, {}, [first, second])
    assert drop_ins.handlers(merged).keys() == {"runc", "a"}
    assert drop_ins.handlers(merged)["a"]["options"] == {"BinaryName": "/ä", "SystemdCgroup": True, "Root": "/runc/a"}
    assert tomllib.loads(drop_ins.to_toml(merged)) == merged


@pytest.mark.parametrize(
    ("text", "mistake"),
    [
        ("a = ", "Invalid value"),
        ("version = 1", "must be 2 or 3"),
        ('Root = "/other"', "remove Root"),
        ("plugins = 1", "both a value and a table"),
        ('plugins."io.containerd.cri.v1.images".pinned_images.sandbox = "x"', "sandbox_image"),
        (f"{CRI}.containerd.runtimes.a.options.SystemdCgroup = false", "remove SystemdCgroup"),
        (f"{CRI}.containerd.runtimes.a = 1", "must be tables"),
        (f"{CRI}.containerd.runtimes.a.options.BinaryName = 'a'", "no runtime_type"),
        (f"{CRI}.containerd.runtimes.A_b.runtime_type = 'a'", "no RuntimeClass can name"),
    ],
)
def test_a_mistake_is_named(text, mistake):
    with pytest.raises(ValueError, match=mistake):
        drop_ins.merge(BASE, {}, [text])


def test_a_runtime_is_found_once_all_its_programs_are_installed(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(drop_ins, "INSTALLER_DIRECTORIES", ())
    for program, expected in (
        ("containerd-shim-runc-v2", ""),
        ("runsc", ""),
        ("containerd-shim-runsc-v1", "runsc"),
        ("nvidia-container-runtime", "nvidia runsc"),
        ("containerd-shim-kata-v2", "kata nvidia runsc"),
        ("crun", "crun kata nvidia runsc"),
    ):
        (tmp_path / program).touch(0o755)
        config = drop_ins.merge(BASE, drop_ins.installed_handlers(), [])
        assert drop_ins.usable_handlers(config) == (expected.split(), [])
