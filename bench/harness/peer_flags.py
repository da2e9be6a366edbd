"""The flags with which Kubernetes' scheduler and controllers are measured when they deploy many pods."""

from tests.support.peer import CONTROLLERS, SCHEDULER

# Kubernetes' clients limit their own rate, and its nodes would count as dead during the work.
UNLIMITED = ("--kube-api-qps=10000", "--kube-api-burst=10000")
PEER_FLAGS = {SCHEDULER: UNLIMITED, CONTROLLERS: (*UNLIMITED, "--node-monitor-grace-period=24h")}
