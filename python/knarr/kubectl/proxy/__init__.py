"""The local server of `proxy`, and its connections to the API server."""
