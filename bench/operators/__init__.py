"""The same operator with knarr.operators and with kopf. Start reading at measure.py."""
