"""A connection over RESP2 that sends binary words and reads nested replies."""

import socket
from collections.abc import Sequence
from typing import Any, Self

Word = bytes | str | int
Command = Sequence[Word]


class Refusal(Exception):
    """An error reply."""


class Connection:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=120)
        self.replies = self.socket.makefile("rb")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.replies.close()
        self.socket.close()

    def reply(self) -> Any:
        line = self.replies.readline()
        match line[:1], line[1:-2]:
            case b"+", text:
                return text
            case b"-", text:
                return Refusal(text.decode(errors="replace"))
            case b":", digits:
                return int(digits)
            case b"$" | b"*", b"-1":
                return None
            case b"$", digits:
                return self.replies.read(int(digits) + 2)[:-2]
            case b"*", digits:
                return [self.reply() for _ in range(int(digits))]
        raise ConnectionError(f"the server has sent {line!r} instead of a reply")

    def send(self, commands: Sequence[Command]) -> list[Any]:
        """Sends a pipeline, and returns its replies, which may be refusals."""
        parts = []
        for command in commands:
            words = [word if isinstance(word, bytes) else str(word).encode() for word in command]
            parts += [b"*%d\r\n" % len(words), *(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)]
        self.socket.sendall(b"".join(parts))
        return [self.reply() for _ in commands]

    def ask(self, *words: Word) -> Any:
        """Sends a command that must succeed."""
        [reply] = self.send([words])
        if isinstance(reply, Refusal):
            raise Refusal(f"{words[:3]!r:.200}: {reply}")
        return reply


def ask(port: int, *words: Word) -> Any:
    with Connection(port) as connection:
        return connection.ask(*words)


def info(port: int) -> dict[str, str]:
    return dict(line.split(":", 1) for line in ask(port, "INFO").decode().splitlines() if ":" in line)
