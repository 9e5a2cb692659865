package sqldb

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/storage"
)

// A client may begin a transaction with an idempotency key, so that a repeated begin
// finds the first transaction. The key's record (storage.Claim) arrives in the
// Batch, or atomic change, that begins the transaction. The store checks and writes
// the keys of a whole group of Batches in one SQL transaction.
//
// A key is stored as two rows of qiao_note, the store's general key-value table, so
// that it needs no table of its own. The first row is keyed by the key's name, and
// its primary key decides a race between two nodes. The second row is keyed by the
// expiry time, so that expired keys can be found.
const (
	noteIdempotency       = "claim"
	noteIdempotencyExpiry = "claim expiry"
)

// idempotencyKeyQueries returns the queries that load the existing records of the group's idempotency keys into
// g.takenKeys.
func (g *group) idempotencyKeyQueries(d *dialect) []rowQuery {
	var names []string
	for _, b := range g.batches {
		if entry, ok := b.Claim(); ok {
			names = append(names, entry.Name())
		}
	}
	if len(names) == 0 {
		return nil
	}
	g.takenKeys = make(map[string]storage.Claim)
	return chunkedQueries(names, func(part []string) *statement {
		return inList(d.statement("SELECT value FROM qiao_note WHERE kind='"+noteIdempotency+"' AND note_key IN "), part)
	}, func(rows *sql.Rows) error {
		var text string
		err := rows.Scan(&text)
		if entry, ok := storage.ParseClaim(text); ok {
			g.takenKeys[entry.Name()] = entry
		}
		return err
	})
}

// takeIdempotencyKey records the idempotency key of b, if b has one. If the key is already in use, it refuses b with
// *storage.Claimed, unless b imports a transaction from another store.
func (g *group) takeIdempotencyKey(b *storage.Batch) error {
	entry, ok := b.Claim()
	if !ok {
		return nil
	}
	earlier, taken := g.takenKeys[entry.Name()]
	if !taken {
		g.takenKeys[entry.Name()] = entry
		g.newKeys = append(g.newKeys, entry)
		return nil
	}
	if b.Resume != 0 { // b imports a transaction
		return nil
	}
	return &storage.Claimed{Earlier: earlier}
}

// writeIdempotencyKeys inserts the group's new keys, and now and then deletes expired ones.
func (w *writer) writeIdempotencyKeys(ctx context.Context, tx querier, cw *changeWriter, g *group) error {
	if len(g.newKeys) == 0 {
		return nil
	}
	since := g.batchMillis - w.keysPurgedAt // negative if the clock was set back
	if since >= purgeEvery || since <= -purgeEvery {
		// Use the earlier of the two clocks, so that a node with a fast clock does not delete other nodes' keys too
		// early.
		n, err := purgeIdempotencyKeys(ctx, tx, cw, min(g.batchMillis, g.dbMicros/1000))
		if err != nil {
			return fmt.Errorf("read the expired idempotency keys: %w", err)
		}
		if n < maxPurged { // otherwise more keys may have expired, so the next group with new keys purges again
			w.keysPurgedAt = g.batchMillis
		}
	}
	// Insert in the same order on all nodes, to avoid deadlocks.
	slices.SortFunc(g.newKeys, func(a, b storage.Claim) int { return strings.Compare(a.Name(), b.Name()) })
	insert(cw, "qiao_note (kind,note_key,value)", g.newKeys, "", func(s *statement, c storage.Claim) {
		s.tuple(noteIdempotency, c.Name(), c.String()).add(",").tuple(noteIdempotencyExpiry, c.String(), c.Name())
	})
	return nil
}

// purgeIdempotencyKeys adds statements to w that delete up to maxPurged keys that expired before now. It returns the
// number of such keys.
func purgeIdempotencyKeys(ctx context.Context, tx querier, w *changeWriter, now int64) (int, error) {
	var texts, names []string
	// The stored text of a key starts with its expiry time in 15 digits, so comparing the text compares the time.
	expiredCondition := fmt.Sprintf("<'%015d'", now)
	st := w.d.statement("SELECT note_key, value FROM qiao_note WHERE kind='" + noteIdempotencyExpiry + "' AND note_key" + expiredCondition)
	err := query(ctx, tx, st.add(" ORDER BY note_key LIMIT ").param(maxPurged), func(rows *sql.Rows) error {
		var text, name string
		err := rows.Scan(&text, &name)
		texts = append(texts, text)
		names = append(names, name)
		return err
	})
	whereIn(w, "DELETE FROM qiao_note WHERE kind='"+noteIdempotencyExpiry+"' AND note_key IN ", texts)
	// Check the expiry again: another node may have deleted a key meanwhile, and reused it for a new transaction.
	whereIn(w, "DELETE FROM qiao_note WHERE kind='"+noteIdempotency+"' AND value"+expiredCondition+" AND note_key IN ", names)
	return len(names), err
}
