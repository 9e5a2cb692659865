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
	// opened is when the call began.
	opened time.Time
	// lostSince is when the key began to look lost, or zero.
	lostSince time.Time
}

// Result is a key's stored result. JSON is nil if there is none yet.
type Result struct {
	JSON []byte
	// Optional lists the fields that the writer's type omits if they are empty.
	Optional string
}

// Entry returns the entry for a key of the named transaction. key must be valid UTF-8. fingerprint and optional (see
// Result) may be empty. The caller must close the entry.
func (t *Table) Entry(name, key, fingerprint, optional string) *Entry {
	e := &Entry{table: t, digest: hash(fmt.Sprintf("%d:%s%s", len(name), name, key)), label: fmt.Sprintf("%q of %q", key, name), opened: time.Now()}
	if fingerprint != "" {
		e.fingerprint = hash(fingerprint)
	}
	claim := []string{name, key, e.fingerprint, optional}
	for len(claim) > 2 && claim[len(claim)-1] == "" {
		claim = claim[:len(claim)-1]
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
	// result has no JSON unless the owner has committed, or is the reader's own transaction.
	result Result
}

// parseClaim takes the fingerprint and the optional fields from the body of a claim.
func (s *keyState) parseClaim(body []byte) error {
	var claim [4]string
	if err := json.Unmarshal(body, &claim); err != nil {
		return fmt.Errorf("its claim in qiao_once is damaged: %w", err)
	}
	s.fingerprint, s.result.Optional = claim[2], claim[3]
	return nil
}

// resultOf follows rule 5 of the package comment.
func (e *Entry) resultOf(s keyState) (Result, error) {
	if s.result.JSON != nil && s.fingerprint != "" && e.fingerprint != "" && s.fingerprint != e.fingerprint {
		return Result{}, fmt.Errorf("the key %s: %w", e.label, ErrKeyReused)
	}
	return s.result, nil
}

// read follows the rules 1 to 4 of the package comment. It does not wait for a decision.
func (e *Entry) read(ctx context.Context) (keyState, error) {
	current := xid.Active(ctx)
	ctx = ifDecided(ctx)
	e.forwarded = false
	s, err := e.readClaim(ctx)
	if err == nil && s.owner == forwardingXID {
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
	err = e.table.pool.ScanRow(ctx, query, []any{e.place(), resultPart, s.owner}, &s.result.JSON)
	if !errors.Is(err, sql.ErrNoRows) {
		return s, err
	}
	// Under XA, the result is in another branch, which commits after the claim unless the transaction is lost.
	status, err := e.table.status(ctx, s.owner)
	s.fate = fateOf(status)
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
	err = s.parseClaim(body)
	return s, err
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

// OwnResult returns the result that the transaction of ctx has stored, if any. It reads inside that transaction, because
// no other session sees the rows of an XA branch.
func (e *Entry) OwnResult(ctx context.Context) (Result, error) {
	const query = "SELECT c.body, r.body FROM qiao_once c JOIN qiao_once r ON r.digest = c.digest AND r.xid = c.xid " +
		"WHERE c.digest = ? AND c.xid = ? AND c.part = ? AND r.part = ?"
	var body []byte
	var s keyState
	args := []any{e.place(), xid.Active(ctx), claimPart, resultPart}
	err := e.table.pool.ScanRow(sqlctx.AllowDirty(sqlctx.Bookkeeping(ctx)), query, args, &body, &s.result.JSON)
	if errors.Is(err, sql.ErrNoRows) {
		return Result{}, nil
	}
	if err == nil {
		err = s.parseClaim(body)
	}
	if err != nil {
		return Result{}, fmt.Errorf("read the key %s: %w", e.label, err)
	}
	return e.resultOf(s)
}

// Store inserts the result in the transaction of ctx, which has taken the key. joined is true if that transaction
// continues after the call, and may need OwnResult.
func (e *Entry) Store(ctx context.Context, expires time.Time, result []byte, joined bool) error {
	var err error
	if e.table.underXA && !joined {
		err = e.insertLast(ctx, expires, result)
	} else {
		err = e.insert(ctx, e.place(), resultPart, xid.Active(ctx), result, expires)
	}
	if err != nil {
		return fmt.Errorf("store the result of the key %s: %w", e.label, err)
	}
	return nil
}

const insertRow = "INSERT INTO qiao_once (digest, part, xid, body, calls, expires) VALUES (?, ?, ?, ?, ?, ?)"

func (e *Entry) insert(ctx context.Context, digest string, part int, owner string, body []byte, expires time.Time) error {
	_, err := e.table.pool.ExecContext(sqlctx.Bookkeeping(ctx), insertRow, digest, part, owner, body, 1, expires.UnixMilli())
	return err
}
