package withxorm_test

import (
	"context"
	"errors"
	"testing"

	"xorm.io/builder"
	"xorm.io/xorm"

	"github.com/qiao-tx/qiao/samples/orms/ormtest"
	. "github.com/qiao-tx/qiao/samples/orms/withxorm"
)

// allButMySQL lists the servers on which these suites run. MySQL is left out, because it gets the same SQL as MariaDB.
const allButMySQL = ormtest.MariaDB + " " + ormtest.PostgreSQL + " " + ormtest.SQLite

// This test covers the kinds of calls in xorm's manual that the other tests do not cover.
func TestDocumentedCalls(t *testing.T) {
	ormtest.Suite[*xorm.Engine]{On: allButMySQL, Open: open, Prepare: prepare, Calls: documented}.Run(t)
}

var documented = []call{
	{Name: "Update with Limit", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		return db.Context(ctx).Where("price > ?", 1).Limit(1).Cols("product").Update(&Order{Product: "first"})
	}},
	{Name: "Delete with OrderBy and Limit", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		return db.Context(ctx).Where("price > ?", 1).OrderBy("id DESC").Limit(1).Delete(&Order{})
	}},
	{Name: "Update with a stale version", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		var c Customer
		if _, err := db.Context(ctx).ID(2).Get(&c); err != nil {
			return nil, err
		}
		stale := c
		c.Visits, stale.Visits = 1, 2
		first, err := db.Context(ctx).ID(2).Update(&c)
		second, failed := db.Context(ctx).ID(2).Update(&stale)
		return []int64{first, second}, errors.Join(err, failed)
	}},
	{Name: "Update with a struct as the condition", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		return db.Context(ctx).Update(&Order{Price: 3}, &Order{CustomerID: 1})
	}},
	{Name: "Nullable, MustCols and Omit", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		return db.Context(ctx).ID(1).MustCols("price").Omit("customer_id").Nullable("product").Update(&Order{})
	}},
	{Name: "Incr, Decr and a subquery", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		vip := builder.Select("customer_id").From("tagged").Where(builder.Eq{"tag": "vip"})
		return db.Context(ctx).Table("orders").Where(builder.In("customer_id", vip)).Incr("price", 2).Decr("customer_id", 0).Update(map[string]any{"product": "vip's"})
	}},
	{Name: "Exec with builder", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		result, err := db.Context(ctx).Exec(builder.Update(builder.Eq{"weight": builder.Incr(5)}).From("tagged").Where(builder.Gt{"weight": 1}))
		if err != nil {
			return nil, err
		}
		return result.RowsAffected()
	}},
	{Name: "Insert from builder's query", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		_, err := db.Context(ctx).Exec("INSERT INTO orders (customer_id, product, price) SELECT id, name, 1 FROM customer WHERE id < ?", 3)
		return nil, err
	}},
	{Name: "Iterate and Update", On: servers, Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		return nil, db.Context(ctx).OrderBy("id").Iterate(&Order{}, func(_ int, bean any) error {
			o := bean.(*Order)
			o.Price++
			_, err := db.Context(ctx).ID(o.ID).Cols("price").Update(o)
			return err
		})
	}},
	{Name: "Query of a statement that writes", On: conflict, Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		return db.Context(ctx).QueryString("UPDATE orders SET price = 5 WHERE id = 1 RETURNING product")
	}},
}
