package withbun_test

import (
	"context"
	"errors"
	"testing"

	"github.com/uptrace/bun"

	"github.com/qiao-tx/qiao/samples/orms/ormtest"
	. "github.com/qiao-tx/qiao/samples/orms/withbun"
)

// allButMySQL lists the servers on which these suites run. MySQL is left out, because it gets the same SQL as MariaDB.
const allButMySQL = ormtest.MariaDB + " " + ormtest.PostgreSQL + " " + ormtest.SQLite

// This test covers the kinds of calls in bun's guides that the other tests do not cover.
func TestDocumentedCalls(t *testing.T) {
	ormtest.Suite[*bun.DB]{On: allButMySQL, Open: Open, Prepare: prepare, Calls: documented}.Run(t)
}

var documented = []call{
	{Name: "Update from a list of values", On: conflict, Do: func(ctx context.Context, db *bun.DB) (any, error) {
		values := db.NewValues(&[]*Order{{ID: 1, Product: "a", Price: 1}, {ID: 2, Product: "b", Price: 2}})
		return affected(db.NewUpdate().With("_data", values).Model((*Order)(nil)).TableExpr("_data").
			Set("product = _data.product").Set("price = _data.price").Where("?TableAlias.id = _data.id").Exec(ctx))
	}},
	{Name: "Update of joined tables", On: mysqls, Do: func(ctx context.Context, db *bun.DB) (any, error) {
		return affected(db.NewUpdate().Model((*Order)(nil)).TableExpr("customers AS c").Set("?TableAlias.product = c.name").Where("c.id = ?TableAlias.customer_id").Exec(ctx))
	}},
	{Name: "Update with Order and Limit", On: mysqls, Do: func(ctx context.Context, db *bun.DB) (any, error) {
		return affected(db.NewUpdate().Model((*Order)(nil)).Set("price = 0").Where("price > 1").Order("price DESC").Limit(1).Exec(ctx))
	}},
	{Name: "Update with a comment", Do: func(ctx context.Context, db *bun.DB) (any, error) {
		return affected(db.NewUpdate().Model((*Order)(nil)).Set("price = price + 1").Where("id IN (?)", bun.List([]int64{1, 3})).Comment("by the guide").Exec(ctx))
	}},
	{Name: "Update of a map", Do: func(ctx context.Context, db *bun.DB) (any, error) {
		return affected(db.NewUpdate().Model(&map[string]any{"product": "mapped", "price": 3}).TableExpr("orders").Where("id = ?", 2).Exec(ctx))
	}},
	{Name: "Update with a subquery", Do: func(ctx context.Context, db *bun.DB) (any, error) {
		vip := db.NewSelect().Model((*CustomerTag)(nil)).Column("customer_id").Where("tag_id = 1")
		return affected(db.NewUpdate().Model((*Order)(nil)).Set("product = ?", "vip's").Where("customer_id IN (?)", vip).Exec(ctx))
	}},
	{Name: "Delete of other tables' rows", On: ormtest.PostgreSQL, Do: func(ctx context.Context, db *bun.DB) (any, error) {
		return affected(db.NewDelete().Model((*CustomerTag)(nil)).TableExpr("tags AS t").Where("t.id = ?TableAlias.tag_id").Where("t.name = ?", "late").Exec(ctx))
	}},
	{Name: "Delete Returning", On: returning, Do: func(ctx context.Context, db *bun.DB) (any, error) {
		var ids []int64
		err := db.NewDelete().Model((*Order)(nil)).Where("price > ?", 100).Returning("id").Scan(ctx, &ids)
		return ids, err
	}},
	{Name: "take a task from a queue", On: ormtest.PostgreSQL, Do: func(ctx context.Context, db *bun.DB) (any, error) {
		next := db.NewSelect().Model((*Order)(nil)).Column("id").Order("id").Limit(1).For("UPDATE SKIP LOCKED")
		var o Order
		_, err := db.NewUpdate().With("task", next).Model(&o).TableExpr("task").Set("product = 'taken'").Where("?TableAlias.id = task.id").Returning("?TableAlias.*").Exec(ctx)
		return &o, err
	}},
	{Name: "Insert through several queries", On: ormtest.PostgreSQL, Do: func(ctx context.Context, db *bun.DB) (any, error) {
		made := db.NewInsert().Model(&Tag{Name: "chained"}).Returning("id")
		return affected(db.NewRaw("WITH made AS (?) INSERT INTO customer_tags (customer_id, tag_id) SELECT 3, id FROM made", made).Exec(ctx))
	}},
	{Name: "upsert of several rows with Returning", On: conflict, Do: func(ctx context.Context, db *bun.DB) (any, error) {
		tags := []Tag{{Name: "vip"}, {Name: "fresh"}}
		_, err := db.NewInsert().Model(&tags).On("CONFLICT (name) DO UPDATE").Set("name = EXCLUDED.name").Returning("id").Exec(ctx)
		return tags, err
	}},
	{Name: "BeginTx with savepoints", Do: func(ctx context.Context, db *bun.DB) (any, error) {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return nil, err
		}
		defer tx.Rollback()
		inner, err := tx.Begin()
		if err != nil {
			return nil, err
		}
		_, err = inner.NewDelete().Model((*Order)(nil)).Where("1 = 1").Exec(ctx)
		_, failed := tx.NewInsert().Model(&Order{CustomerID: 1, Product: "kept"}).Exec(ctx)
		return nil, errors.Join(err, failed, inner.Rollback(), tx.Commit())
	}},
	{Name: "one connection", Do: func(ctx context.Context, db *bun.DB) (any, error) {
		conn, err := db.Conn(ctx)
		if err != nil {
			return nil, err
		}
		defer conn.Close()
		return affected(conn.NewUpdate().Model((*Tag)(nil)).Set("name = 'renamed'").Where("id = 2").Exec(ctx))
	}},
}
