package rollback

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// A table may be migrated between a statement and its rollback. So each entry of the
// undo record stores the table's Shape, including its columns and its OID, along
// with the rows before and after the statement (the images). This file turns an
// entry into a step: the same change, adapted to the table's current definition.

// migration describes how a table's definition has changed between a statement and
// its rollback.
type migration struct {
	// retyped holds the former type of each column whose type has changed. The key is the column's current name in
	// lower case.
	retyped map[string]string
	// rekeyed is set if the primary key in the undo entry is no longer the table's primary key.
	rekeyed bool
	// mismatchErr is set if the migration itself could make the rows differ from the after image, for example because a
	// column is only presumed to have been renamed. If the rows then differ, the rollback returns this error instead of
	// treating them as dirty or as already undone.
	mismatchErr error
}

// checkedTable is a table definition that this transaction has verified to be
// current. need says which parts of it were verified, and a higher value covers the
// lower ones.
type checkedTable struct {
	*schema.Table
	need meta.Need
}

// currentTable returns the current definition of a table, verified to the extent that need requires. It also takes the table
// lock that blocks migrations until the transaction ends.
func (tx *transaction) currentTable(ctx context.Context, schemaName, name string, need meta.Need) (*schema.Table, error) {
	key := [3]string{schemaName, name, tx.path}
	if t := tx.tables[key]; t.need >= need {
		return t.Table, nil
	}
	t, err := tx.checkTable(ctx, schemaName, name, need)
	if err != nil {
		return nil, err
	}
	if tx.tables == nil {
		tx.tables = map[[3]string]checkedTable{}
	}
	tx.tables[key] = checkedTable{t, need}
	return t, nil
}

// checkTable returns a table from the cache, and verifies with a probe (a few cheap
// queries) that the definition is current. If the rollback's statements are
// pipelined in a batch, the probe is deferred and sent together with the queries for
// the table's rows. If it shows that the definition is stale, the attempt fails.
func (tx *transaction) checkTable(ctx context.Context, schemaName, name string, need meta.Need) (*schema.Table, error) {
	if tx.batch == nil {
		return tx.cache.CurrentIn(ctx, tx.Session, tx.path, schemaName, name, need)
	}
	t, err := tx.cache.Lookup(ctx, tx.Session, tx.path, schemaName, name)
	if err != nil {
		return nil, err
	}
	probe := tx.cache.Probe(t, need).Pipelined()
	var queries []dialect.Statement
	if probe.Lock != "" {
		queries = append(queries, dialect.Statement{SQL: probe.Lock})
	}
	first := len(queries)
	for _, query := range probe.Queries {
		queries = append(queries, dialect.Statement{SQL: query})
	}
	tx.batch.deferQueries(queries, func(answers [][][]any) error {
		fresh, err := tx.cache.Confirm(ctx, tx.Session, t, probe, answers[first:])
		if err != nil {
			return err
		}
		if !fresh {
			return fmt.Errorf("table %s has been migrated", name)
		}
		return nil
	})
	return t, nil
}

// tableOf returns the current definition of the table that an entry has changed.
func (tx *transaction) tableOf(ctx context.Context, e undo.Entry) (*schema.Table, error) {
	schemaName := ""
	name := rowsOf(e).Table
	if tx.restoration.TableName != nil {
		schemaName, name = tx.restoration.TableName(e.Table, name)
	}
	// Undoing an INSERT or a DELETE depends on the foreign keys that refer to the
	// table. For an UPDATE, start with the table alone.
	need := meta.NeedReferences
	if e.Kind == sqlparse.Update {
		need = meta.NeedTable
	}
	t, err := tx.currentTable(ctx, schemaName, name, need)
	if errors.Is(err, meta.ErrNoTable) || errors.Is(err, meta.ErrNotATable) {
		return nil, fmt.Errorf("if table %s was renamed, give it back its name until the transaction is rolled back: %w", name, err)
	}
	if err != nil {
		return nil, err
	}

	// Now that the table is known, check it again to the extent that the assigned
	// columns require. If a column was renamed, ask for as much as a delete would
	// need.
	assigned := e.Assigned()
	hasRenamedColumn := slices.ContainsFunc(assigned, func(c string) bool { return !hasColumn(t, c) })
	return tx.currentTable(ctx, schemaName, name, meta.NeedOf(t, hasRenamedColumn, assigned))
}

// newStep adapts an undo entry to the current definition of its table, taking account of renamed columns, changed types
// and a changed primary key. utc is the same entry with its timestamps decoded in UTC.
func (tx *transaction) newStep(ctx context.Context, e, utc undo.Entry) (*step, error) {
	if err := tx.applySession(ctx, e); err != nil {
		return nil, err
	}
	table, err := tx.tableOf(ctx, e)
	s := &step{Entry: e, table: table}
	if err != nil {
		return s, err
	}
	if len(rowsOf(e).Rows) == 0 {
		return s, nil
	}

	currentNames, err := tx.mapColumns(ctx, s)
	if err != nil {
		return nil, err
	}
	for _, img := range []*image.Image{&s.Before, &s.After, &utc.Before, &utc.After} {
		*img = renameColumns(*img, currentNames)
	}
	for i, name := range s.Set {
		s.Set[i] = cmp.Or(currentNames[name], name)
	}

	// Find the rows by the recorded key, even if the table has a different key now. The global locks are on the
	// recorded key, and it is the only key that every image contains.
	key := keyOf(s.Entry)
	isNotInKey := func(column string) bool { return !table.IsKey(column) }
	s.rekeyed = len(key) > 0 && (len(key) != len(table.PrimaryKey) || slices.ContainsFunc(key, isNotInKey))
	if s.rekeyed {
		s.table = new(*table) // a copy, because the cached definition is shared
		s.table.PrimaryKey = key
	}

	if err := tx.adaptToCurrentTypes(ctx, s, currentNames, utc); err != nil {
		return nil, err
	}
	if s.Kind == sqlparse.Update { // Java records whole rows
		s.Before, err = image.Narrow(s.table, s.Before, s.After)
		if err != nil {
			return nil, err
		}
	}
	if s.Shape.OID != 0 && s.Shape.OID != table.OID {
		if err := tx.checkReplaced(ctx, s); err != nil {
			return nil, err
		}
	}
	return s, tx.checkCascades(ctx, s)
}

// keyOf lists the columns by which an entry identifies its rows.
func keyOf(e undo.Entry) (key []string) {
	for _, f := range rowsOf(e).Rows[0] {
		if f.Key {
			key = append(key, f.Name)
		}
	}
	return key
}

// checkReplaced handles a table that has been replaced by another table of the same name. The rollback may continue if
// the new table is a copy with the same rows, as after a restore or an online migration.
func (tx *transaction) checkReplaced(ctx context.Context, s *step) error {
	replacedErr := schemaMismatchError(s, "was replaced by one without its rows", "put the former table or its rows back")
	// The rows of a DELETE cannot be compared with anything, so only an empty table
	// shows that the rows were not copied.
	if s.Kind == sqlparse.Delete {
		rows, err := tx.Session.Query(ctx, "SELECT 1 FROM "+s.table.Quoted(tx.Dialect.ID())+" LIMIT 1")
		if err != nil {
			return err
		}
		if len(rows) == 0 {
			return replacedErr
		}
		return nil
	}
	former, err := tx.restoration.ColumnSlots(ctx, tx.Session, s.Shape.OID)
	if len(former) > 0 { // the former table still exists, and may still contain the change
		s.mismatchErr = replacedErr
	}
	return err
}

// checkKey returns an error if the table's primary key has changed and several of the current rows have the same value
// of the recorded key.
func (s *step) checkKey(current image.Image) error {
	if !s.rekeyed {
		return nil
	}
	_, distinct, err := image.Split(s.table, current, image.Image{})
	if err != nil {
		return err
	}
	if len(distinct.Rows) < len(current.Rows) {
		return schemaMismatchError(s, "has another primary key, and several rows have the same "+strings.Join(s.table.PrimaryKey, ", "),
			"make these values unique again")
	}
	return nil
}
