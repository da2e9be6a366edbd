"""Seeded sequences of accidents and cures on real containers, which check that exit code 0 means that it is back.

`sequence.py` chooses and runs the steps of one seed. `observer.py` reads the state after each step from the API and
the disks, and `judge.py` compares these states. The judge shares no code with knarr's undo or restore.
"""
