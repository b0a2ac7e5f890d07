"""Runs during the build, so the adapter must notice what it takes from there."""

import os
import random

from django.conf import settings
from django.db import models

CURRENCY = settings.CURRENCY
REGION = os.environ.get("REGION", "north")
GENERATOR = random.Random()
BUILD_STATE = GENERATOR.getstate()


class Order(models.Model):
    name = models.CharField(max_length=20, unique=True)
    price = models.DecimalField(max_digits=5, decimal_places=2)
    at = models.DateTimeField()
    details = models.JSONField()
    scan = models.BinaryField()
