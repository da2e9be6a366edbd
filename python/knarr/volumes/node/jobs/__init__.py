"""The node's side of backups, restores and moves of local volumes. Start reading at jobs.py.

A master decides, and asks the node for one step at a time (volumes/master). The node remembers nothing between the
steps but its directories and holds. It never has a bucket's credentials: restic goes through the requesting master.
"""
