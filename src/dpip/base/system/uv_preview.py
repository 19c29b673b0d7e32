"""dpip's part of the variable UV_PREVIEW_FEATURES, which ends uv's warning about proxy indexes.

After `dpip setup`, each new shell adds one feature to the user's own value. Some older versions of
uv stop at a feature that they do not know, so dpip removes it for all programs that it starts.
"""

from __future__ import annotations

TYPE_CHECKING = False  # Every command imports this module, and `typing` is slow.
if TYPE_CHECKING:
    from collections.abc import MutableMapping

VARIABLE = "UV_PREVIEW_FEATURES"
FEATURE = "proxy-index"
ADDED_MARK = "_DPIP_UV_PREVIEW"
"""The variable which says that a shell has added the feature, and not the user."""
OLD_UV_ERROR = f"invalid value '{FEATURE}' for '--preview-features'"

_FOR_SH = (
    f"case ,${{{VARIABLE}-}}, in *,{FEATURE},*) ;; *) export {ADDED_MARK}=1"
    f' {VARIABLE}="${{{VARIABLE}:+${VARIABLE},}}{FEATURE}";; esac'
)
_FOR_FISH = (
    f'contains -- {FEATURE} (string split -- , "${VARIABLE}"); or export {ADDED_MARK}=1'
    f' {VARIABLE}=(string trim --left --chars , -- "${VARIABLE},{FEATURE}")'
)
SCRIPT_LINES = (
    # Each kind of shell parses only its own text, and starts no process. fish has no `unset`.
    f"command -v unset > /dev/null && eval '{_FOR_SH}' || true",
    f"command -v unset > /dev/null || eval '{_FOR_FISH}' || true",
)
"""The lines that add the feature. They are valid in both sh and fish."""


def remove_added_feature(environ: MutableMapping[str, str]) -> None:
    """Leave only the user's own features in the variable."""
    if not environ.get(ADDED_MARK):
        return
    features = environ.pop(VARIABLE, "").split(",")
    # uv stops at an empty value.
    if own := [feature for feature in features if feature not in {"", FEATURE}]:
        environ[VARIABLE] = ",".join(own)
