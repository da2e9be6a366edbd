"""Goal: drop-ins and installed runtimes extend containerd's configuration, and leave knarr's part intact. Method:
texts, and the tables that are made of them."""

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


def test_the_server_plugins_of_format_4_are_the_tables_of_earlier_formats():
    new = """version = 4
    plugins."io.containerd.server.v1.metrics".address = "127.0.0.1:1338"
    plugins."io.containerd.server.v1.grpc-tcp".tls_ca = "/ca"
    plugins."io.containerd.metrics.v1.grpc-prometheus".grpc_histogram = true
    """
    old = 'metrics = {address = "127.0.0.1:1338", grpc_histogram = true}\ngrpc.tcp_tls_ca = "/ca"'
    assert drop_ins.merge(BASE, {}, [new]) == drop_ins.merge(BASE, {}, [old])
    assert drop_ins.unknown_keys(old + "\ngrpc.typo = 1", dump=new, base=BASE) == ["grpc.typo"]


@pytest.mark.parametrize("folder", ["/opt/kata/bin", "/opt/kata/runtime-rs/bin"])
def test_kata_is_found_where_its_archives_put_it(folder, tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    moved = [f"{tmp_path}{each}" for each in drop_ins.INSTALLER_DIRECTORIES]
    monkeypatch.setattr(drop_ins, "INSTALLER_DIRECTORIES", moved)
    shim = tmp_path / folder.lstrip("/") / "containerd-shim-kata-v2"
    shim.parent.mkdir(parents=True)
    shim.touch(0o755)
    assert drop_ins.installed_handlers()["kata"]["runtime_path"] == str(shim)


@pytest.mark.parametrize(
    ("text", "mistake"),
    [
        ("a = ", "Invalid value"),
        ("version = 1", "must be 2, 3 or 4"),
        ('version = 4\nplugins."io.containerd.server.v1.grpc".address = "/other"', "remove grpc.address"),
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
