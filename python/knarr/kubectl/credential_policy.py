"""Which credential plugins a kubeconfig may run. Source: client-go `plugin/pkg/client/auth/exec`."""

import os
from collections.abc import Sequence
from typing import Final, NamedTuple
lazy from shutil import which

from knarr.kubectl.errors import UnprefixedError

POLICIES: Final = ("AllowAll", "DenyAll", "Allowlist")


class CredentialPolicy(NamedTuple):
    """The `credentialPluginPolicy` of a kuberc, with its allowlist."""

    name: str = ""
    allowlist: Sequence[str] | None = None

    def mistake(self) -> str:
        """Why the policy is invalid, or ""."""
        if self.name not in ("", *POLICIES):
            return f'unknown plugin policy: "{self.name}"'
        misconfigured = "misconfigured credential plugin allowlist:"
        if self.name != "Allowlist":
            unused = f'{misconfigured} plugin policy is "{self.name}" but allowlist is non-nil'
            return "" if self.allowlist is None else unused
        if not self.allowlist:
            state = "unspecified" if self.allowlist is None else 'empty; use "DenyAll" policy instead'
            return f'credential plugin policy set to "Allowlist", but allowlist is {state}'
        for number, command in enumerate(self.allowlist, 1):
            if not command:
                return f"{misconfigured} empty allowlist entry #{number}"
            if os.path.normpath(command) != command:
                return f'non-normalized file path: "{command}" vs "{os.path.normpath(command)}"'
        return ""

    def check(self, command: str) -> None:
        """Raises CommandError unless the plugin may run."""
        failure = "Unable to connect to the server: getting credentials: plugin"
        if self.name == "DenyAll":
            raise UnprefixedError(f'{failure} "{command}" not allowed: policy set to "DenyAll"')
        if self.allowlist is None or command in self.allowlist:
            return
        path = which(command)
        if path is None or path not in map(which, self.allowlist):
            raise UnprefixedError(
                f'{failure} path "{path or command}" is not permitted by the credential plugin allowlist'
            )
