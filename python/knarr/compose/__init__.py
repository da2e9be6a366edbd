"""`knarr compose`: runs a Compose project, or prints its manifests. docs/start/compose.md is the manual.

Knows: what Compose's keys mean, and the standard API. Does not know: the syntax of a Compose file, because Docker's own
program reads it (reader.py).

Start reading at convert.py, which turns a project into objects. It reads every key through keys.py, so any key that
is never read is refused. progress.py decides how far a service's start has got.

`up` is one release (knarr.releasing): preparation.py gets the images, differences.py compares the project with the
cluster, steps.py writes in order, and up.py gives all that to the transaction.
"""
