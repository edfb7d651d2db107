"""Everything that can go wrong with a request.

The type of an error tells a program what to do. Its `Reason` tells the cases apart and has the explanation for people.
"""

from __future__ import annotations

from enum import Enum, unique
from typing import Final, TypeAlias

import attrs

from fileserver.model.files import ATTRIBUTES_BYTES_MAX
from fileserver.model.values import value

_UPLOADS_COUNT: Final = "unfinished S3 uploads count too, so first abort any that were abandoned"
_PROTECTED: Final = "version {} of {} is protected by a locked rule, a retention or a legal hold"
_UNLOCK: Final = (
    "As a last resort, the operator can run quintet-fs keep PREFIX --unlock, which lifts all protection under the "
    "prefix, so that versions past a rule's limit are removed for good"
)
PROTECTED_BY_HOLD: Final = (
    f"{_PROTECTED}: an admin of the bucket can release that hold through S3, as with "
    "aws s3api put-object-legal-hold --bucket BUCKET --key KEY --version-id ID --legal-hold Status=OFF; "
    f"any other protection has to run out. {_UNLOCK}"
)
"""The template for `Reason.PROTECTED` if the version has a legal hold."""


@unique
class Reason(Enum):
    """Why a request failed. Each value is a template for the error's details.

    A name is the reason's `code`, so it never changes. Before you reword a value, see docs/development/releases.md.
    """

    OTHER = "{}"
    """Any other reason. For a client, also an error whose code is missing or unknown."""

    # The request can't be parsed or queued
    BAD_SYNTAX = "the request is malformed"
    INCOMPLETE_REQUEST = "the request is incomplete"
    MISPLACED_REQUEST = "the request isn't possible at this point"
    UNKNOWN_REQUEST = "unknown command; {}"
    NOT_A_CHANGE = "not a change: after once <client> <number> comes one of {}"
    CONTENT_TOO_LARGE = "content is larger than {} bytes"
    TRANSACTION_TOO_LARGE = "the contents of a transaction have at most {} bytes"
    TRANSACTION_TOO_LONG = "the transaction has too many requests or attributes"
    UNSUPPORTED_KEY = "Idempotency-Key can't be honoured: {}"

    # The store has refused a proposal
    TOO_LARGE = "the file would become larger than the limit"
    OVER_QUOTA = f"the quota for such files is used up; delete some, or ask an admin for more; {_UPLOADS_COUNT}"
    OVER_QUOTA_KEPT = (
        f"the quota for such files is used up, and their kept versions count towards it; {_UPLOADS_COUNT}. "
        "An admin can raise the quota, or remove versions that aren't protected"
    )
    TOO_MANY_FILES = "more than {} files would be renamed or deleted at once: do it in parts, with longer prefixes"
    TOO_MANY_PREFIXES = "a transaction can rename or delete at most {} prefixes"
    TOO_MUCH_WORK = "this would hold up the servers for too long: do it in parts"
    TOO_MANY_PIECES = "the file would consist of more than {} pieces: copy longer ranges, or upload the bytes"
    EMPTY_PREFIX = "the prefix is empty, which would affect all files: name a folder"
    PATH_TOO_LONG = "a new path would be longer than {} bytes: choose a shorter prefix"
    FILE_ONTO_FOLDER = "the prefix is a file's whole name, and the target is a folder: give the file its full new name"
    NO_UPLOAD = "there is no such upload: it may have been completed or aborted, or have expired"
    UPLOAD_EXISTS = "this file has an upload with this id: choose another one"
    TOO_MANY_UPLOADS = "a transaction can begin or complete only one upload"
    BAD_PART = "a part has a number from 1 to {}, and at most {} bytes of attributes"
    BAD_PART_LIST = "list the numbers of one or more parts in ascending order, separated by spaces"
    PART_CHANGED = "a part is missing, or is newer than that revision: list the parts again"
    NOT_A_NUMBER = "the file doesn't contain a number"
    NOT_A_COUNTER = "the file doesn't contain a signed 64-bit decimal integer: write one, such as 0, or delete the file"
    COUNTER_OVERFLOW = "the sum doesn't fit into a signed 64-bit integer: add less, or reset the counter with write"
    NUMBER_PASSED = (
        "this client has made its change number {}, so the earlier attempt may have been applied already; "
        "numbers must increase"
    )
    CLIENT_UNKNOWN = "the cluster doesn't remember this client; go on under a new name, from number 1"
    STAGING_LOST = "part of the content was lost; send it again"
    CONTENT_DAMAGED = "the content is damaged on this server's disk, and no other server has sent it; see its log"
    CONTENT_GONE = "this server fell behind, and the file has changed since"
    IMPORTING = "a backup is being restored; if that was interrupted, restore it again"
    BAD_RULE = "a limit or the state of this rule is out of range, or its prefix contains white space"
    TOO_MANY_RULES = "a cluster can have {} rules of this kind: use shorter prefixes, which cover more files"
    SETTINGS_FULL = "the {} take so much space that only an admin of all files can set more: remove some"
    BAD_LIFECYCLE = "these aren't valid lifecycle rules, or the prefix isn't that of a bucket"
    BAD_DOMAIN = "this isn't a valid domain: set it with quintet-fs domain"
    TOO_MANY_DOMAINS = "the limit of {} public names is reached: remove one with quintet-fs domain NAME --off"
    BAD_BUCKET_SETTINGS = "these aren't valid settings, or they are too large, or the prefix isn't that of their bucket"
    TOO_MANY_BUCKET_SETTINGS = "the settings of all buckets can have {} bytes together: remove those of unused buckets"
    BAD_TAGS = "tags must be UTF-8, and can have {} bytes together with the file's other attributes"
    TOO_MANY_ATTRIBUTES = f"the file's attributes would have more than {ATTRIBUTES_BYTES_MAX} bytes: remove some"
    LEASE_LOST = "the lease has ended, and its locks with it: begin a new one"
    LOCKED = "another lease has locked this part of the file"
    IN_USE = "{} is locked by {}: stop the program that uses the file, and try again"
    BAD_LEASE = "a lease is a word of up to 64 ASCII characters, and lasts at most {} seconds"
    BAD_SPANS = "list at most {} ranges that aren't empty, such as s0-10,x20-21"
    REVERT_OF_LOCK = "a revert neither replaces a held lock nor brings back a released one"
    TOO_MANY_LOCKS = "this user or the cluster has too many leases or locks: release some"
    BAD_VERSION = "this isn't a kept version as a backup has it"
    IS_CURRENT = "this is the current version, which can't be purged: replace or delete the file first"
    TOO_MANY_CHANGED = "more than {} files have changed since then: revert in parts, as quintet-fs revert -r does"
    SKIPPED_VERSION = (
        "there never was a version {}, since a restore skipped it; write a date with dashes, or @ before a Unix time"
    )
    FUTURE_VERSION = "there is no such version yet; the last one is {}"
    UNDO_NEEDS_COPY = (
        "an interruption could lose the earlier content of {}, which this undo pushes out of the history, "
        "so run it on the command line, where quintet-fs undo saves a copy first"
    )
    UNDO_TOO_LARGE = (
        "nothing was changed, because an undo takes at most 500 files and 16 MiB from the history, or one larger file; "
        "the history still has the others, such as {}, so repeat quintet-fs undo with --skip-unknown until it is done"
    )
    BAD_KEY = "a key has 16 to 128 printable ASCII characters, and the user anyone can't have one"
    BAD_USER = "these aren't the settings of a user, or the name is reserved"
    DECEPTIVE_NAME = "the name could be taken for another: leave out invisible characters, and use one alphabet"
    USER_EXISTS = "there is a user with this name"
    NO_USER = "there is no user with this name"
    NO_ADMIN = "nobody would have admin permission for all files; give it to a user first"
    ANYONE_CANNOT_EXPIRE = "the user anyone can't expire: remove it when its permissions should end"
    EXPIRY_BEYOND_OWN = (
        "this expiry is later than your own: choose an earlier one, or ask another admin or the operator"
    )
    LAST_PERMISSION = "without any permission, this user would no longer be yours to manage: remove the user instead"
    TOO_MANY_PERMISSIONS = "a user's permissions can have at most {} bytes: replace several by a shorter prefix"
    TOO_MANY_REPLACEMENTS = "you can replace your own secrets only {} times a day: wait, or ask an admin"

    # Locked retention
    PROTECTED = f"{_PROTECTED}: wait until that ends. {_UNLOCK}"
    BAD_STANDBY = "the address, the id, the prefix or the progress of this standby is invalid"
    TOO_MANY_STANDBYS = "the limit of {} standbys is reached: retire unused ones with quintet-fs members remove"
    BAD_WEBHOOK = "the key, the prefix or the position of this webhook is invalid"
    TOO_MANY_WEBHOOKS = "the limit of {} webhooks is reached: remove unused ones with quintet-fs notify --off"
    TOO_MANY_COPIES = (
        "too many different prefixes have been copied to this cluster: copy a folder that contains several of them, "
        "or delete the files of one that is no longer needed"
    )
    RULE_LOCKED = (
        "the rule for {} is locked, so it can only be lengthened, and no rule within it can keep less: "
        "the operator can lift that with quintet-fs keep --unlock"
    )
    LOCK_NEEDS_RULE = (
        "Object Lock and locked rules need every version to be kept, "
        "so the rule for {} must be enabled, without a limit of versions"
    )
    LOCK_NEEDS_DAYS = "a locked rule needs a period: say for how many days it protects each version"
    RETENTION_LOCKED = "a retention can only be extended in the same mode, unless an admin bypasses governance mode"
    NO_OBJECT_LOCK = "the file's bucket doesn't have Object Lock: enable that first"
    BAD_RETENTION = "a retention needs both a mode and a period, and a default can last up to 100 years"
    NOTHING_TO_PROTECT = "protect needs a transaction that also writes the file, which can't be a lock"
    OPERATOR_ONLY = "only the operator can lift protection: run quintet-fs --user operator on a server's machine"
    BACKUP_TOO_OLD = "this program's backups would lack some of the cluster's data: use release {} or later"

    # A link can't be made
    LINK_EXPIRY = "a link lasts from 1 second to 7 days, which is the limit of S3's signatures"
    BAD_ENDPOINT = "the endpoint must be a URL without a path, such as https://s3.example.com"
    NO_KEY = "{} has no key for S3, with which links are signed: an admin can make one with quintet-fs users key {}"
    LINK_NEEDS_CERTIFICATE = (
        "the S3 port requires client certificates, so a link wouldn't work without one: "
        'set "client_cert" to "optional" for that port, or name the endpoint of a proxy'
    )
    OPERATOR_HAS_NO_KEY = "the operator has no key for S3, with which links are signed: sign in as a user"

    # Permissions
    NO_PERMISSION = "this needs a permission: sign in, or ask an admin for it"
    WRONG_TOKEN = "there is no such user, or the token is wrong"
    USER_EXPIRED = (
        "this user has expired: an admin or the operator can set a later date with quintet-fs users change --expires"
    )
    MEMBERS_RESTRICTED = (
        "the members are restricted to the operator: run quintet-fs members on a server's machine, as root"
    )
    SIGN_IN_FIRST = "sign in first: auth <user> <token>"
    NO_USERS = (
        "this cluster has no users, so it serves only its own machines, and no proxy: "
        "add users there with quintet-fs users add, or start the server with --open"
    )

    # Limits
    RATE_LIMIT = "{} may send {} requests per second to each server"
    COUNTER_ON_DISK = "the file was just truncated, and its content is still being loaded from disk"
    OVERLOADED = "too many changes wait for the cluster already"
    MEMORY_FULL = "this server's memory is nearly full: delete files, or give it more"
    MEMORY_FULL_ELSEWHERE = "the memory of another server is nearly full: delete files, or give it more (see status)"
    KEPT_MEMORY_FULL = (
        "too little memory to keep more deleted files under their retention rule: undo the deletes so far, or remove "
        "their versions for good with quintet-fs purge, or give the servers more memory"
    )
    DISK_FULL = "no room on the disk of the leader, or on a majority's"
    DISK_EXHAUSTED = "no room on the disk of the leader, or on a majority's, not even for deletes: make room there"
    ALLOWANCE_USED_UP = (
        "too little disk space for the kept versions or idempotency keys of this change: free disk space, or else "
        "delete fewer files under a retention rule at once, and remove their versions for good with quintet-fs purge"
    )
    STAGING_MEMORY_FULL = "other transactions and large files use all memory for uploads"
    LISTING_MEMORY_FULL = "this server has too little memory for so long a listing now: get it in pages, or try later"
    LISTING_TOO_LARGE = "the listing is larger than {} bytes; get it in parts with {}"
    TOO_MANY_KEYS = "the idempotency keys of the last hour fill their share of memory: slow down, or add memory"
    TOO_MANY_DUMPS = "{} other clients are reading dumps from this server"
    DUMP_TOO_SLOW = "the files change faster than the client reads them"
    TOO_MANY_CONNECTIONS = "too many connections"
    TOO_MANY_FROM_ADDRESS = "too many connections from your address"

    # The cluster can't answer
    NO_LEADER = "no leader is known"
    NO_LEADER_REFUSED = "no leader is known: {}"
    NO_LEADER_NO_DATA = (
        'no leader is known: this server has no data, and waits for its cluster because "new_cluster" is false'
    )
    NO_LEADER_FORGETFUL = (
        "no leader is known: {} began without data and can't help to elect one yet, so start the others"
    )
    NO_LEADER_AWAITED = (
        "no leader is known: a cluster that is new, or has lost most of its disks, needs all its servers: "
        "start or reconnect {}"
    )
    NO_MAJORITY = "the leader can't reach a majority in time"
    CATCHING_UP = "this server is still catching up with the log"
    CATCHING_UP_FOR = "this server is still catching up with the log, for about {} s more: ask another one"
    FETCHING = "this server is still catching up with the log: it has {} of {} MiB of content"
    LEFT_BEHIND = "this server's disk is full, and the others have gone on without it: ask one of them"
    SUSPENDED = "this server was suspended, and the request may be old: send it again"
    EARLIER_TIMEOUT = "an earlier request on this connection was not answered in time"
    STOPPING = "the server is stopping; try another one"
    UNAVAILABLE = "the cluster can't serve this request at the moment"
    BUG = "this is a bug in the server, which has logged it in server.log"

    # The request isn't possible here
    NEEDS_UPGRADE = "this needs cluster version {}, and the cluster uses {}: start {} with release {} or later"
    UPGRADING = "this needs cluster version {}, and the cluster uses {}: try again"
    UNRELEASED = (
        "this needs cluster version {}, which isn't released yet, and the cluster uses {}: to try it with data that "
        "you can afford to lose, start {} from this build with QUINTET_UNRELEASED=1"
    )
    NO_HISTORY = "this cluster keeps no history (history_bytes is 0), so it can't be watched"
    MAY_NOT_STOP = (
        'this server can\'t be stopped by clients: set "allow_stop": true in its configuration, or send it SIGTERM'
    )
    ALONE_NO_MEMBERS = "this server runs with --alone and can't have other members"
    ALONE_NO_LEADER = "this server runs with --alone: there is no other that could lead"
    ALONE_NO_COMPARISON = "this server runs with --alone: there is no other to compare it with"
    NO_AUTHORITY = "only clusters that were made by init have join tokens; add servers to this one with members add"
    BAD_MEMBERS = "the members can't be read: {}"
    MEMBERS_REFUSED = "the members can't be changed in this way"
    MEMBERS_CHANGING = "the members are being changed"
    LEADER_REFUSED = "that server can't take over as the leader"
    BAD_JOIN_TOKEN = "the join token isn't valid"
    JOIN_REFUSED = "the server can't join the cluster"
    JOINING = "the leader hasn't added this server yet"
    NO_CHECKPOINT = "this server has no digest of that checkpoint: run quintet-fs verify again"
    DIGEST_UNCONFIRMED = "no majority of the servers has reported that digest: run quintet-fs verify again"

    @property
    def code(self) -> str:
        """What programs recognize the reason by, such as ``over_quota``."""
        return self.name.lower()

    def text(self, *details: int | str) -> str:
        """Return the explanation with these details."""
        template: str = self.value
        return template.format(*details)


@value
class NotFound:
    """The file or version doesn't exist."""


@value
class WrongVersion:
    """The file doesn't have the required version."""

    current: int


@value
class Gone:
    """The requested version, or the state at that version, is no longer known."""

    oldest: int


@value
class Redirect:
    """Another server executes such requests."""

    address: str


@value
class WatchTooSlow:
    """A watch has fallen too far behind. It can continue on any server."""

    last_sent: int


@value
class Explained:
    """The base of errors that come with an explanation."""

    reason: Reason
    details: tuple[int | str, ...] = ()
    text: str = attrs.field(default="", kw_only=True, eq=False)
    """Replaces the reason's explanation. A client gets the server's words here, and no details."""

    @property
    def message(self) -> str:
        """The explanation, in one line."""
        return self.text or self.reason.text(*self.details)


@value
class Invalid(Explained):
    """The request is malformed or over a limit. Nothing was changed."""


@value
class Denied(Explained):
    """The client lacks a permission. Nothing was changed."""


@value
class Busy(Explained):
    """The request may succeed later. Nothing was changed."""

    retry_seconds: int = 1


@value
class Failure(Explained):
    """The base of errors that are the cluster's fault."""

    waited_seconds: float = 0.0
    """How long the request waited, if it timed out."""

    @property
    def message(self) -> str:
        """The explanation, in one line."""
        waited = f" (waited {self.waited_seconds:g} s)" if self.waited_seconds else ""
        return (self.text or self.reason.text(*self.details)) + waited


@value
class NotApplied(Failure):
    """The request wasn't executed and never will be."""


@value
class OutcomeUnknown(Failure):
    """The request may have been executed, or may be executed later."""


Error: TypeAlias = (
    NotFound | WrongVersion | Gone | Redirect | WatchTooSlow | Invalid | Denied | Busy | NotApplied | OutcomeUnknown
)

NOT_FOUND: Final = NotFound()
DENIED: Final = Denied(Reason.NO_PERMISSION)
TOO_LARGE: Final = Invalid(Reason.TOO_LARGE)
OVER_QUOTA: Final = Invalid(Reason.OVER_QUOTA)
OVER_QUOTA_KEPT: Final = Invalid(Reason.OVER_QUOTA_KEPT)
NO_UPLOAD: Final = Invalid(Reason.NO_UPLOAD)
LEASE_LOST: Final = Invalid(Reason.LEASE_LOST)
LOCKED: Final = Invalid(Reason.LOCKED)
STAGING_LOST: Final = NotApplied(Reason.STAGING_LOST)
MEMORY_SHORTAGES: Final = (Reason.MEMORY_FULL, Reason.MEMORY_FULL_ELSEWHERE)
SHORTAGES: Final = (*MEMORY_SHORTAGES, Reason.KEPT_MEMORY_FULL, Reason.DISK_FULL, Reason.ALLOWANCE_USED_UP)
"""The reasons for which a cluster refuses to grow, but still accepts deletes."""
OVERLOADED: Final = Busy(Reason.OVERLOADED)
IMPORTING: Final = Busy(Reason.IMPORTING, retry_seconds=5)


def invalid(explanation: str, reason: Reason = Reason.OTHER) -> Invalid:
    """Return the error for a request that a parser or the Raft node has rejected."""
    return Invalid(reason, (explanation,)) if reason is Reason.OTHER else Invalid(reason, text=explanation)
