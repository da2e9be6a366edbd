"""Puts obstore's store in memory in place of S3, so nothing is sent anywhere."""

import os
from types import SimpleNamespace

import obstore.store
from obstore.exceptions import GenericError


class MemoryBucket:
    def __init__(self, monkeypatch):
        self.store = obstore.store.MemoryStore()
        self.errors = {}  # by method: the text of the error of each of its next calls, or None
        self.puts = []  # whether each had a checksum, and its mode
        self.alters_uploads = False
        monkeypatch.setattr(obstore.store, "S3Store", self._connect)
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", "id")
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "hidden")

    def names(self):
        return sorted(each["path"] for each in self.store.list().collect())

    def _connect(self, _name, config, **_):
        assert not any(name.startswith("AWS_") for name in os.environ)
        has_checksum = "checksum_algorithm" in config

        def method(name):
            def call(*arguments, **options):
                if name == "put":
                    self.puts.append((has_checksum, options.get("mode")))
                    arguments = (arguments[0], b"altered") if self.alters_uploads else arguments
                if self.errors.get(name) and (text := self.errors[name].pop(0)):
                    raise GenericError(text)
                return getattr(self.store, name)(*arguments, **options)

            return call

        names = ("put", "get", "get_range", "head", "delete", "list", "list_with_delimiter")
        return SimpleNamespace(**{name: method(name) for name in names})
