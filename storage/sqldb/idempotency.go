package sqldb

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/storage"
)

// An idempotency key is two rows of qiao_note, so that it needs no table of its own: one under its name, whose primary key
// decides a race of two nodes, and one under its time of expiry.
const (
	noteIdempotency       = "claim"
	noteIdempotencyExpiry = "claim expiry"
)

// askIdempotencyKeys reads the earlier records of the keys that the group wants.
func (g *group) askIdempotencyKeys(d *dialect) []rowQuery {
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
		return in(d.statement("SELECT value FROM qiao_note WHERE kind='"+noteIdempotency+"' AND note_key IN "), part)
	}, func(rows *sql.Rows) error {
		var text string
		err := rows.Scan(&text)
		if entry, ok := storage.ParseClaim(text); ok {
			g.takenKeys[entry.Name()] = entry
		}
		return err
	})
}

// takeIdempotencyKey records the key of b, if it has one, or refuses b.
func (g *group) takeIdempotencyKey(b *storage.Batch) error {
	entry, ok := b.Claim()
	if !ok {
		return nil
	}
	switch earlier, taken := g.takenKeys[entry.Name()]; {
	case !taken:
		g.takenKeys[entry.Name()] = entry
		g.newKeys = append(g.newKeys, entry)
	case b.Resume == 0:
		return &storage.Claimed{Earlier: earlier}
	}
	return nil
}

// writeIdempotencyKeys inserts the group's new keys, and now and then deletes expired ones.
func (w *writer) writeIdempotencyKeys(ctx context.Context, tx querier, cw *changeWriter, g *group) error {
	if len(g.newKeys) == 0 {
		return nil
	}
	if since := g.clock - w.keysPurged; since <= -purgeEvery || purgeEvery <= since {
		// A node whose clock is fast must not take what others left.
		n, err := purgeIdempotencyKeys(ctx, tx, cw, min(g.clock, g.micros/1000))
		if err != nil {
			return fmt.Errorf("read the expired idempotency keys: %w", err)
		}
		if n < purgeMany {
			w.keysPurged = g.clock
		}
	}
	// In one order on all nodes, against deadlocks.
	slices.SortFunc(g.newKeys, func(a, b storage.Claim) int { return strings.Compare(a.Name(), b.Name()) })
	insert(cw, "qiao_note (kind,note_key,value)", g.newKeys, "", func(s *statement, c storage.Claim) {
		s.tuple(noteIdempotency, c.Name(), c.String()).add(",").tuple(noteIdempotencyExpiry, c.String(), c.Name())
	})
	return nil
}

func purgeIdempotencyKeys(ctx context.Context, tx querier, w *changeWriter, now int64) (int, error) {
	var texts, names []string
	before := fmt.Sprintf("<'%015d'", now)
	st := w.d.statement("SELECT note_key, value FROM qiao_note WHERE kind='" + noteIdempotencyExpiry + "' AND note_key" + before)
	err := query(ctx, tx, st.add(" ORDER BY note_key LIMIT ").param(purgeMany), func(rows *sql.Rows) error {
		var text, name string
		err := rows.Scan(&text, &name)
		texts, names = append(texts, text), append(names, name)
		return err
	})
	where(w, "DELETE FROM qiao_note WHERE kind='"+noteIdempotencyExpiry+"' AND note_key IN ", texts)
	// Another node may have deleted a key meanwhile, and given it to a new transaction.
	where(w, "DELETE FROM qiao_note WHERE kind='"+noteIdempotency+"' AND value"+before+" AND note_key IN ", names)
	return len(names), err
}
