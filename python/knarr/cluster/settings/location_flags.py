"""The flags that say where a cluster is. The configuration file may have them too."""

from knarr.settings.setting import Setting

DATA_DIR = Setting("data-dir", "path", "DIR", "The directory of the cluster's files.")
JOIN = (
    Setting("server", "text", "URL", "The URL of a master: https://ADDRESS:PORT."),
    Setting("token", "text", "TOKEN", "A token from `knarr token create`."),
    Setting("ca-hash", "text", "sha256:HEX", "The hash of the cluster's CA key."),
    Setting("master", "switch", None, "Join as a master. Needs a token for masters."),
)
