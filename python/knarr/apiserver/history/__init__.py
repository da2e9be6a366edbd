"""The server's side of the change history. Controls who may read the history, and keeps it complete on each master.

The core records the changes and reads them (`_core.History`). Start reading at `keeper.py`, which runs that part of the
core. The other modules are imported at the first request.
"""
