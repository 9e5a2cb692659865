package exec

import (
	"cmp"
	"context"
	"database/sql"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
)

// isSnapshotLevel reports whether all statements at a level of PostgreSQL see the snapshot of the first.
func isSnapshotLevel(level string) bool { return level != "" && !strings.HasPrefix(level, "read ") }

// usesSnapshot reports whether the transaction's writes and locking reads may miss what others have committed since it began.
func (t *Tx) usesSnapshot(ctx context.Context) bool {
	d, ok := t.conn.dialect.(dialect.ImageReturner)
	if ok && t.level == "" && t.rollbackOnly == nil {
		t.level, _ = d.Isolation(ctx, &t.conn.session)
	}
	return ok && (t.level == "" || isSnapshotLevel(t.level))
}

// locksGaps reports whether InnoDB keeps the locks on rows that a statement has missed, and on the gaps where they would
// be. It caches the session's default, so no proof of an image may rest on it.
func (t *Tx) locksGaps(ctx context.Context) bool {
	const withGaps = "REPEATABLE READ"
	c := t.conn
	if !c.caps.ScanLocks {
		return false
	}
	byDefault := t.options.Isolation == sql.LevelDefault
	if byDefault && c.state.defaultLevel != "" {
		return c.state.defaultLevel == withGaps
	}
	level, err := c.dialect.PhantomLevel(ctx, &c.session, t.options.Isolation)
	if byDefault && err == nil {
		c.state.defaultLevel = cmp.Or(level, withGaps)
	}
	return level == ""
}
