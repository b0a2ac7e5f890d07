# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Loads Django's applications and URLs during the build, which takes most of a start.

The settings module runs again in each instance. If the loaded code has used a setting,
a variable or a file that is different there, the instance discards it and starts anew.
"""

import contextlib
import copy
import importlib
import importlib.util
import os
import re
import sys
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import Any

from . import files, imports, snapshot

VARIABLE = "DJANGO_SETTINGS_MODULE"
# The number of variables that the settings may require. Each one costs another attempt.
PLACEHOLDERS_MAX = 100
# The database determines where Django shortens a table's name that is this long.
NAME_LENGTH_MAX = 63
# Modules that a first request imports.
LATE_IMPORTS = [
    "django.contrib.sessions.backends.db",
    "django.db.backends.postgresql.base",
    "django.db.backends.sqlite3.base",
    "django.db.models.sql.compiler",
    "django.template.loaders.app_directories",
    "django.template.loaders.cached",
    "django.views.csrf",
    "django.views.defaults",
]
MISSING = ...

# The modules from before Django, or None if it is not loaded.
_earlier: set[str] | None = None
_inputs = snapshot.Inputs()
_settings: dict[str, Any] = {}


class Stale(BaseException):
    """Passes the application's own handlers of `Exception`."""


def prepare(entry: str) -> bool:
    """Returns whether it has loaded Django, and with it the other libraries."""
    global _earlier
    source = imports.source(entry)
    if not source or not importlib.util.find_spec("django"):
        return False
    with open(source, encoding="utf-8", errors="replace") as file:
        named = re.search(VARIABLE + r"""["'\]\s,=]+([\w.]+)""", file.read())
    if not named:
        return False
    _earlier = set(sys.modules)
    variables = dict(os.environ._data)  # type: ignore[attr-defined]
    try:
        settings = _guess_settings(named[1], variables)
        with snapshot.observing(_inputs):
            _load(settings, entry)
    except (Exception, SystemExit) as error:  # noqa: BLE001
        discard()
        files.remark(f"warning: each instance has to load Django, because {error!r}")
        return False
    return True


def start(load: Callable[[], Any]) -> Any:
    try:
        app = load()
        if _earlier is not None:
            _check()
        return app
    except Stale as stale:
        sys.stderr.write(
            f"warning: each instance loads Django anew, because {stale} is used while "
            "it loads and differs from the build; make the Pod's value the default\n"
        )
    discard()
    return load()


def _check() -> None:
    """Covers an entry that has not loaded the settings yet."""
    if VARIABLE in os.environ:
        sys.modules["django.conf"].settings.DEBUG  # noqa: B018
    if difference := _inputs.difference():
        raise Stale(difference)


def discard() -> None:
    global _earlier
    if _earlier is not None:
        imports.forget(lambda name, path: name not in (_earlier or ()))
        snapshot.forget_reads()
        _earlier = None


def _guess_settings(module: str, variables: dict[bytes, bytes]) -> Any:
    """Runs the settings with a placeholder for each variable that they require."""
    conf = importlib.import_module("django.conf")
    placeholders = {VARIABLE: module}
    while True:
        inputs = snapshot.Inputs()
        os.environ.update(placeholders)
        try:
            with snapshot.observing(inputs, may_vary=True):
                return conf.Settings(module)
        except (Exception, SystemExit):
            unset = [name for name, value in inputs.variables.items() if value is None]
            if not unset or len(placeholders) > PLACEHOLDERS_MAX:
                raise
            is_database = "DATABASE_URL" in unset[-1]
            placeholders[unset[-1]] = "sqlite://" if is_database else "0"
        finally:
            os.environ._data.clear()  # type: ignore[attr-defined]
            os.environ._data.update(variables)  # type: ignore[attr-defined]
            imports.forget(lambda _, path: files.is_in_project(path))


class _Recorder:
    def __init__(self, settings: Any) -> None:
        vars(self)["_settings"] = settings

    def __getattr__(self, name: str) -> Any:
        if name.isupper():
            value = getattr(self._settings, name, MISSING)
            _settings.setdefault(name, copy.deepcopy(value))
        return getattr(self._settings, name)

    def __setattr__(self, name: str, value: object) -> None:
        _inputs.refuse(f"changes the setting {name}")


def _load(settings: Any, entry: str) -> None:
    module = importlib.import_module
    lazy = module("django.conf").settings
    unset, lazy._wrapped = lazy._wrapped, _Recorder(settings)
    with _without_databases(settings):
        apps = module("django.apps").apps
        apps.populate(lazy.INSTALLED_APPS)
        module("django.urls").get_resolver().reverse_dict  # noqa: B018
        module("django.template.backends.django").get_installed_libraries()
        imports.preload(entry, [], also=["django.conf.global_settings", *LATE_IMPORTS])
        tables = [model._meta.db_table for model in apps.get_models(True)]
        if any(len(table) > NAME_LENGTH_MAX for table in tables):
            raise ValueError(f"a table's name exceeds {NAME_LENGTH_MAX} characters")
    if name := _changed_setting(settings):
        raise ValueError(f"the setting {name} changes while Django loads")
    lazy._wrapped = unset
    set_up = type(lazy)._setup

    def set_up_and_check(self: Any, name: str | None = None) -> None:
        set_up(self, name)
        setting = _changed_setting(self._wrapped)
        if difference := f"the setting {setting}" if setting else _inputs.difference():
            raise Stale(difference)

    type(lazy)._setup = set_up_and_check


def _changed_setting(settings: Any) -> str | None:
    changed = (k for k, v in _settings.items() if getattr(settings, k, MISSING) != v)
    return next(changed, None)


@contextlib.contextmanager
def _without_databases(settings: Any) -> Iterator[None]:
    """Keeps the models independent of DATABASES, which usually only the Pod knows."""
    db = importlib.import_module("django.db")
    vars(db.connection)["ops"] = SimpleNamespace(max_name_length=lambda: None)
    vars(db.connections).update(
        settings=dict.fromkeys(settings.DATABASES),
        create_connection=lambda _: _inputs.refuse("uses the database"),
    )
    yield
    del db.connections.settings, db.connections.create_connection
    del vars(db.connection)["ops"]
