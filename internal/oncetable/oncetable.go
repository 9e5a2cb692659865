// Package oncetable keeps the keys and results of qiao.Once in the table qiao_once.
//
// A transaction inserts a claim for its key before its work, and the result after it. A rollback deletes both. The
// primary key admits only one claim, so only one transaction runs. Both rows are inserts, because a second XA branch could
// not update the row of the first.
//
// # Format
//
// Replicas of different releases and languages share the table, so they must all follow this description. The primary key
// is (digest, part).
//
//	digest   The SHA-256 of the UTF-8 text "<bytes in name>:<name><key>", as 64 lower-case hex digits. For the name "order"
//	         and the key "7", that text is "5:order7". The short digest is the first 32 digits.
//	part     0 for the claim, and 1 for the result.
//	xid      The transaction that has inserted the row, or "short" in a forwarding row.
//	body     UTF-8 JSON. A result has at most 64 KiB, with times in RFC 3339. A claim is
//	         ["<name>","<key>","<fingerprint>","<optional>"], and the last two elements may be empty or missing. The
//	         fingerprint is the SHA-256 of the caller's, in lower-case hex. The last element lists the fields that a Go
//	         result omits if they are empty (exactjson.OptionalFields). Readers ignore further elements.
//	calls    1 at first. A reader of the claim increments it.
//	expires  Milliseconds since 1970, the same in a claim and its result. From then on, anybody may delete the row.
//
// # Rules
//
// Statements run outside of any global transaction and respect global locks, except for the inserts of claim and result.
//
//  1. Select the claim. If there is none, insert it, run the function, and insert the result. After a duplicate key or a lock
//     conflict, roll back and start again.
//  2. If the claim has expired, delete the rows of its digest whose expires has passed, and start again.
//  3. Under AT, the rows are visible before their transaction is decided. So unless the claim's xid is the caller's own,
//     look for that xid in undo_log. If it has a record, and the coordinator does not say that it commits, pause and start
//     again, or fail if the coordinator has lost it. Then increment calls where digest, part and xid match. If that meets a
//     lock or changes no row, pause and start again.
//  4. Select the result with the claim's xid. Under XA, it commits after the claim. So if there is none, pause and start
//     again, or fail if the coordinator has lost that xid.
//  5. If both the claim and the caller have a fingerprint, and they differ, refuse the call. Otherwise return the result.
//
// # Seata's coordinator
//
// Seata's lock_table holds primary keys of only 36 characters, so a client of Seata's coordinator stores its claim and
// result under the short digest. Before it inserts the claim, it commits a forwarding row: part 0 of the full digest, with
// the xid "short", and the body and expires of the claim. If a forwarding row exists, it increments calls, and raises expires
// to that of the claim. If a real claim is in that place, it starts again.
//
// Whoever selects a forwarding row that has not expired continues with the short digest, and renews the row in the same
// way before it inserts a claim. So the full digest decides in which place a key lives. A release that does not know
// forwarding rows takes one for a claim without a result, and does not run the key.
package oncetable

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/host"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/internal/sourceinfo"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	scripts "github.com/qiao-tx/qiao/script/client/once/db"
)

// Table is the table qiao_once of one database.
type Table struct {
	pool *ownsql.Pool
	// onSeata reports whether the coordinator is Seata's.
	onSeata func() bool
	// status asks the coordinator for the status of a transaction.
	status func(ctx context.Context, xid string) (protocol.GlobalStatus, error)
	// underXA is true if the data source's mode is XA.
	underXA bool

	mu sync.Mutex
	// queues has a queue for each digest that has an open Entry.
	queues map[string]*queue
}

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
		underXA, err := sourceinfo.IsXA(ctx, db)
		if err != nil {
			return nil, err
		}
		t := &Table{
			status:  h.Status,
			underXA: underXA,
			pool:    &ownsql.Pool{DB: db, Dialect: dialect},
			onSeata: h.RM.(interface{ OnSeata() bool }).OnSeata,
			queues:  map[string]*queue{},
		}
		return t, h.Clean(ctx, "the expired keys of qiao_once", time.Minute, t.deleteExpired)
	})
}

// ifDecided returns a context for a statement outside of any transaction. A write fails at once if it meets a global
// lock, because waiting inside the statement would occupy a connection.
func ifDecided(ctx context.Context) context.Context {
	ctx = sqlctx.WithGlobalLocks(sqlctx.Bookkeeping(xid.NewContext(ctx, "")), true /* respect */)
	return inflight.WithoutLockWait(ctx)
}

// isContention reports whether err only means that another caller has the row.
func isContention(err error) bool {
	return errors.Is(err, protocol.ErrLockConflict) || sqlerr.Deadlock(err) || sqlerr.LockTimeout(err)
}

func ignoreContention(err error) error {
	if isContention(err) {
		return nil
	}
	return err
}

// pageSize is the number of rows that deleteExpired finds at a time.
const pageSize = 200

// deleteExpired deletes all expired keys that are not locked. If it has skipped keys, it returns an error that names the
// holder of one.
func (t *Table) deleteExpired(ctx context.Context) error {
	const query = "SELECT expires, digest FROM qiao_once WHERE expires BETWEEN ? AND ? AND (expires > ? OR digest > ?) ORDER BY expires, digest LIMIT ?"
	ctx = ifDecided(ctx)
	now := time.Now().UnixMilli()
	var (
		lastExpires int64
		lastDigest  string
		locked      error
	)
	for {
		var digests []string
		err := t.pool.ForEachRow(ctx, query, []any{lastExpires, now, lastExpires, lastDigest, pageSize}, func(rows *sql.Rows) error {
			err := rows.Scan(&lastExpires, &lastDigest)
			digests = append(digests, lastDigest)
			return err
		})
		if err != nil {
			return err
		}
		if len(digests) == 0 {
			return locked
		}
		if err := t.deleteUnlocked(ctx, digests); isContention(err) {
			locked = fmt.Errorf("some are locked, and the others were deleted: %w", err)
		} else if err != nil {
			return err
		}
	}
}

// deleteUnlocked is like delete, but splits the list to get past locked keys. It returns the conflict if there was one.
func (t *Table) deleteUnlocked(ctx context.Context, digests []string) error {
	conflict := t.delete(ctx, digests)
	if !isContention(conflict) || len(digests) == 1 {
		return conflict
	}
	middle := len(digests) / 2
	for _, half := range [][]string{digests[:middle], digests[middle:]} {
		if err := ignoreContention(t.deleteUnlocked(ctx, half)); err != nil {
			return err
		}
	}
	return conflict
}

// delete deletes both rows of the given keys, unless a key has been taken again since it expired.
func (t *Table) delete(ctx context.Context, digests []string) error {
	list, args := ownsql.InList(digests)
	_, err := t.pool.ExecContext(ctx, "DELETE FROM qiao_once WHERE digest IN "+list+" AND expires <= ?", append(args, time.Now().UnixMilli())...)
	return err
}
