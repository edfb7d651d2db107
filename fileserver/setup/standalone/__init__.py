"""One server for development and CI, configured by environment variables: the image's command ``standalone``.

``environment`` validates the variables before anything is written, ``volume`` creates or recognizes the data, and
``provisioning`` applies the variables on every start, before the server accepts a connection.
"""
