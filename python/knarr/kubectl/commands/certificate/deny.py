"""kubectl certificate deny"""

from knarr.kubectl.auth.csr_approval import decision

COMMAND = decision("deny", "Denied")
