package withxorm_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"xorm.io/builder"
	"xorm.io/xorm"
	"xorm.io/xorm/log"

	"github.com/qiao-tx/qiao/samples/orms/ormtest"
	. "github.com/qiao-tx/qiao/samples/orms/withxorm"
)

const (
	mysqls   = ormtest.MariaDB + " " + ormtest.MySQL
	servers  = mysqls + " " + ormtest.PostgreSQL
	conflict = ormtest.PostgreSQL + " " + ormtest.SQLite
)

type call = ormtest.Call[*xorm.Engine]

func TestXorm(t *testing.T) {
	ormtest.Suite[*xorm.Engine]{
		Open:    open,
		Prepare: prepare,
		Calls:   append(append(creating, changing...), transactions...),
	}.Run(t)
}

func open(db *sql.DB, server string) (*xorm.Engine, error) {
	driver := "mysql"
	dsn := "user@tcp(127.0.0.1:3306)/test"
	switch server {
	case ormtest.PostgreSQL:
		driver, dsn = "pgx", "postgres://127.0.0.1/test"
	case ormtest.SQLite:
		driver, dsn = "sqlite", "test.db"
	}
	engine, err := Open(db, driver, dsn)
	if err == nil {
		engine.SetLogLevel(log.LOG_OFF)
	}
	return engine, err
}

func prepare(ctx context.Context, db *xorm.Engine) error {
	if err := Migrate(db); err != nil {
		return err
	}
	_, err := db.Context(ctx).Insert(
		&[]*Customer{{Name: "Ann", Email: "ann@example.com"}, {Name: "Bob", Email: "bob@example.com"}, {Name: "Carl", Email: "carl@example.com"}},
		&[]*Order{{CustomerID: 1, Product: "lamp", Price: 9.9}, {CustomerID: 1, Product: "chair", Price: 49}, {CustomerID: 2, Product: "table", Price: 120.5}},
		&[]*Tagged{{1, "vip", 1}, {1, "late", 2}, {2, "vip", 3}})
	return err
}

var creating = []call{
	{Name: "Insert", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		c := Customer{Name: "Eve", Email: "eve@example.com"}
		_, err := db.Context(ctx).Insert(&c)
		return c.ID, err
	}},
	{Name: "Insert of a slice", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		return db.Context(ctx).Insert([]Order{{CustomerID: 1, Product: "cup"}, {CustomerID: 2, Product: "pan"}})
	}},
	{Name: "Insert of several tables", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		return db.Context(ctx).Insert(&Order{CustomerID: 3, Product: "bed"}, &Tagged{3, "late", 1})
	}},
	{Name: "Insert of a map", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		return db.Context(ctx).Table("orders").Insert(map[string]any{"customer_id": 1, "product": "map"})
	}},
	{Name: "InsertOne and Get", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		_, err := db.Context(ctx).InsertOne(&Tagged{2, "late", 5})
		tagged := Tagged{CustomerID: 2, Tag: "late"}
		_, failed := db.Context(ctx).Get(&tagged)
		return tagged, errors.Join(err, failed)
	}},
	{Name: "ON DUPLICATE KEY UPDATE", On: mysqls, Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		_, err := db.Context(ctx).Exec("INSERT INTO tagged (customer_id, tag, weight) VALUES (?, ?, ?) ON DUPLICATE KEY UPDATE weight = weight + VALUES(weight)", 1, "vip", 9)
		return nil, err
	}},
	{Name: "ON CONFLICT DO UPDATE", On: conflict, Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		_, err := db.Context(ctx).Exec("INSERT INTO tagged (customer_id, tag, weight) VALUES (?, ?, ?) ON CONFLICT (customer_id, tag) DO UPDATE SET weight = tagged.weight + excluded.weight", 1, "vip", 9)
		return nil, err
	}},
}

var changing = []call{
	{Name: "Update by ID", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		return db.Context(ctx).ID(2).Update(&Customer{Visits: 7})
	}},
	{Name: "Update of all columns", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		var c Customer
		if _, err := db.Context(ctx).ID(1).Get(&c); err != nil {
			return nil, err
		}
		c.Visits++
		return db.Context(ctx).ID(1).AllCols().Update(&c)
	}},
	{Name: "Update with a map", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		return db.Context(ctx).Table(new(Order)).Where("price > ?", 20).Update(map[string]any{"product": "expensive"})
	}},
	{Name: "Incr and SetExpr", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		return db.Context(ctx).ID(3).Incr("visits", 2).SetExpr("name", "UPPER(name)").Update(new(Customer))
	}},
	{Name: "Update with builder's conditions", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		vips := builder.Select("customer_id").From("tagged").Where(builder.Eq{"tag": "vip"})
		return db.Context(ctx).Where(builder.In("customer_id", vips)).Cols("price").Update(&Order{Price: 1})
	}},
	{Name: "Delete that keeps the row", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		return db.Context(ctx).ID(3).Delete(new(Customer))
	}},
	{Name: "Unscoped Delete", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		return db.Context(ctx).Unscoped().Where("email = ?", "carl@example.com").Delete(new(Customer))
	}},
	{Name: "Delete by a composite key", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		return db.Context(ctx).Delete(&Tagged{CustomerID: 1, Tag: "late"})
	}},
}

var transactions = []call{
	{Name: "Transaction", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		o := Order{CustomerID: 1, Product: "in a transaction"}
		err := Transaction(ctx, db, func(s *xorm.Session) error {
			_, err := s.Insert(&o)
			_, failed := s.Exec("UPDATE orders SET price = price + 1 WHERE customer_id = ?", 1)
			return errors.Join(err, failed)
		})
		return o.ID, err
	}},
	{Name: "savepoints", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		return nil, Transaction(ctx, db, func(s *xorm.Session) error {
			for _, statement := range []string{"SAVEPOINT a", "DELETE FROM tagged", "ROLLBACK TO SAVEPOINT a"} {
				if _, err := s.Exec(statement); err != nil {
					return err
				}
			}
			_, err := s.Insert(&Tagged{2, "kept", 1})
			return err
		})
	}},
	{Name: "ForUpdate", On: servers, Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		var o Order
		return &o, Transaction(ctx, db, func(s *xorm.Session) error {
			if _, err := s.ID(1).ForUpdate().Get(&o); err != nil {
				return err
			}
			_, err := s.ID(1).Cols("price").Update(&Order{Price: o.Price * 2})
			return err
		})
	}},
	{Name: "a local transaction that fails", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		stop := errors.New("stop")
		err := Transaction(ctx, db, func(s *xorm.Session) error {
			_, err := s.Where("1 = 1").Delete(new(Tagged))
			return errors.Join(err, stop)
		})
		if errors.Is(err, stop) {
			err = nil
		}
		return nil, err
	}},
	{Name: "Find with a join", Do: func(ctx context.Context, db *xorm.Engine) (any, error) {
		var products []string
		return &products, db.Context(ctx).Table("orders").Join("INNER", "customer", "customer.id = orders.customer_id").OrderBy("orders.id").Cols("orders.product").Find(&products)
	}},
}
