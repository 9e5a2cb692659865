package inflight

import (
	"crypto/rand"
	"encoding/base32"
)

var keyEncoding = base32.StdEncoding.WithPadding(base32.NoPadding)

// NewRequestKey returns that of a new branch: 128 random bits, and the scope's Mark.
func (s *Scope) NewRequestKey() string {
	var random [16]byte
	rand.Read(random[:])
	key := keyEncoding.AppendEncode(make([]byte, 0, 64), random[:])
	return string(append(key, s.Mark()...))
}
