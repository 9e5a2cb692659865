package ext

import (
	"strconv"
	"strings"
)

// ReceiptQueryService is the resource id of a Claim that carries a ReceiptQuery.
const ReceiptQueryService = "qiao-missing-receipt"

// ReceiptQuery asks the coordinator whether a call that has succeeded without a receipt may have taken part in its
// transaction. Such a reply may come from a Java service, but also from a proxy's maintenance page, or from a handler
// that lacks the middleware.
//
// The query is sent as a Claim, and a granted claim means yes. So a node that does not know the query says yes.
type ReceiptQuery struct {
	// AnyClient asks whether the coordinator has a client that may join transactions without giving receipts. Otherwise
	// the query asks whether the transaction has a branch that the call may have registered.
	AnyClient bool
	// Period and Path are those of the call. They are not used with AnyClient.
	Period int
	Path   string
}

const anyClientKey = "client"

// Claim encodes q as a Claim for the resource ReceiptQueryService.
func (q ReceiptQuery) Claim() Claim {
	if q.AnyClient {
		return Claim{RequestKey: anyClientKey, Delivery: "1"}
	}
	return Claim{RequestKey: "branch:" + strconv.Itoa(q.Period) + ":" + q.Path, Delivery: "1"}
}

// ParseReceiptQuery decodes the query in c. A period that is malformed counts as 0.
func ParseReceiptQuery(c Claim) ReceiptQuery {
	if c.RequestKey == anyClientKey {
		return ReceiptQuery{AnyClient: true}
	}
	text, path, _ := strings.Cut(strings.TrimPrefix(c.RequestKey, "branch:"), ":")
	period, _ := strconv.Atoi(text)
	return ReceiptQuery{Period: period, Path: path}
}
