"""Runs a command of `annulus` in the background, with its output in a file."""

import subprocess
from collections.abc import Sequence

from beside_valkey import program

from .servers import WAIT_SECONDS_MAX, Site


class Tool:
    def __init__(self, site: Site, words: Sequence[str]) -> None:
        self.words = words
        self.log = site.directory / f"tool-{len(list(site.directory.glob('tool-*')))}"
        self.log.write_text(f"$ annulus {' '.join(words)}\n")
        self.process = site.spawn([program("annulus"), *words], self.log)

    def said(self) -> str:
        return self.log.read_text(errors="replace")

    def is_catching_up(self) -> bool:
        return self.process.poll() is None and "in step" not in self.said()

    def code(self) -> int:
        try:
            return self.process.wait(WAIT_SECONDS_MAX)
        except subprocess.TimeoutExpired:
            raise AssertionError(f"`{' '.join(self.words)}` has not ended within {WAIT_SECONDS_MAX} s") from None
