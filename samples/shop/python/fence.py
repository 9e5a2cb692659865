"""A fence and a signature check for Qiao's participants. Copy this file.

The table is in script/client/tcc/db. The SQL is SQLite's. For PostgreSQL write %s for ?.
For MySQL also write INSERT IGNORE without ON CONFLICT, and end the SELECT with FOR UPDATE.
"""

import hmac
import time
from collections.abc import Callable
from sqlite3 import Cursor

TRIED, CONFIRMED, CANCELLED, SUSPENDED = 1, 2, 3, 4
REPEATS = {"try": (TRIED, CONFIRMED), "confirm": (CONFIRMED,), "cancel": (CANCELLED, SUSPENDED)}


class RefusedError(Exception):
    """The call can never succeed: answer 409."""


def enter(cursor: Cursor, op: str, xid: str, branch: str, action: str) -> bool:
    """Record a call, and return whether to do its work, in the same local transaction."""
    repeats, key = REPEATS[op], (xid, int(branch))
    if op != "confirm":  # a cancel that comes first keeps a late try out
        cursor.execute(
            "INSERT INTO tcc_fence_log (xid, branch_id, action_name, status, gmt_create, gmt_modified)"
            " VALUES (?, ?, ?, ?, CURRENT_TIMESTAMP, CURRENT_TIMESTAMP) ON CONFLICT DO NOTHING",
            (*key, action, TRIED if op == "try" else SUSPENDED),
        )
        if cursor.rowcount == 1:
            return op == "try"
    if op != "try":
        cursor.execute(
            "UPDATE tcc_fence_log SET status = ?, gmt_modified = CURRENT_TIMESTAMP"
            " WHERE xid = ? AND branch_id = ? AND status = ?",
            (CONFIRMED if op == "confirm" else CANCELLED, *key, TRIED),
        )
        if cursor.rowcount == 1:
            return True
    cursor.execute("SELECT status FROM tcc_fence_log WHERE xid = ? AND branch_id = ?", key)
    row = cursor.fetchone()
    if row and row[0] in repeats:
        return False
    if not row or row[0] == TRIED:  # the coordinator calls again
        raise RuntimeError(f"branch {branch} has not been tried yet")
    raise RefusedError(f"cannot {op} branch {branch}: it has ended otherwise")


def is_signed(secret: str, header: Callable[[str], str | None], target: str, body: bytes) -> bool:
    """Return whether a call is the coordinator's. target is the path and query as they were enlisted."""
    fields = [header(f"Qiao-{name}") or "" for name in ("Timestamp", "Xid", "Branch", "Op", "Action")]
    text = "\n".join([*fields, target, ""]).encode() + body
    want = b"v1=" + hmac.new(secret.encode(), text, "sha256").hexdigest().encode()
    signatures = (header("Qiao-Signature") or "").encode().split()
    matches = secret != "" and any(hmac.compare_digest(want, given) for given in signatures)
    return matches and abs(time.time() - int(fields[0])) <= 300
