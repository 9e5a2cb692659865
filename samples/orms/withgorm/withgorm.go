// Package withgorm shows how to use GORM in global transactions. Its tests show which calls work.
package withgorm

import (
	"database/sql"
	"fmt"
	"time"

	"github.com/libtnb/sqlite"
	"gorm.io/driver/mysql"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
)

// Open gives GORM a database that datasource.Open opened.
func Open(db *sql.DB, server string) (*gorm.DB, error) {
	switch server {
	case "MySQL", "MariaDB":
		return gorm.Open(mysql.New(mysql.Config{Conn: db}), &gorm.Config{})
	case "PostgreSQL":
		return gorm.Open(postgres.New(postgres.Config{Conn: db}), &gorm.Config{})
	case "SQLite":
		return gorm.Open(sqlite.New(sqlite.Config{Conn: db}), &gorm.Config{})
	}
	return nil, fmt.Errorf("no dialect for %q", server)
}

// Customer has one of each kind of association.
type Customer struct {
	gorm.Model
	Name    string `gorm:"size:100"`
	Email   string `gorm:"size:100;uniqueIndex"`
	Visits  int
	Born    *time.Time
	Profile *Profile // has one
	Orders  []Order  // has many
	Tags    []*Tag   `gorm:"many2many:customer_tags"`
}

// BeforeCreate is one of GORM's hooks.
func (c *Customer) BeforeCreate(*gorm.DB) error {
	if c.Name == "" {
		return fmt.Errorf("customer %q has no name", c.Email)
	}
	return nil
}

// AfterUpdate writes to another table, in the same local transaction.
func (c *Customer) AfterUpdate(tx *gorm.DB) error {
	return tx.Create(&Event{Text: fmt.Sprintf("updated customer %d", c.ID)}).Error
}

// Profile belongs to one customer.
type Profile struct {
	ID         uint
	CustomerID uint `gorm:"uniqueIndex"`
	Language   string
	Settings   map[string]string `gorm:"serializer:json"`
}

// Order belongs to a customer.
type Order struct {
	ID         uint
	CustomerID uint
	Product    string
	Price      float64 `gorm:"type:decimal(10,2)"`
	Shipped    bool
}

// Tag belongs to many customers.
type Tag struct {
	ID   uint
	Name string `gorm:"size:50;uniqueIndex"`
}

// Stock has a key that the program chooses.
type Stock struct {
	Product string `gorm:"primaryKey;size:50"`
	Amount  int
	Updated time.Time `gorm:"autoUpdateTime"`
}

// Event is written by a hook.
type Event struct {
	ID   uint
	Text string
}

// Migrate creates the tables. Run it outside of global transactions.
func Migrate(db *gorm.DB) error {
	return db.AutoMigrate(&Customer{}, &Profile{}, &Order{}, &Tag{}, &Stock{}, &Event{})
}
