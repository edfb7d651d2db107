"""A word count service on FastAPI and Quintet; see README.md in this folder."""
