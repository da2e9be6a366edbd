"""Finds the objects that a command line names, and updates, edits, watches or deletes them."""
