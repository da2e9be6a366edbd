"""`knarr image`: builds images, and loads them onto the nodes without a registry. Start reading at loading.py."""
