package ext

import (
	"strconv"
	"strings"
)

// A handler's reply carries a receipt, a header that lists the work done for the
// call. At the commit, the coordinator treats a branch that no receipt accounts for
// as an orphan, which is unwanted work. A receipt names each run of a handler,
// called a scope, by a random id. It names each call by its path in the tree of
// calls, such as "2.1.". It may also declare a path unverified, which exempts all
// branches at and below that path from the comparison.
//
// An HTTP handler may send its reply's headers while it is still running. The
// receipt in these headers is provisional: it lists the handler's scope, and
// declares its unfinished calls unverified. If the handler then fails, or one of
// those calls does, the receipt accounts for too much. A revocation corrects that.

// RevocationService is the resource id of a Claim that carries a Revocation.
const RevocationService = "qiao-revocation"

// Revocation withdraws a part of a provisional receipt. The final receipt follows in
// the trailers, but a proxy may drop those. So the handler also sends its
// corrections directly to the coordinator. It sends each as a Claim, a request that
// makes the coordinator store a small record among the transaction's branches.
type Revocation struct {
	// Scope is the id of a handler's scope that has failed after its reply began. It is 0 if the revocation concerns
	// only Path.
	Scope uint64
	// Path is the path of the call that the failed handler serves. If Scope is 0, it is instead a path that the
	// provisional receipt declared unverified. Work below that path is then an orphan, unless Except accounts for it.
	Path string
	// Except is the receipt for the work below Path that still counts. It is empty
	// if Scope is set.
	Except Receipt
}

// Claim encodes r as a Claim for the resource RevocationService.
func (r Revocation) Claim() Claim {
	return Claim{RequestKey: base36(r.Scope) + ":" + r.Path, Delivery: r.Except.String()}
}

// ParseRevocation decodes c, and reports whether it is a revocation.
func ParseRevocation(c Claim) (Revocation, bool) {
	scope, path, _ := strings.Cut(c.RequestKey, ":")
	id, err := strconv.ParseUint(scope, 36, 64)
	except, valid := ParseReceipt(c.Delivery)
	return Revocation{id, path, except}, err == nil && isPath(path) && valid
}
