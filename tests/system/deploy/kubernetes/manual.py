"""The commands of the manual, and the files that a reader copies to run them."""

import re
import shutil
from pathlib import Path

from commands import Failure, run

ROOT = Path(__file__).parents[4]
PAGE = (ROOT / "docs/operate/kubernetes.md").read_text()
MANIFEST = Path("kubernetes.yaml")


def block(heading: str, number: int = 0, **placeholders: str) -> str:
    """A block of commands under a heading, with values in place of its placeholders."""
    section = PAGE.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    commands: str = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)[number]
    for placeholder, value in placeholders.items():
        commands = replace(commands, placeholder, value)
    return commands


def follow(heading: str, number: int = 0, **placeholders: str) -> str:
    """Runs a block of commands, each of which must succeed. Returns their output."""
    return run(block(heading, number, **placeholders))


def copy_files(image: str) -> None:
    """Copies the shipped files. A smaller processor request lets five pods fit on two cores."""
    for name in MANIFEST.name, "rollout.sh":
        shutil.copy(ROOT / "examples/deploy" / name, name)
    edit("image: statekeeper ", f"image: {image} ")
    edit('cpu: "1"', "cpu: 100m")


def edit(old: str, new: str) -> None:
    """Changes the reader's manifest."""
    MANIFEST.write_text(replace(MANIFEST.read_text(), old, new))


def apply() -> None:
    run(f"kubectl apply -f {MANIFEST}")


def replicas() -> int:
    """The number of pods that the reader's manifest asks for."""
    return int(re.findall(r"replicas: (\d+)", MANIFEST.read_text())[0])


def replace(text: str, old: str, new: str) -> str:
    if old not in text:
        raise Failure(f"there is no '{old}' to replace in:\n{text}")
    return text.replace(old, new)
