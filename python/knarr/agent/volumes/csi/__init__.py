"""Volumes of CSI drivers.

`registry` finds the node's drivers. `volume` is one volume of one pod, and builds the requests to its driver.
`manager` stages and publishes volumes, and uses the `records` on disk to undo both steps. `grpc_calls` and the
protobuf messages are imported only when the first driver appears.
"""
