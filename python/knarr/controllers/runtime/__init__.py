"""Runs the controllers: sources, queues, execution of plans, events, credentials, leader election.

Knows the client and views. Does not know what a particular controller decides. Start reading at main.py. A
controller is written with declare.py and plan.py.
"""

lazy from knarr.controllers.runtime.main import RunConfig, run

__all__ = ["RunConfig", "run"]
