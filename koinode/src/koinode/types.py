"""RID types of common services: Slack, GitHub, HackMD, Google Drive, Discord.

The names, parameters and strings are those of rid-lib, so nodes of both libraries are compatible.
To declare other types in the same way, subclass `ORN` and set `namespace`.

If the program has already declared one of these types, this module exports that class. For this
reason there is no `super()` here, which would tie a method to the class defined here.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar

from .errors import InvalidRid
from .rid import HTTP, HTTPS, ORN, RID, KoiNetEdge, KoiNetNode

if TYPE_CHECKING:
    from typing import Self


class _Path(ORN):
    """A reference of several parts, separated by slashes."""

    parts: ClassVar[int] = 1

    def __init__(self, *parts: str) -> None:
        ORN.__init__(self, "/".join(parts))

    @classmethod
    def from_reference(cls, reference: str) -> Self:
        """Split the reference into the constructor's arguments."""
        parts = reference.split("/")
        if len(parts) != cls.parts or not all(parts):
            raise InvalidRid(f"{cls.__name__} needs {cls.parts} parts, not {reference[:100]!r}")
        return cls(*parts)


class SlackWorkspace(_Path):
    """`orn:slack.workspace:<team_id>`."""

    namespace: ClassVar[str | None] = "slack.workspace"

    def __init__(self, team_id: str) -> None:
        _Path.__init__(self, team_id)
        self.team_id = team_id


class _InWorkspace(_Path):
    team_id: str

    @property
    def workspace(self) -> SlackWorkspace:
        """The workspace that this object belongs to."""
        return SlackWorkspace(self.team_id)


class SlackChannel(_InWorkspace):
    """`orn:slack.channel:<team_id>/<channel_id>`."""

    namespace: ClassVar[str | None] = "slack.channel"
    parts = 2

    def __init__(self, team_id: str, channel_id: str) -> None:
        _InWorkspace.__init__(self, team_id, channel_id)
        self.team_id, self.channel_id = team_id, channel_id


class SlackMessage(_InWorkspace):
    """`orn:slack.message:<team_id>/<channel_id>/<ts>`."""

    namespace: ClassVar[str | None] = "slack.message"
    parts = 3

    def __init__(self, team_id: str, channel_id: str, ts: str) -> None:
        _InWorkspace.__init__(self, team_id, channel_id, ts)
        self.team_id, self.channel_id, self.ts = team_id, channel_id, ts

    @property
    def channel(self) -> SlackChannel:
        """The channel of the message."""
        return SlackChannel(self.team_id, self.channel_id)


class SlackUser(_InWorkspace):
    """`orn:slack.user:<team_id>/<user_id>`."""

    namespace: ClassVar[str | None] = "slack.user"
    parts = 2

    def __init__(self, team_id: str, user_id: str) -> None:
        _InWorkspace.__init__(self, team_id, user_id)
        self.team_id, self.user_id = team_id, user_id


class SlackUserGroup(_InWorkspace):
    """`orn:slack.usergroup:<team_id>/<subteam_id>`."""

    namespace: ClassVar[str | None] = "slack.usergroup"
    parts = 2

    def __init__(self, team_id: str, subteam_id: str) -> None:
        _InWorkspace.__init__(self, team_id, subteam_id)
        self.team_id, self.subteam_id = team_id, subteam_id

    @property
    def mention(self) -> str:
        """The markup that mentions the group in a Slack message."""
        return f"<!subteam^{self.subteam_id}>"


class GithubRepo(_Path):
    """`orn:github.repo:<owner>/<repo_name>`."""

    namespace: ClassVar[str | None] = "github.repo"
    parts = 2

    def __init__(self, owner: str, repo_name: str) -> None:
        _Path.__init__(self, owner, repo_name)
        self.owner, self.repo_name = owner, repo_name


class _InRepo(ORN):
    """`<owner>/<repo_name>:<item>`."""

    def __init__(self, owner: str, repo_name: str, item: str) -> None:
        ORN.__init__(self, f"{owner}/{repo_name}:{item}")
        self.owner, self.repo_name = owner, repo_name

    @staticmethod
    def _split(reference: str) -> tuple[str, str, str]:
        repo, _, item = reference.partition(":")
        owner, _, name = repo.partition("/")
        if not (owner and name and item):
            raise InvalidRid(f"not <owner>/<repo_name>:<item>: {reference[:100]!r}")
        return owner, name, item

    def get_repo_rid(self) -> GithubRepo:
        """Return the RID of the repository."""
        return GithubRepo(self.owner, self.repo_name)


class GithubCommit(_InRepo):
    """`orn:github.commit:<owner>/<repo_name>:<commit_sha>`."""

    namespace: ClassVar[str | None] = "github.commit"

    def __init__(self, owner: str, repo_name: str, commit_sha: str) -> None:
        _InRepo.__init__(self, owner, repo_name, commit_sha)
        self.commit_sha = commit_sha

    @classmethod
    def from_reference(cls, reference: str) -> Self:
        """Split the reference into the constructor's arguments."""
        return cls(*cls._split(reference))


class GithubIssue(_InRepo):
    """`orn:github.issue:<owner>/<repo_name>:<issue_number>`."""

    namespace: ClassVar[str | None] = "github.issue"

    def __init__(self, owner: str, repo_name: str, issue_number: int) -> None:
        _InRepo.__init__(self, owner, repo_name, str(issue_number))
        self.issue_number = issue_number

    @classmethod
    def from_reference(cls, reference: str) -> Self:
        """Split the reference into the constructor's arguments."""
        owner, name, number = cls._split(reference)
        return cls(owner, name, int(number))


class GithubPullRequest(_InRepo):
    """`orn:github.pr:<owner>/<repo_name>:<pr_number>`."""

    namespace: ClassVar[str | None] = "github.pr"

    def __init__(self, owner: str, repo_name: str, pr_number: int) -> None:
        _InRepo.__init__(self, owner, repo_name, str(pr_number))
        self.pr_number = pr_number

    @classmethod
    def from_reference(cls, reference: str) -> Self:
        """Split the reference into the constructor's arguments."""
        owner, name, number = cls._split(reference)
        return cls(owner, name, int(number))


class GithubEvent(_InRepo):
    """`orn:github.event:<owner>/<repo_name>:<event_id>`."""

    namespace: ClassVar[str | None] = "github.event"

    def __init__(self, repo_full_name: str, event_id: str) -> None:
        owner, _, name = repo_full_name.partition("/")
        _InRepo.__init__(self, owner, name, event_id)
        self.repo_full_name, self.event_id = repo_full_name, event_id

    @classmethod
    def from_reference(cls, reference: str) -> Self:
        """Split the reference into the constructor's arguments."""
        owner, name, event = cls._split(reference)
        return cls(f"{owner}/{name}", event)


GitHubRepo = GithubRepo
GitHubCommit = GithubCommit
GitHubIssue = GithubIssue
GitHubPullRequest = GithubPullRequest
GitHubEvent = GithubEvent


class HackMDNote(ORN):
    """`orn:hackmd.note:[<workspace_id>/]<note_id>`."""

    namespace: ClassVar[str | None] = "hackmd.note"

    def __init__(self, note_id: str, workspace_id: str | None = None) -> None:
        ORN.__init__(self, f"{workspace_id}/{note_id}" if workspace_id else note_id)
        self.note_id, self.workspace_id = note_id, workspace_id

    @classmethod
    def from_reference(cls, reference: str) -> Self:
        """Split the reference into the constructor's arguments."""
        workspace, _, note = reference.rpartition("/")
        return cls(note, workspace or None)


class GoogleDriveFile(_Path):
    """`orn:google_drive.file:<id>`."""

    namespace: ClassVar[str | None] = "google_drive.file"

    def __init__(self, id: str) -> None:  # noqa: A002 (the name that rid-lib has)
        _Path.__init__(self, id)
        self.id = id

    @property
    def url(self) -> str:
        """The URL of the file's page."""
        return f"https://drive.google.com/file/d/{self.id}"


class DiscordGuild(_Path):
    """`orn:discord.guild:<guild_id>`."""

    namespace: ClassVar[str | None] = "discord.guild"

    def __init__(self, guild_id: str) -> None:
        _Path.__init__(self, guild_id)
        self.guild_id = guild_id


class DiscordChannel(_Path):
    """`orn:discord.channel:<channel_id>`."""

    namespace: ClassVar[str | None] = "discord.channel"

    def __init__(self, channel_id: str) -> None:
        _Path.__init__(self, channel_id)
        self.channel_id = channel_id


class DiscordMessage(_Path):
    """`orn:discord.message:<channel_id>/<message_id>`."""

    namespace: ClassVar[str | None] = "discord.message"
    parts = 2

    def __init__(self, channel_id: str, message_id: str) -> None:
        _Path.__init__(self, channel_id, message_id)
        self.channel_id, self.message_id = channel_id, message_id


class DiscordUser(_Path):
    """`orn:discord.user:<user_id>`."""

    namespace: ClassVar[str | None] = "discord.user"

    def __init__(self, user_id: str) -> None:
        _Path.__init__(self, user_id)
        self.user_id = user_id


class _Wrapping(ORN):
    """A RID whose reference is another RID."""

    def __init__(self, wrapped_rid: RID) -> None:
        ORN.__init__(self, str(wrapped_rid))
        self.wrapped_rid = wrapped_rid

    @classmethod
    def from_reference(cls, reference: str) -> Self:
        """Parse the inner RID."""
        return cls(RID.from_string(reference))


class NormalizedText(_Wrapping):
    """`orn:normalized.text:<rid>`: plain text made from another object."""

    namespace: ClassVar[str | None] = "normalized.text"


class Vector(_Wrapping):
    """`orn:vector:<rid>`: the embedding of another object."""

    namespace: ClassVar[str | None] = "vector"


__all__ = [
    "HTTP",
    "HTTPS",
    "DiscordChannel",
    "DiscordGuild",
    "DiscordMessage",
    "DiscordUser",
    "GitHubCommit",
    "GitHubEvent",
    "GitHubIssue",
    "GitHubPullRequest",
    "GitHubRepo",
    "GithubCommit",
    "GithubEvent",
    "GithubIssue",
    "GithubPullRequest",
    "GithubRepo",
    "GoogleDriveFile",
    "HackMDNote",
    "KoiNetEdge",
    "KoiNetNode",
    "NormalizedText",
    "SlackChannel",
    "SlackMessage",
    "SlackUser",
    "SlackUserGroup",
    "SlackWorkspace",
    "Vector",
]
