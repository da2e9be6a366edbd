"""Messages of CSI drivers and their registration, generated: see tools/gen_csi.py."""
