package sqldb

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/storage"
)

// This file implements storage.Movable, which gives access to notes and lets a store
// be copied to another store. A note is a small key-value record that is kept beside
// the transactions, such as an operator's account. It is identified by its kind and
// its key. An empty value means that the note does not exist.

var (
	_ storage.Movable = (*Store)(nil)
	_ storage.Keeper  = (*Store)(nil)
)

// PutNote implements storage.Movable. Transaction service groups (storage.NoteGroup) are stored in Seata's
// vgroup_table, where a Java coordinator finds them too. All other notes are stored in qiao_note.
func (s *Store) PutNote(ctx context.Context, n storage.Note) error {
	if err := errors.Join(s.checkOpen(ctx), s.node.checkWritable()); err != nil {
		return err
	}
	st, err := s.noteStatement(n)
	if err != nil {
		return err
	}
	if _, err := st.exec(ctx, s.db); err != nil {
		return s.wrapFailure("write a note of kind "+n.Kind, err)
	}
	return nil
}

// SwapNote implements storage.Movable. It is a compare-and-swap: it writes n only if
// the note's value is old, and returns storage.ErrMoved if the note has neither the
// old nor the new value.
func (s *Store) SwapNote(ctx context.Context, old string, n storage.Note) error {
	err := errors.Join(s.checkOpen(ctx), s.node.checkWritable(), s.widths.fits("qiao_note.kind", n.Kind), s.widths.fits("qiao_note.note_key", n.Key))
	if err != nil {
		return err
	}
	changed, err := s.exec(ctx, s.swapStatement(old, n))
	if err != nil {
		return s.wrapFailure("write a note of kind "+n.Kind, err)
	}
	if changed > 0 {
		return nil
	}

	// No row has changed. The swap still counts as successful if the note already has the new value.
	current := ""
	st := s.dialect.statement("SELECT value FROM qiao_note WHERE kind=").param(n.Kind).add(" AND note_key=").param(n.Key)
	if err := query(ctx, retryingQuerier{s}, st, func(rows *sql.Rows) error { return rows.Scan(&current) }); err != nil {
		return s.wrapFailure("read a note of kind "+n.Kind, err)
	}
	if current != n.Value {
		return storage.ErrMoved
	}
	return nil
}

// swapStatement builds a statement that writes n only if the note's current value is old.
func (s *Store) swapStatement(old string, n storage.Note) *statement {
	if old == "" {
		// INSERT IGNORE would also suppress the error for a string that is too long, but SwapNote has checked the
		// lengths.
		insert := "INSERT IGNORE"
		onConflict := ""
		if s.dialect == postgresqlDialect {
			insert = "INSERT"
			onConflict = " ON CONFLICT DO NOTHING"
		}
		return s.dialect.statement(insert+" INTO qiao_note (kind,note_key,value) VALUES ").tuple(n.Kind, n.Key, n.Value).add(onConflict)
	}
	st := s.dialect.statement("DELETE FROM qiao_note")
	if n.Value != "" {
		st = s.dialect.statement("UPDATE qiao_note SET value=").param(n.Value)
	}
	st.add(" WHERE kind=").param(n.Kind).add(" AND note_key=").param(n.Key).add(" AND value=")
	if s.dialect != postgresqlDialect {
		st.add("BINARY ") // the column's collation is case-insensitive
	}
	return st.param(old)
}

// noteStatement builds the statement that writes n, or deletes it if its value is empty.
func (s *Store) noteStatement(n storage.Note) (*statement, error) {
	if n.Kind == storage.NoteGroup {
		return s.serviceGroupStatement(n)
	}
	if err := errors.Join(s.widths.fits("qiao_note.kind", n.Kind), s.widths.fits("qiao_note.note_key", n.Key)); err != nil {
		return nil, err
	}
	if n.Value == "" {
		return s.dialect.statement("DELETE FROM qiao_note WHERE kind=").param(n.Kind).add(" AND note_key=").param(n.Key), nil
	}
	st := s.dialect.statement("INSERT INTO qiao_note (kind,note_key,value) VALUES ")
	return st.tuple(n.Kind, n.Key, n.Value).add(s.dialect.upsert("kind,note_key", []string{"value"})), nil
}

// serviceGroupStatement implements noteStatement for a transaction service group, which is stored in vgroup_table.
func (s *Store) serviceGroupStatement(n storage.Note) (*statement, error) {
	g, err := storage.ParseGroup(n)
	if err != nil {
		return nil, err
	}
	err = errors.Join(s.widths.fits("vgroup_table.vgroup", g.Name), s.widths.fits("vgroup_table.namespace", g.Namespace),
		s.widths.fits("vgroup_table.cluster", g.Cluster))
	if err != nil {
		return nil, err
	}
	if n.Value == "" {
		st := s.dialect.statement("DELETE FROM vgroup_table WHERE vGroup=").param(g.Name)
		return st.add(" AND namespace=").param(g.Namespace).add(" AND cluster=").param(g.Cluster), nil
	}
	st := s.dialect.statement("INSERT INTO vgroup_table (vGroup,namespace,cluster) VALUES ").tuple(g.Name, g.Namespace, g.Cluster)
	if s.dialect != postgresqlDialect {
		return st.add(s.dialect.upsert("vGroup,namespace,cluster", []string{"cluster"})), nil
	}
	// In Seata's script for PostgreSQL, vGroup alone is the primary key, so the
	// latest cluster replaces the previous cluster. The UPDATE does that if the
	// INSERT was skipped. It changes nothing if the wanted row exists.
	st.add(" ON CONFLICT DO NOTHING; UPDATE vgroup_table SET namespace=").param(g.Namespace).add(", cluster=").param(g.Cluster)
	st.add(" WHERE vGroup=").param(g.Name).add(" AND NOT EXISTS (SELECT 1 FROM vgroup_table WHERE vGroup=").param(g.Name)
	return st.add(" AND namespace=").param(g.Namespace).add(" AND cluster=").param(g.Cluster).add(")"), nil
}

// Notes implements storage.Movable.
func (s *Store) Notes(ctx context.Context, kind string) ([]storage.Note, error) {
	if err := s.checkOpen(ctx); err != nil {
		return nil, err
	}
	var notes []storage.Note
	st := s.dialect.statement("SELECT note_key, value FROM qiao_note WHERE kind=").param(kind).add(" ORDER BY note_key")
	scanRow := func(rows *sql.Rows) error {
		n := storage.Note{Kind: kind}
		err := rows.Scan(&n.Key, &n.Value)
		notes = append(notes, n)
		return err
	}
	if kind == storage.NoteGroup {
		st = s.dialect.statement(`SELECT vGroup, COALESCE(namespace,''), COALESCE(cluster,'') FROM vgroup_table
			WHERE vGroup IS NOT NULL ORDER BY vGroup, namespace, cluster`)
		scanRow = func(rows *sql.Rows) error {
			var g storage.Group
			err := rows.Scan(&g.Name, &g.Namespace, &g.Cluster)
			notes = append(notes, g.Note())
			return err
		}
	}
	if err := query(ctx, retryingQuerier{s}, st, scanRow); err != nil {
		return nil, s.wrapFailure("read the notes of kind "+kind, err)
	}
	return notes, nil
}

// Kept implements storage.Keeper. It returns state as this store would keep it, with
// the name, the labels and the error text (Evidence) adapted to their columns.
func (s *Store) Kept(state storage.State) storage.State {
	w := &changeWriter{asciiEvidence: s.asciiEvidence}
	g := &state.Global
	g.Name = s.widths.fitName(g.Name)
	g.Labels = s.widths.fitLabels(g.Labels)
	g.Evidence = w.escapeEvidence(g.Evidence)
	return state
}

// Outcomes implements storage.Movable. It calls f with the outcome of each finished
// transaction that is still recorded.
func (s *Store) Outcomes(ctx context.Context, f func(storage.Outcome) bool) error {
	for after := int64(0); ; {
		if err := s.checkOpen(ctx); err != nil {
			return err
		}
		var page []storage.Outcome
		st := s.dialect.statement("SELECT transaction_id, outcome, expires_at FROM qiao_tombstone WHERE transaction_id>").param(after)
		err := query(ctx, retryingQuerier{s}, st.add(" ORDER BY transaction_id LIMIT ").param(scanPage), func(rows *sql.Rows) error {
			var g storage.Outcome
			err := rows.Scan(&g.ID, &g.Outcome, &g.ExpiresAt)
			page = append(page, g)
			return err
		})
		if err != nil {
			return s.wrapFailure("list the finished transactions", err)
		}
		if len(page) == 0 {
			return nil
		}
		after = page[len(page)-1].ID
		for _, g := range page {
			if !f(g) {
				return nil
			}
		}
	}
}

// Others implements storage.Movable. It lists the other nodes that use the database.
// A node that has died is listed until its lease expires.
func (s *Store) Others(ctx context.Context) ([]storage.Node, error) {
	if err := s.checkOpen(ctx); err != nil {
		return nil, err
	}
	st := s.dialect.statement("SELECT worker, address FROM qiao_node WHERE token<>").param(s.node.token)
	others, err := s.node.list(ctx, st.add(" AND expires_at>="+s.dialect.nowMillis))
	if err != nil {
		return nil, fmt.Errorf("look for other nodes: %w", s.wrapFailure("read qiao_node", err))
	}
	return others, nil
}
