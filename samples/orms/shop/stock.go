package main

import (
	"context"
	"errors"
	"fmt"

	"gorm.io/gorm"
	"gorm.io/gorm/clause"
)

// Product holds the price of a product and the quantity in stock.
type Product struct {
	Code     string `gorm:"primaryKey;size:50"`
	Cents    int64
	Quantity int
}

// Movement is a change of a product's quantity.
type Movement struct {
	gorm.Model
	ProductCode string `gorm:"size:50"`
	Product     Product
	Quantity    int
}

// errSoldOut means that the stock does not cover the order.
var errSoldOut = errors.New("sold out")

// stockService owns the database of products.
type stockService struct{ db *gorm.DB }

func (s stockService) migrate(ctx context.Context) error {
	return s.db.WithContext(ctx).AutoMigrate(&Product{}, &Movement{})
}

// take removes a quantity of a product from the stock, and returns an order item with the product's unit price.
func (s stockService) take(ctx context.Context, code string, quantity int) (item Item, err error) {
	err = s.db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		var p Product
		if err := tx.Clauses(clause.Locking{Strength: "UPDATE"}).First(&p, "code = ?", code).Error; err != nil {
			return err
		}
		if p.Quantity < quantity {
			return fmt.Errorf("%w: %s", errSoldOut, code)
		}
		p.Quantity -= quantity
		item = Item{Product: code, Quantity: quantity, Cents: p.Cents}
		return errors.Join(tx.Save(&p).Error, tx.Create(&Movement{ProductCode: code, Quantity: -quantity}).Error)
	})
	return item, err
}

// put returns products to the stock.
func (s stockService) put(ctx context.Context, code string, quantity int) error {
	return s.db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		return errors.Join(
			tx.Model(&Product{Code: code}).Update("quantity", gorm.Expr("quantity + ?", quantity)).Error,
			tx.Create(&Movement{ProductCode: code, Quantity: quantity}).Error)
	})
}
