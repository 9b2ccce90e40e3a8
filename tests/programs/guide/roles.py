"""What the applications in Python share."""

import sys
import time
from collections.abc import Callable


def record(role: str, sent: float) -> None:
    with open(role, "a", encoding="ascii") as file:
        file.write(f"{sent}\n")


def keep_sending(send: Callable[[float], None], *errors: type[Exception]) -> None:
    while True:
        try:
            send(sent := time.time())
            record("sender", sent)
        except errors as error:
            print(repr(error), file=sys.stderr)
        time.sleep(0.2)
