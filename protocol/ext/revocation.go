package ext

import (
	"strconv"
	"strings"
)

// RevocationService is the resource of a Claim whose request key is a Revocation.
const RevocationService = "qiao-revocation"

// Revocation takes back what a provisional receipt has said, since a proxy may drop the final one.
type Revocation struct {
	// Scope is that of a handler that has failed after its reply began. It is 0 if only a call of the handler has failed.
	Scope uint64
	// Path is that of the call that the failed handler serves, or that of the failed call.
	Path string
}

// String encodes r.
func (r Revocation) String() string { return base36(r.Scope) + ":" + r.Path }

// ParseRevocation decodes text, and reports whether it is a revocation.
func ParseRevocation(text string) (Revocation, bool) {
	scope, path, _ := strings.Cut(text, ":")
	id, err := strconv.ParseUint(scope, 36, 64)
	return Revocation{id, path}, err == nil && isPath(path)
}
