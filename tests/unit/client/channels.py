"""The core's WebSocket, for a blocking wire."""

import json

SUCCESS = (3, b'{"status":"Success"}')


def exited(code):
    causes = [{"reason": "Other", "message": "9"}, {"reason": "ExitCode", "message": str(code)}]
    return 3, json.dumps({"status": "Failure", "details": {"causes": causes}}).encode()


class Channels:
    """Delivers the given messages and errors, and records what it is sent."""

    def __init__(self, *messages, refusal=None):
        self.messages = list(messages)
        self.refusal = refusal
        self.sent = []

    def next(self, _on):
        message = self.messages.pop(0) if self.messages else None
        if isinstance(message, Exception):
            raise message
        return message

    def send(self, _on, channel, data):
        if self.refusal:
            raise self.refusal
        self.sent.append((channel, data))

    def close_channel(self, _on, channel):
        self.sent.append((channel, None))

    def close(self, _on):
        self.sent.append("closed")
