"""Virtual addresses, which move between hosts (docs/virtual-addresses.md). Start reading at `election.py`."""
