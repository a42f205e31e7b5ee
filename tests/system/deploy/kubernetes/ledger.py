"""Clients that write through the service, and a ledger of what was acknowledged.

Each client rewards its own players, one point at a time. It repeats a call with the same
idempotency key until it has the reply. So each reply must be one more than the ledger has.
"""

import json
import re
import threading
import time
import uuid
from collections import Counter
from http.client import HTTPConnection, HTTPException

from commands import wait_until

PORT = 21580
CLIENTS = 4
PLAYERS_PER_CLIENT = 25
# A client gives up a silent connection after this time.
TIMEOUT_SECONDS = 10
PAUSE_SECONDS = 0.1


class Load:
    """The clients of one scene. The ledger has each player's points, and outlasts the scene."""

    def __init__(self, address: str, token: str, ledger: dict[str, int]) -> None:
        self.failed_tries: Counter[str] = Counter()
        self.wrong_replies: list[str] = []
        self.longest_wait_seconds = 0.0
        self.writes = [0] * CLIENTS
        self._address = address
        self._token = token
        self._ledger = ledger
        self._lock = threading.Lock()
        self._is_ending = False
        self._is_aborted = False
        self._threads = [threading.Thread(target=self._write, args=[n]) for n in range(CLIENTS)]
        for thread in self._threads:
            thread.start()

    def await_round(self) -> None:
        """Waits until each player has been written once more."""
        before = list(self.writes)
        wait_until(
            "each player is written",
            lambda: all(now > then + PLAYERS_PER_CLIENT for now, then in zip(self.writes, before)),
        )

    def end(self) -> None:
        """Ends the clients when they have their replies, so that no write is in doubt."""
        self._is_ending = True
        try:
            wait_until("the clients end", lambda: not any(t.is_alive() for t in self._threads))
        finally:
            self._is_aborted = True

    def _write(self, client: int) -> None:
        connection = HTTPConnection(self._address, PORT, timeout=TIMEOUT_SECONDS)
        while not self._is_ending:
            player = f"player-{client}-{self.writes[client] % PLAYERS_PER_CLIENT}"
            key = uuid.uuid4().hex
            began = time.monotonic()
            while (points := self._reward(connection, player, key)) is None:
                if self._is_aborted:
                    return
                connection.close()
                time.sleep(PAUSE_SECONDS)
            with self._lock:
                expected = self._ledger.get(player, 0) + 1
                if points != expected:
                    self.wrong_replies.append(f"{player} has {points} points, not {expected}")
                self._ledger[player] = points
                self.longest_wait_seconds = max(self.longest_wait_seconds, time.monotonic() - began)
            self.writes[client] += 1
            # Half of the clients keep their connection.
            if client % 2 == 0:
                connection.close()
            time.sleep(PAUSE_SECONDS)

    def _reward(self, connection: HTTPConnection, player: str, key: str) -> int | None:
        """Tries a call once. Returns the player's points, or None if the try has failed."""
        headers = {
            "Authorization": f"Bearer {self._token}",
            "Content-Type": "application/json",
            "Idempotency-Key": key,
        }
        try:
            connection.request("POST", f"/servers/player/{player}", '{"Reward": [1]}', headers)
            response = connection.getresponse()
            body = response.read().decode()
            if response.status == 200:
                return int(re.findall(r"\d+", body)[0])
            reason = f"{response.status} {json.loads(body)['code']}"
        except (OSError, HTTPException) as error:
            reason = type(error).__name__
        with self._lock:
            self.failed_tries[reason] += 1
        return None


def points_in(export: str) -> dict[str, int]:
    """The points of each player in an export."""
    lines = [json.loads(line) for line in export.splitlines()]
    return {line["key"]: line["state"]["points"] for line in lines if line.get("type") == "player"}


def status_of(address: str, path: str, token: str = "") -> int | None:
    """The status of the response to a GET request, or None if there is no response."""
    connection = HTTPConnection(address, PORT, timeout=TIMEOUT_SECONDS)
    try:
        connection.request(
            "GET", path, headers={"Authorization": f"Bearer {token}"} if token else {}
        )
        return connection.getresponse().status
    except (OSError, HTTPException):
        return None
    finally:
        connection.close()
