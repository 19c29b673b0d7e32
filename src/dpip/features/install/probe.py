"""Prints what `environment.py` has to know about a Python and its pip, as JSON.

The user's Python runs this text, so it imports nothing of dpip and suits any version. Its argument
is JSON too: where pip is, if not in the environment, and the options that choose wheel tags.

Tags, markers and the places of configuration files come from pip's own modules: what counts is not
what is right, but what this pip thinks. They are no stable interface. If one has changed, the
answer has no `pip`, and pip does the job. Only small modules are used; starting pip takes ten times
as long.
"""

import importlib.machinery
import importlib.util
import json
import os
import site
import sys
import sysconfig


def about_pip(question: "dict[str, str]") -> "dict[str, object]":
    """Return the fields of `PipFacts`."""
    if question["pip"]:
        # Only pip is taken from there, and not the packages beside it.
        spec = importlib.machinery.PathFinder.find_spec("pip", [question["pip"]])
        assert spec is not None
        assert spec.loader is not None
        sys.modules["pip"] = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(sys.modules["pip"])
    import pip
    from pip._internal.models.index import PyPI
    from pip._internal.utils import appdirs, compatibility_tags
    from pip._vendor.packaging.markers import default_environment

    tags = compatibility_tags.get_supported(**json.loads(question["tags"]))
    name, old_folder = ("pip.ini", "pip") if os.name == "nt" else ("pip.conf", ".pip")
    user_folders = [
        os.path.join(os.path.expanduser("~"), old_folder),
        appdirs.user_config_dir("pip"),
    ]
    return {
        "version": pip.__version__,
        "folder": os.path.dirname(pip.__file__),
        "default_index": PyPI.simple_url,
        "tags": [str(tag) for tag in tags],
        "markers": default_environment(),
        "global_files": [os.path.join(each, name) for each in appdirs.site_config_dirs("pip")],
        "user_files": [os.path.join(each, name) for each in user_folders],
        "site_file": os.path.join(sys.prefix, name),
    }


def layout() -> "list[str] | None":
    """Return the folders for modules and scripts, relative to a plain virtual environment."""
    paths = sysconfig.get_paths()
    # On Fedora the two differ, but `lib64` is a link to `lib`.
    has_one_site = os.path.realpath(paths["purelib"]) == os.path.realpath(paths["platlib"])
    if sys.prefix == sys.base_prefix or paths["data"] != sys.prefix or not has_one_site:
        return None
    folders = [paths["purelib"], paths["scripts"]]
    if not all(os.access(each, os.W_OK) for each in (sys.prefix, *folders)):
        return None
    relative = [os.path.relpath(each, sys.prefix).replace(os.sep, "/") for each in folders]
    return None if any(each.startswith(".") for each in relative) else relative


def compiler() -> "dict[str, str] | None":
    """Return the fields of `CompilerFacts`, if bytecode is CPython's and beside its source."""
    is_known = sys.implementation.name == "cpython" and sys.version_info[:2] >= (3, 8)
    if not is_known or sys.pycache_prefix:
        return None
    suffix = os.path.basename(importlib.util.cache_from_source("x.py"))[1:]
    variables = [os.environ.get(name) for name in ("PYTHONNODEBUGRANGES", "PYTHONINTMAXSTRDIGITS")]
    return {
        "suffix": suffix,
        "identity": repr([sys.version, importlib.util.MAGIC_NUMBER, suffix, variables]),
    }


def main() -> None:
    """Print the answer as the last line: a .pth file may have printed something before."""
    sys.dont_write_bytecode = True
    own = [sysconfig.get_path("purelib"), sysconfig.get_path("platlib"), *site.getsitepackages()]
    sites = dict.fromkeys(own, sys.prefix)
    sites[site.getusersitepackages()] = site.getuserbase()
    answer: dict[str, object] = {
        "executable": sys.executable,
        "version": sys.version_info[:3],
        "prefix": sys.prefix,
        "path": sys.path,
        "sites": sites,
        "layout": layout(),
        "compiler": compiler(),
    }
    try:
        answer["pip"] = about_pip(json.loads(sys.argv[1]))
    except Exception:  # noqa: BLE001 - pip's modules may fail in any way
        answer["pip"] = None
    sys.stdout.write("\n" + json.dumps(answer))
