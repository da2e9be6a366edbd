"""kubectl certificate approve"""

from knarr.kubectl.auth.csr_approval import decision_command

COMMAND = decision_command("approve", "Approved")
