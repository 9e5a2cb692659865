package inflight

import (
	"crypto/rand"
	"encoding/base32"
)

var keyEncoding = base32.StdEncoding.WithPadding(base32.NoPadding)

// NewRequestKey returns the idempotency key for registering a new branch: 128 random
// bits, followed by [Scope.Mark]. That suffix tells the coordinator which execution
// of a handler or of the transaction's function (which scope) has registered the
// branch.
func (s *Scope) NewRequestKey() string {
	var random [16]byte
	rand.Read(random[:])
	key := keyEncoding.AppendEncode(make([]byte, 0, 64), random[:])
	return string(append(key, s.Mark()...))
}
