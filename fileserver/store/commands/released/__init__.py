"""What commands did in earlier cluster versions. Skip this package unless you are debugging the replay of an old log.

Each module here overrides its namesake in the parent package, which describes only today's behaviour. The executor
chooses between the two once for each proposal. Old logs must replay identically, so no result here may ever change.
"""
