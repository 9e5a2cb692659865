package main

import (
	"context"
	"errors"
	"fmt"

	"gorm.io/gorm"
	"gorm.io/gorm/clause"
)

// Order is one purchase, with its items and its payment.
type Order struct {
	gorm.Model
	Customer string `gorm:"size:50;index"`
	Status   string `gorm:"size:20;default:placed"`
	Items    []Item
	Payment  Payment
}

// Item is a line of an order.
type Item struct {
	ID       uint
	OrderID  uint
	Product  string `gorm:"size:50"`
	Quantity int
	Cents    int64
}

// Payment records the amount that was taken from the account for an order.
type Payment struct {
	ID      uint
	OrderID uint `gorm:"uniqueIndex"`
	Cents   int64
}

// Account holds a customer's balance.
type Account struct {
	Customer string `gorm:"primaryKey;size:50"`
	Cents    int64
}

// errNoMoney means that the customer's balance does not cover the order.
var errNoMoney = errors.New("the account does not have enough money")

// orderService owns the database of orders and accounts.
type orderService struct{ db *gorm.DB }

func (s orderService) migrate(ctx context.Context) error {
	return s.db.WithContext(ctx).AutoMigrate(&Order{}, &Item{}, &Payment{}, &Account{})
}

// deposit adds cents to a customer's account, and creates the account if necessary.
func (s orderService) deposit(ctx context.Context, customer string, cents int64) error {
	return s.db.WithContext(ctx).Clauses(clause.OnConflict{
		Columns:   []clause.Column{{Name: "customer"}},
		DoUpdates: clause.Assignments(map[string]any{"cents": gorm.Expr("accounts.cents + ?", cents)}),
	}).Create(&Account{Customer: customer, Cents: cents}).Error
}

// place stores the order and debits the customer's account, in one local transaction.
func (s orderService) place(ctx context.Context, customer string, items []Item) (*Order, error) {
	order := &Order{Customer: customer, Items: items}
	for _, item := range items {
		order.Payment.Cents += item.Cents * int64(item.Quantity)
	}
	return order, s.db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		if err := tx.Create(order).Error; err != nil {
			return err
		}
		paid := tx.Model(&Account{}).Where("customer = ? AND cents >= ?", customer, order.Payment.Cents).
			Update("cents", gorm.Expr("cents - ?", order.Payment.Cents))
		if paid.Error != nil {
			return paid.Error
		}
		if paid.RowsAffected == 0 {
			return fmt.Errorf("%w: %s", errNoMoney, customer)
		}
		return nil
	})
}

// cancel refunds and deletes an order, and returns the order with its items.
func (s orderService) cancel(ctx context.Context, id uint) (*Order, error) {
	var order Order
	return &order, s.db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		err := tx.Clauses(clause.Locking{Strength: "UPDATE"}).Preload("Items").Preload("Payment").First(&order, id).Error
		if err != nil {
			return err
		}
		order.Status = "cancelled"
		return errors.Join(
			tx.Model(&Account{Customer: order.Customer}).Update("cents", gorm.Expr("cents + ?", order.Payment.Cents)).Error,
			tx.Delete(&order.Payment).Error,
			tx.Omit(clause.Associations).Save(&order).Error,
			tx.Delete(&order).Error)
	})
}
