"""The output of `kubectl describe`: an object in readable form, with its related objects and its events.

Each kind is described by one function, which `describes(group, kind)` registers. Kinds that belong together share a
file. Such a function gets the Subject, which holds the object and can ask the server for more, and a Text to write to.
All other kinds are described by generic.py.

Start reading at describing.py. Importing this package imports none of its files, because other commands need only a
few of them.

Source: kubectl `pkg/describe/describe.go`.
"""
