package play

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// fulfilled returns the databases of a shop in which every order was placed and carried out, together with the initial
// data and the customers' responses.
func fulfilled(t *testing.T) (*databases, initialData, []orderResponse) {
	const orders = 30
	first := marketOf(orders)
	d, err := openDatabases(t.Context(), t.TempDir(), "")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, d.close(false)) })
	require.NoError(t, d.seed(t.Context(), first))
	var told []orderResponse
	for n := range int64(orders) {
		o := orderOf(n)
		told = append(told, orderResponse{order: o, answer: placed})
		d.must(t, "order", "INSERT INTO orders (number, customer, item, quantity, price) VALUES (?, ?, ?, ?, ?)", o.Number, o.Customer, o.Item, o.Quantity, o.Price)
		d.must(t, "stock", "UPDATE stock SET quantity = quantity - ? WHERE item = ?", o.Quantity, o.Item)
		d.must(t, "account", "UPDATE account SET balance = balance - ? WHERE customer = ?", o.Price, o.Customer)
		d.must(t, "points", "UPDATE points SET points = points + ? WHERE customer = ?", o.Price, o.Customer)
	}
	return d, first, told
}

func (d *databases) must(t *testing.T, service, statement string, args ...any) {
	_, err := d.byService[service].ExecContext(t.Context(), statement, args...)
	require.NoError(t, err)
}

func TestTheBooksShowWhatDoesNotFit(t *testing.T) {
	d, first, told := fulfilled(t)
	for _, test := range []struct {
		name string
		// spoil is a statement that changes a row, and restore changes it back. answer changes the customers'
		// responses.
		spoil, restore string
		service        string
		answer         func(told []orderResponse)
		want           []string
	}{
		{name: "nothing"},
		{name: "a refused order stands", answer: func(t []orderResponse) { t[4].answer = noMoney },
			want: []string{`order 4 stands although its customer was told "refused: no money"`}},
		{name: "an order without an answer may stand", answer: func(t []orderResponse) { t[4].answer = unknown }},
		{name: "an order stands and its transaction was rolled back", answer: func(t []orderResponse) { t[4].outcome = RolledBack },
			want: []string{"order 4: its transaction is rolled back; it stands: true"}},
		{name: "an order is not confirmed", service: "order", spoil: "UPDATE orders SET pending = 1 WHERE number = 5",
			restore: "UPDATE orders SET pending = 0 WHERE number = 5", want: []string{"order 5 is neither confirmed nor cancelled"}},
		{name: "an order stands with another price", service: "order", spoil: "UPDATE orders SET price = price + 1 WHERE number = 5",
			restore: "UPDATE orders SET price = price - 1 WHERE number = 5", want: []string{"order 5 stands with other contents", "account of", "points of"}},
		{name: "a confirmed order is lost", service: "order", spoil: "UPDATE orders SET number = 99 WHERE number = 3",
			restore: "UPDATE orders SET number = 3 WHERE number = 99",
			want:    []string{"order 3 was confirmed to its customer and does not stand", "30 orders stand, and the customers placed 29", "stock of", "account of", "points of"}},
		{name: "money moves between accounts", service: "account",
			spoil:   "UPDATE account SET balance = balance + CASE customer WHEN 'customer-001' THEN 1 ELSE -1 END WHERE customer IN ('customer-001', 'customer-002')",
			restore: "UPDATE account SET balance = balance - CASE customer WHEN 'customer-001' THEN 1 ELSE -1 END WHERE customer IN ('customer-001', 'customer-002')",
			want:    []string{"account of customer-001: +1 against its orders", "account of customer-002: -1"}},
		{name: "points are given for nothing", service: "points", spoil: "UPDATE points SET points = points + 2 WHERE customer = 'customer-007'",
			restore: "UPDATE points SET points = points - 2 WHERE customer = 'customer-007'", want: []string{"points of customer-007: +2"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			told := append([]orderResponse(nil), told...)
			if test.answer != nil {
				test.answer(told)
			}
			if test.spoil != "" {
				d.must(t, test.service, test.spoil)
				defer d.must(t, test.service, test.restore)
			}
			b, err := d.compare(t.Context(), first, told)
			require.NoError(t, err)
			require.Len(t, b.Differences, len(test.want), b.Differences)
			for i, want := range test.want {
				require.Contains(t, b.Differences[i], want)
			}
		})
	}
}

func TestWhatIsLeftIsADifference(t *testing.T) {
	d, _, _ := fulfilled(t)
	left, err := d.countLeftovers(t.Context())
	require.NoError(t, err)
	require.Empty(t, left.differences())
	d.must(t, "stock", "UPDATE stock SET reserved = 2 WHERE item = 'item-001'")
	left, err = d.countLeftovers(t.Context())
	require.NoError(t, err)
	left[rowLocks] = 3
	require.Equal(t, []string{"2 reservations of the stock service are left", "3 row locks are left"}, left.differences())
}
