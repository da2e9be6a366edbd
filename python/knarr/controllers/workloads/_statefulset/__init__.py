"""Parts of the StatefulSet controller: its pods, and the claims for their volumes. Pure."""
