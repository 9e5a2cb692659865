package withent_test

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"testing"
	"time"

	entsql "entgo.io/ent/dialect/sql"

	"github.com/qiao-tx/qiao/samples/orms/ormtest"
	"github.com/qiao-tx/qiao/samples/orms/withent"
	"github.com/qiao-tx/qiao/samples/orms/withent/entgen"
	"github.com/qiao-tx/qiao/samples/orms/withent/entgen/customer"
	"github.com/qiao-tx/qiao/samples/orms/withent/entgen/order"
)

const servers = ormtest.MariaDB + " " + ormtest.MySQL + " " + ormtest.PostgreSQL

type call = ormtest.Call[*entgen.Client]

func TestEnt(t *testing.T) {
	ormtest.Suite[*entgen.Client]{
		Open:    withent.Open,
		Prepare: prepare,
		Calls:   append(append(creating, changing...), transactions...),
		Counter: "customers.visits",
		Debit: func(ctx context.Context, db *entgen.Client, amount int) error {
			return db.Customer.UpdateOneID(1).Where(customer.VisitsGTE(amount - 9)).AddVisits(-amount).Exec(ctx)
		},
	}.Run(t)
}

var old = time.Date(2001, 2, 3, 4, 5, 6, 0, time.UTC)

// migrationMu lets only one migration run at a time. A suite prepares several databases at once, but ent's migrations
// write package variables without a lock.
var migrationMu sync.Mutex

func prepare(ctx context.Context, db *entgen.Client) error {
	migrationMu.Lock()
	err := db.Schema.Create(ctx)
	migrationMu.Unlock()
	if err != nil {
		return err
	}
	_, err = db.Order.CreateBulk(
		db.Order.Create().SetProduct("lamp").SetPrice(9.9), db.Order.Create().SetProduct("chair").SetPrice(49),
		db.Order.Create().SetProduct("table").SetPrice(120.5)).Save(ctx)
	if err != nil {
		return err
	}
	_, err = db.Customer.Create().SetName("Ann").SetEmail("ann@example.com").SetBorn(old).SetNotes([]string{"first"}).AddOrderIDs(1, 2).Save(ctx)
	if err != nil {
		return err
	}
	_, err = db.Customer.Create().SetName("Bob").SetEmail("bob@example.com").AddOrderIDs(3).SetSpouseID(1).AddFriendIDs(1).Save(ctx)
	if err != nil {
		return err
	}
	return db.Customer.Create().SetName("Carl").SetEmail("carl@example.com").Exec(ctx)
}

var creating = []call{
	{Name: "Create", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		return db.Customer.Create().SetName("Eve").SetEmail("eve@example.com").Save(ctx)
	}},
	{Name: "CreateBulk", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		return db.Order.MapCreateBulk([]string{"cup", "pan", "bed"}, func(c *entgen.OrderCreate, i int) { c.SetProduct("bulk").SetPrice(float64(i)).SetCustomerID(3) }).Save(ctx)
	}},
	{Name: "Create with edges", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		o, err := db.Order.Create().SetProduct("cup").Save(ctx)
		if err != nil {
			return nil, err
		}
		return db.Customer.Create().SetName("Fay").SetEmail("fay@example.com").AddOrders(o).AddFriendIDs(1, 2).Save(ctx)
	}},
	{Name: "OnConflict UpdateNewValues", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		return nil, db.Customer.Create().SetName("Anna").SetEmail("ann@example.com").OnConflictColumns(customer.FieldEmail).UpdateNewValues().Exec(ctx)
	}},
	{Name: "OnConflict of a bulk", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		return nil, db.Customer.CreateBulk(
			db.Customer.Create().SetName("Bert").SetEmail("bob@example.com"),
			db.Customer.Create().SetName("Gus").SetEmail("gus@example.com"),
		).OnConflict(entsql.ConflictColumns(customer.FieldEmail)).Update(func(u *entgen.CustomerUpsert) { u.UpdateName().AddVisits(1) }).Exec(ctx)
	}},
	{Name: "OnConflict DoNothing", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		err := db.Customer.Create().SetName("Nobody").SetEmail("ann@example.com").OnConflictColumns(customer.FieldEmail).DoNothing().Exec(ctx)
		if errors.Is(err, sql.ErrNoRows) { // on PostgreSQL and SQLite, ent reports the skipped insert with this error
			err = nil
		}
		return nil, err
	}},
}

var changing = []call{
	{Name: "Update", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		return db.Customer.Update().Where(customer.NameHasPrefix("B")).AddVisits(2).ClearBorn().Save(ctx)
	}},
	{Name: "Update with a condition on an edge", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		return db.Order.Update().Where(order.HasCustomerWith(customer.Email("ann@example.com"))).SetStatus(order.StatusShipped).Save(ctx)
	}},
	{Name: "UpdateOne", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		return db.Customer.UpdateOneID(1).SetName("Ann B.").AppendNotes([]string{"second"}).Save(ctx)
	}},
	{Name: "UpdateOne of edges", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		o, err := db.Order.Create().SetProduct("pan").Save(ctx)
		if err != nil {
			return nil, err
		}
		return db.Customer.UpdateOneID(3).AddFriendIDs(1, 2).AddOrders(o).Save(ctx)
	}},
	{Name: "UpdateOne that removes edges", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		return db.Customer.UpdateOneID(2).ClearFriends().ClearSpouse().RemoveOrderIDs(3).Save(ctx)
	}},
	{Name: "Delete", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		return db.Order.Delete().Where(order.Product("table")).Exec(ctx)
	}},
	{Name: "DeleteOne of a parent", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		return nil, db.Customer.DeleteOneID(2).Exec(ctx)
	}},
}

var transactions = []call{
	{Name: "Query with edges", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		return db.Customer.Query().WithOrders().WithFriends().WithSpouse().Order(customer.ByID()).All(ctx)
	}},
	{Name: "Tx with ForUpdate and Only", On: servers, Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		tx, err := db.Tx(ctx)
		if err != nil {
			return nil, err
		}
		c, err := tx.Customer.Query().Where(customer.Email("ann@example.com")).ForUpdate().Only(ctx)
		if err != nil {
			return nil, errors.Join(err, tx.Rollback())
		}
		c, err = c.Update().AddVisits(1).Save(ctx)
		return c, errors.Join(err, tx.Commit())
	}},
	{Name: "ForUpdate and First", On: servers, Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		tx, err := db.Tx(ctx)
		if err != nil {
			return nil, err
		}
		o, err := tx.Order.Query().Order(order.ByPrice(entsql.OrderDesc())).ForUpdate(entsql.WithLockAction(entsql.SkipLocked)).First(ctx)
		return o, errors.Join(err, tx.Commit())
	}},
	{Name: "Tx that rolls back", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		tx, err := db.Tx(ctx)
		if err != nil {
			return nil, err
		}
		_, err = tx.Order.Update().SetPrice(0).Save(ctx)
		return nil, errors.Join(err, tx.Rollback())
	}},
	{Name: "ExecContext", Do: func(ctx context.Context, db *entgen.Client) (any, error) {
		r, err := db.ExecContext(ctx, "UPDATE orders SET price = price + 1 WHERE status = 'open'")
		if err != nil {
			return nil, err
		}
		return r.RowsAffected()
	}},
}
