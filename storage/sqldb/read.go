package sqldb

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/storage"
)

// querier is a *sql.DB or a *sql.Tx.
type querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// maxList bounds the lists of one statement.
const maxList = 1000

// rowQuery is a query with a callback for its rows.
type rowQuery struct {
	st  *statement
	row func(*sql.Rows) error
}

// chunkedQueries builds a query for each chunk of values.
func chunkedQueries[T any](values []T, build func(part []T) *statement, row func(*sql.Rows) error) (all []rowQuery) {
	for len(values) > 0 {
		n, size := 0, int64(0)
		for n < len(values) && n < maxList && size < maxScript {
			size += valueBytes(values[n])
			n++
		}
		all = append(all, rowQuery{build(values[:n]), row})
		values = values[n:]
	}
	return all
}

// runQueries runs queries in order, in as few round trips as the database allows.
func (d *dialect) runQueries(ctx context.Context, q querier, all ...rowQuery) error {
	for len(all) > 0 {
		n := 1
		for size := all[0].st.text.Len(); d.scripts && n < len(all) && size < maxScript; n++ {
			size += all[n].st.text.Len()
		}
		if err := runInOneTrip(ctx, q, all[:n]); err != nil {
			return err
		}
		all = all[n:]
	}
	return nil
}

// runInOneTrip sends several queries in one round trip.
func runInOneTrip(ctx context.Context, q querier, all []rowQuery) error {
	var text strings.Builder
	for i, one := range all {
		if i > 0 {
			text.WriteByte(';')
		}
		text.WriteString(one.st.text.String())
	}
	rows, err := q.QueryContext(ctx, text.String())
	if err != nil {
		return err
	}
	defer rows.Close()
	for i, one := range all {
		if i > 0 && !rows.NextResultSet() {
			return cmp.Or(rows.Err(), fmt.Errorf("%d of %d queries were answered", i, len(all)))
		}
		for rows.Next() {
			if err := one.row(rows); err != nil {
				return err
			}
		}
		if err := rows.Err(); err != nil {
			return err
		}
	}
	return nil
}

// valueBytes is about how long a value gets in a statement.
func valueBytes(value any) int64 {
	switch v := value.(type) {
	case string:
		return literalBytes(v)
	case storage.RowKey:
		return literalBytes(string(v))
	}
	return 20
}

// query runs a statement and hands out its rows.
func query(ctx context.Context, q querier, s *statement, row func(*sql.Rows) error) error {
	return runInOneTrip(ctx, q, []rowQuery{{s, row}})
}

// read fills in what the group is decided by. The rows of its transactions stay
// locked until tx ends. Of those that m remembers only the revisions are read.
func (g *group) read(ctx context.Context, tx querier, s *Store) error {
	d := s.dialect
	g.before, g.tombstones, g.holders = make(map[string]*record), make(map[int64]tombstone), make(map[storage.RowKey]holder)
	others := g.xids()
	var known map[string]*record
	var begun []int64
	if !g.uncached {
		known, others = s.cache.lookup(others)
		begun, others = g.beginnings(others)
	}
	foreign := false
	err := d.runQueries(ctx, tx, slices.Concat([]rowQuery{s.node.java.traces(&g.micros)},
		g.lockAll(d, known, others, &foreign), d.full(others, g.before), askTombstones(d, begun, g.tombstones),
		askHolders(d, g.rows(), g.holders), g.askIdempotencyKeys(d))...)
	if err != nil {
		return fmt.Errorf("read the transactions: %w", err)
	}
	if foreign {
		s.node.java.wrote(g.micros / 1000)
	}
	if s.cache.foreign() {
		for x := range known {
			delete(g.before, x)
		}
	}
	return g.readRest(ctx, tx, s, known, others)
}

// beginnings takes out the transactions that the group begins, and returns their ids.
// Should one be there already, its key is in the way of the first INSERT.
func (g *group) beginnings(xids []string) (begun []int64, others []string) {
	begins := make(map[string]int64)
	for _, b := range g.batches {
		if b.Revision == 0 && b.Resume == 0 && b.Global != nil && len(b.Add) == 0 {
			begins[b.XID] = b.Global.ID
		}
	}
	for _, x := range xids {
		if id, begins := begins[x]; begins {
			begun = append(begun, id)
		} else {
			others = append(others, x)
		}
	}
	return begun, others
}

// readRest reads what the first queries could not know of: transactions that are not as they were remembered, and what
// another program has made of some.
func (g *group) readRest(ctx context.Context, tx querier, s *Store, known map[string]*record, others []string) error {
	d := s.dialect
	var changed []string
	for x := range known {
		if g.before[x] == nil {
			changed = append(changed, x)
		}
	}
	if len(changed) > 0 {
		slices.Sort(changed)
		clear(g.holders) // as they are after the wait for the transactions' rows
		if err := d.runQueries(ctx, tx, slices.Concat(d.full(changed, g.before), askHolders(d, g.rows(), g.holders))...); err != nil {
			return fmt.Errorf("read the transactions that others changed: %w", err)
		}
	}
	read := make(map[string]*record)
	var missing []string
	for _, x := range slices.Concat(changed, others) {
		if r := g.before[x]; r != nil {
			read[x] = r
		} else {
			missing = append(missing, x)
		}
	}
	sortBranches(read)
	if err := readBareLocks(ctx, tx, d, read); err != nil {
		return err
	}
	for _, r := range read {
		if r.damage != nil {
			_ = s.damages.Found(r.XID, r.damage) // decide answers with it
			continue
		}
		r.adoptForeignWrite()
	}
	if err := d.runQueries(ctx, tx, askTombstones(d, idsOf(missing), g.tombstones)...); err != nil {
		return fmt.Errorf("read the tombstones: %w", err)
	}
	return nil
}

// idsOf lists the ids in XIDs.
func idsOf(xids []string) (ids []int64) {
	for _, x := range xids {
		if _, id, err := xid.Parse(x); err == nil {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// lockAll locks transactions, and takes those that are remembered and still have the same
// revision with the same content: a replica that takes over may lack the last one, and another node
// has written one with its number since. Who reads or writes a transaction locks its row in qiao_global first, and those
// of all its transactions in one order: nodes wait for each other here, and in no circle.
//
// A Java coordinator counts no revision, and may have its rows of distributed_lock elsewhere,
// or none. foreign tells that Seata's tables have something else of a transaction than its
// revision says. Branches are counted only where recounts asks for it.
func (g *group) lockAll(d *dialect, known map[string]*record, others []string, foreign *bool) []rowQuery {
	ids := make(map[int64]*record, len(known)+len(others))
	for _, id := range idsOf(others) {
		ids[id] = nil
	}
	for _, r := range known {
		ids[r.Global.ID] = r
	}
	decided := "0"
	for _, b := range g.batches {
		if r := known[b.XID]; r != nil && recounts(r, b) {
			decided += "," + strconv.FormatInt(r.Global.ID, 10)
		}
	}
	return chunkedQueries(slices.Sorted(maps.Keys(ids)), func(part []int64) *statement {
		return in(d.statement(fmt.Sprintf(d.revisions, decided)), part).add(" ORDER BY q.transaction_id FOR UPDATE").add(d.ofRevisions)
	}, func(rows *sql.Rows) error {
		var id, revision, left, status, branches int64 // what somebody wrote there may be nonsense
		err := rows.Scan(&id, &revision, &left, &status, &branches)
		if r := ids[id]; r != nil && int64(r.Revision) == revision && r.left == left {
			g.before[r.XID] = r
			*foreign = *foreign || status != int64(r.Global.Status) || branches >= 0 && branches != int64(len(r.Branches))
		}
		return err
	})
}

// use is the hint that a table is to be read by an index. Without it the database may
// read the whole table when it has just been small, and wait for rows that others have locked.
func (d *dialect) use(index string) string {
	if !d.hints || index == "" {
		return ""
	}
	return " FORCE INDEX (" + index + ")"
}

// full asks for all of transactions that are locked. A Java coordinator knows the lock of
// the row in global_table alone.
func (d *dialect) full(xids []string, records map[string]*record) (all []rowQuery) {
	forUpdate := " FOR UPDATE"
	if !d.lockingJoin {
		forUpdate = ""
		all = chunkedQueries(xids, func(part []string) *statement {
			return in(d.statement("SELECT xid FROM global_table WHERE xid IN "), part).add(" ORDER BY xid FOR UPDATE")
		}, func(*sql.Rows) error { return nil })
	}
	return append(all, chunkedQueries(xids, func(part []string) *statement {
		return in(d.statement(d.selectRecords("WHERE g.xid IN ")), part).add(forUpdate)
	}, into(records))...)
}

// readTombstones reads how transactions ended that are not there any more.
func readTombstones(ctx context.Context, q querier, d *dialect, ids []int64) (map[int64]tombstone, error) {
	tombstones := make(map[int64]tombstone)
	err := d.runQueries(ctx, q, askTombstones(d, ids, tombstones)...)
	return tombstones, wrap("read the tombstones", err)
}

func askTombstones(d *dialect, ids []int64, tombstones map[int64]tombstone) []rowQuery {
	return chunkedQueries(ids, func(part []int64) *statement {
		s := in(d.statement("SELECT transaction_id, xid, outcome, expires_at FROM qiao_tombstone WHERE transaction_id IN "), part)
		// What another program has finished and removed, and nobody has ended yet.
		s.add(" UNION ALL SELECT transaction_id, xid, outcome, 0 FROM qiao_global WHERE outcome<>0 AND transaction_id IN ")
		return in(s, part)
	}, func(rows *sql.Rows) error {
		var id, outcome int64
		var g tombstone
		if err := rows.Scan(&id, &g.xid, &outcome, &g.ExpiresAt); err != nil {
			return err
		}
		g.Outcome = statusOf(outcome)
		tombstones[id] = g
		return nil
	})
}

// readHolders reads who holds rows.
func readHolders(ctx context.Context, q querier, d *dialect, wanted []storage.RowKey) (map[storage.RowKey]holder, error) {
	holders := make(map[storage.RowKey]holder)
	err := d.runQueries(ctx, q, askHolders(d, wanted, holders)...)
	return holders, wrap("read the row locks", err)
}

func askHolders(d *dialect, wanted []storage.RowKey, holders map[storage.RowKey]holder) []rowQuery {
	return chunkedQueries(wanted, func(part []storage.RowKey) *statement {
		return in(d.statement(fmt.Sprintf(selectLocks, d.use("PRIMARY"))+" WHERE l.row_key IN "), part)
	}, func(rows *sql.Rows) error {
		row, h, err := scanLock(rows)
		holders[row] = h
		return err
	})
}

const selectLocks = `SELECT l.row_key, COALESCE(l.xid,''), l.branch_id, COALESCE(g.status,0)
	FROM lock_table l%s LEFT JOIN global_table g ON g.xid = l.xid`

func scanLock(rows *sql.Rows) (row storage.RowKey, h holder, err error) {
	var key string
	var status int64
	err = rows.Scan(&key, &h.xid, &h.branch, &status)
	h.status = statusOf(status)
	return storage.RowKey(key), h, err
}

// selectRecords reads transactions with their branches in one statement, which
// sees one moment.
func (d *dialect) selectRecords(where string) string {
	return fmt.Sprintf(selectRecords, d.created) + where
}

const selectRecords = `SELECT g.xid, COALESCE(g.transaction_id,0), g.status, COALESCE(g.application_id,''),
	COALESCE(g.transaction_service_group,''), COALESCE(g.transaction_name,''), COALESCE(g.timeout,0), COALESCE(g.begin_time,0),
	COALESCE(g.application_data,''),
	COALESCE(q.revision,0), COALESCE(q.due_at,0), COALESCE(q.attempts,0), COALESCE(q.evidence,''), COALESCE(q.seen,0),
	COALESCE(q.decided,0), COALESCE(q.outcome,0), COALESCE(q.freed,FALSE),
	b.branch_id, COALESCE(b.resource_id,''), COALESCE(b.branch_type,''), COALESCE(b.status,0), COALESCE(b.client_id,''),
	COALESCE(b.application_data,''), COALESCE(p.created,%s,0), COALESCE(p.registered_at,0), COALESCE(p.locked AND NOT q.freed,p.locked,FALSE),
	COALESCE(p.lock_key,''), COALESCE(p.request_key,''), p.branch_id IS NULL
	FROM global_table g LEFT JOIN qiao_global q ON q.transaction_id = g.transaction_id
	LEFT JOIN branch_table b ON b.xid = g.xid LEFT JOIN qiao_branch p ON p.branch_id = b.branch_id `

// sortBranches gives branches their order: Java's, by gmt_create, which in tables of
// Seata 1.0 knows seconds only. MariaDB would sort such long rows in a file, which it cannot
// make when its disk is full.
func sortBranches(records map[string]*record) {
	for _, r := range records {
		slices.SortFunc(r.Branches, func(a, b storage.Branch) int {
			return cmp.Or(cmp.Compare(r.created[a.ID], r.created[b.ID]), cmp.Compare(a.ID, b.ID))
		})
	}
}

// into adds rows of selectRecords to records.
func into(records map[string]*record) func(*sql.Rows) error {
	add := collect(records)
	return func(rows *sql.Rows) error {
		_, err := add(rows)
		return err
	}
}

// collect adds rows of selectRecords to records and tells whose each is.
func collect(records map[string]*record) func(*sql.Rows) (string, error) {
	return func(rows *sql.Rows) (string, error) {
		one, branch, err := scanRecord(rows)
		if err != nil && !errors.Is(err, storage.ErrDamaged) {
			return "", err
		}
		r := records[one.XID]
		if r == nil {
			r = one
			records[one.XID] = r
		}
		r.damage = cmp.Or(r.damage, err)
		if branch != nil {
			r.Branches = append(r.Branches, branch.Branch)
			r.created[branch.ID] = branch.created
			if branch.bare {
				r.bare = append(r.bare, branch.ID)
			}
		}
		return r.XID, nil
	}
}

// foundBranch is a branch as a row has it.
type foundBranch struct {
	storage.Branch
	created int64
	// bare: another program has registered it.
	bare bool
}

// scanRecord reads a row of selectRecords: a transaction and, if it has one, one
// of its branches, which is nil when one of the two is damaged.
func scanRecord(rows *sql.Rows) (*record, *foundBranch, error) {
	r := &record{created: make(map[int64]int64)}
	var b foundBranch
	var id sql.NullInt64
	var typ, labels string
	var numbers struct{ status, branch, revision, decided, outcome int64 }
	g := &r.Global
	err := rows.Scan(&r.XID, &g.ID, &numbers.status, &g.ApplicationID, &g.Group, &g.Name, &g.TimeoutMillis, &g.BeganAt, &labels,
		&numbers.revision, &g.DueAt, &g.Attempts, &g.Evidence, &r.left, &numbers.decided, &numbers.outcome, &r.freed,
		&id, &b.ResourceID, &typ, &numbers.branch, &b.ClientID, &b.ApplicationData, &b.created, &b.RegisteredAt, &b.Locked,
		&b.LockKey, &b.RequestKey, &b.bare)
	if err != nil {
		return r, nil, err
	}
	g.Labels = storage.ParseLabels(labels)
	err = cmp.Or(checkID(r),
		narrow(&g.Status, numbers.status, int64(protocol.StatusStopRollbackOrRollbackRetry), "status in global_table"),
		narrow(&r.Revision, numbers.revision, math.MaxInt64, "revision in qiao_global"),
		narrow(&r.decided, numbers.decided, math.MaxInt8, "decided in qiao_global"),
		narrow(&r.outcome, numbers.outcome, math.MaxInt8, "outcome in qiao_global"))
	if err != nil || !id.Valid {
		return r, nil, r.damaged(0, err)
	}
	b.ID = id.Int64
	if b.bare {
		b.RegisteredAt = b.created / 1000
	}
	if err := b.check(typ, numbers.branch); err != nil {
		return r, nil, r.damaged(b.ID, err)
	}
	return r, &b, nil
}
