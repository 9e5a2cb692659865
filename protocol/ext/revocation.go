package ext

import (
	"strconv"
	"strings"
)

// RevocationService is the resource of a Claim that stands for a Revocation.
const RevocationService = "qiao-revocation"

// Revocation takes back a part of a provisional receipt, since a proxy may drop the final one.
type Revocation struct {
	// Scope, unless it is 0, is that of a handler that has failed after its reply began.
	Scope uint64
	// Path is that of the call that the failed handler serves. Without a Scope, it is one that the provisional receipt
	// has left unverified. Work below it is then an orphan, unless Except accounts for it.
	Path   string
	Except Receipt
}

// Claim encodes r.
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
