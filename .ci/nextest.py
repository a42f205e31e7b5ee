#!/usr/bin/env python3
"""Runs the tests of a profile of `nextest.toml`, and repeats a failed real-time test once, alone.

The retries of nextest itself would run beside other tests, and cannot depend on what has failed.

Usage: nextest.py PROFILE
"""

import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

# More failures than this are no accident, so none is repeated.
REPEATED_MAX = 5

# The output of a failure that depends on a seed, or that a check of the clients' history reports.
VERDICT = re.compile(
    r"SEED=|\bseed \d|minimal failing input"
    r"|panicked at \S*(/ledger\.rs|/load\.rs|deploy/clients\.rs|/upgrades/mod\.rs)"
    r"|panicked at .*\n.*\b(acknowledged|lost|points|twice|undone)\b"
)

# These tests use no real time, or their purpose is such a check.
NEVER_REPEATED = re.compile(r"\b(architecture|simulated|chaos|bank|releases)::|power_loss")


@dataclass
class Failure:
    binary: str
    test: str
    output: str

    def may_repeat(self) -> bool:
        """Whether a busy machine can explain the failure.

        >>> Failure("statekeeper::all", "api::a", "panicked at tests/api/a.rs").may_repeat()
        True
        >>> Failure("statekeeper::all", "api::a", "panicked at src/ledger.rs").may_repeat()
        False
        >>> Failure("statekeeper::all", "api::a", "STATEKEEPER_TEST_SEED=7").may_repeat()
        False
        >>> Failure("statekeeper::all", "api::a", "panicked at a.rs\\n1 is lost").may_repeat()
        False
        >>> Failure("statekeeper::all", "system::chaos::a", "").may_repeat()
        False
        >>> Failure("statekeeper-checks::model", "views::a", "").may_repeat()
        False
        """
        return (
            self.binary.split("::")[0] == "statekeeper"
            and not NEVER_REPEATED.search(self.test)
            and not VERDICT.search(self.output)
        )


def passes(profile: str, *options: str) -> bool:
    command = ["cargo", "nextest", "run", "--locked", "--workspace", "--run-ignored", "all"]
    command += ["--config-file", ".ci/nextest.toml", "--profile", profile, *options]
    return subprocess.run(command, stderr=subprocess.STDOUT, check=False).returncode == 0


def read_failures(report: Path) -> list[Failure]:
    return [
        Failure(case.attrib["classname"], case.attrib["name"], "".join(case.itertext()))
        for case in ElementTree.parse(report).iter("testcase")
        if case.find("failure") is not None or case.find("error") is not None
    ]


def main(profile: str) -> int:
    report = Path("target/nextest", profile, "junit.xml")
    report.unlink(missing_ok=True)
    if passes(profile):
        return 0
    failures = read_failures(report) if report.exists() else []
    if not 0 < len(failures) <= REPEATED_MAX or not all(map(Failure.may_repeat, failures)):
        return 1
    for failure in failures:
        only = f"binary_id(={failure.binary}) & test(={failure.test})"
        if not passes(profile, "--filterset", only):
            return 1
        print(f"FLAKY {failure.test} has failed, and then passed alone; find the cause", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]) if len(sys.argv) == 2 else __doc__)
