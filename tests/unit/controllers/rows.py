"""Rows and times for tests of the controllers' pure rules."""

from datetime import timedelta

from knarr.kits.text.timestamps import format_time

from tests.unit.controllers.support import START


def row(kind, name="x", **fields):
    """A row whose uid is its name. Fields that are not given are None."""
    identity = {"namespace": "ns", "name": name, "uid": name, "revision": 1}
    return kind(*(dict.fromkeys(kind._fields) | identity | fields).values())


def moment(seconds):
    return START + timedelta(seconds=seconds)


def stamp(seconds):
    return format_time(moment(seconds))
