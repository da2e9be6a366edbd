#!/bin/sh
# In the guest, after wireguard.sh: makes the network namespace `second` a host on the master's VPN.
set -eu
umask 077
ip netns add second
ip link add to-second up type veth peer name eth0 netns second
ip address add 203.0.113.10/24 dev to-second
ip -n second -batch - <<'END'
link set lo up
link set eth0 up
address add 203.0.113.20/24 dev eth0
route add default via 203.0.113.10
END
# Multicast does not count: systemd-resolved announces the guest's name on each new link.
ip netns exec second nft -f - <<'END'
table ip outer {
    chain in { type filter hook prerouting priority -400; iifname eth0 jump unencrypted; }
    chain out { type filter hook postrouting priority 400; oifname eth0 jump unencrypted; }
    chain unencrypted { udp sport 51820 accept; udp dport 51820 accept; ip daddr != 224.0.0.0/4 counter; }
}
END

cd /etc/wireguard
cat >wg1.conf <<END
[Interface]
PrivateKey = $(cat second.private)
Address = 10.8.0.2/24

[Peer]
PublicKey = $(cat master.public)
Endpoint = 203.0.113.10:51820
AllowedIPs = 10.8.0.0/24
PersistentKeepalive = 25
END
ip netns exec second wg-quick up wg1
echo 'node-name: second' >/srv/second.yaml
