"""Messages of device plugins and of the pod-resources socket, generated: see tools/gen_devices.py."""
