"""How objects are printed: tables, JSON, YAML, templates and custom columns."""
