// Package withsqlx shows how to use sqlx in global transactions. Its tests show which calls work.
package withsqlx

import (
	"database/sql"
	"strings"
	"time"

	"github.com/jmoiron/sqlx"
)

// Open returns a sqlx handle for db, which must come from datasource.Open. placeholders is the driver name from which
// sqlx derives the placeholder style: "mysql", "postgres" or "sqlite3".
func Open(db *sql.DB, placeholders string) *sqlx.DB {
	return sqlx.NewDb(db, placeholders)
}

// Customer is a row of the table customer.
type Customer struct {
	ID     int64
	Name   string
	Email  string
	Visits int
	Born   *time.Time
}

// Order is a row of the table orders; the customer comes from a join.
type Order struct {
	ID         int64
	CustomerID int64 `db:"customer_id"`
	Product    string
	Price      string
	Customer   Customer
}

const tables = `
CREATE TABLE customer (id KEY, name VARCHAR(100) NOT NULL, email VARCHAR(100) UNIQUE, visits INT NOT NULL DEFAULT 0, born DATE);
CREATE TABLE orders (id KEY, customer_id BIGINT NOT NULL, product VARCHAR(50) NOT NULL, price DECIMAL(10,2) NOT NULL DEFAULT 1,
	FOREIGN KEY (customer_id) REFERENCES customer (id));
CREATE TABLE stock (product VARCHAR(50) PRIMARY KEY, amount INT NOT NULL, CHECK (amount >= 0))`

// primaryKeySyntax holds each database's syntax for a generated primary key. Migrate substitutes it for KEY in "id KEY".
var primaryKeySyntax = map[string]string{
	"mysql":    "BIGINT AUTO_INCREMENT PRIMARY KEY",
	"postgres": "BIGSERIAL PRIMARY KEY",
	"sqlite3":  "INTEGER PRIMARY KEY AUTOINCREMENT",
}

// Migrate creates the tables. Run it outside of global transactions.
func Migrate(db *sqlx.DB) error {
	for statement := range strings.SplitSeq(tables, ";") {
		statement = strings.Replace(statement, "id KEY", "id "+primaryKeySyntax[db.DriverName()], 1)
		if _, err := db.Exec(statement); err != nil {
			return err
		}
	}
	return nil
}
