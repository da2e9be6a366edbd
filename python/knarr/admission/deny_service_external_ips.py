"""DenyServiceExternalIPs: a Service cannot get new `externalIPs`, with which it could take the traffic of others."""

from knarr.declare import Plugin

PLUGIN = Plugin("DenyServiceExternalIPs", order=85, resources=frozenset({"/services"}), optional=True)
