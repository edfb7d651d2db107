"""The encodings of records that both the line protocol and the store need: in dumps, imports and lists of rules.

They follow from the records' declarations (:mod:`fileserver.model.schema`). Those of releases up to 0.8.0 are frozen in
:mod:`fileserver.model.formats.released`. Most clients need none of them, so the protocol imports them on first use.
"""
