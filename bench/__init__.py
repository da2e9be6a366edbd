"""Benchmarks of knarr, compared with Kubernetes where that is possible. knarr itself does not import this package, and
some tests use its servers and clients. Start reading at main.py."""
