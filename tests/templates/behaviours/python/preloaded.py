"""Runs during the build, so the adapter must notice what it takes from there."""

import os
import random

SETTING = os.environ.get("FROZEN_SETTING")
GENERATOR = random.Random()
BUILD_STATE = GENERATOR.getstate()
