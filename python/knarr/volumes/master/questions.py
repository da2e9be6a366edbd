"""A task cannot talk to its user. So it ends with a question, and the command starts a new task with the answer."""

from knarr.cluster.refusal import Refusal
lazy from knarr.volumes.master.documents import Answer


class Question(Refusal):
    """A refusal that asks the user a question. answer: what to add to the request so that a new task can go ahead."""

    def __init__(self, message: str, hint: str, answer: Answer) -> None:
        super().__init__(message, hint)
        self.answer = answer
