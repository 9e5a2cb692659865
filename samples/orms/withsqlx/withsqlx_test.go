package withsqlx_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/jmoiron/sqlx"
	_ "github.com/lib/pq" // the driver "postgres"

	"github.com/qiao-tx/qiao/samples/orms/ormtest"
	"github.com/qiao-tx/qiao/samples/orms/withsqlx"
)

const (
	mysqls    = ormtest.MariaDB + " " + ormtest.MySQL
	servers   = mysqls + " " + ormtest.PostgreSQL
	returning = ormtest.MariaDB + " " + ormtest.PostgreSQL + " " + ormtest.SQLite
	conflict  = ormtest.PostgreSQL + " " + ormtest.SQLite
)

type (
	call     = ormtest.Call[*sqlx.DB]
	customer = withsqlx.Customer
	order    = withsqlx.Order
)

func TestSqlx(t *testing.T) {
	ormtest.Suite[*sqlx.DB]{
		PostgreSQL: "postgres", // lib/pq, as in sqlx's own examples
		Open: func(db *sql.DB, server string) (*sqlx.DB, error) {
			placeholders := map[string]string{ormtest.PostgreSQL: "postgres", ormtest.SQLite: "sqlite3"}[server]
			if placeholders == "" {
				placeholders = "mysql"
			}
			return withsqlx.Open(db, placeholders), nil
		},
		Prepare: prepare,
		Calls:   append(writing, reading...),
		Counter: "stock.amount",
		Debit: func(ctx context.Context, db *sqlx.DB, amount int) error {
			_, err := db.NamedExecContext(ctx, "UPDATE stock SET amount = amount - :n WHERE product = :product AND amount >= :n",
				map[string]any{"n": amount, "product": "lamp"})
			return err
		},
	}.Run(t)
}

func prepare(ctx context.Context, db *sqlx.DB) error {
	if err := withsqlx.Migrate(db); err != nil {
		return err
	}
	for _, statement := range []string{
		"INSERT INTO customer (name, email, born) VALUES ('Ann', 'ann@example.com', '2001-02-03'), ('Bob', 'bob@example.com', NULL), ('Carl', NULL, NULL)",
		"INSERT INTO orders (customer_id, product, price) VALUES (1, 'lamp', 9.90), (1, 'chair', 49), (2, 'table', 120.50)",
		"INSERT INTO stock VALUES ('lamp', 10), ('chair', 4), ('table', 1)",
	} {
		if _, err := db.ExecContext(ctx, statement); err != nil {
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

var writing = []call{
	{Name: "NamedExec with a struct", Do: func(ctx context.Context, db *sqlx.DB) (any, error) {
		return affected(db.NamedExecContext(ctx, "INSERT INTO customer (name, email) VALUES (:name, :email)", customer{Name: "Eve", Email: "eve@example.com"}))
	}},
	{Name: "NamedExec with a slice", Do: func(ctx context.Context, db *sqlx.DB) (any, error) {
		return affected(db.NamedExecContext(ctx, "INSERT INTO orders (customer_id, product) VALUES (:customer_id, :product)",
			[]order{{CustomerID: 1, Product: "cup"}, {CustomerID: 2, Product: "pan"}, {CustomerID: 3, Product: "bed"}}))
	}},
	{Name: "LastInsertId", On: mysqls + " " + ormtest.SQLite, Do: func(ctx context.Context, db *sqlx.DB) (any, error) {
		r, err := db.ExecContext(ctx, "INSERT INTO customer (name) VALUES (?)", "Fay")
		if err != nil {
			return nil, err
		}
		return r.LastInsertId()
	}},
	{Name: "NamedQuery RETURNING", On: returning, Do: func(ctx context.Context, db *sqlx.DB) (any, error) {
		rows, err := sqlx.NamedQueryContext(ctx, db, "INSERT INTO customer (name) VALUES (:name) RETURNING id, visits", customer{Name: "Gus"})
		if err != nil {
			return nil, err
		}
		defer rows.Close()
		var c customer
		for rows.Next() {
			err = errors.Join(err, rows.StructScan(&c))
		}
		return c, errors.Join(err, rows.Err())
	}},
	{Name: "the whole row in an UPDATE", Do: func(ctx context.Context, db *sqlx.DB) (any, error) {
		var c customer
		err := db.GetContext(ctx, &c, "SELECT * FROM customer WHERE id = 2")
		c.Visits = 5
		if err != nil {
			return nil, err
		}
		return affected(db.NamedExecContext(ctx, "UPDATE customer SET id = :id, name = :name, email = :email, visits = :visits, born = :born WHERE id = :id", c))
	}},
	{Name: "UPDATE with IN", Do: func(ctx context.Context, db *sqlx.DB) (any, error) {
		query, args, err := sqlx.In("UPDATE stock SET amount = amount + ? WHERE product IN (?)", 5, []string{"lamp", "table", "sofa"})
		if err != nil {
			return nil, err
		}
		return affected(db.ExecContext(ctx, db.Rebind(query), args...))
	}},
	{Name: "ON DUPLICATE KEY UPDATE", On: mysqls, Do: func(ctx context.Context, db *sqlx.DB) (any, error) {
		return affected(db.NamedExecContext(ctx, "INSERT INTO stock (product, amount) VALUES (:product, :amount) ON DUPLICATE KEY UPDATE amount = amount + VALUES(amount)",
			[]map[string]any{{"product": "lamp", "amount": 3}, {"product": "cup", "amount": 8}}))
	}},
	{Name: "ON CONFLICT DO UPDATE", On: conflict, Do: func(ctx context.Context, db *sqlx.DB) (any, error) {
		return affected(db.NamedExecContext(ctx, "INSERT INTO stock (product, amount) VALUES (:product, :amount) ON CONFLICT (product) DO UPDATE SET amount = stock.amount + excluded.amount",
			[]map[string]any{{"product": "lamp", "amount": 3}, {"product": "cup", "amount": 8}}))
	}},
	{Name: "DELETE with a subquery", Do: func(ctx context.Context, db *sqlx.DB) (any, error) {
		return affected(db.ExecContext(ctx, "DELETE FROM orders WHERE customer_id IN (SELECT id FROM customer WHERE email IS NULL)"))
	}},
	{Name: "prepared statements", Do: func(ctx context.Context, db *sqlx.DB) (any, error) {
		tx, err := db.BeginTxx(ctx, nil)
		if err != nil {
			return nil, err
		}
		defer tx.Rollback() // after Commit it does nothing
		insert, err := tx.PrepareNamedContext(ctx, "INSERT INTO orders (customer_id, product) VALUES (:customer_id, :product)")
		if err != nil {
			return nil, err
		}
		for _, product := range []string{"one", "two", "three"} {
			if _, err := insert.ExecContext(ctx, order{CustomerID: 1, Product: product}); err != nil {
				return nil, err
			}
		}
		return nil, errors.Join(insert.Close(), tx.Commit())
	}},
	{Name: "savepoints", Do: func(ctx context.Context, db *sqlx.DB) (any, error) {
		tx, err := db.BeginTxx(ctx, nil)
		if err != nil {
			return nil, err
		}
		defer tx.Rollback() // after Commit it does nothing
		for _, statement := range []string{
			"UPDATE stock SET amount = amount + 1 WHERE product = 'lamp'",
			"SAVEPOINT a", "DELETE FROM stock", "ROLLBACK TO SAVEPOINT a", "RELEASE SAVEPOINT a",
			"UPDATE stock SET amount = amount + 1 WHERE product = 'lamp'",
		} {
			if _, err := tx.ExecContext(ctx, statement); err != nil {
				return nil, err
			}
		}
		return nil, tx.Commit()
	}},
}

var reading = []call{
	{Name: "Get and Select", Do: func(ctx context.Context, db *sqlx.DB) (any, error) {
		var one customer
		var all []order
		return []any{&one, &all}, errors.Join(
			db.GetContext(ctx, &one, "SELECT * FROM customer WHERE id = 1"),
			db.SelectContext(ctx, &all, `SELECT o.id, o.product, o.price, c.id AS "customer.id", c.name AS "customer.name" FROM orders o JOIN customer c ON c.id = o.customer_id ORDER BY o.id`))
	}},
	{Name: "FOR UPDATE LIMIT 1", On: servers, Do: func(ctx context.Context, db *sqlx.DB) (any, error) {
		tx, err := db.BeginTxx(ctx, nil)
		if err != nil {
			return nil, err
		}
		defer tx.Rollback() // after Commit it does nothing
		var product string
		if err := tx.GetContext(ctx, &product, "SELECT product FROM stock WHERE amount > 0 ORDER BY amount, product LIMIT 1 FOR UPDATE"); err != nil {
			return nil, err
		}
		if _, err := tx.ExecContext(ctx, tx.Rebind("UPDATE stock SET amount = amount - 1 WHERE product = ?"), product); err != nil {
			return nil, err
		}
		return product, tx.Commit()
	}},
	{Name: "FOR UPDATE with a join", On: servers, Do: func(ctx context.Context, db *sqlx.DB) (any, error) {
		var names []string
		return &names, db.SelectContext(ctx, &names, "SELECT c.name FROM customer c JOIN orders o ON o.customer_id = c.id WHERE o.product = 'table' FOR UPDATE")
	}},
	{Name: "UPDATE with a join", On: mysqls, Do: func(ctx context.Context, db *sqlx.DB) (any, error) {
		return affected(db.ExecContext(ctx, "UPDATE orders o JOIN customer c ON c.id = o.customer_id SET o.price = o.price + 1, c.visits = c.visits + 1 WHERE c.name = 'Ann'"))
	}},
	{Name: "UPDATE FROM", On: conflict, Do: func(ctx context.Context, db *sqlx.DB) (any, error) {
		return affected(db.ExecContext(ctx, "UPDATE orders SET price = price + 1 FROM customer c WHERE c.id = orders.customer_id AND c.name = 'Ann'"))
	}},
}
