"""The log store beside VictoriaLogs, and what it adds to an idle agent."""
