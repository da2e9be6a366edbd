"""Backups, restores and moves of local volumes: what the masters do.

    knarr volume ..., or the schedule --> a task: a ConfigMap --> one master's service starts a runner for it
    the runner --> runs jobs on the agents (volumes/node/jobs), serves them restic's REST protocol, writes to the API

Each step is recorded before any later step depends on it, so another runner can resume the task. Start reading at
tasks.py and runner.py. docs/maintainers/decisions/0032-volume-tasks.md has the reasons.
"""
