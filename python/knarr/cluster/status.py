"""Prints the verdict of `knarr status` as JSON. The server runs `python -m knarr.cluster.status DATA-DIR host|all`."""

import json
import sys

from knarr.cluster.config import load
from knarr.status.sources import Scope
from knarr.status.survey import Survey
from knarr.status.verdict import judge

if __name__ == "__main__":
    data_dir, scope = sys.argv[1:]
    verdict = judge(Survey(load(data_dir)), Scope.ALL if scope == "all" else Scope.PEER)
    json.dump(verdict.to_dict(), sys.stdout)
