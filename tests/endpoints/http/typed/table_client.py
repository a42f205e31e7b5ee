"""Passes each row of `table.rs` through the classes that are generated from its document."""

from table_api.models import InternalEdit, Reflection

ROWS: list[object] = [
    "empty",
    {"patch": {"city": None}},
    {"skips": {"id": 1, "pin": 2}},
    {"functions": {"price": 5, "id": 1, "serial": "2"}},
    {"converted": [70000, 2]},
    {"renamed": {"lastName": "Lee", "out": 1}},
    {"flattened": {"id": 1, "city": "Oslo", "more": [1]}},
    {"internal": {"type": "Edit", "city": "Oslo"}},
    {"internal": {"type": "Scores", "by_year": {"2020": 1}}},
    {"adjacent": {"type": "Move", "content": [1, -1]}},
    {"untagged": {"x": 1}},
    {"untagged": "name"},
    {"transparent": "label"},
    {"closed": {"open": True, "host": None}},
    {"unit": None},
    {"tuple": [1, "two", [True, False]]},
    {"bytes": [0, 255]},
    {"char": "c"},
    {"floats": {"single": 0.5, "double": 0.1}},
    {"long": {"unsigned": 2**64 - 1, "signed": -(2**63)}},
    {"wide": {"unsigned": 2**128 - 1, "signed": -(2**127)}},
    {"by_number": {"-1": 1}},
    {"by_flag": {"true": 1}},
    {"by_color": {"Red": 1}},
    {"any": {"value": [{"a": None}]}},
    {"tree": {"weight": 2, "children": [{"weight": 4, "children": []}]}},
]

for row in ROWS:
    reply = Reflection.from_dict({"seen": "", "row": row})
    assert not isinstance(reply.row, dict), f"no class has read {row}"
    assert reply.to_dict()["row"] == row, (row, reply)

assert InternalEdit("Edit", city="Oslo").to_dict() == {"type": "Edit", "city": "Oslo"}
