"""The handlers of the REST API, with a module for each group of routes."""
