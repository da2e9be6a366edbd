"""Volumes of CSI drivers.

`registry` finds the node's drivers. `volume` is one volume of one pod, and collects what its driver must be told.
`manager` has it staged and published, and undoes that from the `records` on disk. Only `grpc_calls` imports gRPC, and
it is loaded with the first driver.
"""
