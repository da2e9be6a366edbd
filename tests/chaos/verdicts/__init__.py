"""Seeded changes to applications with real containers, which check that a plan's "no harm" is true.

`changes.py` and `everyday.py` choose a change. `trial.py` plans it, and makes it while `clients.py` sends requests.
`judge.py` compares the verdict with what the clients saw. It shares no code with knarr's plan.
"""
