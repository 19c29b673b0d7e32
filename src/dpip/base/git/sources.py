"""The repository and revision of a git dependency, and the name under which it is stored. Pure.

Both come from a lock file, which may be a stranger's, and end up on git's command line. So only
URLs of a known form are accepted: git would run a program for `ext::sh -c …`, take
`--upload-pack=…` for an option, and copy any repository of this machine for `file://…`.

git also decodes `%XX`, and for SSH it does so before it looks for the host. An encoded `@` would
let any text become the host, which ssh may put into a shell command (CVE-2023-51385). Over HTTP,
an encoded line break can make a credential helper answer for another host (CVE-2024-52006).
"""

from __future__ import annotations

import hashlib
import re
from typing import NamedTuple
from urllib.parse import unquote

PUBLIC_FORGES = ("github.com", "gitlab.com", "codeberg.org", "bitbucket.org", "git.sr.ht")
LOCKED_COMMIT = re.compile("[0-9a-f]{40,64}")
"""A commit in a lock file, which may be that of a repository with SHA-256."""
OBJECT_ID = "[0-9a-fA-F]{40}"
_USER = r"(?:(?P<user>[\w$:][\w.~%:+=!*${}-]*)@)?"
_PATH = r"(?P<path>/?[\w~.][\w.~%+/-]*)"
_URL = rf"(?:https?|ssh|git)://{_USER}(?P<host>(?:\w[\w.-]*|\[[0-9a-f:]+\])(?::\d+)?)/{_PATH}"
_SHORT_SSH_URL = rf"(?P<user>\w[\w.-]*)@(?P<host>\w[\w.-]*):{_PATH}"
_SAFE_FOR_HTTP = r"https?://(?:[^%]|%[2-9a-fA-F])+"
_SAFE_FOR_SSH = r"(?:ssh://|git://)?[\w.:@+\[\]~-]+(?:/(?:[^%@]|%20)*)?"
_REQUIREMENT = r"""git\+[a-z]+://[^\s"'#;,]+"""
_TOML_REVISION = r"""\b(?:rev|ref|tag|branch) *= *["']([^\s"']+)"""
_TOML_SOURCE = rf"""\bgit *= *["']([^\s"']+)["'](?:[^{{}}\[]{{0,200}}?{_TOML_REVISION})?"""
_REF_NAME = r"(?!.*\.\.)\w[\w.+/-]{0,200}"
_FULL_REF = r"refs/(?:heads|tags|pull|merge-requests|changes)/.+"
"""Not every ref is harmless: one below refs/replace/ would put other files into a pinned commit."""
REF_RECORD, INDIRECT_RECORD = "-ref", "-indirect"
"""The ends of the names of projects whose files are records (`client/git/records.py`)."""


class GitSource(NamedTuple):
    """A repository and a revision as they are written. The URL may have credentials."""

    url: str
    revision: str

    @classmethod
    def of_requirement(cls, url: str) -> GitSource:
        """Split a URL such as `git+https://git.example/lamp@COMMIT#subdirectory=lib`."""
        bare = url.partition("#")[0].removeprefix("git+")
        # An "@" before the path belongs to the credentials.
        host = re.match(r"[^/]*://[^/]*|", bare)
        at = bare.rfind("@", host.end() if host else 0)
        return cls(bare, "") if at < 0 else cls(bare[:at], bare[at + 1 :])

    @property
    def commit(self) -> str:
        """The full id of the commit; empty for a branch, a tag or an abbreviation."""
        return self.revision.lower() if re.fullmatch(OBJECT_ID, self.revision) else ""

    @property
    def ref(self) -> str:
        """The revision as git is given it; "HEAD" for the default branch."""
        return unquote(self.revision) or "HEAD"

    @property
    def ref_names(self) -> tuple[str, ...]:
        """The refs that the revision may mean, in pip's and uv's order; none if it is unsafe."""
        # pip prefers a ref to a commit of the same name, so it could replace the locked code.
        if not re.fullmatch(_REF_NAME, self.ref) or re.search(f"(^|/){OBJECT_ID}$", self.ref):
            return ()
        if self.ref == "HEAD" or re.fullmatch(_FULL_REF, self.ref):
            return (self.ref,)
        return f"refs/heads/{self.ref}", f"refs/tags/{self.ref}"

    @property
    def is_short_id(self) -> bool:
        """Whether the revision may be the beginning of a commit's id."""
        return bool(re.fullmatch("[0-9a-fA-F]{4,39}", self.revision))

    def describe(self, commit: str) -> str:
        """Return for the user which commit the revision stands for."""
        what = "the default branch" if self.ref == "HEAD" else self.ref
        return f"{what} of {self.location} is commit {commit}"

    @property
    def location(self) -> str:
        """Host and path, such as "git.example/lamp"; empty if git must not be given this URL."""
        safe = _SAFE_FOR_HTTP if re.match("https?://", self.url) else _SAFE_FOR_SSH
        if not re.fullmatch(safe, self.url):
            return ""
        for pattern in (_URL, _SHORT_SSH_URL):
            if parts := re.fullmatch(pattern, self.url, re.ASCII):
                return f"{parts['host'].lower()}/{parts['path'].strip('/').removesuffix('.git')}"
        return ""

    @property
    def plain_url(self) -> str:
        """The URL without secrets. The user name of SSH is none, but that of HTTPS may be one."""
        if self.url.startswith("ssh://"):
            return re.sub(r"^(ssh://[^/:@]*):[^/]*@", r"\1@", self.url)
        return re.sub(r"://[^/]*@", "://", self.url).partition("?")[0]

    @property
    def name(self) -> str:
        """The last part of the path, in the form of a normalized project name."""
        last = self.plain_url.rstrip("/").removesuffix(".git").rpartition("/")[2]
        return "-".join(re.findall("[a-z0-9]+", last.lower()[:60])) or "repository"

    @property
    def project(self) -> str:
        """The project under which stores and snapshots list the archive of this commit.

        For any other revision, it is that of the record which names the commit.
        """
        digest = hashlib.sha256(f"{self.location} {self.commit or self.ref}".encode()).hexdigest()
        return f"git-{self.name}-{digest[:32]}{'' if self.commit else REF_RECORD}"

    @property
    def indirect_project(self) -> str:
        """The project of the record which says that this is an indirect dependency."""
        # With the URL as it is written, because git is redirected by that.
        digest = hashlib.sha256(f"{self.plain_url} {self.commit or self.ref}".encode()).hexdigest()
        return f"git-{self.name}-{digest[:32]}{INDIRECT_RECORD}"


def filename_for(project: str, sha256: str, commits: int = 0) -> str:
    """Return the name for the archive or the record of a `git-…` project.

    The version is made from its hash. A new tag changes an archive, and a home would refuse a
    private file that has the name of an earlier one but other content. That of a ref's record
    begins with the number of `commits` in its history, so that it grows as the branch moves on.
    """
    start = f"{commits}." if commits else ""
    return f"{project.replace('-', '_')}-{start}{int(sha256[:8], 16)}.zip"


def repository_name(project: str) -> str:
    """Return "lamp" for each `git-…` project of a repository of that name."""
    return re.sub(f"^git-|-[0-9a-f]{{32}}({REF_RECORD}|{INDIRECT_RECORD})?$", "", project)


def requirement_url(address: str) -> str:
    """Return `git+URL` for a repository. git's short form `git@host:path` becomes an SSH URL."""
    return "git+" + re.sub(r"^([\w.-]+@[\w.-]+):/?", r"ssh://\1/", address.removeprefix("git+"))


def is_repository_archive(project: str, filename: str) -> bool:
    """Return whether a project and its file are named like a stored repository, or its record."""
    name = "git_[a-z0-9_]+_[0-9a-f]{32}(?:_ref|_indirect)?"
    parts = re.fullmatch(rf"({name})-(?:[0-9]{{1,12}}\.)?[0-9]+\.zip", filename)
    return parts is not None and parts[1].replace("_", "-") == project


def sources_in(text: str) -> list[GitSource]:
    """Return the git dependencies in any text, such as an argument or a pyproject.toml."""
    if not any(mark in text for mark in ("git+", "git =", "git=")):
        return []
    sources = [GitSource.of_requirement(url) for url in re.findall(_REQUIREMENT, text)]
    return sources + [GitSource(*pair) for pair in re.findall(_TOML_SOURCE, text)]
