"""Whether this process is part of a CI job."""

import os


def is_ci_job() -> bool:
    """Return whether the variable CI is set, as it is by GitHub, GitLab and most others."""
    return os.environ.get("CI", "").lower() not in {"", "0", "false"}
