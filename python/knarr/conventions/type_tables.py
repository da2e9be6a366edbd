"""Loads the generated tables of Kubernetes' types."""

import json
import zlib
from typing import Any

from knarr.kits.package_files import package_file


def load_type_table(name: str) -> Any:
    """Load the generated table `types` or `descriptions`."""
    packed = package_file(f"api/_tables/{name}.json.zz").read_bytes()
    return json.loads(zlib.decompress(packed))
