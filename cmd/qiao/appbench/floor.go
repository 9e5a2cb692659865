package appbench

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const insertUndo = `INSERT INTO undo_log (branch_id, xid, context, rollback_info, log_status, log_created, log_modified)
	VALUES (?, ?, 'serializer=json', ?, 0, CURRENT_TIMESTAMP, CURRENT_TIMESTAMP)`

// floor implements the benchmark mode "floor", which shows the minimum that AT must
// cost in the database. It runs AT's extra SQL by hand, with prepared statements: it
// reads the row images, writes an undo record in each local transaction, and deletes
// the undo records in batches. It parses no SQL and takes no global locks.
//
// Its unit of work is a simulated customer order. Each step of an order is one local
// transaction on one of two databases.
type floor struct {
	Pools
	// prepared maps SQL text to its prepared statement, for each database.
	prepared [2]map[string]*sql.Stmt

	mu       sync.Mutex
	finished [2][]any // XIDs of the undo records to delete, for each database
}

func openFloor(ctx context.Context, s Setup) (Service, error) {
	p, err := s.Open(sql.Open)
	if err != nil {
		return Service{}, err
	}
	f := &floor{Pools: p, prepared: [2]map[string]*sql.Stmt{{}, {}}}
	if err := f.prepare(ctx, s.Workload); err != nil {
		return Service{}, errors.Join(err, p.Close())
	}
	stop := make(chan struct{})
	stopped := make(chan error, 1)
	go func() { stopped <- f.deleteUndoLoop(context.WithoutCancel(ctx), stop) }()
	return Service{Place: f.place, Close: func() error {
		close(stop)
		return errors.Join(<-stopped, p.Close())
	}}, nil
}

// prepare prepares all statements that the workload uses. It finds them in the first ten orders, which include every
// kind of statement.
func (f *floor) prepare(ctx context.Context, w Workload) error {
	for id := range int64(10) {
		for _, step := range w.order(id).Steps {
			prepared := f.prepared[step.Database]
			for _, s := range append(f.withImages(step.Statements), Statement{SQL: insertUndo}) {
				if prepared[s.SQL] != nil {
					continue
				}
				stmt, err := f.DB[step.Database].PrepareContext(ctx, f.rebind(s.SQL))
				if err != nil {
					return err
				}
				prepared[s.SQL] = stmt
			}
		}
	}
	return nil
}

// withImages returns the statements together with the queries that read their before and after images. An image query
// can be recognized by its "*" (SELECT * or RETURNING *).
func (f *floor) withImages(statements []Statement) (all []Statement) {
	for _, s := range statements {
		if s.isUpdate() {
			before := s.row.read("*")
			if f.driver != "sqlite" {
				before.SQL += " FOR UPDATE"
			}
			all = append(all, before)
		}
		switch {
		case s.isQuery(), s.row.unindexed && f.driver == "mysql":
			// A query has no after image. On MySQL, the after image of an unindexed row
			// is skipped too, because reading it would scan the whole table.
			all = append(all, s)
		case f.driver == "mysql": // MySQL has no RETURNING
			all = append(all, s, s.row.read("*"))
		default:
			all = append(all, Statement{SQL: s.SQL + " RETURNING *", Args: s.Args})
		}
	}
	return all
}

// place runs each step of an order in a local transaction, and queues the step's undo record for deletion.
func (f *floor) place(ctx context.Context, o Order) error {
	return o.runSteps(ctx, func(i int, step Step) error {
		xid := "floor:" + strconv.FormatInt(o.ID, 10) + ":" + strconv.Itoa(i)
		err := inTransaction(ctx, f.DB[step.Database], func(tx *sql.Tx) error { return f.runBranch(ctx, tx, xid, step) })
		f.mu.Lock()
		defer f.mu.Unlock()
		f.finished[step.Database] = append(f.finished[step.Database], xid)
		return err
	})
}

// runBranch runs one step in tx and writes an undo record with the step's row images.
func (f *floor) runBranch(ctx context.Context, tx *sql.Tx, xid string, step Step) error {
	prepared := f.prepared[step.Database]
	var images [][]any
	for _, s := range f.withImages(step.Statements) {
		values, err := scanRow(tx.StmtContext(ctx, prepared[s.SQL]).QueryContext(ctx, s.Args...))
		if err != nil {
			return err
		}
		if strings.Contains(s.SQL, "*") { // an image query
			images = append(images, values)
		}
	}
	record, err := json.Marshal(images)
	if err != nil {
		return err
	}
	// Each step has its own made-up XID, so the branch id can always be 1.
	_, err = tx.StmtContext(ctx, prepared[insertUndo]).ExecContext(ctx, 1, xid, record)
	return err
}

// deleteUndoLoop deletes the undo records of finished steps every 100 ms, until stop is closed.
func (f *floor) deleteUndoLoop(ctx context.Context, stop <-chan struct{}) error {
	for {
		select {
		case <-stop:
			return nil
		case <-time.After(100 * time.Millisecond):
		}
		f.mu.Lock()
		finished := f.finished
		f.finished = [2][]any{}
		f.mu.Unlock()
		for i, db := range f.DB {
			for xids := range slices.Chunk(finished[i], 500) {
				query := "DELETE FROM undo_log WHERE branch_id = 1 AND xid IN " + tuple(len(xids))
				if _, err := db.ExecContext(ctx, f.rebind(query), xids...); err != nil {
					return err
				}
			}
		}
	}
}
