"""What `knarr status` reports. `host_status.py` gathers the other modules' results."""
