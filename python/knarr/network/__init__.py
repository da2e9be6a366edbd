"""The node's network: Services and policies as nftables elements, cluster DNS, and the link with the DNS address.

Knows: what Services, EndpointSlices and NetworkPolicies mean for packets and names, the syntax of nftables. Does not
know: containers, controllers. `service_state.py`, `policy_state.py` and `routes.py` compute the desired state as
values, and `merging.py` finds what has changed; `nft.py`, `routing.py` and `dns.py` apply that. `port_owners.py` keeps
Services off the host's ports, and `pacing.py` shares the time among namespaces. `claim.py` records which node uses a
network namespace. Start reading at `node.py`, which starts a task for each part of the kernel's state.
"""
