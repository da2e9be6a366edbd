"""Random sequences of changes, played on Kubernetes and on knarr. Start reading at __main__.py."""
