"""Controllers that create pods and decide how many run."""
