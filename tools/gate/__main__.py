"""Runs the real parts in this checkout."""

import sys
from pathlib import Path

from tools.gate.command import main
from tools.gate.parts import PARTS

if __name__ == "__main__":
    sys.exit(main(sys.argv[1:], PARTS, Path(__file__).parents[2], needs_root=True))
