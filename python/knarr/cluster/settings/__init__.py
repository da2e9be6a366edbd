"""The settings that users give: their flags, the configuration file, and their checks."""
