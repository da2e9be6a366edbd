"""The client for programs: `from knarr import Client`.

Knows: kinds by discovery, objects as dicts with attributes, what kubectl's commands do. Does not know: the store,
controllers, a server's internals. It works with any Kubernetes cluster. Start reading at client.py and its base class
in async_client.py. sync.py has the same methods without `await`. docs/guides/python.md is the manual.
"""
