"""Other people's programs against knarr: see tests/clients.sh."""
