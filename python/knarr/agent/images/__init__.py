"""The images of a node: pulls, credentials, images loaded into the cluster, and garbage collection."""
