"""Measure a cluster: ``cases`` are the loads, ``load`` generates them, and ``results`` shows what came of them.

``measurements`` has everything else that can be measured. ``bin/bench`` is in :mod:`lab.cli`.
"""
