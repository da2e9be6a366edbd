"""kubectl certificate deny"""

from knarr.kubectl.auth.csr_approval import decision_command

COMMAND = decision_command("deny", "Denied")
