"""Reads a package that a user has typed, and refuses the slips that would match nothing.

A file name, a part of a hash and the ID of an advisory are all valid names of projects. A block of
such a name, or the answer that it was found nowhere, would be a false comfort.
"""

from __future__ import annotations

import re

from packaging.specifiers import SpecifierSet
from packaging.version import InvalidVersion, Version

from dpip.base.archive_suffixes import ANY_INSTALLER_PATTERN
from dpip.base.errors import UsageError
from dpip.features.guard.rules import Subject

_ADVISORY_ID = re.compile(r"(?i)(CVE|PYSEC|MAL|OSV|PSF)-\d{4}-\d+|GHSA(-\w{4}){3}")
_FORMS = "use NAME, NAME==VERSION with one exact version, a range, or all 64 digits of a SHA-256"


def typed_subject(text: str) -> Subject:
    """Read an argument as `Subject.parse` does, but more strictly. Raises UsageError."""
    text = text.strip()
    subject = Subject.parse(text)
    if _ADVISORY_ID.fullmatch(text):
        hint = "name the releases that it affects, such as 'jinja2<3.1.3'"
        raise UsageError(f"{text} is the ID of an advisory, not a package", hint=hint)
    if re.search(rf"-\d.*{ANY_INSTALLER_PATTERN}$", text):
        raise UsageError(f"{text} is a file name", hint=_FORMS)
    if re.fullmatch(r"v?\d+\.\d[\w.]*", text):
        # `dpip block flask 3.1.3` would block all of flask, and a project called 3.1.3.
        hint = f"use NAME=={text}. If a project really has this name, write it as {subject.name}"
        raise UsageError(f"{text} is a version without a name", hint=hint)
    if re.fullmatch(r"[0-9a-f]{32,}", subject.name) and not subject.version:
        raise UsageError(f"{text} is not a SHA-256", hint=_FORMS)
    if subject.is_range:
        if SpecifierSet(subject.version).is_unsatisfiable():
            hint = 'a comma means "and"; name each release or range by itself'
            raise UsageError(f"no version can match {subject}", hint=hint)
    elif subject.version:
        try:
            Version(subject.version)
        except InvalidVersion:
            raise UsageError(f"{subject.version} is not a version", hint=_FORMS) from None
    return subject
