"""`knarr load`: runs load tests against any Kubernetes API server, and checks Kubernetes' service levels.

Knows: scenarios, the client's clock, hollow nodes. Does not know: how a cluster is started, what is behind the API.
Start reading at run.py, which does one run. scenario.py defines the format of scenarios, steps.py runs them,
verdict.py judges the result, html_report.py and report.py show it. survey.py, placement.py and remove.py keep a run
apart from the cluster's own workloads.
"""
