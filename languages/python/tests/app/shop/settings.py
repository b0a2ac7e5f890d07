"""The settings. Like most, they cannot be loaded without the Pod's variables."""

import os
from pathlib import Path
from urllib.parse import urlsplit

SECRET_KEY = os.environ["SECRET_KEY"]
ALLOWED_HOSTS = ["*"]
INSTALLED_APPS = ["django.contrib.contenttypes", "shop"]
ROOT_URLCONF = "shop.urls"
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
TIME_ZONE = "Europe/Berlin"
CURRENCY = os.environ.get("CURRENCY", "EUR")

_file = Path(__file__).parent.parent / "db.sqlite3"
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": str(_file)}}
if _url := os.environ.get("DATABASE_URL"):
    _parts = urlsplit(_url)
    DATABASES["default"] = {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": _parts.path[1:],
        "USER": str(_parts.username),
        "PASSWORD": str(_parts.password),
        "HOST": str(_parts.hostname),
        "PORT": str(_parts.port),
    }
