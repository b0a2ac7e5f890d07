"""Routes that report what the application sees."""

from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import Any

from django.conf import settings
from django.core.files.storage import FileSystemStorage
from django.core.files.uploadedfile import TemporaryUploadedFile
from django.db import IntegrityError, connection, transaction
from django.db.models import F, Sum
from django.db.models.functions import Extract, Trunc, TruncTime
from django.http import HttpRequest, HttpResponse
from django.urls import path
from django.utils.timezone import localtime

from . import models
from .models import Order

# In Berlin this is the next day and month, in summer time.
AT = datetime(2024, 6, 30, 22, 59, 59, 999600, UTC)
VALUES = {"name": "it's \\ é%s", "price": Decimal("1.50"), "at": AT}
VALUES |= {"details": {"a": [1, None]}, "scan": b"\0\\'\xff"}
PARTS = {"year": 2024, "quarter": 3, "month": 7, "week": 27, "day": 1, "week_day": 2}
PARTS |= {"iso_year": 2024, "iso_week_day": 1, "hour": 0, "minute": 59, "second": 59}


def index(_: HttpRequest) -> HttpResponse:
    is_preloaded = models.GENERATOR.getstate() != models.BUILD_STATE
    facts = settings.SECRET_KEY, models.CURRENCY, models.REGION, is_preloaded
    return HttpResponse(" ".join(map(str, facts)))


def orders(_: HttpRequest) -> HttpResponse:
    """Lists the checks that fail."""
    Order.objects.create(**VALUES)
    found, later = Order.objects.all(), timedelta(days=1, microseconds=500)

    def value(expression: Any) -> Any:
        return found.annotate(it=expression).get().it

    july = localtime(AT).replace(minute=0, second=0, microsecond=0)
    checks = {
        "values": list(found.values(*VALUES).iterator()) == [VALUES],
        "lookups": found.filter(details__a__0=1, at__date=date(2024, 7, 1)).exists(),
        "sum": found.aggregate(it=Sum("price"))["it"] == VALUES["price"],
        "random order": len(found.order_by("?")) == 1,
        "regex": found.filter(name__regex="^it.s").exists(),
        "rollback": is_rolled_back(),
        "foreign keys": connection.vendor != "sqlite"
        or connection.cursor().execute("PRAGMA foreign_keys").fetchone() == (1,),
        "upload": is_upload_copied(),
        "parts": {part: value(Extract("at", part)) for part in PARTS} == PARTS,
        "starts": {value(Trunc("at", part)) for part in ("quarter", "week", "hour")}
        == {july},
        "time": value(TruncTime("at")) == localtime(AT).time(),
        "local time": AT.astimezone().tzname() == "CEST",
        "sum of times": value(F("at") + later) == AT + later,
        "difference": value(F("at") - (AT - later)) == later,
    }
    failed = [name for name, passed in checks.items() if not passed]
    return HttpResponse(f"{connection.vendor} {failed}")


def is_upload_copied() -> bool:
    """A write to the temporary file must not reach the claim."""
    storage, content = FileSystemStorage("/data"), b"0123456789" * 300_000
    with TemporaryUploadedFile("large", "text/plain", len(content), None) as upload:
        upload.write(content)
        upload.flush()
        name = storage.save("large", upload)
        upload.write(b"late")
    with storage.open(name) as saved:
        return bool(saved.read() == content)


def is_rolled_back() -> bool:
    try:
        with transaction.atomic():
            Order.objects.update(price=2)
            Order.objects.create(**VALUES)
    except IntegrityError:
        return bool(Order.objects.get().price == VALUES["price"])
    return False


urlpatterns = [path("", index), path("healthz", index), path("orders", orders)]
