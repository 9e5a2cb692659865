package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/saga/sagalog"
)

// books holds the contents of the services' tables. The demo checks it against the outcomes of the orders.
type books struct {
	// available is the number of lamps in stock.
	available int
	// journal counts how often each action was done. The services add a row to their
	// table orders_journal for every action.
	journal map[journalEntry]int
}

// journalEntry is a row of the journal: an action, such as "refund", and the ID of the order or payment that it applied to.
type journalEntry struct{ action, subject string }

func readBooks(ctx context.Context, db *sql.DB) (books, error) {
	b := books{journal: map[journalEntry]int{}}
	if err := db.QueryRowContext(ctx, "SELECT available FROM orders_stock").Scan(&b.available); err != nil {
		return b, err
	}
	rows, err := db.QueryContext(ctx, "SELECT action, subject FROM orders_journal")
	if err != nil {
		return b, err
	}
	defer rows.Close()
	for rows.Next() {
		var e journalEntry
		if err := rows.Scan(&e.action, &e.subject); err != nil {
			return b, err
		}
		b.journal[e]++
	}
	return b, rows.Err()
}

func (b books) count(action, subject string) int { return b.journal[journalEntry{action, subject}] }

// refunds returns how many refunds a customer has received.
func (b books) refunds(c *customer) int {
	total := 0
	for _, p := range c.payments {
		total += b.count("refund", p.ID)
	}
	return total
}

// check compares the books with the responses that the customers have received, and returns all violations of these
// rules:
//   - No action is done twice.
//   - A successful order keeps its stock, its parcel and exactly one payment.
//   - All other stock is released, and all other payments are refunded.
func (b books) check(customers []*customer) error {
	var violations []error
	for e, times := range b.journal {
		if times > 1 {
			violations = append(violations, fmt.Errorf("%s of %s was done %d times", e.action, e.subject, times))
		}
	}

	sold := 0
	for _, c := range customers {
		id := c.order.ID
		want := 0 // how many reservations, parcels and payments the order should keep
		if c.status.State == sagalog.StateSucceeded {
			want = 1
			sold += c.order.Quantity
		}
		reservations := b.count("reserve", id) - b.count("release", id)
		parcels := b.count("ship", id) - b.count("recall", id)
		payments := len(c.payments) - b.refunds(c)
		if reservations != want || parcels != want || payments != want {
			violations = append(violations, fmt.Errorf("order %s is %s, but keeps %d reservations, %d parcels and %d payments",
				id, c.status.State, reservations, parcels, payments))
		}
		for _, p := range c.payments {
			if b.count("refund", p.ID) == 0 && b.count("accept", p.ID) == 0 {
				violations = append(violations, fmt.Errorf("%s of order %s was neither accepted nor refunded", p.ID, id))
			}
		}
	}

	if b.available+sold != initialStock {
		violations = append(violations, fmt.Errorf("%d lamps are available and %d sold, but there were %d", b.available, sold, initialStock))
	}
	return errors.Join(violations...)
}

// summary returns the totals of the books in one line.
func (b books) summary(customers []*customer) string {
	var payments, refunds int
	for _, c := range customers {
		payments += len(c.payments)
		refunds += b.refunds(c)
	}
	return fmt.Sprintf("%d orders; %d payments, of which %d were kept and %d refunded; %d lamps sold",
		len(customers), payments, payments-refunds, refunds, initialStock-b.available)
}
