"""One check of the notifier: `python -m knarr.cluster.notifications DATA-DIR`. The supervisor starts it."""

import sys

from knarr.notifications.process import main

if __name__ == "__main__":
    main(sys.argv[1])
