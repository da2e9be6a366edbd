"""`knarr tenant`: namespaces that are safe to give to other people. Start reading at install.py."""
