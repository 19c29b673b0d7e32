"""Sphinx configuration of the documentation site: `make docs-site`.

The source folder is the repository, so that links to files outside `docs/` work on the site as they
do in a clone. `index.md` lists chapters by name, in the order of need, and other pages by pattern.
"""

import runpy
from pathlib import Path

project = "dpip"
release = runpy.run_path(str(Path(__file__).parents[1] / "src/dpip/__init__.py"))["__version__"]

extensions = ["myst_parser"]
root_doc = "docs/index"
include_patterns = [
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "benchmarks/results.md",
    "docs/**.md",
    "koinode/*.md",
    "koinode/docs/**.md",
]
exclude_patterns = [".*", "build", "**/.*"]
myst_heading_anchors = 4
highlight_language = "text"
# Options such as --offline keep their hyphens.
smartquotes = False
# Examples shorten values with "…", which is not valid JSON or TOML.
suppress_warnings = ["misc.highlighting_failure"]

html_theme = "furo"
html_title = f"dpip {release}"
html_copy_source = False
html_show_copyright = False
html_use_index = False
templates_path = ["_templates"]
html_additional_pages = {"index": "start.html"}
