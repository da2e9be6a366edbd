"""The API server, assembled in Python from the parts of the core.

Knows: the parts and the order in which they are put together, the routes that Python serves (the cold routes), the
initial objects of a cluster. Does not know: how requests on the hot path are handled (the core does that), what nodes
and controllers do. Start reading at `server.py`. Each cold route is one file in `routes/`. Discovery and OpenAPI are
pure functions of the declared kinds.
"""

from knarr.apiserver.options import Options
from knarr.apiserver.server import ApiServer

__all__ = ["ApiServer", "Options"]
