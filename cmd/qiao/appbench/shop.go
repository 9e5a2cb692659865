package appbench

import (
	"fmt"
	"math/rand/v2"
	"time"
)

const (
	shopItems           = 1000
	paymentCallDuration = 100 * time.Millisecond
)

// shop returns a workload that models a small shop on a busy day. Every order buys the best seller and one other item,
// and credits the only merchant. It keeps all these rows locked during its payment call.
func shop() Workload {
	return Workload{
		Name: "shop", About: "16 callers, 2 hot rows (best seller, merchant), foreign keys, pause 100 ms, 10 % declined",
		Callers:  16, // With more callers, some would wait longer than LockWait for an ordinary lock.
		hotRow:   true,
		generate: shopOrder,
		counters: [2]string{"stock.n, stock.sold up", "merchant.balance up"},
		// Each table has the fields database, name, columns, rows and values, in that order.
		tables: []table{
			{0, "stock", "id BIGINT PRIMARY KEY, n BIGINT NOT NULL CHECK (n >= 0), sold BIGINT NOT NULL",
				shopItems, func(i int64) string { return fmt.Sprintf("%d, 1000000000, 0", i+1) }},
			{0, "orders", "id BIGINT PRIMARY KEY, total BIGINT NOT NULL", 0, nil},
			{0, "order_line", `order_id BIGINT, item BIGINT, quantity BIGINT NOT NULL, PRIMARY KEY (order_id, item),
				FOREIGN KEY (order_id) REFERENCES orders (id), FOREIGN KEY (item) REFERENCES stock (id)`, 0, nil},
			{1, "merchant", "id BIGINT PRIMARY KEY, balance BIGINT NOT NULL", 1, func(int64) string { return "1, 0" }},
		},
		// The benchmark verifies its results by these sums, each given as database,
		// table and expression. An order's amounts say by how much it changes each
		// sum, in the same sequence.
		accounts: []account{
			{0, "stock", "n * id"}, {0, "stock", "sold * id"}, {0, "order_line", "quantity * item"},
			{0, "orders", "id"}, {0, "orders", "total"}, {1, "merchant", "balance"},
		},
	}
}

func shopOrder(id int64, random *rand.Rand) Order {
	var goods []Statement
	var sold, total int64
	const bestSeller = 1
	otherItem := 2 + random.Int64N(shopItems-1)
	for _, item := range []int64{otherItem, bestSeller} { // all orders lock items in descending sequence
		quantity := 1 + random.Int64N(3)
		sold += quantity * item // weighted by the item's id, like the accounts
		total += quantity * price(item)
		// Update the stock before inserting the order line. Otherwise, in InnoDB,
		// the line's foreign key takes a shared lock on the stock row first, and
		// even plain SQL deadlocks. The second SET clause of an update is its
		// inverse, with which the TCC mode cancels it.
		goods = append(goods,
			rowOf("stock", "id = ?", item).update("n = n - ?, sold = sold + ?", "n = n + ?, sold = sold - ?", quantity, quantity),
			rowOf("order_line", "order_id = ? AND item = ?", id, item).insert("order_id, item, quantity", quantity))
	}
	order := rowOf("orders", "id = ?", id).insert("id, total", total)
	credit := rowOf("merchant", "id = ?", int64(1)).update("balance = balance + ?", "balance = balance - ?", total)
	return Order{
		Steps: []Step{
			{Database: 0, Statements: append([]Statement{order}, goods...)},
			{Database: 1, Statements: []Statement{credit}, Pause: paymentCallDuration},
		},
		Declined: id%10 == 0,
		amounts:  []int64{-sold, sold, sold, id, total, total},
	}
}
