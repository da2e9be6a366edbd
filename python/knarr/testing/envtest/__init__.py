"""`knarr envtest`: stand-ins for the programs that controller-runtime's envtest starts, and a throwaway cluster.

Knows: envtest's flags, files and health checks. Does not know: Linux, containers. Start reading at assets.py. The
stand-ins start again for each test suite. To start fast, they import a module only when a flag or component needs it.
"""
