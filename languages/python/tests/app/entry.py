"""Chooses the application by the Pod's name, so that one build tests them all."""

import os

pod = os.environ.get("HOSTNAME", "")
app: object
if pod.startswith("py-postgres-"):
    from postgres_web import app
elif pod.startswith("py-sqlite-"):
    from sqlite_web import app
elif pod.startswith("py-django-"):
    from django.core.wsgi import get_wsgi_application

    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
    app = get_wsgi_application()
elif pod.startswith("py-starlette-"):
    from starlette_web import app
else:
    import behaviours  # noqa: F401
    from web import app

__all__ = ["app"]
