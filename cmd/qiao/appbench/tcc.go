package appbench

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"slices"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
)

// stepID identifies a step of an order, and is the argument of a TCC try. Orders are generated deterministically, so
// the step's statements can be rebuilt from it.
type stepID struct {
	Order int64
	Step  int
}

// openTCC starts the benchmark's service for the TCC mode. It registers one TCC
// action for each database. Each step (local transaction) of a simulated customer
// order runs as a try of its database's action.
//
// The actions are fenced: a table in the database makes each phase run at most once,
// and in the right sequence.
func openTCC(ctx context.Context, c *client.Client, s Setup) (Service, error) {
	p, err := s.Open(sql.Open)
	if err != nil {
		return Service{}, err
	}
	var actions [2]*tcc.Handle[stepID]
	for i, db := range p.DB {
		f, err := createFence(ctx, db, s.Driver)
		if err != nil {
			return Service{}, errors.Join(err, p.Close())
		}
		actions[i], err = tcc.Register(ctx, c.RM(), fence.Guard(f, stepAction(p, s.Workload)))
		if err != nil {
			return Service{}, errors.Join(err, p.Close())
		}
	}
	place := func(ctx context.Context, o Order) error {
		return o.runSteps(ctx, func(i int, step Step) error {
			return actions[step.Database].Try(ctx, stepID{Order: o.ID, Step: i})
		})
	}
	return Service{Place: place, Close: p.Close}, nil
}

func createFence(ctx context.Context, db *sql.DB, driver string) (*fence.Fence, error) {
	if err := fence.CreateTable(ctx, db, driver); err != nil {
		return nil, err
	}
	if driver == "pgx" {
		return fence.NewPostgreSQL(db, "")
	}
	return fence.New(db, "")
}

// stepAction returns an action whose try runs a step's statements and whose cancel reverses them.
func stepAction(p Pools, w Workload) fence.Action[stepID] {
	statements := func(id stepID) []Statement { return w.order(id.Order).Steps[id.Step].Statements }
	return fence.Action[stepID]{
		// The name is random, so that another run on the same coordinator does not receive this run's phase-two
		// requests.
		Name:    "qiao-bench-" + rand.Text(),
		Try:     func(ctx context.Context, tx *sql.Tx, id stepID) error { return p.execute(ctx, tx, statements(id)) },
		Confirm: func(context.Context, *sql.Tx, stepID) error { return nil },
		Cancel: func(ctx context.Context, tx *sql.Tx, id stepID) error {
			return p.execute(ctx, tx, inverses(statements(id)))
		},
	}
}

// inverses returns the statements that undo the given statements. Updates are undone in their original sequence: they
// commute, and a cancel then locks rows in the same sequence as a try. Inserted rows are deleted in reverse sequence,
// children before their parents.
func inverses(statements []Statement) (undo []Statement) {
	for _, s := range statements {
		if s.isUpdate() {
			undo = append(undo, Statement{SQL: s.inverse, Args: s.Args})
		}
	}
	for _, s := range slices.Backward(statements) {
		if !s.isUpdate() && !s.isQuery() {
			undo = append(undo, Statement{SQL: "DELETE FROM " + s.row.table + " WHERE " + s.row.where, Args: s.row.key})
		}
	}
	return undo
}
