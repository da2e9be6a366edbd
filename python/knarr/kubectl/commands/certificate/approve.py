"""kubectl certificate approve"""

from knarr.kubectl.auth.csr_approval import decision

COMMAND = decision("approve", "Approved")
