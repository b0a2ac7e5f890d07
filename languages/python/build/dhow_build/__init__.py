"""The steps of build.py that provide a program's packages."""
