package appbench

import (
	"fmt"
	"math/rand/v2"
	"slices"
)

// These constants set the scale of the TPC-C workloads, which is small enough to load in a second. docs/benchmarks.md
// lists the differences from the specification.
const (
	warehouses = 4
	districts  = 10  // per warehouse
	customers  = 100 // per district
	items      = 5000
)

// tpccTables is the TPC-C schema, split over the two databases. Amounts of money are in cents, and rates are in
// hundredths of a percent. Each table has the fields database, name, columns, rows and values, in that order.
var tpccTables = []table{
	{0, "warehouse", "w_id INT PRIMARY KEY, w_name VARCHAR(10), w_tax INT, w_ytd BIGINT",
		warehouses, func(i int64) string { return fmt.Sprintf("%d, 'warehouse', 700, 0", i+1) }},
	{0, "district", `d_w_id INT, d_id INT, d_name VARCHAR(10), d_tax INT, d_ytd BIGINT, d_next_o_id BIGINT,
		PRIMARY KEY (d_w_id, d_id)`,
		warehouses * districts, func(i int64) string {
			return fmt.Sprintf("%d, %d, 'district', 300, 0, 1", i/districts+1, i%districts+1)
		}},
	{0, "item", "i_id INT PRIMARY KEY, i_name VARCHAR(24), i_price INT",
		items, func(i int64) string { return fmt.Sprintf("%d, 'item', %d", i+1, price(i+1)) }},
	{0, "stock", `s_w_id INT, s_i_id INT, s_quantity INT, s_ytd BIGINT, s_order_cnt INT, s_data VARCHAR(50),
		PRIMARY KEY (s_w_id, s_i_id)`,
		warehouses * items, func(i int64) string {
			return fmt.Sprintf("%d, %d, %d, 0, 0, '%040d'", i/items+1, i%items+1, 10+i%91, i)
		}},
	{1, "customer", `c_w_id INT, c_d_id INT, c_id INT, c_last VARCHAR(16), c_discount INT, c_balance BIGINT,
		c_ytd_payment BIGINT, c_payment_cnt INT, c_data VARCHAR(500), PRIMARY KEY (c_w_id, c_d_id, c_id)`,
		warehouses * districts * customers, func(i int64) string {
			return fmt.Sprintf("%d, %d, %d, 'customer', 500, 0, 0, 0, '%0300d'",
				i/customers/districts+1, i/customers%districts+1, i%customers+1, i)
		}},
	{1, "orders", `o_w_id INT, o_d_id INT, o_id BIGINT, o_c_id INT, o_ol_cnt INT,
		PRIMARY KEY (o_w_id, o_d_id, o_id)`, 0, nil},
	{1, "new_order", "no_w_id INT, no_d_id INT, no_o_id BIGINT, PRIMARY KEY (no_w_id, no_d_id, no_o_id)", 0, nil},
	{1, "order_line", `ol_w_id INT, ol_d_id INT, ol_o_id BIGINT, ol_number INT, ol_i_id INT, ol_quantity INT,
		ol_amount BIGINT, PRIMARY KEY (ol_w_id, ol_d_id, ol_o_id, ol_number)`, 0, nil},
	// As in the specification, history has no key.
	{1, "history", "h_data VARCHAR(24), h_w_id INT, h_d_id INT, h_c_id INT, h_amount BIGINT", 0, nil},
}

// tpccAccounts lists the sums over tables by which the benchmark verifies its
// results, each as database, table and expression. The amounts of an Order say by
// how much it changes each of these sums, in the same sequence.
var tpccAccounts = []account{
	{0, "district", "d_next_o_id"}, {1, "orders", "o_id"}, {1, "new_order", "no_o_id"},
	{0, "stock", "s_ytd * s_i_id"}, {1, "order_line", "ol_quantity * ol_i_id"},
	{0, "warehouse", "w_ytd"}, {0, "district", "d_ytd"}, {1, "customer", "c_balance"}, {1, "history", "h_amount"},
}

// tpcc returns a workload on the TPC-C schema that uses the order generators in mix in rotation.
func tpcc(name, about string, mix ...func(int64, *rand.Rand) Order) Workload {
	return Workload{
		Name: name, About: about, Callers: defaultCallers, tables: tpccTables, accounts: tpccAccounts,
		generate: func(id int64, random *rand.Rand) Order { return mix[id%int64(len(mix))](id, random) },
	}
}

// price returns an arbitrary but fixed price for an item, in cents.
func price(item int64) int64 { return 100 + item*37%9900 }

// skewedRandom returns a number from 1 to n with TPC-C's non-uniform distribution
// (NURand). The bitwise OR with a random number up to mask makes numbers with many
// low bits set more frequent.
func skewedRandom(random *rand.Rand, mask, n int64) int64 {
	return 1 + (random.Int64N(mask+1)|random.Int64N(n))%n
}

// buyer is a customer with their warehouse and district.
type buyer struct {
	warehouseID, districtID, customerID int64
	warehouse, district, customer       row
}

func pickBuyer(random *rand.Rand) buyer {
	w := 1 + random.Int64N(warehouses)
	d := 1 + random.Int64N(districts)
	c := skewedRandom(random, 31, customers)
	return buyer{
		warehouseID: w,
		districtID:  d,
		customerID:  c,
		warehouse:   rowOf("warehouse", "w_id = ?", w),
		district:    rowOf("district", "d_w_id = ? AND d_id = ?", w, d),
		customer:    rowOf("customer", "c_w_id = ? AND c_d_id = ? AND c_id = ?", w, d, c),
	}
}

// takeStock is the SET clause that takes a quantity from the stock, and returnStock is its inverse. A quantity that
// would fall below 10 is restocked by 91.
const (
	takeStock = "s_quantity = CASE WHEN s_quantity - ? < 10 THEN s_quantity + 91 ELSE s_quantity END - ?, " +
		"s_ytd = s_ytd + ?, s_order_cnt = s_order_cnt + 1"
	returnStock = "s_quantity = CASE WHEN s_quantity + ? > 100 THEN s_quantity - 91 ELSE s_quantity END + ?, " +
		"s_ytd = s_ytd - ?, s_order_cnt = s_order_cnt - 1"
)

// newOrder generates TPC-C's New-Order transaction, as one local transaction on each
// database. Each update has two SET clauses: the change, and its inverse, with which
// the TCC mode cancels it. One order in a hundred is declined (rolled back on
// purpose).
func newOrder(id int64, random *rand.Rand) Order {
	b := pickBuyer(random)
	basket := make([]int64, 5+random.IntN(11))
	for i := range basket {
		basket[i] = skewedRandom(random, 511, items)
	}
	slices.Sort(basket) // all orders lock in the same sequence
	supply := []Statement{
		b.warehouse.read("w_tax"),
		b.district.update("d_next_o_id = d_next_o_id + 1", "d_next_o_id = d_next_o_id - 1"),
		b.district.read("d_tax, d_next_o_id"),
	}
	sales := []Statement{
		b.customer.read("c_last, c_discount"),
		rowOf("orders", "o_w_id = ? AND o_d_id = ? AND o_id = ?", b.warehouseID, b.districtID, id).
			insert("o_w_id, o_d_id, o_id, o_c_id, o_ol_cnt", b.customerID, int64(len(basket))),
		rowOf("new_order", "no_w_id = ? AND no_d_id = ? AND no_o_id = ?", b.warehouseID, b.districtID, id).insert("no_w_id, no_d_id, no_o_id"),
	}
	var sold int64
	for i, item := range basket {
		quantity := 1 + random.Int64N(10)
		sold += quantity * item
		stock := rowOf("stock", "s_w_id = ? AND s_i_id = ?", b.warehouseID, item)
		supply = append(supply, rowOf("item", "i_id = ?", item).read("i_name, i_price"),
			stock.update(takeStock, returnStock, quantity, quantity, quantity), stock.read("s_quantity, s_data"))
		line := rowOf("order_line", "ol_w_id = ? AND ol_d_id = ? AND ol_o_id = ? AND ol_number = ?", b.warehouseID, b.districtID, id, int64(i+1))
		sales = append(sales,
			line.insert("ol_w_id, ol_d_id, ol_o_id, ol_number, ol_i_id, ol_quantity, ol_amount", item, quantity, quantity*price(item)))
	}
	return Order{
		Steps:    []Step{{Database: 0, Statements: supply}, {Database: 1, Statements: sales}},
		Declined: random.IntN(100) == 0,
		amounts:  []int64{1, id, id, sold, sold, 0, 0, 0, 0},
	}
}

// payment generates TPC-C's Payment transaction.
func payment(id int64, random *rand.Rand) Order {
	b := pickBuyer(random)
	amount := 100 + random.Int64N(499_901)
	history := rowOf("history", "h_data = ?", fmt.Sprint("payment ", id))
	history.unindexed = true
	return Order{
		Steps: []Step{{Database: 0, Statements: []Statement{
			b.warehouse.update("w_ytd = w_ytd + ?", "w_ytd = w_ytd - ?", amount), b.warehouse.read("w_name"),
			b.district.update("d_ytd = d_ytd + ?", "d_ytd = d_ytd - ?", amount), b.district.read("d_name"),
		}}, {Database: 1, Statements: []Statement{
			b.customer.update(
				"c_balance = c_balance - ?, c_ytd_payment = c_ytd_payment + ?, c_payment_cnt = c_payment_cnt + 1",
				"c_balance = c_balance + ?, c_ytd_payment = c_ytd_payment - ?, c_payment_cnt = c_payment_cnt - 1",
				amount, amount),
			b.customer.read("c_last, c_balance"),
			history.insert("h_data, h_w_id, h_d_id, h_c_id, h_amount", b.warehouseID, b.districtID, b.customerID, amount),
		}}},
		amounts: []int64{0, 0, 0, 0, 0, amount, amount, -amount, amount},
	}
}
