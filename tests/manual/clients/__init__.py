"""Other people's programs against knarr: see tests/manual.sh clients."""
