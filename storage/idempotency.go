package storage

import (
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
)

// LabelClaim is the label that holds the [Claim] of a transaction that was begun
// with an idempotency key. Labels are short name-value pairs that are stored with a
// transaction.
const LabelClaim = "claim"

// Claim binds an idempotency key to the transaction that was begun with it. A store writes the claim atomically with
// the begin. Until the claim expires, the store refuses other begins with the same key with *Claimed, even after the
// transaction has finished.
//
// The Batch (the atomic write) that begins the transaction carries the claim as a
// label, so that releases without support for claims preserve and ignore it.
type Claim struct {
	// Key is a hash of the application id and the idempotency key.
	Key [16]byte
	// Digest is a hash of the rest of the request.
	Digest [8]byte
	// ExpiresAt is in milliseconds since the Unix epoch. A store may keep the claim for longer.
	ExpiresAt int64
	// XID identifies the transaction. It is empty when the claim is stored in that transaction's label.
	XID string
}

// String encodes the claim. Encoded claims sort by ExpiresAt.
func (c Claim) String() string {
	return fmt.Sprintf("%015d.%x.%x.%s", c.ExpiresAt, c.Key, c.Digest, c.XID)
}

// Name returns Key in hexadecimal.
func (c Claim) Name() string { return hex.EncodeToString(c.Key[:]) }

// ParseClaim decodes the result of [Claim.String].
func ParseClaim(text string) (c Claim, ok bool) {
	parts := strings.SplitN(text, ".", 4)
	if len(parts) != 4 {
		return c, false
	}
	expiry, key, digest, xid := parts[0], parts[1], parts[2], parts[3]
	if len(key) != hex.EncodedLen(len(c.Key)) || len(digest) != hex.EncodedLen(len(c.Digest)) {
		return c, false
	}

	expiresAt, expiryErr := strconv.ParseInt(expiry, 10, 64)
	_, keyErr := hex.Decode(c.Key[:], []byte(key))
	_, digestErr := hex.Decode(c.Digest[:], []byte(digest))
	c.ExpiresAt = expiresAt
	c.XID = strings.Clone(xid)
	return c, expiryErr == nil && keyErr == nil && digestErr == nil
}

// Claim returns the claim in b, and reports whether b begins a transaction that has one. A transaction that is copied
// from another store (see Batch.Resume) keeps its claim, but a store never refuses the copy because of it.
func (b *Batch) Claim() (Claim, bool) {
	if b.Revision != 0 || b.Global == nil || b.Global.Labels == "" { // Only a Batch of revision 0 begins a transaction.
		return Claim{}, false
	}
	c, ok := ParseClaim(b.Global.Labels.Get(LabelClaim))
	c.XID = b.XID
	return c, ok
}

// BegunOverHTTP reports whether the transaction was begun through the HTTP API, which requires an idempotency key.
func (g *Global) BegunOverHTTP() bool {
	return g.Labels.Get(LabelClaim) != "" && g.Labels.Get(LabelCall) == ""
}

// Claimed is the error for a begin whose idempotency key belongs to an earlier transaction. Nothing was written.
type Claimed struct{ Earlier Claim }

func (e *Claimed) Error() string { return "the idempotency key has begun " + e.Earlier.XID }
