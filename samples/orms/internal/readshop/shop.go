package readshop

import (
	"database/sql"
	"errors"

	"gorm.io/gorm"
	"gorm.io/gorm/clause"
)

// checkout is the state of one request. Each endpoint receives it and returns it with the rows that it has read.
type checkout struct {
	Number   int
	UserID   uint
	Cart     []uint // product IDs in ascending order, so that updates cannot deadlock
	Quantity int    // of each product in the cart
	Viewed   uint   // a product that the user looks at
	Coupon   int

	User      User      `json:",omitzero"`
	Tax       Setting   `json:",omitzero"`
	Claim     Claim     `json:",omitzero"`
	Job       Job       `json:",omitzero"` // as it was before the claim
	Products  []Product // in the cart
	Displayed []Product
	History   []Order
	Preorders []Preorder

	Error string
}

// step is one piece of an endpoint's work. It stores the rows that it reads in the checkout.
type step func(db *gorm.DB, c *checkout) error

// endpoints maps the name in each endpoint's URL to its work.
var endpoints = map[string]step{
	"browse":       sequence(loadUser, loadCart, loadHistory, loadTax),
	"buy":          transaction(takeStock, createOrder),
	"buy-in-tx":    transaction(loadUser, loadCart, loadHistory, loadTax, takeStock, createOrder),
	"buy-by-id":    sequence(loadUser, loadHistory, loadTax, viewProduct, loadCartByID, transaction(saveStock, createOrder)),
	"best-sellers": listBestSellers,
	"load-tax":     loadTax,
	"raise-tax":    raiseTax,
	"preorder":     transaction(preorder),
	"claim":        transaction(claimCoupon),
	"claim-job":    claimJob,
	"count-orders": countOrders,
	"list-orders":  listOrders,
}

// sequence returns a step that runs steps in order, and stops at the first error.
func sequence(steps ...step) step {
	return func(db *gorm.DB, c *checkout) error {
		for _, run := range steps {
			if err := run(db, c); err != nil {
				return err
			}
		}
		return nil
	}
}

// transaction is like sequence, but runs the steps in one local transaction.
func transaction(steps ...step) step {
	return func(db *gorm.DB, c *checkout) error {
		return db.Transaction(func(tx *gorm.DB) error { return sequence(steps...)(tx, c) })
	}
}

func loadUser(db *gorm.DB, c *checkout) error {
	return db.First(&c.User, c.UserID).Error
}

func loadCart(db *gorm.DB, c *checkout) error {
	return db.Preload("Category").Find(&c.Products, c.Cart).Error
}

func loadHistory(db *gorm.DB, c *checkout) error {
	return db.Where("user_id = ?", c.UserID).Order("id DESC").Limit(5).Find(&c.History).Error
}

func loadTax(db *gorm.DB, c *checkout) error {
	return db.Where("name = ?", "tax").First(&c.Tax).Error
}

func raiseTax(db *gorm.DB, c *checkout) error {
	tax := c.Tax
	tax.Value++
	tax.SavedBy = c.Number
	return db.Save(&tax).Error
}

func listBestSellers(db *gorm.DB, c *checkout) error {
	return db.Order("sales_rank").Limit(10).Find(&c.Displayed).Error
}

func takeStock(db *gorm.DB, c *checkout) error {
	for _, id := range c.Cart {
		result := db.Model(&Product{}).Where("id = ? AND stock >= ?", id, c.Quantity).Update("stock", gorm.Expr("stock - ?", c.Quantity))
		if result.Error != nil {
			return result.Error
		}
		if result.RowsAffected == 0 {
			return errors.New("out of stock")
		}
	}
	return nil
}

func createOrder(db *gorm.DB, c *checkout) error {
	order := Order{UserID: c.User.ID, SavedBy: c.Number}
	for _, product := range c.Products {
		order.Items = append(order.Items, OrderItem{ProductID: product.ID, Quantity: c.Quantity})
		order.Total += product.Price * c.Quantity * (100 + c.Tax.Value) / 100
	}
	return db.Create(&order).Error
}

// getByID loads products both for display and for saving, so the query does not reveal whether a write will follow.
func getByID(db *gorm.DB, id uint) (Product, error) {
	var product Product
	err := db.First(&product, id).Error
	return product, err
}

func viewProduct(db *gorm.DB, c *checkout) error {
	product, err := getByID(db, c.Viewed)
	c.Displayed = append(c.Displayed, product)
	return err
}

func loadCartByID(db *gorm.DB, c *checkout) error {
	for _, id := range c.Cart {
		product, err := getByID(db, id)
		if err != nil {
			return err
		}
		c.Products = append(c.Products, product)
	}
	return nil
}

func saveStock(db *gorm.DB, c *checkout) error {
	for _, product := range c.Products {
		product.Stock -= c.Quantity
		product.SavedBy = c.Number
		if err := db.Save(&product).Error; err != nil {
			return err
		}
	}
	return nil
}

func preorder(db *gorm.DB, c *checkout) error {
	if err := db.Create(&Preorder{UserID: c.UserID, SavedBy: c.Number}).Error; err != nil {
		return err
	}
	return db.Where("user_id = ?", c.UserID).Find(&c.Preorders).Error
}

func claimCoupon(db *gorm.DB, c *checkout) error {
	create := func(db *gorm.DB, c *checkout) error { return db.Create(&Claim{Coupon: c.Coupon}).Error }
	if db.Name() == "postgres" {
		create = transaction(create) // a savepoint, which PostgreSQL needs to continue after a duplicate key
	}
	err := create(db, c)
	if errors.Is(err, gorm.ErrDuplicatedKey) {
		return db.Where("coupon = ?", c.Coupon).First(&c.Claim).Error
	}
	return err
}

// claimJob takes the oldest job that no other worker has. READ COMMITTED keeps InnoDB from locking gaps, over which workers would
// deadlock.
func claimJob(db *gorm.DB, c *checkout) error {
	return db.Transaction(func(tx *gorm.DB) error {
		skipLocked := clause.Locking{Strength: clause.LockingStrengthUpdate, Options: clause.LockingOptionsSkipLocked}
		if err := tx.Clauses(skipLocked).Where("state = 'new'").First(&c.Job).Error; err != nil {
			return err
		}
		return tx.Model(&Job{}).Where("id = ?", c.Job.ID).Updates(Job{State: "done", SavedBy: c.Number}).Error
	}, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
}

func countOrders(db *gorm.DB, _ *checkout) error {
	var count int64
	return db.Model(&Order{}).Count(&count).Error
}

func listOrders(db *gorm.DB, _ *checkout) error {
	var totals []int
	return db.Model(&Order{}).Pluck("total", &totals).Error
}
