package withent_test

import (
	"context"
	"errors"
	"testing"

	entsql "entgo.io/ent/dialect/sql"

	"github.com/qiao-tx/qiao/samples/orms/ormtest"
	"github.com/qiao-tx/qiao/samples/orms/withent"
	"github.com/qiao-tx/qiao/samples/orms/withent/entgen"
	"github.com/qiao-tx/qiao/samples/orms/withent/entgen/customer"
	"github.com/qiao-tx/qiao/samples/orms/withent/entgen/order"
)

// allButMySQL lists the servers on which these suites run. MySQL is left out, because it gets the same SQL as MariaDB.
const allButMySQL = ormtest.MariaDB + " " + ormtest.PostgreSQL + " " + ormtest.SQLite

// This test covers the kinds of calls in ent's documentation that the other tests do not cover.
func TestDocumentedCalls(t *testing.T) {
	ormtest.Suite[*entgen.Client]{On: allButMySQL, Open: withent.Open, Prepare: prepare, Calls: documented}.Run(t)
}

var documented = []call{
	{Name: "append to a JSON column", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		return db.Customer.Update().AppendNotes([]string{"more", `"quoted"`}).Where(customer.NameNEQ("Carl")).Save(ctx)
	}},
	{Name: "OnConflict with changes of its own", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		return nil, db.Customer.Create().SetName("Ann").SetEmail("ann@example.com").SetVisits(1).OnConflictColumns(customer.FieldEmail).
			Update(func(u *entgen.CustomerUpsert) { u.AddVisits(7).UpdateName() }).Exec(ctx)
	}},
	{Name: "OnConflict Ignore with the ID", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		return db.Customer.Create().SetName("Ann").SetEmail("ann@example.com").OnConflictColumns(customer.FieldEmail).Ignore().ID(ctx)
	}},
	{Name: "OnConflict with a condition", On: ormtest.PostgreSQL + " " + ormtest.SQLite, Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		return nil, db.Customer.Create().SetName("Bobby").SetEmail("bob@example.com").SetVisits(9).
			OnConflict(entsql.ConflictColumns(customer.FieldEmail), entsql.ResolveWithNewValues(), entsql.UpdateWhere(entsql.EQ("visits", 0))).Exec(ctx)
	}},
	{Name: "UpdateOneID with a condition", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		_, err := db.Customer.UpdateOneID(1).Where(customer.VisitsLT(100)).AddVisits(1).ClearBorn().Save(ctx)
		missing := db.Customer.UpdateOneID(1).Where(customer.VisitsGT(100)).AddVisits(1).Exec(ctx)
		return entgen.IsNotFound(missing), err
	}},
	{Name: "another spouse", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		return nil, errors.Join(db.Customer.UpdateOneID(2).ClearSpouse().Exec(ctx), db.Customer.UpdateOneID(2).SetSpouseID(3).AddFriendIDs(3).RemoveFriendIDs(1).Exec(ctx))
	}},
	{Name: "Delete by a condition on an edge", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		return db.Order.Delete().Where(order.HasCustomerWith(customer.HasFriends())).Exec(ctx)
	}},
	{Name: "ForUpdate with SKIP LOCKED", On: servers, Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		tx, err := db.Tx(ctx)
		if err != nil {
			return nil, err
		}
		defer tx.Rollback()
		o, err := tx.Order.Query().Where(order.StatusEQ(order.StatusOpen)).Order(order.ByID()).ForUpdate(entsql.WithLockAction(entsql.SkipLocked)).First(ctx)
		if err != nil {
			return nil, err
		}
		return o.Product, errors.Join(tx.Order.UpdateOne(o).SetStatus(order.StatusShipped).Exec(ctx), tx.Commit())
	}},
	{Name: "Tx of a Client with a hook", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		tx, err := db.Tx(ctx)
		if err != nil {
			return nil, err
		}
		committed := false
		tx.OnCommit(func(next entgen.Committer) entgen.Committer {
			return entgen.CommitFunc(func(ctx context.Context, tx *entgen.Tx) error {
				committed = true
				return next.Commit(ctx, tx)
			})
		})
		err = tx.Client().Order.Create().SetProduct("in a Tx").SetCustomerID(2).Exec(ctx)
		return &committed, errors.Join(err, tx.Commit())
	}},
	{Name: "upsert of a bulk without conflicts", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		return nil, db.Customer.CreateBulk(db.Customer.Create().SetName("Gil").SetEmail("gil@example.com"), db.Customer.Create().SetName("Ann").SetEmail("ann@example.com")).
			OnConflictColumns(customer.FieldEmail).UpdateNewValues().Exec(ctx)
	}},
}
