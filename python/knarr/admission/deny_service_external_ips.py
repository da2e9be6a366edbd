"""DenyServiceExternalIPs: rejects new `externalIPs` on a Service, because they can hijack other traffic."""

from knarr.declare import Plugin

PLUGIN = Plugin("DenyServiceExternalIPs", order=85, resources=frozenset({"/services"}), optional=True)
