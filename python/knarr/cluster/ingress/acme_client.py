"""One order of a certificate: `python -m knarr.cluster.ingress.acme_client`."""

from knarr.ingress.acme_client import main

if __name__ == "__main__":
    main()
