"""Goal: every protobuf version that pyproject.toml allows can import the generated messages. Method: each generated
module names the oldest version that it accepts."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def versions(pattern: str, path: Path) -> list[list[int]]:
    return [[int(part) for part in re.findall(r"\d+", found)] for found in re.findall(pattern, path.read_text())]


def test_the_lowest_allowed_protobuf_imports_the_generated_code() -> None:
    [allowed] = versions(r'"protobuf>=([\d.]+)', ROOT / "pyproject.toml")
    modules = (ROOT / "python").rglob("*_pb2.py")
    assert allowed >= max(each for path in modules for each in versions(r"Domain\.PUBLIC,([\s\d,]+)", path))
