"""Parts of the Job controller: rows and the pods it creates (pods.py), lists of indexes (indexes.py), the policies
that end a Job (policy.py), delays after failures (backoff.py), and how pods are counted (count.py)."""
