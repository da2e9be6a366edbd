"""Goal: the example's image runs however the host's busybox is linked. Method: a small C program stands in for
busybox, and runs in a chroot of the image's files."""

import runpy
import subprocess
import tarfile
from pathlib import Path

import pytest

from tests.support.clusters import ROOT


@pytest.mark.parametrize("linkage", ["-static", "-pie"])
def test_the_image_has_everything_that_its_busybox_loads(tmp_path: Path, linkage: str) -> None:
    busybox, layer, root = tmp_path / "busybox", tmp_path / "layer.tar", tmp_path / "root"
    source = b'#include <stdio.h>\nint main(void) { puts("sleep"); return 0; }'
    subprocess.run(["cc", "-fPIE", linkage, "-xc", "-o", busybox, "-"], input=source, check=True)
    with tarfile.open(layer, "w") as tar:
        runpy.run_path(str(ROOT / "deploy/images/build.py"))["busybox_files"](busybox)(tar)
    root.mkdir()
    subprocess.run(["tar", "-xf", layer, "-C", root], check=True)
    assert subprocess.check_output(["chroot", root, "/bin/sleep"]) == b"sleep\n"
