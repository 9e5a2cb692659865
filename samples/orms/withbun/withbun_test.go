package withbun_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/uptrace/bun"
	_ "github.com/uptrace/bun/driver/pgdriver" // the driver "pg"

	"github.com/qiao-tx/qiao/samples/orms/ormtest"
	. "github.com/qiao-tx/qiao/samples/orms/withbun"
)

const (
	mysqls    = ormtest.MariaDB + " " + ormtest.MySQL
	servers   = mysqls + " " + ormtest.PostgreSQL
	returning = ormtest.MariaDB + " " + ormtest.PostgreSQL + " " + ormtest.SQLite
	conflict  = ormtest.PostgreSQL + " " + ormtest.SQLite
)

type call = ormtest.Call[*bun.DB]

func TestBun(t *testing.T) {
	ormtest.Suite[*bun.DB]{
		PostgreSQL: "pg", // bun's own driver
		Open:       Open,
		Prepare:    prepare,
		Calls:      append(append(creating, changing...), transactions...),
		Counter:    "customers.visits",
		Debit: func(ctx context.Context, db *bun.DB, amount int) error {
			_, err := db.NewUpdate().Model(&Customer{ID: 1}).Set("visits = visits - ?", amount).
				Where("visits >= ?", amount-9).WherePK().Exec(ctx)
			return err
		},
	}.Run(t)
}

var old = time.Date(2001, 2, 3, 4, 5, 6, 0, time.UTC)

func prepare(ctx context.Context, db *bun.DB) error {
	if err := Migrate(ctx, db); err != nil {
		return err
	}
	for _, rows := range []any{
		&[]Customer{{Name: "Ann", Email: "ann@example.com", Created: old}, {Name: "Bob", Email: "bob@example.com", Created: old}, {Name: "Carl", Email: "carl@example.com", Created: old}},
		&[]Profile{{CustomerID: 1, Settings: map[string]string{"news": "yes"}}},
		&[]Order{{CustomerID: 1, Product: "lamp", Price: 9.9}, {CustomerID: 1, Product: "chair", Price: 49}, {CustomerID: 2, Product: "table", Price: 120.5}},
		&[]Tag{{Name: "vip"}, {Name: "late"}},
		&[]CustomerTag{{CustomerID: 1, TagID: 1}, {CustomerID: 1, TagID: 2}, {CustomerID: 2, TagID: 1}},
	} {
		if _, err := db.NewInsert().Model(rows).Exec(ctx); err != nil {
			return err
		}
	}
	return nil
}

// affected returns the number of affected rows, as the result of a call whose statement returns no rows.
func affected(r sql.Result, err error) (any, error) {
	if err != nil {
		return nil, err
	}
	return r.RowsAffected()
}

var creating = []call{
	{Name: "Insert", Do: func(ctx context.Context, db *bun.DB) (any, error) {
		c := Customer{Name: "Eve", Email: "eve@example.com"}
		_, err := db.NewInsert().Model(&c).Exec(ctx)
		return c.ID, err
	}},
	{Name: "bulk Insert", Do: func(ctx context.Context, db *bun.DB) (any, error) {
		orders := []Order{{CustomerID: 1, Product: "cup"}, {CustomerID: 2, Product: "pan"}}
		_, err := db.NewInsert().Model(&orders).Exec(ctx)
		return orders, err
	}},
	{Name: "Insert of a map", Do: func(ctx context.Context, db *bun.DB) (any, error) {
		return affected(db.NewInsert().Model(&map[string]any{"customer_id": 1, "product": "map"}).TableExpr("orders").Exec(ctx))
	}},
	{Name: "Insert Returning", On: returning, Do: func(ctx context.Context, db *bun.DB) (any, error) {
		o := Order{CustomerID: 1, Product: "returned"}
		_, err := db.NewInsert().Model(&o).Returning("*").Exec(ctx)
		return o, err
	}},
	{Name: "Insert Ignore", Do: func(ctx context.Context, db *bun.DB) (any, error) {
		return affected(db.NewInsert().Ignore().Model(&[]Tag{{Name: "vip"}, {Name: "ignored"}}).Returning("NULL").Exec(ctx))
	}},
	{Name: "On CONFLICT", On: conflict, Do: func(ctx context.Context, db *bun.DB) (any, error) {
		return affected(db.NewInsert().Model(&Customer{Name: "Anna", Email: "ann@example.com"}).On("CONFLICT (email) DO UPDATE").Set("name = EXCLUDED.name").Exec(ctx))
	}},
	{Name: "On DUPLICATE KEY UPDATE", On: mysqls, Do: func(ctx context.Context, db *bun.DB) (any, error) {
		return affected(db.NewInsert().Model(&Customer{Name: "Anna", Email: "ann@example.com"}).On("DUPLICATE KEY UPDATE").Exec(ctx))
	}},
	{Name: "Insert from a query", Do: func(ctx context.Context, db *bun.DB) (any, error) {
		return affected(db.NewRaw("INSERT INTO orders (customer_id, product) SELECT id, name FROM customers WHERE deleted IS NULL ORDER BY id").Exec(ctx))
	}},
}

var changing = []call{
	{Name: "Update WherePK", Do: func(ctx context.Context, db *bun.DB) (any, error) {
		return affected(db.NewUpdate().Model(&Customer{ID: 1, Name: "Ann B.", Email: "ann@example.com", Created: old}).WherePK().Exec(ctx))
	}},
	{Name: "Update OmitZero", Do: func(ctx context.Context, db *bun.DB) (any, error) {
		return affected(db.NewUpdate().Model(&Order{ID: 1, Price: 7}).OmitZero().WherePK().Exec(ctx))
	}},
	{Name: "Update Set", Do: func(ctx context.Context, db *bun.DB) (any, error) {
		return affected(db.NewUpdate().Model((*Order)(nil)).Set("price = price + ?", 1).Where("customer_id = ?", 1).Exec(ctx))
	}},
	{Name: "Update Returning", On: conflict, Do: func(ctx context.Context, db *bun.DB) (any, error) {
		o := Order{ID: 2, CustomerID: 1, Product: "stool"}
		_, err := db.NewUpdate().Model(&o).Column("product").WherePK().Returning("*").Exec(ctx)
		return o, err
	}},
	{Name: "Update Bulk", On: conflict, Do: func(ctx context.Context, db *bun.DB) (any, error) {
		return affected(db.NewUpdate().Model(&[]*Order{{ID: 1, Product: "a"}, {ID: 2, Product: "b"}}).Column("product").Bulk().Exec(ctx))
	}},
	{Name: "soft Delete", Do: func(ctx context.Context, db *bun.DB) (any, error) {
		return affected(db.NewDelete().Model((*Customer)(nil)).Where("name = ?", "Carl").Exec(ctx))
	}},
	{Name: "ForceDelete", Do: func(ctx context.Context, db *bun.DB) (any, error) {
		return affected(db.NewDelete().Model((*Customer)(nil)).Where("email = ?", "carl@example.com").WhereAllWithDeleted().ForceDelete().Exec(ctx))
	}},
	{Name: "Delete of a slice", Do: func(ctx context.Context, db *bun.DB) (any, error) {
		return affected(db.NewDelete().Model(&[]*CustomerTag{{CustomerID: 1, TagID: 2}, {CustomerID: 2, TagID: 1}}).WherePK().Exec(ctx))
	}},
}

var transactions = []call{
	{Name: "Select with relations", Do: func(ctx context.Context, db *bun.DB) (any, error) {
		var all []Customer
		return &all, db.NewSelect().Model(&all).Relation("Profile").Relation("Orders", func(q *bun.SelectQuery) *bun.SelectQuery { return q.Order("id") }).
			Relation("Tags", func(q *bun.SelectQuery) *bun.SelectQuery { return q.Order("tag.id") }).Order("c.id").Scan(ctx)
	}},
	{Name: "RunInTx with For UPDATE", On: servers, Do: func(ctx context.Context, db *bun.DB) (any, error) {
		var o Order
		return &o, db.RunInTx(ctx, nil, func(ctx context.Context, tx bun.Tx) error {
			if err := tx.NewSelect().Model(&o).OrderExpr("id").Limit(1).For("UPDATE").Scan(ctx); err != nil {
				return err
			}
			_, err := tx.NewUpdate().Model(&o).Set("price = price * 2").WherePK().Exec(ctx)
			return err
		})
	}},
	{Name: "nested RunInTx", Do: func(ctx context.Context, db *bun.DB) (any, error) {
		return nil, db.RunInTx(ctx, nil, func(ctx context.Context, tx bun.Tx) error {
			add := func(name string, outcome error) func(context.Context, bun.Tx) error {
				return func(ctx context.Context, tx bun.Tx) error {
					_, err := tx.NewInsert().Model(&Tag{Name: name}).Exec(ctx)
					return errors.Join(err, outcome)
				}
			}
			if err := tx.RunInTx(ctx, nil, add("undone", errors.New("stop"))); err == nil {
				return errors.New("the inner transaction did not fail")
			}
			return tx.RunInTx(ctx, nil, add("inner", nil))
		})
	}},
	{Name: "WITH", On: ormtest.PostgreSQL, Do: func(ctx context.Context, db *bun.DB) (any, error) {
		moved := db.NewDelete().Model((*Order)(nil)).Where("id = 3").Returning("product")
		return affected(db.NewRaw("WITH moved AS (?) INSERT INTO tags (name) SELECT product FROM moved", moved).Exec(ctx))
	}},
}
