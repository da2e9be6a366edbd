"""Formats byte counts as human-readable sizes."""


def format_bytes(count: int) -> str:
    """Format a size with binary units and at most one decimal: `512 B`, `3.4 MiB`, `120 GiB`."""
    amount, unit = float(count), "B"
    for larger in ("KiB", "MiB", "GiB", "TiB"):
        if amount < 1024:
            break
        amount, unit = amount / 1024, larger
    return f"{amount:.1f} {unit}" if unit != "B" and amount < 100 else f"{amount:.0f} {unit}"
