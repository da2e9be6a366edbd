"""Runs the same command lines with kubectl and with knarr. Start reading at compare.py."""
