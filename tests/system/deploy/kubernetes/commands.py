"""Runs commands, and waits for conditions. Each wait has a timeout."""

import subprocess
import time
from collections.abc import Callable

# A busy machine stays far below this.
TIMEOUT_SECONDS = 300


class Failure(Exception):
    """A scene cannot go on."""


def attempt(commands: str) -> subprocess.CompletedProcess[str]:
    """Runs commands until one fails. The output includes the errors."""
    return subprocess.run(
        ["timeout", str(TIMEOUT_SECONDS), "sh", "-ec", commands],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )


def run(commands: str) -> str:
    """Runs commands, each of which must succeed. Returns their output."""
    ended = attempt(commands)
    if ended.returncode != 0:
        raise Failure(f"these commands exited with {ended.returncode}:\n{commands}\n{ended.stdout}")
    return ended.stdout


def wait_until(what: str, condition: Callable[[], object]) -> float:
    """Waits until a condition is true. Returns how many seconds that took."""
    began = time.monotonic()
    while not condition():
        if time.monotonic() - began > TIMEOUT_SECONDS:
            raise Failure(f"timed out while waiting until {what}")
        time.sleep(0.25)
    return time.monotonic() - began
