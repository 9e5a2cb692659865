package ext

import (
	"strconv"
	"strings"
)

// RevocationService is the resource id of a Claim that carries a Revocation.
const RevocationService = "qiao-revocation"

// Revocation withdraws a part of a provisional receipt, which is a receipt that was sent in a reply's headers while the
// handler was still running. The final receipt follows in the trailers, but a proxy may drop those. So the handler also
// sends its corrections directly to the coordinator.
type Revocation struct {
	// Scope is the id of a handler's scope that has failed after its reply began. It is 0 if the revocation concerns
	// only Path.
	Scope uint64
	// Path is the path of the call that the failed handler serves. If Scope is 0, it is instead a path that the
	// provisional receipt declared unverified. Work below that path is then an orphan, unless Except accounts for it.
	Path   string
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
