"""The declaration of each setting, and the checks of single values. Start reading at `declarations.py`."""
