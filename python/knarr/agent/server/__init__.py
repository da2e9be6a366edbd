"""The node's HTTPS API on port 10250: access control, logs, exec and metrics."""
