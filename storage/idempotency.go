package storage

import (
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
)

// LabelClaim has the Claim of a transaction that was begun with an idempotency key.
const LabelClaim = "claim"

// Claim binds an idempotency key to the transaction that it began. A store writes it together with the begin, and
// until it expires refuses other begins with that key with *Claimed, also after the transaction has finished.
//
// A Batch carries it as a label, which releases without claims preserve and ignore.
type Claim struct {
	// Key is a hash of the application and its idempotency key, Digest one of the rest of the request.
	Key    [16]byte
	Digest [8]byte
	// ExpiresAt is in milliseconds since the Unix epoch. A store may keep the claim for longer.
	ExpiresAt int64
	// XID is empty in a label.
	XID string
}

// String encodes the claim. The texts sort by ExpiresAt.
func (c Claim) String() string {
	return fmt.Sprintf("%015d.%x.%x.%s", c.ExpiresAt, c.Key, c.Digest, c.XID)
}

// Name is Key as text.
func (c Claim) Name() string { return hex.EncodeToString(c.Key[:]) }

// ParseClaim undoes String.
func ParseClaim(text string) (c Claim, ok bool) {
	parts := strings.SplitN(text, ".", 4)
	if len(parts) != 4 || len(parts[1]) != 2*len(c.Key) || len(parts[2]) != 2*len(c.Digest) {
		return c, false
	}
	at, err1 := strconv.ParseInt(parts[0], 10, 64)
	_, err2 := hex.Decode(c.Key[:], []byte(parts[1]))
	_, err3 := hex.Decode(c.Digest[:], []byte(parts[2]))
	c.ExpiresAt, c.XID = at, strings.Clone(parts[3])
	return c, err1 == nil && err2 == nil && err3 == nil
}

// Claim returns the claim that b makes, if it begins a transaction with one. A transaction that is copied from
// another store (Resume) brings its claim along, but is never refused for it.
func (b *Batch) Claim() (Claim, bool) {
	if b.Revision != 0 || b.Global == nil || b.Global.Labels == "" {
		return Claim{}, false
	}
	c, ok := ParseClaim(b.Global.Labels.Get(LabelClaim))
	c.XID = b.XID
	return c, ok
}

// Claimed reports that the idempotency key of a begin belongs to an earlier transaction. Nothing was written.
type Claimed struct{ Earlier Claim }

func (e *Claimed) Error() string { return "the idempotency key has begun " + e.Earlier.XID }
