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

// migration is how a table differs from the one that a statement found.
type migration struct {
	// retyped has the former type of each column whose type has changed, by its present name in lower case.
	retyped map[string]string
	// rekeyed means that the key of the entry is not the table's any more.
	rekeyed bool
	// doubt is the error for rows that do not equal the after image, if the migration may be the reason.
	doubt error
}

// checkedTable is a table as it is now, as far as need goes.
type checkedTable struct {
	*schema.Table
	need meta.Need
}

// table returns a table as it is now, and keeps migrations of it out.
func (tx *transaction) table(ctx context.Context, schemaName, name string, need meta.Need) (*schema.Table, error) {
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

// checkTable probes a cached table. In a batch the probe travels with the table's rows, and fails the attempt if need be.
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
		if err == nil && !fresh {
			return fmt.Errorf("table %s has been migrated", name)
		}
		return err
	})
	return t, nil
}

func (tx *transaction) tableOf(ctx context.Context, e undo.Entry) (*schema.Table, error) {
	schemaName, name := "", rowsOf(e).Table
	if tx.how.TableName != nil {
		schemaName, name = tx.how.TableName(e.Table, name)
	}
	need := meta.NeedReferences
	if e.Kind == sqlparse.Update {
		need = meta.NeedTable
	}
	t, err := tx.table(ctx, schemaName, name, need)
	if errors.Is(err, meta.ErrNoTable) || errors.Is(err, meta.ErrNotATable) {
		return nil, fmt.Errorf("if table %s was renamed, give it back its name until the transaction is rolled back: %w", name, err)
	} else if err != nil {
		return nil, err
	}
	assigned := e.Assigned()
	renamed := slices.ContainsFunc(assigned, func(c string) bool { return !hasColumn(t, c) })
	return tx.table(ctx, schemaName, name, meta.NeedOf(t, renamed, assigned))
}

// newStep adapts an entry to its table. utc is its twin in undolog.Stored.UTC.
func (tx *transaction) newStep(ctx context.Context, e, utc undo.Entry) (*step, error) {
	if err := tx.enter(ctx, e); err != nil {
		return nil, err
	}
	table, err := tx.tableOf(ctx, e)
	s := &step{Entry: e, table: table}
	if err != nil || len(rowsOf(e).Rows) == 0 {
		return s, err
	}
	names, err := tx.mapColumns(ctx, s)
	if err != nil {
		return nil, err
	}
	for _, img := range []*image.Image{&s.Before, &s.After, &utc.Before, &utc.After} {
		*img = renamed(*img, names)
	}
	for i, name := range s.Set {
		s.Set[i] = cmp.Or(names[name], name)
	}
	// The recorded key is the one that is locked, and the only one that every image has.
	key := keyOf(s.Entry)
	isOther := func(column string) bool { return !table.IsKey(column) }
	if s.rekeyed = len(key) > 0 && (len(key) != len(table.PrimaryKey) || slices.ContainsFunc(key, isOther)); s.rekeyed {
		s.table = new(*table)
		s.table.PrimaryKey = key
	}
	if err := tx.convert(ctx, s, names, utc); err != nil {
		return nil, err
	}
	if s.Kind == sqlparse.Update { // Java records whole rows
		if s.Before, err = image.Narrow(s.table, s.Before, s.After); err != nil {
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

// checkReplaced looks at another table of the same name. A copy will do, as after a restore or an online migration.
func (tx *transaction) checkReplaced(ctx context.Context, s *step) error {
	replaced := unaccounted(s, "was replaced by one without its rows", "put the former table or its rows back")
	if s.Kind == sqlparse.Delete {
		rows, err := tx.Session.Query(ctx, "SELECT 1 FROM "+s.table.Quoted(tx.Dialect.ID())+" LIMIT 1")
		if err == nil && len(rows) == 0 {
			return replaced
		}
		return err
	}
	former, err := tx.how.ColumnSlots(ctx, tx.Session, s.Shape.OID)
	if len(former) > 0 { // the change may live on there
		s.doubt = replaced
	}
	return err
}

// checkKey refuses rows that the recorded key does not tell apart.
func (s *step) checkKey(current image.Image) error {
	if !s.rekeyed {
		return nil
	}
	_, distinct, err := image.Split(s.table, current, image.Image{})
	if err == nil && len(distinct.Rows) < len(current.Rows) {
		return unaccounted(s, "has another primary key, and several rows have the same "+strings.Join(s.table.PrimaryKey, ", "),
			"make these values unique again")
	}
	return err
}
