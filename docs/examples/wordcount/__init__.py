"""A word count service on FastAPI and Quintet; see docs/examples/wordcount.md."""
