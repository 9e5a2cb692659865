package oncetable

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// These are the values of the column part.
const (
	claimPart = iota
	resultPart
	spacerPart // never committed; see xa.go
)

const (
	// forwardingXID marks a forwarding row.
	forwardingXID = "short"
	// shortDigits is the length of a short digest.
	shortDigits = 32
)

// ErrKeyReused is qiao.ErrKeyReused.
var ErrKeyReused = errors.New("the key was used for another request; give each request a new key")

// Entry is one call's access to the rows of a key. It is not safe for concurrent use.
type Entry struct {
	table *Table
	queue *queue
	// hasTurn is true while the call has the turn in its queue.
	hasTurn bool
	// digest is the full digest.
	digest string
	// forwarded is true if the claim and the result belong under the short digest.
	forwarded bool
	// fingerprint is the hash of the caller's fingerprint, or "".
	fingerprint string
	// claim is the body of the call's claim.
	claim []byte
	// label names the key in errors.
	label string
	// lostSince is when the key began to look lost, or zero.
	lostSince time.Time
}

// Entry returns the entry for a key of the named transaction. key must be valid UTF-8, and fingerprint may be empty. The
// caller must close the entry.
func (t *Table) Entry(name, key, fingerprint string) *Entry {
	e := &Entry{table: t, digest: hash(fmt.Sprintf("%d:%s%s", len(name), name, key)), label: fmt.Sprintf("%q of %q", key, name)}
	claim := []string{name, key}
	if fingerprint != "" {
		e.fingerprint = hash(fingerprint)
		claim = append(claim, e.fingerprint)
	}
	e.claim, _ = json.Marshal(claim) // Strings always encode.
	e.queue = t.join(e.digest)
	return e
}

func hash(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }

// Close releases the entry.
func (e *Entry) Close() { e.table.leave(e.digest) }

// place returns the digest of the claim and the result.
func (e *Entry) place() string {
	if e.forwarded {
		return e.digest[:shortDigits]
	}
	return e.digest
}

// keyState is the result of reading a key. If the key is not free and has no result, the caller must read again.
type keyState struct {
	free bool
	// owner and fingerprint are those of the claim.
	owner, fingerprint string
	fate               fate
	// result is nil unless the owner has committed, or is the reader's own transaction.
	result []byte
}

// read follows the rules 1 to 4 of the package comment. It does not wait for a decision.
func (e *Entry) read(ctx context.Context) (keyState, error) {
	current := xid.Active(ctx)
	ctx = ifDecided(ctx)
	e.forwarded = false
	s, err := e.readClaim(ctx)
	if s.owner == forwardingXID {
		e.forwarded = true
		s, err = e.readClaim(ctx)
	}
	if s.free && e.table.underXA {
		return e.readHidden(ctx, current)
	}
	if err != nil || s.owner == "" {
		return s, err
	}

	if s.owner != current {
		s.fate, err = e.table.fateOfVisible(ctx, s.owner)
		if err != nil || s.fate != committed {
			return s, err
		}
		// If the claim is still there and has no global lock, its owner has committed.
		const update = "UPDATE qiao_once SET calls = calls + 1 WHERE digest = ? AND part = ? AND xid = ?"
		if found, err := e.table.pool.Update(ctx, update, e.place(), claimPart, s.owner); err != nil || found == 0 {
			return s, ignoreContention(err)
		}
	}
	const query = "SELECT body FROM qiao_once WHERE digest = ? AND part = ? AND xid = ?"
	err = e.table.pool.ScanRow(ctx, query, []any{e.place(), resultPart, s.owner}, &s.result)
	if errors.Is(err, sql.ErrNoRows) { // Under XA, the branch with the result commits after the claim.
		return s, nil
	}
	return s, err
}

// readClaim reads the claim or the forwarding row. If the row has expired, it deletes it, and returns no owner.
func (e *Entry) readClaim(ctx context.Context) (s keyState, err error) {
	var body []byte
	var expires int64
	const query = "SELECT xid, body, expires FROM qiao_once WHERE digest = ? AND part = ?"
	switch err := e.table.pool.ScanRow(ctx, query, []any{e.place(), claimPart}, &s.owner, &body, &expires); {
	case errors.Is(err, sql.ErrNoRows):
		return keyState{free: true}, nil
	case err != nil:
		return keyState{}, err
	case expires <= time.Now().UnixMilli():
		return keyState{}, ignoreContention(e.table.delete(ctx, []string{e.place()}))
	}
	var claim [3]string // the name, the key and the fingerprint
	if err := json.Unmarshal(body, &claim); err != nil {
		return keyState{}, fmt.Errorf("the claim %s in qiao_once is damaged: %w", e.place(), err)
	}
	s.fingerprint = claim[2]
	return s, nil
}

// Take inserts the claim in the transaction of ctx. It returns false if another caller was faster.
func (e *Entry) Take(ctx context.Context, expires time.Time) (bool, error) {
	err := e.take(ctx, expires)
	if err == nil {
		e.endTurn() // From here on, the claim keeps the other calls out.
		return true, nil
	}
	if sqlerr.Duplicate(err) || isContention(err) {
		return false, nil
	}
	return false, fmt.Errorf("take the key %s: %w", e.label, err)
}

func (e *Entry) take(ctx context.Context, expires time.Time) error {
	e.forwarded = e.forwarded || e.table.onSeata()
	if e.forwarded {
		if err := e.forward(ifDecided(ctx), expires); err != nil {
			return err
		}
	}
	if e.table.underXA {
		return e.insertHidden(ctx, expires)
	}
	return e.insert(inflight.AsGuard(ctx), e.place(), claimPart, xid.Active(ctx), e.claim, expires)
}

// forward inserts or renews the forwarding row. It returns the error of a duplicate key if a claim is in that place.
func (e *Entry) forward(ctx context.Context, expires time.Time) error {
	duplicate := e.insert(ctx, e.digest, claimPart, forwardingXID, e.claim, expires)
	if !sqlerr.Duplicate(duplicate) {
		return duplicate
	}
	const renew = "UPDATE qiao_once SET calls = calls + 1, expires = CASE WHEN expires < ? THEN ? ELSE expires END WHERE digest = ? AND part = ? AND xid = ?"
	found, err := e.table.pool.Update(ctx, renew, expires.UnixMilli(), expires.UnixMilli(), e.digest, claimPart, forwardingXID)
	if err == nil && found == 0 {
		return duplicate
	}
	return err
}

// OwnResult returns the result that the transaction of ctx has stored, or nil. It reads inside that transaction, because
// no other session sees the rows of an XA branch.
func (e *Entry) OwnResult(ctx context.Context) ([]byte, error) {
	const query = "SELECT c.body, r.body FROM qiao_once c JOIN qiao_once r ON r.digest = c.digest AND r.xid = c.xid " +
		"WHERE c.digest = ? AND c.xid = ? AND c.part = ? AND r.part = ?"
	var body, result []byte
	args := []any{e.place(), xid.Active(ctx), claimPart, resultPart}
	err := e.table.pool.ScanRow(sqlctx.AllowDirty(sqlctx.Bookkeeping(ctx)), query, args, &body, &result)
	if errors.Is(err, sql.ErrNoRows) {
		return nil, nil
	}
	var claim [3]string // the name, the key and the fingerprint
	if err == nil {
		err = json.Unmarshal(body, &claim)
	}
	if err == nil && claim[2] != "" && e.fingerprint != "" && claim[2] != e.fingerprint {
		err = ErrKeyReused
	}
	if err != nil {
		return nil, fmt.Errorf("read the key %s: %w", e.label, err)
	}
	return result, nil
}

// Store inserts the result in the transaction of ctx, which has taken the key.
func (e *Entry) Store(ctx context.Context, expires time.Time, result []byte) error {
	if err := e.insert(ctx, e.place(), resultPart, xid.Active(ctx), result, expires); err != nil {
		return fmt.Errorf("store the result of the key %s: %w", e.label, err)
	}
	return nil
}

const insertRow = "INSERT INTO qiao_once (digest, part, xid, body, calls, expires) VALUES (?, ?, ?, ?, ?, ?)"

func (e *Entry) insert(ctx context.Context, digest string, part int, owner string, body []byte, expires time.Time) error {
	_, err := e.table.pool.ExecContext(sqlctx.Bookkeeping(ctx), insertRow, digest, part, owner, body, 1, expires.UnixMilli())
	return err
}
