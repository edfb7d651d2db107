"""This folder is a package so that the servers in its ``conftest.py`` stop after its last test."""
