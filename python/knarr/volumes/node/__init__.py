"""What the agent runs for local volumes. agent/parts/ builds these parts, and starts their tasks."""
