"""Prints what `environment.py` has to know about a Python and its pip, as JSON.

The user's Python runs this text with `-c`, so it imports nothing of dpip and suits any version. Its
argument is a JSON object. "pip" is the folder to import pip from, or empty for the environment's
own pip. "tags" has the arguments for pip's `get_supported`, from options such as `--platform`.
Without an argument, pip is left alone. `environment.py` appends the call of `main`.

Tags, markers and the paths of configuration files come from pip's own modules, because dpip has to
match this very pip. These modules are no stable interface. If one has changed, `pip` is null in the
answer, and pip runs the command itself. Only small modules are imported: starting all of pip would
take ten times as long.
"""

import importlib.machinery
import importlib.util
import json
import os
import site
import sys
import sysconfig


def get_pip_facts(arguments: "dict[str, str]") -> "dict[str, object]":
    """Return the fields of `PipFacts`."""
    if arguments["pip"]:
        # Import pip by its spec. Adding its folder to sys.path would also expose the other packages
        # in that folder.
        spec = importlib.machinery.PathFinder.find_spec("pip", [arguments["pip"]])
        assert spec is not None
        assert spec.loader is not None
        sys.modules["pip"] = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(sys.modules["pip"])
    import pip
    from pip._internal.models.index import PyPI
    from pip._internal.utils import appdirs, compatibility_tags
    from pip._vendor.packaging.markers import default_environment

    tags = compatibility_tags.get_supported(**json.loads(arguments["tags"]))
    name, old_folder = ("pip.ini", "pip") if os.name == "nt" else ("pip.conf", ".pip")
    global_folders = appdirs.site_config_dirs("pip")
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
        "global_files": [os.path.join(folder, name) for folder in global_folders],
        "user_files": [os.path.join(folder, name) for folder in user_folders],
        "site_file": os.path.join(sys.prefix, name),
        "schemes": get_pip_schemes(os.path.dirname(pip.__file__)),
    }


def get_scheme(name: str, base: str = "") -> "dict[str, str] | None":
    """Return the fields of `Scheme` for the sysconfig scheme `name`, optionally below `base`.

    Returns None if modules or scripts would go outside the scheme's data folder, which is its root.
    This follows `get_scheme` in pip's `locations/_sysconfig.py`, which is too slow to import.
    """
    # To move a scheme below `base`, each variable that its paths may begin with is set to `base`.
    keys = ("installed_base", "base", "installed_platbase", "platbase", "prefix", "exec_prefix")
    paths = sysconfig.get_paths(name, dict.fromkeys((*keys, "userbase"), base) if base else {})
    if sys.prefix != sys.base_prefix:
        # In a virtual environment, pip has a folder of its own for C headers.
        version = f"python{sysconfig.get_python_version()}"
        paths["include"] = os.path.join(base or sys.prefix, "include", "site", version)
    root_prefix = os.path.join(paths["data"], "")
    folders = {
        key: paths[key][len(root_prefix) :].replace(os.sep, "/")
        for key in ("purelib", "platlib", "scripts", "include")
        if paths[key].startswith(root_prefix)
    }
    if not {"purelib", "platlib", "scripts"} <= set(folders):
        return None
    return {"root": os.path.relpath(paths["data"], base) if base else paths["data"], **folders}


def get_pip_schemes(pip_folder: str) -> "dict[str, dict[str, str] | None]":
    """Return where this pip installs: by default, and with --user, --prefix and --target."""
    preferred = getattr(sysconfig, "get_preferred_scheme", None)
    if preferred is None or not getattr(sysconfig, "_PIP_USE_SYSCONFIG", True):
        return {}  # pip asks distutils, which has configuration files of its own
    for_prefix = preferred("prefix")
    if for_prefix in {"osx_framework_library", "posix_local"}:
        # For --prefix, some versions of pip replace these schemes of Apple and Debian with
        # "posix_prefix". Search this pip's source code to find out whether it does.
        with open(os.path.join(pip_folder, "_internal/locations/_sysconfig.py"), "rb") as source:
            if f'scheme_name == "{for_prefix}"'.encode() in source.read():
                for_prefix = "posix_prefix"
    # Any folder will do as the base, because the result is relative to it.
    sample_base = os.path.abspath("/anywhere")
    return {
        "environment": get_scheme(preferred("prefix")),
        "user": get_scheme(preferred("user")) if site.ENABLE_USER_SITE else None,
        "prefix": get_scheme(for_prefix, sample_base),
        "target": get_scheme(preferred("home"), sample_base),
    }


def get_compiler_facts() -> "dict[str, str] | None":
    """Return the fields of `CompilerFacts`, which describe this Python's .pyc files.

    Returns None unless this is CPython 3.8 or later, and writes them to `__pycache__` folders.
    """
    is_supported = sys.implementation.name == "cpython" and sys.version_info[:2] >= (3, 8)
    if not is_supported or sys.pycache_prefix:
        return None
    sample_name = os.path.basename(importlib.util.cache_from_source("x.py"))  # x.cpython-312.pyc
    suffix = sample_name[1:]
    # These variables change what the compiler produces.
    variables = [os.environ.get(name) for name in ("PYTHONNODEBUGRANGES", "PYTHONINTMAXSTRDIGITS")]
    return {
        "suffix": suffix,
        "identity": repr([sys.version, importlib.util.MAGIC_NUMBER, suffix, variables]),
    }


def main() -> None:
    """Print the answer as the last line: a .pth file may have printed something before."""
    sys.dont_write_bytecode = True
    libraries = [sysconfig.get_path("purelib"), sysconfig.get_path("platlib")]
    sites = dict.fromkeys([*libraries, *site.getsitepackages()], sys.prefix)
    sites[site.getusersitepackages()] = site.getuserbase()
    answer: dict[str, object] = {
        "executable": sys.executable,
        "version": sys.version_info[:3],
        "prefix": sys.prefix,
        "path": sys.path,
        "sites": sites,
        "libraries": libraries,
        "is_virtual": sys.prefix != sys.base_prefix,
        "is_managed": os.path.isfile(
            os.path.join(sysconfig.get_path("stdlib"), "EXTERNALLY-MANAGED")
        ),
        "compiler": get_compiler_facts(),
        "platform": sysconfig.get_platform(),
    }
    try:
        answer["pip"] = get_pip_facts(json.loads(sys.argv[1])) if sys.argv[1:] else None
    except Exception:  # noqa: BLE001 - pip's modules may fail in any way
        answer["pip"] = None
    answer["pip_version"] = getattr(sys.modules.get("pip"), "__version__", "")
    sys.stdout.write("\n" + json.dumps(answer))
