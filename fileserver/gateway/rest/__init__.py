"""What each path does. :func:`fileserver.gateway.rest.app.make_app` lists the paths, and ``openapi`` describes them."""
