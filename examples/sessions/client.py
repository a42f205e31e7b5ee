#!/usr/bin/env python3
"""A session client for a web server in Python, using only the standard library.

As a script, `client.py URL...` runs a short demo.
"""

import hashlib
import http.client
import json
import os
import pathlib
import sys
import time
import urllib.error
import urllib.parse
import urllib.request
import uuid


class Sessions:
    """The session store at these URLs. All of its nodes give the same answers.

    A session is named `USER/TOKEN`. Its key has a hash in place of the token, since keys are in backups.
    """

    def __init__(self, urls, token, patience=10):
        self.urls, self.token, self.patience = list(urls), token, patience

    def set(self, name, data, ttl_seconds):
        self._ask("POST", self._path(name), {"set": {"data": data, "ttl_ms": int(ttl_seconds * 1000)}})

    def get(self, name):
        """Returns the data, or None. Does not extend the session's time to live."""
        state = self._ask("GET", self._path(name))
        return state and state["data"]

    def touch(self, name):
        """Returns the data, or None. Restarts the session's time to live."""
        return self._ask("POST", self._path(name), "touch").get("Ok")

    def expire(self, name):
        self._ask("POST", self._path(name), "end")

    def count(self, prefix=""):
        return self._ask("GET", "/counts/session?" + urllib.parse.urlencode({"prefix": prefix}))["count"]

    def list(self, prefix=""):
        after = ""
        while after is not None:
            page = self._ask("GET", "/servers/session?" + urllib.parse.urlencode({"prefix": prefix, "after": after}))
            yield from page["keys"]
            after = page["next"]

    def _path(self, name):
        user, slash, token = name.rpartition("/")
        key = user + slash + hashlib.sha256(token.encode()).hexdigest()[:32]
        return "/servers/session/" + urllib.parse.quote(key, safe="")

    def _ask(self, method, path, call=None):
        """Tries the nodes in turn. Retries share an idempotency key, so the request runs once."""
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json", "Idempotency-Key": str(uuid.uuid4())}
        body = None if call is None else json.dumps(call).encode()
        deadline = time.monotonic() + self.patience
        while True:
            request = urllib.request.Request(self.urls[0] + path, body, headers, method=method)
            try:
                with urllib.request.urlopen(request, timeout=self.patience) as response:
                    return json.loads(response.read() or "null")
            except urllib.error.HTTPError as error:
                problem = json.load(error)
                if problem["code"] == "no_server":
                    return None
                if error.code not in (429, 503, 504) or time.monotonic() > deadline:
                    raise RuntimeError(problem["detail"]) from None
            except (OSError, http.client.HTTPException):
                if time.monotonic() > deadline:
                    raise
            self.urls.append(self.urls.pop(0))
            time.sleep(0.05)


if __name__ == "__main__":
    data = os.environ.get("STATEKEEPER_DATA") or pathlib.Path.home() / ".local/state/statekeeper"
    token_file = os.environ.get("STATEKEEPER_HTTP_TOKEN_FILE") or pathlib.Path(data, "http-token")
    sessions = Sessions(sys.argv[1:] or ["http://127.0.0.1:21580"], pathlib.Path(token_file).read_text().strip())
    sessions.set("ann/phone", {"basket": ["tea"]}, ttl_seconds=1800)
    sessions.set("ann/desk", {"basket": []}, ttl_seconds=1800)
    sessions.set("bob/phone", {}, ttl_seconds=0.1)
    print("get:", sessions.get("ann/phone"))
    print("touch:", sessions.touch("ann/desk"))
    print("of ann:", sessions.count("ann/"))
    sessions.expire("ann/desk")
    print("expired:", sessions.touch("ann/desk"))
    while sessions.get("bob/phone") is not None:
        time.sleep(0.05)
    print("left:", list(sessions.list()))
