"""The node's log store. The core reads, stores and searches the lines; this package tells it which files to follow."""
