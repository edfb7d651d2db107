"""Reads what earlier releases have written."""
