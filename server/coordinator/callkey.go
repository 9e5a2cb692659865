package coordinator

import (
	"crypto/sha256"
	"encoding/binary"
	"time"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// A service that handles a call may begin a transaction with a call key, so that the call's repetitions commit only
// once. The coordinator's part is to give each key to one transaction. It stores the key as an idempotency key
// (storage.Claim), with the number of the attempt in place of a digest of the request.

// withCallKey adds the labels that make the store take the call key of a begin. timeoutMillis is the transaction's timeout.
func withCallKey(labels storage.Labels, application string, e ext.Begin, timeoutMillis int32, now time.Time) storage.Labels {
	key := sha256.Sum256([]byte("call\n" + application + "\n" + e.CallKey))
	keepMillis := min(max(e.Keep.N, 0)+int64(max(timeoutMillis, 0)), ext.MaxKeep.Milliseconds())
	claim := storage.Claim{Key: [16]byte(key[:]), ExpiresAt: now.UnixMilli() + keepMillis}
	binary.BigEndian.PutUint64(claim.Digest[:], uint64(e.Attempt))
	return labels.With(storage.LabelClaim, claim.String()).With(storage.LabelCall, "1")
}

// keyTaken returns the response to a begin whose call key belongs to an earlier transaction.
func keyTaken(earlier storage.Claim) ext.Begun {
	return ext.Begun{KeyHolder: earlier.XID, Attempt: int64(binary.BigEndian.Uint64(earlier.Digest[:]))}
}
