"""Tells the cluster that this host stops on purpose; see conventions/planned_stops.py."""

import logging
import time
from functools import partial
from typing import Final

from knarr.cluster.child import run_in_child
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
lazy from knarr.client.resources import NODES
lazy from knarr.cluster.api.admin_client import send_to_master, translate_api_errors
lazy from knarr.conventions.planned_stops import STOPPED_AT
lazy from knarr.kits.text.timestamps import format_time

_SECONDS_MAX: Final = 1.0  # the timeout for each master
log = logging.getLogger(__name__)


def announce(config: Config) -> None:
    """Announce a planned stop on the Node.

    A failure is only logged, because it must not keep the host from stopping. Without the notice, the host's absence
    counts as a fault at once.
    """
    try:
        run_in_child(partial(_annotate_node, config), "the Node could not be annotated")
    except (Refusal, OSError) as error:
        log.info("the cluster was not told of this stop", extra={"error": str(error)})


def _annotate_node(config: Config) -> None:
    """Write the annotation with the node's credentials, so that the history shows no edit by an administrator."""
    patch = {"metadata": {"annotations": {STOPPED_AT: format_time(time.time())}}}
    with translate_api_errors("cannot annotate the Node"):
        send_to_master(
            config, lambda http: http.patch(NODES, config.node_name, patch), seconds=_SECONDS_MAX, as_node=True
        )
