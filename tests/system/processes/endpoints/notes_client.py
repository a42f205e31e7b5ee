"""Calls each method of the example `notes` through the client that is generated from its document.

Usage: notes_client.py URL COOKIE
"""

import sys
from http import HTTPStatus

from notes_api import Client
from notes_api.api.notebook import (
    delete_notebook,
    get_notebook,
    history_of_notebook,
    notebook_add,
    notebook_notes,
    notebook_remove,
    query_notebook_notes,
)
from notes_api.models import (
    ChangeAdded,
    ChangePage,
    ChangeRemoved,
    Notebook,
    NotebookAddArguments,
    NotebookNotesArguments,
    NotebookRemoveArguments,
    NoteError,
    NoteErrorProblem,
    NotePage,
    Problem,
)


def main(url: str, cookie: str) -> None:
    client = Client(url, headers={"Cookie": cookie}, raise_on_unexpected_status=True)
    for text, expected in [("tea", 1), ("tea", 1), ("#milk", 2)]:
        body = NotebookAddArguments(text)
        added = notebook_add.sync("ann", client=client, body=body, idempotency_key=text)
        assert added == expected, added

    found = query_notebook_notes.sync("ann", client=client, tag="milk")
    assert isinstance(found, NotePage), found
    assert [(note.id, note.author) for note in found.notes] == [(2, "ann")]

    first = NotebookRemoveArguments(id=1)
    assert notebook_remove.sync("ann", client=client, body=first) is None
    refused = notebook_remove.sync("ann", client=client, body=first)
    assert isinstance(refused, NoteErrorProblem), refused
    assert refused.refusal is NoteError.NO_SUCH_NOTE
    print("refused:", refused.refusal)

    left = notebook_notes.sync("ann", client=client, body=NotebookNotesArguments())
    state = get_notebook.sync("ann", client=client)
    assert isinstance(state, Notebook), state
    assert state.last_id == 2
    assert left == NotePage(notes=found.notes, total=1), left

    page = history_of_notebook.sync("ann", client=client)
    assert isinstance(page, ChangePage), page
    _, second, third = (entry.event for entry in page.events)
    assert isinstance(second, ChangeAdded) and second.added.text == "#milk"
    assert isinstance(third, ChangeRemoved) and third.removed.id == 1

    denied = get_notebook.sync("bob", client=client)
    assert isinstance(denied, Problem), denied
    print("denied:", denied.code)
    deleted = delete_notebook.sync_detailed("ann", client=client)
    assert deleted.status_code == HTTPStatus.NO_CONTENT


if __name__ == "__main__":
    main(*sys.argv[1:])
