"""From a solution to a lock file. Part of the resolver's interface.

The steps, in order:

1. `read_earlier_lock` reads the file that is to be replaced, so that the request can prefer its
   versions.
2. After the resolve, `with_kept_versions` solves again if pins have moved, and `moved_pins` finds
   those that still have. `about_held_upgrades` names the pins that stand in the way of an upgrade.
   `loses_unlisted` says whether cached pages may be to blame for a change.
   `with_hashes` computes the hashes that the index does not list.
3. `with_kept_hashes` and `moved_commits` compare the solution with the earlier file.
4. `portable` and `option_lines` write paths and URLs so that they work on other machines.
5. `as_requirements`, `as_pylock` or `as_json` returns the text.

`select_as_pip` reads a pylock.toml back, as pip does when it installs one. `add_pylock` reads one
as the input of another resolve.
"""

from dpip.resolver.formats.earlier_lock import EarlierLock
from dpip.resolver.formats.earlier_lock import read as read_earlier_lock
from dpip.resolver.formats.lock_parser import select_as_pip
from dpip.resolver.formats.lockfile import as_json
from dpip.resolver.formats.lockfile import requirements as as_requirements
from dpip.resolver.formats.portable import option_lines, portable
from dpip.resolver.formats.pylock import render as as_pylock
from dpip.resolver.formats.pylock_inputs import add_pylock
from dpip.resolver.kept_hashes import moved_commits, with_kept_hashes
from dpip.resolver.kept_versions import about_held_upgrades, moved_pins, with_kept_versions
from dpip.resolver.missing_hashes import with_hashes
from dpip.resolver.unlisted_pins import loses_unlisted

__all__ = [
    "EarlierLock",
    "about_held_upgrades",
    "add_pylock",
    "as_json",
    "as_pylock",
    "as_requirements",
    "loses_unlisted",
    "moved_commits",
    "moved_pins",
    "option_lines",
    "portable",
    "read_earlier_lock",
    "select_as_pip",
    "with_hashes",
    "with_kept_hashes",
    "with_kept_versions",
]
