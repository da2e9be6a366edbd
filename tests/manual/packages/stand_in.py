"""Tiny wheels that install like knarr's. Their command only prints its version.

usage: python stand_in.py DIRECTORY      writes one for 0.6
"""

import platform
import sys
import zipfile
from pathlib import Path


def write_wheel(directory: Path, version: str, python: str, dependency: str = "") -> Path:
    """python: the wheel's tag, such as cp315. dependency: a module that the command imports, and its package."""
    tag = f"{python}-abi3-linux_{platform.machine()}"
    module, _, package = dependency.partition("=")
    metadata = f"Metadata-Version: 2.1\nName: knarr\nVersion: {version}\n"
    metadata += "Provides-Extra: s3\nRequires-Dist: obstore; extra == 's3'\n"
    if package:
        metadata += f"Requires-Dist: {package}\n"
    info = f"knarr-{version}.dist-info"
    files = {
        "knarr/__init__.py": f"import {module}\n" if module else "",
        "knarr/cli.py": f"def main():\n    print('knarr {version}')\n",
        "knarr/cluster/knarr.service": "[Service]\nExecStart=/usr/bin/knarr up\n",
        f"{info}/METADATA": metadata,
        f"{info}/WHEEL": f"Wheel-Version: 1.0\nRoot-Is-Purelib: false\nTag: {tag}\n",
        f"{info}/entry_points.txt": "[console_scripts]\nknarr = knarr.cli:main\n",
    }
    files[f"{info}/RECORD"] = "".join(f"{name},,\n" for name in (*files, f"{info}/RECORD"))
    path = directory / f"knarr-{version}-{tag}.whl"
    with zipfile.ZipFile(path, "w") as wheel:
        for name, text in files.items():
            wheel.writestr(name, text)
    return path


if __name__ == "__main__":
    write_wheel(Path(sys.argv[1]), "0.6.0", "cp315")
