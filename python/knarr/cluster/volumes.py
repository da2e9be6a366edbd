"""The runner of a task: `python -m knarr.cluster.volumes DATA-DIR TASK-ID`."""

import asyncio
import sys

from knarr.volumes.master.runner import main

if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
