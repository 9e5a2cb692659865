package readshop

import (
	"math"
	"math/rand/v2"
	"slices"
)

// pay stands for the payment call in a list of endpoints.
const pay = "pay"

var (
	shopCalls   = []string{"browse", "buy", pay}
	loadAndSave = []string{"load-tax", "raise-tax", pay}
)

type workload struct {
	name       string
	calls      []string // the endpoints that an order calls, on alternating replicas
	oneReplica bool     // all calls go to the first replica instead
	admin      bool     // an additional caller loads and saves the tax setting
	saveOneIn  int      // if N > 0, one in N orders calls loadAndSave instead
	ownUser    bool     // concurrent orders never have the same user
	hotCounter bool     // every order buys only the first product, whose stock is a counter
	pastOrders int      // default: one for each user
	jobs       int      // the length of the queue; an order fails if it is empty
}

func (w workload) String() string { return w.name }

var workloads = []workload{
	{name: "shop", calls: shopCalls},
	{name: "shop-admin", calls: shopCalls, admin: true},
	{name: "shop-in-tx", calls: []string{"buy-in-tx", pay}},
	{name: "best-sellers", calls: []string{"best-sellers", "browse", "buy", pay}},
	{name: "get-by-id", calls: []string{"buy-by-id", pay}},
	{name: "rare-save", calls: []string{"load-tax", pay}, saveOneIn: 20},
	{name: "hot-row", calls: loadAndSave, oneReplica: true},
	{name: "hot-row-replicas", calls: loadAndSave},
	{name: "hot-counter", calls: shopCalls, hotCounter: true},
	{name: "insert-list", calls: []string{"preorder", pay}, ownUser: true},
	{name: "duplicate-read", calls: []string{"claim", pay}},
	{name: "queue", calls: []string{"claim-job", pay}, jobs: 50_000},
	{name: "count", calls: []string{"browse", "buy", "count-orders", pay}, pastOrders: 30_000},
	{name: "long-list", calls: []string{"browse", "buy", "list-orders", pay}, pastOrders: 30_000},
}

// The payment provider recognizes the orders to decline by their quantity. A committed stock is therefore always even,
// and an odd stock is a dirty value. Marking the row with SavedBy instead would turn the relative update of the stock
// into an overwrite.
const (
	paidQuantity     = 2
	declinedQuantity = 1
)

// order generates the order with the given number. A number gives the same order in every mode and every run.
func (w workload) order(number int) (c checkout, calls []string) {
	random := rand.New(rand.NewPCG(uint64(number), 0))
	c = checkout{Number: number, UserID: random.UintN(userCount) + 1, Quantity: paidQuantity, Viewed: randomProduct(random)}
	c.Coupon = number / 4 % claimCount // four orders in a row try the same used coupon
	for range 1 + random.IntN(3) {
		c.Cart = append(c.Cart, randomProduct(random))
	}
	slices.Sort(c.Cart)
	c.Cart = slices.Compact(c.Cart)
	if w.hotCounter {
		c.Cart = []uint{1}
	}
	if number%20 == 0 {
		c.Quantity = declinedQuantity
	}
	if w.ownUser {
		c.UserID = uint(number%userCount + 1)
	}
	if w.saveOneIn > 0 && random.IntN(w.saveOneIn) == 0 {
		return c, loadAndSave
	}
	return c, w.calls
}

// popularity holds the cumulative weights of a Zipf distribution with exponent 0.8. rand.Zipf cannot be used, because
// it needs an exponent above 1.
var popularity = func() (sums [productCount]float64) {
	total := 0.0
	for i := range sums {
		total += math.Pow(float64(i+1), -0.8)
		sums[i] = total
	}
	return sums
}()

func randomProduct(random *rand.Rand) uint {
	i, _ := slices.BinarySearch(popularity[:], random.Float64()*popularity[productCount-1])
	return uint(i + 1)
}
