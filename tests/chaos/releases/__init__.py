"""Bad and good releases with real containers, judged by what their clients see.

`application.py` describes one application, as a Compose project and as manifests. `causes.py` lists the bad releases,
and `series.py` the good ones. `trial.py` makes a release while clients write records, and `judge.py` says what went
wrong. The hosts, the program and the clients are those of `tests/chaos/verdicts`.
"""
