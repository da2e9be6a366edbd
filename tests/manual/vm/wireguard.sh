#!/bin/sh
# In the guest: puts the master on a VPN and opens its firewall, as docs/operating/vpn.md and networking.md say.
set -eu
umask 077
cd /etc/wireguard
for host in master second; do wg genkey | tee $host.private | wg pubkey >$host.public; done
cat >wg0.conf <<END
[Interface]
PrivateKey = $(cat master.private)
Address = 10.8.0.1/24
ListenPort = 51820

[Peer]
PublicKey = $(cat second.public)
AllowedIPs = 10.8.0.2/32
END
systemctl enable --now wg-quick@wg0
ufw allow 51820/udp
ufw allow from 10.8.0.0/24 to any port 6443,6444,10250 proto tcp
ufw allow from 10.8.0.0/24 to any port 4789 proto udp
