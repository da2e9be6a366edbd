"""Takes back an entry of the history, with ordinary requests and the user's own rights.

    reading.py, surroundings.py: the entry, later changes, live objects, claims, limits
    --> planner.py (pure): steps, warnings, refusals --> executor.py: checks every step with the server
    --> holds.py (pure): removes steps that would start pods whose data is missing, or leave permissions unrestricted
    --> executor.py: writes with preconditions --> outcome.py: reads the result, and lists what differs

An undo keeps no state. The next run finds out from the live objects and the history what is left to do. Knows nothing
of flags or the store. Start reading at run.py.
"""

from knarr.undo.plan import Note, Step, UndoFailed, UndoPlan

__all__ = ["Note", "Step", "UndoFailed", "UndoPlan"]
