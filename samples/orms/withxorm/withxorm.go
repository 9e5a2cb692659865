// Package withxorm shows how to use xorm in global transactions. Its tests show which calls work.
package withxorm

import (
	"context"
	"database/sql"
	"time"

	"xorm.io/xorm"
	"xorm.io/xorm/core"
	"xorm.io/xorm/names"
)

// Open returns an xorm engine for db, which must come from datasource.Open. Pass the same driver and DSN as to
// datasource.Open.
func Open(db *sql.DB, driver, dsn string) (*xorm.Engine, error) {
	engine, err := xorm.NewEngineWithDB(driver, dsn, core.FromDB(db))
	if err != nil {
		return nil, err
	}
	engine.SetMapper(names.GonicMapper{})
	return engine, nil
}

// Transaction runs do in a local transaction, like engine.Transaction, but begins the transaction with ctx. xorm's own
// method begins it without a context, so it could not join the global transaction.
func Transaction(ctx context.Context, engine *xorm.Engine, do func(*xorm.Session) error) error {
	session := engine.NewSession().Context(ctx)
	defer session.Close() // rolls back unless Commit has ended the transaction
	if err := session.Begin(); err != nil {
		return err
	}
	if err := do(session); err != nil {
		return err
	}
	return session.Commit()
}

// Customer has the columns that xorm fills by itself.
type Customer struct {
	ID      int64  `xorm:"pk autoincr"`
	Name    string `xorm:"varchar(100) notnull"`
	Email   string `xorm:"varchar(100) unique"`
	Visits  int
	Notes   []string  `xorm:"json"`
	Version int       `xorm:"version"`
	Created time.Time `xorm:"created"`
	Updated time.Time `xorm:"updated"`
	Deleted time.Time `xorm:"deleted"`
}

// BeforeInsert is an xorm hook that adds a note to each new customer.
func (c *Customer) BeforeInsert() { c.Notes = append(c.Notes, "inserted") }

// Order belongs to a customer.
type Order struct {
	ID         int64   `xorm:"pk autoincr"`
	CustomerID int64   `xorm:"index"`
	Product    string  `xorm:"varchar(50)"`
	Price      float64 `xorm:"decimal(10,2)"`
}

// TableName returns "orders", because ORDER is an SQL keyword.
func (Order) TableName() string { return "orders" }

// Tagged is a model with a two-column primary key that the program chooses.
type Tagged struct {
	CustomerID int64  `xorm:"pk"`
	Tag        string `xorm:"pk varchar(50)"`
	Weight     int
}

// Migrate creates the tables. Run it outside of global transactions.
func Migrate(engine *xorm.Engine) error { return engine.Sync(new(Customer), new(Order), new(Tagged)) }
