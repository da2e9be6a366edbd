"""LimitRanger: containers without requests or limits get the defaults of the namespace's LimitRanges. Requests
outside the bounds of a LimitRange are refused."""

from knarr.declare import Plugin

PLUGIN = Plugin(
    "LimitRanger", order=15, resources=frozenset({"/pods", "/persistentvolumeclaims"}), reads=("limitranges",)
)
