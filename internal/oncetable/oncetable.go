// Package oncetable keeps the keys and results of qiao.Once in the table qiao_once.
//
// A transaction inserts a claim for its key as its first branch, and the result as its last. A rollback deletes both. The
// primary key admits only one claim, so only one transaction runs. Both rows are inserts, because a second XA branch could
// not update the row of the first.
//
// Under AT, other callers can see the rows before their transaction is decided. So a reader first updates the claim in a
// way that respects global locks. That waits for the decision, and finds no row after a rollback.
package oncetable

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/host"
	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	scripts "github.com/qiao-tx/qiao/script/client/once/db"
)

// These are the values of the column part.
const (
	claimPart = iota
	resultPart
)

// Table is the table qiao_once of one database.
type Table struct{ pool *ownsql.Pool }

// tableOf is the key under which a Host shares the Table of a database.
type tableOf struct{ db *sql.DB }

// Open creates the table if it is missing, and deletes expired keys until h is closed.
func Open(ctx context.Context, h *host.Host, db *sql.DB) (*Table, error) {
	return host.Shared(h, tableOf{db}, func() (*Table, error) {
		dialect, err := h.Dialect(ctx, db)
		if err != nil {
			return nil, err
		}
		file := dialect.Name() + ".sql"
		script, err := scripts.Scripts.ReadFile(file)
		if err != nil {
			return nil, err
		}
		if err := h.CreateTables(ctx, db, string(script), "run Qiao's script/client/once/db/"+file); err != nil {
			return nil, err
		}
		t := &Table{&ownsql.Pool{DB: db, Dialect: dialect}}
		return t, h.Clean(ctx, "the expired keys of qiao_once", time.Minute, t.deleteExpired)
	})
}

// afterDecision returns a context for a statement outside of any transaction, whose writes wait for global locks.
func afterDecision(ctx context.Context) context.Context {
	return sqlctx.WithGlobalLocks(sqlctx.Bookkeeping(xid.NewContext(ctx, "")), true /* respect */)
}

// Entry is the place of one key in the table.
type Entry struct {
	table  *Table
	digest string
	// label holds the name and the key, for people who read the table.
	label []byte
}

// Entry returns the entry for a key of the named transaction. key must be valid UTF-8.
func (t *Table) Entry(name, key string) Entry {
	label, _ := json.Marshal([]string{name, key}) // Strings always encode.
	return Entry{t, fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%d:%s%s", len(name), name, key))), label}
}

// State says whether a transaction has taken a key.
type State uint8

// The states of a key.
const (
	// Free means that no claim was found.
	Free State = iota
	// Taken means that a claim was found. Without a result, its outcome is still open, and the caller should read again.
	Taken
)

// Read returns the result if the key's transaction has committed, or is the transaction of ctx. It may wait for a decision.
func (e Entry) Read(ctx context.Context) (result []byte, _ State, err error) {
	current := xid.Active(ctx)
	ctx = afterDecision(ctx)
	var owner string
	var expires int64
	err = e.table.pool.ScanRow(ctx, "SELECT xid, expires FROM qiao_once WHERE digest = ? AND part = ?", []any{e.digest, claimPart}, &owner, &expires)
	if errors.Is(err, sql.ErrNoRows) {
		return nil, Free, nil
	}
	if err != nil {
		return nil, Taken, err
	}
	if expires <= time.Now().UnixMilli() {
		return nil, Taken, ignoreContention(e.table.delete(ctx, []string{e.digest}))
	}
	if owner != current {
		// The update waits for the owner's global lock. If the claim is still there then, the owner has committed.
		const update = "UPDATE qiao_once SET calls = calls + 1 WHERE digest = ? AND part = ? AND xid = ?"
		if found, err := e.table.pool.Update(ctx, update, e.digest, claimPart, owner); err != nil || found == 0 {
			return nil, Taken, ignoreContention(err)
		}
	}
	err = e.table.pool.ScanRow(ctx, "SELECT body FROM qiao_once WHERE digest = ? AND part = ? AND xid = ?", []any{e.digest, resultPart, owner}, &result)
	if errors.Is(err, sql.ErrNoRows) { // Under XA, the branch with the result commits after the claim.
		return nil, Taken, nil
	}
	return result, Taken, err
}

// ignoreContention returns nil if err only means that another caller has the row.
func ignoreContention(err error) error {
	if errors.Is(err, protocol.ErrLockConflict) || sqlerr.Deadlock(err) || sqlerr.LockTimeout(err) {
		return nil
	}
	return err
}

// Take inserts the claim in the transaction of ctx. It returns false if another caller was faster.
func (e Entry) Take(ctx context.Context, expires time.Time) (bool, error) {
	err := e.insert(ctx, claimPart, expires, e.label)
	if err == nil {
		return true, nil
	}
	if sqlerr.Duplicate(err) || ignoreContention(err) == nil {
		return false, nil
	}
	return false, fmt.Errorf("take the key %s: %w", e.label, err)
}

// Store inserts the result in the transaction of ctx, which has taken the key.
func (e Entry) Store(ctx context.Context, expires time.Time, result []byte) error {
	if err := e.insert(ctx, resultPart, expires, result); err != nil {
		return fmt.Errorf("store the result of the key %s: %w", e.label, err)
	}
	return nil
}

func (e Entry) insert(ctx context.Context, part int, expires time.Time, body []byte) error {
	_, err := e.table.pool.ExecContext(sqlctx.Bookkeeping(ctx), "INSERT INTO qiao_once (digest, part, xid, body, calls, expires) VALUES (?, ?, ?, ?, ?, ?)",
		e.digest, part, xid.Active(ctx), body, 1, expires.UnixMilli())
	return err
}

// pageSize is the number of rows that deleteExpired finds at a time.
const pageSize = 200

// deleteExpired deletes all expired keys.
func (t *Table) deleteExpired(ctx context.Context) error {
	ctx = afterDecision(ctx)
	for {
		var digests []string
		err := t.pool.ForEachRow(ctx, "SELECT digest FROM qiao_once WHERE expires <= ? ORDER BY expires LIMIT ?", []any{time.Now().UnixMilli(), pageSize},
			func(rows *sql.Rows) error {
				digests = append(digests, "")
				return rows.Scan(&digests[len(digests)-1])
			})
		if err != nil || len(digests) == 0 {
			return err
		}
		if err := t.delete(ctx, digests); err != nil {
			return ignoreContention(err)
		}
	}
}

// delete deletes both rows of the given keys, unless a key has been taken again since it expired.
func (t *Table) delete(ctx context.Context, digests []string) error {
	list, args := ownsql.InList(digests)
	_, err := t.pool.ExecContext(ctx, "DELETE FROM qiao_once WHERE digest IN "+list+" AND expires <= ?", append(args, time.Now().UnixMilli())...)
	return err
}
