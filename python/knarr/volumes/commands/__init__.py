"""The side of `knarr volume` that runs in the user's command. Start reading at actions.py."""
