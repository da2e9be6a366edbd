"""Controllers that delete the dependents of deleted owners and the contents of deleted namespaces."""
