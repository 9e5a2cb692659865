// Package readshop is a GORM shop whose orders read more rows than they write. It has no Qiao annotations and no retries,
// so it shows how the protection of reads affects an ordinary application.
//
// The shop itself is in models.go and shop.go, and replica.go serves it over HTTP. The test files start the replicas,
// send orders and check the results. Run make reads for the benchmark.
package readshop

import (
	"errors"
	"fmt"

	"gorm.io/gorm"
)

const (
	userCount     = 2000
	productCount  = 1000
	categoryCount = 20
	claimCount    = 100
	initialStock  = 100_000_000
)

// User is a customer.
type User struct {
	gorm.Model
	Name   string `gorm:"size:100"`
	Orders []Order
}

// Category groups products.
type Category struct {
	gorm.Model
	Name string `gorm:"size:100"`
}

// Product keeps its price and its stock in the same row.
type Product struct {
	gorm.Model
	Name       string `gorm:"size:100"`
	CategoryID uint
	Category   Category
	SalesRank  int `gorm:"index"`
	Price      int
	Stock      int
	SavedBy    int // SavedBy is the number of the last request that saved the whole row.
}

// Order is a user's purchase.
type Order struct {
	gorm.Model
	UserID  uint `gorm:"index"`
	Total   int
	Items   []OrderItem
	SavedBy int
}

// OrderItem is one product of an order.
type OrderItem struct {
	gorm.Model
	OrderID   uint `gorm:"index"`
	ProductID uint
	Quantity  int
}

// Setting is a named value, such as the tax rate.
type Setting struct {
	gorm.Model
	Name    string `gorm:"size:100;uniqueIndex"`
	Value   int
	SavedBy int
}

// Preorder is a user's advance order. The table has no index on UserID, so on InnoDB a locking query for one user's
// rows also locks the rows of other users.
type Preorder struct {
	gorm.Model
	UserID  uint
	SavedBy int
}

// Claim records that a coupon has been used.
type Claim struct {
	gorm.Model
	Coupon int `gorm:"uniqueIndex"`
}

// Job is an entry in a queue of work.
type Job struct {
	ID      uint   `gorm:"index:by_state,priority:2"`
	State   string `gorm:"size:10;index:by_state,priority:1"` // "new" or "done"
	SavedBy int
}

// Seed creates the tables and fills them. The past orders are spread evenly over the users.
func Seed(db *gorm.DB, pastOrders, jobs int) error {
	err := db.AutoMigrate(&User{}, &Category{}, &Product{}, &Order{}, &OrderItem{}, &Setting{}, &Preorder{}, &Claim{}, &Job{})
	if err != nil {
		return err
	}
	return errors.Join(
		db.Create([]Setting{{Name: "tax"}, {Name: "shipping"}}).Error,
		insert(db, userCount, func(i int) User { return User{Name: fmt.Sprint("user ", i)} }),
		insert(db, categoryCount, func(i int) Category { return Category{Name: fmt.Sprint("category ", i)} }),
		insert(db, productCount, func(i int) Product {
			return Product{Name: fmt.Sprint("product ", i), CategoryID: uint(i%categoryCount + 1), SalesRank: i, Price: 100 + i, Stock: initialStock}
		}),
		insert(db, claimCount, func(i int) Claim { return Claim{Coupon: i} }),
		insert(db, jobs, func(int) Job { return Job{State: "new"} }),
		insert(db, pastOrders, func(i int) Order { return Order{UserID: uint(i%userCount + 1), Total: 100} }),
	)
}

// insert inserts count rows, each of which it gets from the function row.
func insert[T any](db *gorm.DB, count int, row func(i int) T) error {
	rows := make([]T, count)
	for i := range rows {
		rows[i] = row(i)
	}
	return db.CreateInBatches(rows, 1000).Error
}
