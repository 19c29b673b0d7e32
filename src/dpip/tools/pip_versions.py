"""Every version of pip that dpip treats differently from others, as (year, number).

pip has a release each quarter. After it, compare dpip with the new pip, raise `NEWEST_TESTED`, and
add a line here for each change in pip's behaviour: see docs/development/releasing.md.
"""

from __future__ import annotations

OLDEST_SUPPORTED = (23, 0)
"""With an older pip, dpip's own installer is not used."""
NEWEST_TESTED = (26, 3)
"""The newest pip whose results the tests compare with dpip's."""
NEWEST_ACCEPTED = (NEWEST_TESTED[0] + 1, NEWEST_TESTED[1])
"""A year later. Until then, `known_pips.py` of `dpip install` checks a new pip by its source."""

FIRST_WITH_METADATA_IN_JSON = (23, 2)
"""An older pip reads no metadata file from a JSON page, so a placeholder would end its search."""
FIRST_TO_SPLIT_EXTRAS = (23, 3)
"""It applies the versions and hashes of `lamp[red]` to plain `lamp` too."""
FIRST_TO_NORMALIZE_EXTRAS = (24, 2)
"""An older pip may take `my_extra` and `my-extra` for different extras."""
FIRST_WITH_GROUP = (25, 1)
"""It has the option --group."""
FIRST_WITHOUT_SETUP_PY_DEVELOP = (25, 3)
"""It builds an editable wheel even for a project without a pyproject.toml."""
FIRST_WITH_UPLOADED_PRIOR_TO = (26, 0)
"""It has the option --uploaded-prior-to."""
FIRST_WITH_DURATIONS = (26, 1)
"""Its --uploaded-prior-to also takes a duration, such as P7D."""
FIRST_TO_CACHE_PAGES = (26, 3)
"""It obeys the `max-age` of a project page, and has the option --refresh-package."""
FIRST_WITH_PYLOCK = (26, 3)
"""The first pip that is known to take the files in a pylock.toml like those of an index."""
