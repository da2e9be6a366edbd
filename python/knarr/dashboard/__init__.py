"""`knarr dashboard`: a read-only web page for any Kubernetes cluster, served on loopback with the user's credentials.

The page never reaches the API server. It polls the routes of `api.py`, which keep lists and watches in this process and
respond with only what is on the screen. `server.py` decides who may call them. `static/` is built from
python/dashboard-ui.
"""
