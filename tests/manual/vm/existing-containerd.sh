#!/bin/sh
# In the guest: sets up the system's containerd as on a host that was prepared for Kubernetes.
set -eu
cat >/etc/containerd/config.toml <<'END'
version = 2
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "knarr.dev/pause:1"
  cni.bin_dir = "/usr/lib/cni"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
  runtime_type = "io.containerd.runc.v2"
  options.SystemdCgroup = true
END
mkdir -p /etc/cni/net.d
cat >/etc/cni/net.d/10-pods.conflist <<'END'
{"cniVersion": "1.0.0", "name": "pods", "plugins": [
  {"type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "hairpinMode": true,
   "ipam": {"type": "host-local", "subnet": "10.244.0.0/24"}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
END
systemctl enable --now containerd
/usr/lib/knarr/bin/python - <<'END'
from pathlib import Path
from knarr.agent.daemons.containerd import pause_archive
pause_archive("knarr.dev/pause:1").write(Path("/srv/pause.tar"))
END
ctr -n k8s.io images import /srv/pause.tar
